import { crc32 } from '../../../base/platform/crc32.ts'
import { type StateWrite, VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import { stateSlab } from '../../../base/protocol/slab.ts'

/** Where the bytes of an offloaded row are. */
export interface RowLocation {
  /** What the location itself keeps in memory. */
  readonly memoryBytes: number
  /** Returns other bytes, or fewer, if the disk has damaged them. Throws DiskFault. */
  read(): Uint8Array
  /** Called once, when the row no longer needs the location. Throws DiskFault. */
  release(): void
}

/** An unflushed row whose bytes are on disk instead of in memory. */
export class OffloadedRow {
  readonly length: number
  readonly head: Uint8Array
  readonly checksum: number
  readonly location: RowLocation
  #readCopy: (() => Uint8Array) | undefined

  constructor(row: Uint8Array, location: RowLocation) {
    this.length = row.length
    this.head = stateSlab.copy(row.subarray(0, VALUE_HEAD_BYTES))
    this.checksum = crc32(row)
    this.location = location
  }

  /** Returns undefined if the row is damaged. Throws DiskFault. */
  read(): Uint8Array | undefined {
    const row = this.#readCopy?.() ?? this.location.read()
    return row.length === this.length && crc32(row) === this.checksum ? row : undefined
  }

  /**
   * Makes later reads use the copy that a flush has written. The flush must call this before its
   * batch, which may delete the stored row to which `location` refers.
   */
  onCopied(read: () => Uint8Array): void {
    this.#readCopy = read
  }
}

export type UnflushedRow = Uint8Array | OffloadedRow

export interface RowWrite extends Omit<StateWrite, 'value'> {
  readonly value: UnflushedRow | undefined
  /** Whether the store has the key before this write. Undefined if that is not certain. */
  readonly wasStored?: boolean | undefined
  /** A hint that the value differs from the stored one only in its head. */
  readonly mayKeepValue?: boolean
  /** A row of an incoming snapshot: its key is new, occurs once, and belongs in no cache yet. */
  readonly isReceived?: true
}
