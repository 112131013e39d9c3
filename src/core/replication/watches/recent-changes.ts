import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { free } from '../../../base/platform/large-buffers.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { KeyChange } from '../../../base/protocol/keys/record.ts'

export interface StampedChange extends KeyChange {
  readonly stamp: Stamp
}

/** `ordinal` is the index of the change within its command. */
export interface RecentChange {
  readonly change: StampedChange
  readonly ordinal: number
}

/** All changes of a group with a position above `after`, up to and including `upTo`. */
export interface RecentChangesCopy {
  readonly after: number
  readonly upTo: number
  readonly changes: Iterable<StampedChange>
}

/**
 * What a change counts towards the limits besides its key and record. It exceeds the header, and
 * thus also limits the number of small changes that a watch may have to scan.
 */
const ENTRY_BYTES = 290
const BLOCK_BYTES_MIN = 512
const BLOCK_BYTES_MAX = 32 * 1024
/** A larger record has a buffer of its own, and is not copied. */
const COPIED_BYTES_MAX = 4 * 1024

/** The offsets in the header of a change. The key and the record follow it. */
const AT = {
  position: 0,
  revision: 8,
  stamp: 16,
  keyLength: 24,
  recordLength: 28,
  kind: 32
} as const
const HEADER_BYTES = 33
const KIND = { copied: 0, large: 1, deleted: 2, expired: 3 } as const

/** Consecutive changes, copied into one buffer. A change is identified by its offset. */
class Block {
  end = 0
  lastPosition = 0
  readonly #bytes: Uint8Array
  readonly #view: DataView
  #largeRecords: Map<number, Uint8Array> | undefined
  #hasViews = false

  constructor(length: number) {
    this.#bytes = new Uint8Array(length)
    this.#view = new DataView(this.#bytes.buffer)
  }

  get free(): number {
    return this.#bytes.length - this.end
  }

  add(change: KeyChange, stamp: Stamp): void {
    const { position, revision, rowKey, record } = change
    const [view, at, kind] = [this.#view, this.end, kindOf(change)]
    view.setFloat64(at + AT.position, position)
    view.setFloat64(at + AT.revision, revision)
    view.setFloat64(at + AT.stamp, stamp)
    view.setUint32(at + AT.keyLength, rowKey.length)
    view.setUint32(at + AT.recordLength, record?.length ?? 0)
    view.setUint8(at + AT.kind, kind)
    this.#bytes.set(rowKey, at + HEADER_BYTES)
    if (record !== undefined && kind === KIND.large) {
      this.#largeRecords ??= new Map()
      this.#largeRecords.set(at, record)
    } else if (record !== undefined) this.#bytes.set(record, at + HEADER_BYTES + rowKey.length)
    this.end = this.next(at)
    this.lastPosition = position
  }

  positionAt(at: number): number {
    return this.#view.getFloat64(at + AT.position)
  }

  next(at: number): number {
    const isCopied = this.#view.getUint8(at + AT.kind) === KIND.copied
    return this.#keyEnd(at) + (isCopied ? this.#view.getUint32(at + AT.recordLength) : 0)
  }

  read(at: number): StampedChange {
    this.#hasViews = true
    const kind = this.#view.getUint8(at + AT.kind)
    const keyEnd = this.#keyEnd(at)
    return {
      position: this.positionAt(at),
      rowKey: this.#bytes.subarray(at + HEADER_BYTES, keyEnd),
      record:
        kind === KIND.copied
          ? this.#bytes.subarray(keyEnd, this.next(at))
          : this.#largeRecords?.get(at),
      revision: this.#view.getFloat64(at + AT.revision),
      stamp: this.#view.getFloat64(at + AT.stamp),
      expired: kind === KIND.expired
    }
  }

  /** Returns the bytes that the change has counted. */
  evict(at: number): number {
    this.#largeRecords?.delete(at)
    const view = this.#view
    return ENTRY_BYTES + view.getUint32(at + AT.keyLength) + view.getUint32(at + AT.recordLength)
  }

  /** A block is old when it is evicted, so otherwise only a full garbage collection frees it. */
  discard(): void {
    if (!this.#hasViews) free(this.#bytes)
  }

  #keyEnd(at: number): number {
    return at + HEADER_BYTES + this.#view.getUint32(at + AT.keyLength)
  }
}

/**
 * The recent changes of one group, in memory. The changes of a command are evicted together.
 *
 * Changes are copied, because their arrays are views into blocks that all groups share: a quiet
 * group would keep the overwritten values of a busy one alive. The copies are also no work for the
 * garbage collector.
 */
export class RecentChanges {
  /** Ordered by position. Each block holds a change that is not evicted. */
  #blocks: Block[] = []
  /** The offset of the oldest change in the first block. */
  #first = 0
  #count = 0
  #bytes = 0
  /** Every change after this position is retained. */
  #compactedUpTo: number
  /** The key of every change after this position is retained. */
  #evictedUpTo: number

  constructor(compactedUpTo: number) {
    this.#compactedUpTo = compactedUpTo
    this.#evictedUpTo = compactedUpTo
  }

