import type { Change, RecordedKey } from '../../../base/protocol/history/block.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { WatchedChange, WatchQuery } from '../../../base/protocol/reads/watch.ts'
import { BLOCK_BYTES } from '../../state/history/blocks.ts'
import type { PartitionHistory } from '../../state/history/partition-history.ts'
import { type Budget, PageContents } from './page-contents.ts'

/** The changes of a larger block are copied if a view would keep it in memory over many turns. */
const VIEWED_BLOCK_BYTES_MAX = 32 * 1024

export interface ScanRange {
  readonly after: number
  /** The block with which to begin, or 0 to search for it. */
  readonly block: number
  /** The position of the replica. Blocks may also hold a part of a chunked write. */
  readonly end: number
}

/** Whether the blocks have every change that is both after the position and above the stamp. */
export function hasChangesAfter(history: PartitionHistory, after: number, since: Stamp): boolean {
  return after >= history.oldestPosition || (since > 0 && since >= history.oldestStamp)
}

/**
 * A position that all changes above `stamp` follow, or Infinity if there are none yet. Older ones
 * may follow it too, if their transactions were resolved late. Throws StateDamaged.
 */
export function positionAt(history: PartitionHistory, stamp: Stamp, budget: Budget): number {
  const first = history.blockAfterStamp(stamp)
  if (first === history.endBlock) return Infinity
  const { changes, bytes, position } = history.readKeys(first)
  budget.blockBytes -= searchBytes(history, first) + bytes
  const next = changes.find((change) => change.type === 'key' && change.stamp > stamp)
  return next?.type === 'key' ? next.position - 1 : position
}

/** Estimates the cost of the search for a block. It begins at the end, and reads only heads. */
function searchBytes({ bytes, firstBlock, endBlock }: PartitionHistory, found: number): number {
  if (found === endBlock) return 0
  return 2 * Math.log2(endBlock - found) * Math.min(BLOCK_BYTES, bytes / (endBlock - firstBlock))
}

/**
 * Reads one page of a watch from the stored history. Its constructor and `readBlock` throw
 * StateDamaged.
 *
 * The page of a HistoryQuery may end after any block, because the previous values of one command
 * can exceed a frame. Any other page has whole positions, as it has from memory.
 */
export class BlockScan {
  readonly #history: PartitionHistory
  readonly #range: ScanRange
  readonly #budget: Budget
  readonly #contents: PageContents
  readonly #splitsPositions: boolean
  readonly #keysOnly: boolean
  #block: number
  #upTo: number
  #blockAfterUpTo = 0
  #closed: Stamp = 0
  #last: RecordedKey | undefined

  constructor(history: PartitionHistory, query: WatchQuery, range: ScanRange, budget: Budget) {
    this.#history = history
    this.#range = range
    this.#budget = budget
    this.#contents = new PageContents(query, budget)
    this.#splitsPositions = query.history !== undefined
    this.#keysOnly = query.history?.keysOnly === true
    this.#upTo = range.after
    this.#block = Math.max(
      history.firstBlock,
      range.block || history.blockAfterPosition(range.after)
    )
    if (range.block === 0) budget.blockBytes -= searchBytes(history, this.#block)
  }

  /** Every change up to this position has been read. */
  get upTo(): number {
    return this.#upTo
  }

  get isAtEnd(): boolean {
    return this.#upTo === this.#range.end
  }

  /** Whether a page that ends here lets the watch advance. */
  get mayEnd(): boolean {
    return this.#splitsPositions || this.#upTo > this.#range.after
  }

  get nextBlock(): number {
    return this.#block
  }

  /** The block with the first change of a key after `upTo`, or 0 if the scan has not met one. */
  get blockAfterUpTo(): number {
    return this.isAtEnd ? 0 : this.#blockAfterUpTo
  }

  /** All unread changes are above this stamp. Those that were read may be too. */
  get closed(): Stamp {
    return this.#closed
  }

  get bytes(): number {
    return this.#contents.bytes
  }

  get changes(): readonly WatchedChange[] {
    const { changes } = this.#contents
    return this.#splitsPositions
      ? changes
      : changes.filter(({ position }) => position <= this.#upTo)
  }

  readBlock(): void {
    const { endBlock } = this.#history
    const isWhole = this.#block >= endBlock || this.#takeBlock()
    if (isWhole && this.#block >= endBlock) this.#upTo = this.#range.end
  }

  /** Returns false if the page ends within the block. */
  #takeBlock(): boolean {
    const block = this.#block++
    const { changes, bytes, closed } = this.#keysOnly
      ? this.#history.readKeys(block)
      : this.#history.read(block)
    const copies = !this.#splitsPositions && bytes > VIEWED_BLOCK_BYTES_MAX
    this.#closed = closed
    const isWhole = changes.every((change) => this.#take(change, copies))
    this.#budget.blockBytes -= bytes
    return isWhole
  }

  /** Returns false if the page ends before the change. */
  #take(change: Change, copies: boolean): boolean {
    const last = this.#last
    if (change.type !== 'key') {
      // A position has one stamp. The next key may be gigabytes of Redis pages away.
      if (last !== undefined && change.stamp !== last.stamp) this.#advance(last.position, 0)
      return true
    }
    if (change.position <= this.#range.after) return true
    this.#advance(Math.min(change.position - 1, this.#range.end), this.#block - 1)
    if (this.isAtEnd) return false
    if (!this.#splitsPositions && this.mayEnd && this.#budget.bytes <= 0) return false
    this.#last = change
    this.#contents.offer(copies ? copyOf(change) : change, change.ordinal, change)
    return true
  }

  #advance(upTo: number, blockAfter: number): void {
    if (upTo > this.#upTo) this.#blockAfterUpTo = blockAfter
    this.#upTo = upTo
  }
}

function copyOf(change: RecordedKey): RecordedKey {
  const { rowKey, record } = change
  return { ...change, rowKey: new Uint8Array(rowKey), record: record && new Uint8Array(record) }
}
