import { crc32 } from '../../../base/platform/crc32.ts'
import { type StateWrite, VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import type { Location } from '../layout/reference.ts'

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
  readonly location: RowLocation
  /** Of the bytes that were given, or else of those that were read first. */
  #summary: { readonly head: Uint8Array; readonly checksum: number } | undefined
  #readCopy: (() => Uint8Array) | undefined

  constructor(length: number, location: RowLocation, row?: Uint8Array) {
    this.length = length
    this.location = location
    this.#summary = row && summaryOf(row)
  }

  get head(): Uint8Array {
    return (this.#summary ?? summaryOf(this.location.read())).head
  }

  get checksum(): number {
    return (this.#summary ?? summaryOf(this.location.read())).checksum
  }

  /** Returns undefined if the row is damaged. Throws DiskFault. */
  read(): Uint8Array | undefined {
    const row = this.#readCopy?.() ?? this.location.read()
    const isIntact = this.#summary === undefined || crc32(row) === this.#summary.checksum
    this.#summary ??= summaryOf(row)
    return isIntact && row.length === this.length ? row : undefined
  }

  /**
   * Makes later reads use the copy that a flush has written. The flush must call this before its
   * batch, which may delete the stored row to which `location` refers, and may begin a compaction
   * that needs the space of the spill files. Throws DiskFault.
   */
  onCopied(read: () => Uint8Array): void {
    this.release()
    this.#readCopy = read
  }

  /** Throws DiskFault. */
  release(): void {
    if (this.#readCopy === undefined) this.location.release()
  }
}

const summaryOf = (row: Uint8Array) => ({
  head: stateSlab.copy(row.subarray(0, VALUE_HEAD_BYTES)),
  checksum: crc32(row)
})

export type UnflushedRow = Uint8Array | OffloadedRow

export interface RowWrite extends Omit<StateWrite, 'value'> {
  readonly value: UnflushedRow | undefined
  /** Whether the store has the key, if that is certain. The key then occurs once in its batch. */
  readonly wasStored?: boolean | undefined
  /** A hint: where the stored value was when its head was read. It saves a lookup. */
  readonly replacedAt?: Location | undefined
  /** A hint that the value differs from the stored one only in its head. */
  readonly mayKeepValue?: boolean
  /** A row of an incoming snapshot: its key is new, occurs once, and belongs in no cache yet. */
  readonly isReceived?: true
}