  get compactedUpTo(): number {
    return this.#compactedUpTo
  }

  get evictedUpTo(): number {
    return this.#evictedUpTo
  }

  get count(): number {
    return this.#count
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Positions must not decrease. */
  add(change: KeyChange, stamp: Stamp): void {
    const keyLength = change.rowKey.length
    const recordLength = change.record?.length ?? 0
    const length = HEADER_BYTES + keyLength + (kindOf(change) === KIND.copied ? recordLength : 0)
    let block = this.#blocks.at(-1)
    if (block === undefined || block.free < length) {
      // Blocks grow with the changes, so that a node with many quiet groups wastes little.
      const target = Math.min(BLOCK_BYTES_MAX, Math.floor(this.#bytes / 8))
      block = new Block(Math.max(BLOCK_BYTES_MIN, target, length))
      this.#blocks.push(block)
    }
    block.add(change, stamp)
    this.#count++
    this.#bytes += ENTRY_BYTES + keyLength + recordLength
  }

  /** Keeps only what tells whether a watch is concerned. The change counts as compacted. */
  addKeyOnly(change: KeyChange, stamp: Stamp): void {
    this.add({ ...change, record: undefined }, stamp)
    this.#compactedUpTo = change.position
  }

  /** The changes remain valid until one is added or evicted. */
  copy(upTo: number): RecentChangesCopy {
    const entries = this.after(this.#compactedUpTo)
    function* changes(): Iterable<StampedChange> {
      for (const { change } of entries) yield change
    }
    return { after: this.#compactedUpTo, upTo, changes: changes() }
  }

  /** Adds older changes, unless that would leave a gap. */
  prepend({ after, upTo, changes }: RecentChangesCopy): void {
    const start = this.#compactedUpTo
    if (after >= start || upTo < start) return
    const merged = new RecentChanges(after)
    for (const change of changes) {
      if (change.position > start) break
      // `add` keeps a large record itself, and so would keep the buffer that it is part of.
      const { record } = change
      const isLarge = record !== undefined && kindOf(change) === KIND.large
      merged.add(isLarge ? { ...change, record: new Uint8Array(record) } : change, change.stamp)
    }
    for (const { change } of this.after(start)) merged.add(change, change.stamp)
    this.#blocks = merged.#blocks
    this.#first = 0
    this.#count = merged.#count
    this.#bytes = merged.#bytes
    this.#compactedUpTo = after
    this.#evictedUpTo = after
  }

  /** The position of the oldest change, or Infinity if there is none. */
  get oldest(): number {
    return this.#blocks[0]?.positionAt(this.#first) ?? Number.POSITIVE_INFINITY
  }

  /** The position of the latest change, or 0 if there is none. */
  get latest(): number {
    return this.#blocks.at(-1)?.lastPosition ?? 0
  }

  /** Yields the changes after `position`. Those up to `compactedUpTo` are missing or incomplete. */
  *after(position: number, upTo = Number.POSITIVE_INFINITY): Iterable<RecentChange> {
    let previous = position
    let ordinal = 0
    for (let i = this.#findBlock(position); i < this.#blocks.length; i++) {
      const block = this.#blocks[i] as Block
      for (let at = i === 0 ? this.#first : 0; at < block.end; at = block.next(at)) {
        if (block.positionAt(at) <= position) continue
        if (block.positionAt(at) > upTo) return
        const change = block.read(at)
        ordinal = change.position === previous ? ordinal + 1 : 0
        previous = change.position
        yield { change, ordinal }
      }
    }
  }

  /** Evicts the oldest commands until both limits hold. The last command always stays. */
  shrink(changesMax: number, bytesMax: number): void {
    while (this.#count > changesMax || this.#bytes > bytesMax) {
      if (this.oldest >= this.latest) return
      this.#evictCommand(this.oldest)
    }
  }

  /** Evicts the commands up to `position`, but none once at most `bytesKept` are left. */
  evictUpTo(position: number, bytesKept: number): void {
    while (this.#bytes > bytesKept && this.oldest <= position) this.#evictCommand(this.oldest)
  }

  #evictCommand(position: number): void {
    this.#compactedUpTo = Math.max(this.#compactedUpTo, position)
    this.#evictedUpTo = position
    for (let block = this.#blocks[0]; block?.positionAt(this.#first) === position;) {
      this.#count--
      this.#bytes -= block.evict(this.#first)
      this.#first = block.next(this.#first)
      if (this.#first < block.end) continue
      this.#blocks.shift()?.discard()
      this.#first = 0
      block = this.#blocks[0]
    }
  }

  /** Returns the index of the first block that has a change after `position`. */
  #findBlock(position: number): number {
    return indexOfFirst(this.#blocks, ({ lastPosition }) => lastPosition > position)
  }
}

function kindOf({ record, expired }: KeyChange): number {
  if (record === undefined) return expired ? KIND.expired : KIND.deleted
  return record.length > COPIED_BYTES_MAX ? KIND.large : KIND.copied
}
