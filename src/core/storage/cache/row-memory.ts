import type { Disk } from '../../../base/platform/disk.ts'
import { concatBytes, NO_BYTES } from '../../../base/protocol/bytes.ts'
import { VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import { sealRecord } from '../../state/rows/record-hash.ts'
import type { Draft } from '../../state/rows/unread-record.ts'
import type { BackgroundRoom } from '../values/background-room.ts'
import { OffloadedRow, type RowLocation, type UnflushedRow } from '../values/offloaded-row.ts'
import type { ValueLimits } from '../values/separated-store.ts'
import type { ValueReader } from '../values/value-reader.ts'
import { SpillFiles } from './spill-files.ts'

export interface RowMemoryLimits {
  /** Beyond this many bytes of unflushed rows in memory, further ones are offloaded to disk. */
  readonly rowMemoryBytesMax: number
  /** Spill files leave twice this much space free, so that they do not make the disk `full`. */
  readonly diskFullBytes: number
}

export const ROW_MEMORY_LIMITS: RowMemoryLimits = {
  rowMemoryBytesMax: 32 * 1024 * 1024,
  diskFullBytes: 0
}

/** To read and copy this much blocks a node for about 50 ms. */
const READ_COPIES_BYTES_MAX = 32 * 1024 * 1024

/** To offload a shorter row would save no memory. */
export const offloadedBytesMin = ({ largeValueBytes }: ValueLimits): number =>
  Math.min(512, largeValueBytes)

interface RowMemoryDeps {
  readonly bytesMax: number
  /** Shorter rows always stay in memory. */
  readonly rowBytesMin: number
  readonly spillFiles: SpillFiles
  /** Returns what is left of a stored row, without reporting damage. Throws DiskFault. */
  readonly readStored: (storeKey: Uint8Array) => Uint8Array
}

/**
 * Bounds the memory of a node's unflushed rows. The limit on the size of an entry cannot do that: a
 * delete of a few bytes copies its old value into the history and into every open snapshot, and no
 * flush can run until the whole entry is applied. So beyond the limit, a row is offloaded:
 *
 * - The copy of a large record refers to the stored one (unread-record.ts). This takes no disk
 *   space, so keys can be deleted from a disk that is almost full.
 * - Anything else goes to a spill file, or stays in memory if the disk has no room.
 *
 * The state machine sees the same bytes either way, so replicas need not agree on the limit.
 */
export class RowMemory {
  /** The memory that the values of unflushed rows take. Only HeldRows changes it. */
  bytes = 0
  readonly #deps: RowMemoryDeps

  constructor(deps: RowMemoryDeps) {
    this.#deps = deps
  }

  /** Whether a large record should be copied without being read. */
  get defersCopies(): boolean {
    return this.bytes + VALUE_BYTES_MAX > Math.min(this.#deps.bytesMax, READ_COPIES_BYTES_MAX)
  }

  /** Returns `row` itself if it can stay in memory, or has to. Throws DiskFault. */
  offloadIfFull(row: Uint8Array): UnflushedRow {
    const location = this.bytes + row.length > this.#deps.bytesMax && this.#spill(row)
    return location ? new OffloadedRow(row.length, location, row) : row
  }

  /** Like `UnreadRecord.copyTo`, but returns the row. If the record is damaged, so is the row. */
  copyUnread(storeKey: Uint8Array, length: number, rowKey: Uint8Array, draft: Draft): OffloadedRow {
    const { at } = draft
    const rest = this.#spill(draft.bytes) ?? inMemory(draft.bytes)
    const read = (): Uint8Array => {
      const bytes = rest.read()
      const record = this.#deps.readStored(storeKey)
      return sealRecord(rowKey, concatBytes([bytes.subarray(0, at), record, bytes.subarray(at)]))
    }
    return new OffloadedRow(draft.bytes.length + length, { ...rest, read })
  }

  #spill(row: Uint8Array): RowLocation | undefined {
    return row.length < this.#deps.rowBytesMin ? undefined : this.#deps.spillFiles.write(row)
  }
}

/** Throws DiskFault. */
export function openRowMemory(
  {
    reader,
    room
  }: { reader: Pick<ValueReader, 'salvage'>; room: Pick<BackgroundRoom, 'flushBytes'> },
  disk: Disk,
  limits: RowMemoryLimits & ValueLimits
): RowMemory {
  const spillLimits = {
    fileBytes: limits.valueFileBytes,
    freeBytesMin: () => Math.max(2 * limits.diskFullBytes, room.flushBytes)
  }
  return new RowMemory({
    bytesMax: limits.rowMemoryBytesMax,
    rowBytesMin: offloadedBytesMin(limits),
    spillFiles: new SpillFiles(disk, spillLimits),
    readStored: (storeKey) => resultUnlessDamaged(() => reader.salvage(storeKey))?.value ?? NO_BYTES
  })
}

/** The rows that one flush of a group writes, as far as they take memory or spill files. */
export class HeldRows {
  /** The sum of the lengths of the offloaded rows. */
  offloadedBytes = 0
  readonly #memory: RowMemory
  readonly #offloaded = new Set<OffloadedRow>()
  #memoryBytes = 0

  constructor(memory: RowMemory) {
    this.#memory = memory
  }

  add(row: UnflushedRow): void {
    this.#count(row, 1)
    if (row instanceof OffloadedRow) this.#offloaded.add(row)
  }

  /** Throws DiskFault. */
  delete(row: UnflushedRow): void {
    this.#count(row, -1)
    if (row instanceof OffloadedRow && this.#offloaded.delete(row)) row.release()
  }

  /** Throws DiskFault. */
  clear(): void {
    for (const row of this.#offloaded) this.delete(row)
    this.#memory.bytes -= this.#memoryBytes
    this.#memoryBytes = 0
  }

  #count(row: UnflushedRow, sign: 1 | -1): void {
    const isOffloaded = row instanceof OffloadedRow
    const bytes = sign * (isOffloaded ? row.location.memoryBytes : row.length)
    this.#memoryBytes += bytes
    this.#memory.bytes += bytes
    if (isOffloaded) this.offloadedBytes += sign * row.length
  }
}

/** It copies `row`, which may be a view of a larger buffer. */
function inMemory(row: Uint8Array): RowLocation {
  const bytes = row.slice()
  return { memoryBytes: bytes.length, read: () => bytes, release: () => {} }
}
