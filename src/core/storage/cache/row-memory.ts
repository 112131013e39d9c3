import { probe } from '../../../base/platform/code-probe.ts'
import type { Disk } from '../../../base/platform/disk.ts'
import { VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import { concatBytes, NO_BYTES } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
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

/** A row that was read from the store, and has no unflushed change from before that read. */
interface StoredRow {
  readonly group: GroupId
  readonly storeKey: Uint8Array
  readonly bytes: Uint8Array
}

/**
 * Bounds the memory of a node's unflushed rows. The limit on the size of an entry cannot do that: a
 * delete of a few bytes copies its old value into the history and into every open snapshot, and no
 * flush can run until the whole entry is applied. So beyond the limit, a row is offloaded:
 *
 * - If it contains the stored row that was read last, it refers to that row. This takes no disk
 *   space, so keys can be deleted from a disk that is almost full.
 * - Anything else goes to a spill file, or stays in memory if the disk has no room.
 *
 * The state machine sees the same bytes either way, so replicas need not agree on the limit.
 */
export class RowMemory {
  /** The memory that the values of unflushed rows take. Only HeldRows changes it. */
  bytes = 0
  readonly #deps: RowMemoryDeps
  #lastRead: StoredRow | undefined

  constructor(deps: RowMemoryDeps) {
    this.#deps = deps
  }

  onRead(group: GroupId, storeKey: Uint8Array, bytes: Uint8Array): void {
    if (bytes.length >= this.#deps.rowBytesMin) this.#lastRead = { group, storeKey, bytes }
  }

  /**
   * Call when a flush begins or a state is replaced. A row may refer only to one that stays in the
   * store until the row's own flush.
   */
  forgetLastRead(): void {
    this.#lastRead = undefined
  }

  /** Returns `row` itself if it can stay in memory, or has to. Throws DiskFault. */
  offloadIfFull(group: GroupId, row: Uint8Array): UnflushedRow {
    const { bytesMax, rowBytesMin, spillFiles } = this.#deps
    if (row.length < rowBytesMin || this.bytes + row.length <= bytesMax) return row
    const location = this.#referToLastRead(group, row) ?? spillFiles.write(row)
    return location === undefined ? row : new OffloadedRow(row, location)
  }

  #referToLastRead(group: GroupId, row: Uint8Array): RowLocation | undefined {
    const { rowBytesMin, spillFiles, readStored } = this.#deps
    if (this.#lastRead?.group !== group) return undefined
    const { storeKey, bytes } = this.#lastRead
    const at = offsetIn(row, bytes)
    if (at === undefined) return undefined
    probe('storage: an unflushed row refers to a stored one')
    const rest = concatBytes([row.subarray(0, at), row.subarray(at + bytes.length)])
    const spilled = rest.length >= rowBytesMin ? spillFiles.write(rest) : undefined
    return withInsertion(spilled ?? inMemory(rest), at, storeKey.slice(), readStored)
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
    if (row instanceof OffloadedRow && this.#offloaded.delete(row)) row.location.release()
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

/**
 * The offset of `part` in `row`. It tries only the first place that has the head of `part`, which
 * is enough because that head begins with a hash.
 */
function offsetIn(row: Uint8Array, part: Uint8Array): number | undefined {
  const buffer = Buffer.from(row.buffer, row.byteOffset, row.length)
  const at = buffer.indexOf(part.subarray(0, VALUE_HEAD_BYTES))
  return at >= 0 && buffer.subarray(at, at + part.length).equals(part) ? at : undefined
}

// These are not methods, so that their closures cannot keep the whole row in memory.

function inMemory(bytes: Uint8Array): RowLocation {
  return { memoryBytes: bytes.length, read: () => bytes, release: () => {} }
}

function withInsertion(
  rest: RowLocation,
  at: number,
  storeKey: Uint8Array,
  readStored: RowMemoryDeps['readStored']
): RowLocation {
  const read = (): Uint8Array => {
    const bytes = rest.read()
    return concatBytes([bytes.subarray(0, at), readStored(storeKey), bytes.subarray(at)])
  }
  return { ...rest, read }
}
