import { probe } from '../../../base/platform/code-probe.ts'
import type { TurnLimiter } from '../../../base/platform/turn-limiter.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import {
  type GroupPosition,
  isWithin,
  type WatchedChange,
  type WatchPage,
  type WatchQuery,
  type WatchVerdict
} from '../../../base/protocol/reads/watch.ts'
import type { HistoryRate } from '../../auth/history-rate.ts'
import { changedKey } from '../../state/keys/keys.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import type { Replica } from '../replica.ts'
import { BlockScan, hasChangesAfter, positionAt } from './block-scan.ts'
import { type Budget, isSpent, PageContents } from './page-contents.ts'
import type { RecentChanges } from './recent-changes.ts'

/** A large poll counts as several in a turn: each of these amounts counts as one more. */
export const POLL_COST = { groups: 64, changes: 256, bytes: 16 * 1024, blockBytes: 4 * 1024 }
/** Caps the page size that a client may request. */
const PAGE_BYTES_MAX = 256 * 1024
/** These limit the work per request to a few milliseconds. */
const SCANNED_CHANGES_MAX = 20_000
const BLOCK_BYTES_MAX = 512 * 1024
/** Polls that wait for their turn divide BLOCK_BYTES_MAX, so that those behind them wait less. */
const BLOCK_BYTES_MIN = 64 * 1024
const PAGE_ENDS_MAX = 64
const NONE: readonly WatchedChange[] = []

/** A replica that can serve watches, and the recent changes of its present state. */
export interface WatchSource {
  readonly replica: Replica
  readonly memory: RecentChanges
  /**
   * The block that follows each position at which a recent page has ended. Only a HistoryQuery
   * names its block, and a search takes many lookups.
   */
  readonly pageEnds: Map<number, number>
}

export interface ReplyDeps {
  readonly limiter: TurnLimiter
  readonly counts: { compacted: number; blockBytes: number }
  sourceOf(group: GroupId): WatchSource | 'elsewhere' | 'stale'
}

type Contents = Pick<WatchPage, 'upTo' | 'changes'>

interface UnfinishedPage {
  readonly index: number
  readonly start: GroupPosition
  readonly source: WatchSource
  readonly scan: BlockScan
}

/** Reads the pages of one poll: from memory if that has all they need, or else from blocks. */
export class WatchReply {
  /** In the order of the query. */
  readonly pages: WatchPage[] = []
  readonly #query: WatchQuery
  readonly #deps: ReplyDeps
  readonly #budget: Budget
  readonly #rate: HistoryRate | undefined
  #bytesPerPage = Infinity
  /** There is at most one, because it has spent the budget. */
  #unfinished: UnfinishedPage | undefined

  constructor(query: WatchQuery, deps: ReplyDeps, rate?: HistoryRate) {
    this.#rate = rate
    this.#query = query
    this.#deps = deps
    const bytes = Math.min(query.bytesMax, PAGE_BYTES_MAX)
    this.#budget = { bytes, changes: SCANNED_CHANGES_MAX, blockBytes: 0 }
  }

  /**
   * Refuses neither a watch that memory serves, which could then miss changes, nor one that is
   * starting, which would time out.
   */
  throttle(): Failure | undefined {
    if (this.#rate === undefined || this.#query.bytesMax === 0) return undefined
    const { history, positions } = this.#query
    const mayReadBlocks = positions.some(({ group, after }) => {
      const source = this.#deps.sourceOf(group)
      if (typeof source === 'string') return false
      return after < (history ? source.replica.position : source.memory.compactedUpTo)
    })
    return mayReadBlocks ? this.#rate.throttle() : undefined
  }

  /** Whether a limit may have kept something from the pages. */
  get isPartial(): boolean {
    return this.#query.bytesMax > 0 ? isSpent(this.#budget) : this.#budget.blockBytes <= 0
  }

  /**
   * Reads one page per group, stopping early once the budget is spent. If `skipTo` is given, the
   * pages start at those positions instead of the query's. Each group then gets a page, because its
   * history may no longer reach back to the query's.
   */
  read(skipTo?: readonly number[]): this {
    const { positions, history } = this.#query
    const starts = positions.map((start, i) => {
      const after = skipTo?.[i] ?? start.after
      return after === start.after ? start : { group: start.group, after }
    })
    // A feed buffers what one partition is ahead of the others, so they must advance together.
    if (history !== undefined)
      this.#bytesPerPage = this.#budget.bytes / starts.filter((one) => this.#isBehind(one)).length
    this.#inOneTurn(() => {
      for (const start of starts) {
        if (this.isPartial && skipTo === undefined) break
        this.pages.push(this.#pageOf(start, (source) => this.#readPage(start, source)))
      }
    })
    const scanned = SCANNED_CHANGES_MAX - this.#budget.changes
    this.#deps.limiter.spend(this.pages.length / POLL_COST.groups + scanned / POLL_COST.changes)
    return this
  }

  /** False while a page needs `readOn`, because its first position has too many blocks. */
  get isFinished(): boolean {
    return this.#unfinished === undefined
  }

  readOn(): void {
    const { index, start, source, scan } = this.#unfinished as UnfinishedPage
    this.#unfinished = undefined
    this.#inOneTurn(() => {
      this.pages[index] = this.#pageOf(start, ({ replica, memory }) => {
        if (memory !== source.memory) return 'elsewhere'
        const { history } = replica.state
        if (scan.nextBlock < history.firstBlock || !hasChangesAfter(history, start.after, 0))
          return this.#compacted()
        while (!scan.mayEnd && this.#budget.blockBytes > 0) scan.readBlock()
        return this.#pageOfScan({ index, start, source, scan })
      })
    })
  }

  #inOneTurn(read: () => void): void {
    const { limiter, counts } = this.#deps
    const blockBytes = Math.max(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX / (1 + limiter.waiting))
    this.#budget.blockBytes = blockBytes
    read()
    const bytesRead = blockBytes - this.#budget.blockBytes
    counts.blockBytes += bytesRead
    this.#rate?.charge(bytesRead)
    limiter.spend(bytesRead / POLL_COST.blockBytes)
  }

  #isBehind({ group, after }: GroupPosition): boolean {
    const source = this.#deps.sourceOf(group)
    return typeof source !== 'string' && after < source.replica.position
  }

  #pageOf(
    { group, after }: GroupPosition,
    read: (source: WatchSource) => WatchPage | WatchVerdict
  ): WatchPage {
    // `stale` takes priority over `compacted`, because another replica may still have the changes.
    const source = this.#deps.sourceOf(group)
    const result = typeof source === 'string' ? source : this.#unlessDamaged(source, read)
    if (typeof result !== 'string') return result
    return { group, verdict: result, upTo: after, applied: 0, changes: NONE }
  }

  #unlessDamaged<T>(source: WatchSource, read: (source: WatchSource) => T): T | WatchVerdict {
    const result = resultUnlessDamaged(() => read(source))
    // A replica that stays in service will not repair the block, so the watch must not wait.
    return result ?? (source.replica.hasState ? this.#compacted() : 'elsewhere')
  }

  #compacted(): 'compacted' {
    this.#deps.counts.compacted++
    return 'compacted'
  }

  #readPage(start: GroupPosition, source: WatchSource): WatchPage | WatchVerdict {
    const { replica, memory } = source
    const { state } = replica
    const { span, history } = this.#query
    const since = history?.since ?? 0
    const isInMemory = history === undefined && start.after >= memory.compactedUpTo
    if (!isInMemory && !hasChangesAfter(state.history, start.after, since)) return this.#compacted()
    // A position may be one of the cluster from which the backup was taken, but a stamp cannot.
    if (since === 0 && state.restores.hasBegunSince(start.after, span)) return 'compacted'
    const end = replica.position
    const mayRead = !isSpent(this.#budget)
    const { block = 0 } = start
    const after =
      history === undefined || block > 0 ? start.after : this.#skip(start, source, since)
    if (!mayRead || after >= end) return this.#page(replica, { upTo: after, changes: NONE })
    if (isInMemory) return this.#page(replica, this.#readMemory(memory, after, end))
    if (history === undefined) probe('replication: a watch reads blocks instead of memory')
    const range = { after, end, block: block || (source.pageEnds.get(after) ?? 0) }
    const scan = new BlockScan(state.history, this.#query, range, this.#budget)
    do scan.readBlock()
    while (!scan.isAtEnd && !isSpent(this.#budget) && scan.bytes < this.#bytesPerPage)
    return this.#pageOfScan({ index: this.pages.length, start, source, scan })
  }

  /** Advances the position of a HistoryQuery as far as it can without scanning blocks. */
  #skip({ after }: GroupPosition, { replica, memory }: WatchSource, since: number): number {
    const budget = this.#budget
    const { state, position } = replica
    if (after === 0 && since > 0 && !this.isPartial)
      return Math.min(position, positionAt(state.history, since, budget))
    if (isSpent(budget) || after < memory.compactedUpTo) return after
    for (const { change } of memory.after(after, position)) {
      if (--budget.changes <= 0 || isWithin(changedKey(change), this.#query.span))
        return change.position - 1
    }
    return Math.max(after, position)
  }

  /** Collects changes until the budget is spent, but never splits the changes of one command. */
  #readMemory(memory: RecentChanges, after: number, end: number): Contents {
    const contents = new PageContents(this.#query, this.#budget)
    const { changes } = contents
    let last = 0
    for (const { change, ordinal } of memory.after(after, end)) {
      if (change.position !== last && isSpent(this.#budget)) return { upTo: last, changes }
      last = change.position
      this.#budget.changes--
      contents.offer(change, ordinal)
    }
    return { upTo: end, changes }
  }

  #pageOfScan(page: UnfinishedPage): WatchPage {
    const { source, scan } = page
    if (!scan.mayEnd) this.#unfinished = page
    else if (scan.blockAfterUpTo > 0 && this.#query.history === undefined) {
      if (source.pageEnds.size === PAGE_ENDS_MAX) source.pageEnds.clear()
      source.pageEnds.set(scan.upTo, scan.blockAfterUpTo)
    }
    return this.#page(source.replica, scan, scan.isAtEnd ? undefined : scan)
  }

  /** The closed stamp is read in the same turn as the changes, or it could overtake one. */
  #page(replica: Replica, { upTo, changes }: Contents, cutShort?: BlockScan): WatchPage {
    const { group, state } = replica
    const applied = changes.length === 0 ? 0 : state.applied.index
    const page = { group, verdict: 'ok', upTo, applied, changes } as const
    if (this.#query.history === undefined) return page
    const history = {
      closed: upTo >= replica.position ? replica.closedStamp : (cutShort?.closed ?? 0),
      latest: state.history.latestStamp,
      nextBlock: cutShort?.nextBlock ?? 0,
      leader: replica.isLeader ? '' : (replica.leaderNode ?? '')
    }
    return { ...page, history }
  }
}
