import type { Cancel } from '../../base/platform/clock.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { withCallers } from '../../client/calls/callers.ts'
import { Executor, type Match, type Source } from './executor.ts'
import { liveReaderOf } from './live-reader.ts'
import type { Draft } from './publisher.ts'
import type { CheckedQuery } from './query.ts'
import type { Progress, RowEvent, RowFeed, Subscriber } from './row-feed.ts'
import type { RowFeeds } from './row-feeds.ts'
import { RowWindow } from './row-window.ts'

const SPARE_ROWS_MAX = 64
/** Stands for the unknown rows that have moved while changes were lost. */
const ANY_ROW = ''

/**
 * The result of a query, which follows the rows in the events of a feed.
 *
 * A plain query is right about every row that does not change while it runs. The feed has the other
 * rows, but its events may be older than what the query has read. So after an event, the result is
 * not ready until the feed has passed the end of the query in that partition. A consistent result,
 * and one from an index, waits for that in all partitions.
 */
export class LiveResult implements Subscriber, Draft {
  readonly movedRows = new Set<string>()
  readonly #feeds: RowFeeds
  readonly #feed: RowFeed
  readonly #source: Source
  readonly #query: CheckedQuery
  readonly #options: CallOptions
  readonly #oldestReads = new Map<GroupId, number>()
  readonly #awaited = new Set<Progress>()
  #window: RowWindow | undefined
  /** The latest event of each row, while the query runs. */
  #backlog: Map<string, RowEvent> | undefined
  /** Undefined until the end of the query is known. */
  #hasPassedEnd: ((progress?: Progress) => boolean) | undefined
  #awaitsMoment = false
  /** The loads since the last result. Each has twice the spare rows, until enough of them stay. */
  #refills = 0
  #changedAt: number | undefined
  #hasPublished = false
  #result: readonly Match[] | undefined
  #failure: { readonly error: unknown } | undefined
  #stopDropWatch: Cancel | undefined
  #wake = (): void => {}

  constructor(feeds: RowFeeds, query: CheckedQuery, options: CallOptions, isConsistent: boolean) {
    const reader = liveReaderOf(feeds.open.table.store, options, this.#oldestReads)
    this.#feeds = feeds
    this.#source = { ...feeds.open, reader }
    this.#query = query
    this.#options = options
    this.#feed = feeds.feedOf(query, isConsistent)
    this.#feed.subscribe(this)
    this.#startLoad()
  }

  get staleness(): number {
    return this.#failure ? Infinity : Math.max(this.#feed.staleness, this.delayMs)
  }

  get delayMs(): number {
    return this.#changedAt === undefined ? 0 : Math.round(this.#now - this.#changedAt)
  }

  get isReady(): boolean {
    return this.#backlog === undefined && this.#awaited.size === 0 && !this.#awaitsMoment
  }

  get #now(): number {
    return this.#source.table.store.runtime.monotonic()
  }

  /** Waits for a result that has not been taken, and resolves with the latest. */
  async take(): Promise<readonly Match[]> {
    while (this.#failure === undefined && this.#result === undefined) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    if (this.#failure !== undefined) throw withCallers(this.#failure.error)
    const result = this.#result as readonly Match[]
    this.#result = undefined
    return result
  }

  mayHave(name: string): boolean {
    return this.#backlog !== undefined || this.#window?.matches.has(name) === true
  }

  awaits(progress: Progress, hasEvents: boolean): boolean {
    return (hasEvents || this.#awaited.has(progress)) && !this.#hasPassedEnd?.(progress)
  }

  onEvent(event: RowEvent, progress: Progress | undefined): void {
    const { name, row } = event
    const window = this.#window
    if (progress !== undefined) this.#awaited.add(progress)
    this.#backlog?.set(name, event)
    if (window === undefined) return
    try {
      const [had, match] = [window.matches.has(name), window.executor.match(row)]
      if (window.set(name, match)) this.#changedAt ??= this.#now
      const hasMoved = had ? !window.matches.has(name) : match !== undefined
      if (hasMoved && this.#hasPublished) this.movedRows.add(name)
    } catch (error) {
      this.end(error)
    }
  }

  onReset(): void {
    this.#window = undefined
    this.#refills = 0
    this.#awaited.clear()
    if (this.#hasPublished) this.movedRows.add(ANY_ROW)
    this.#startLoad()
  }

  onProgress(): void {
    if (this.#failure !== undefined) return
    for (const progress of this.#awaited)
      if (this.#hasPassedEnd?.(progress)) this.#awaited.delete(progress)
    this.#awaitsMoment &&= !this.#hasPassedEnd?.()
    if (this.isReady && this.#window?.isShort(this.#query.limit)) this.#startLoad()
    if (this.#changedAt === undefined) this.movedRows.clear()
    else this.#feeds.publisher.add(this)
  }

  publish(): void {
    this.#result = (this.#window as RowWindow).trim().slice(0, this.#query.limit)
    this.#changedAt = undefined
    this.#hasPublished = true
    this.#refills = 0
    this.movedRows.clear()
    this.#wake()
    // A result with rows learns of a drop from their deletion.
    if (this.#result.length === 0) {
      this.#stopDropWatch ??= this.#feeds.watchForDrop((error) => this.end(error))
    } else {
      this.#stopDropWatch?.()
      this.#stopDropWatch = undefined
    }
  }

  end(error: unknown): void {
    this.#failure ??= { error }
    this.#backlog = undefined
    this.#window = undefined
    this.#stopDropWatch?.()
    this.#feed.unsubscribe(this)
    this.#feeds.publisher.remove(this)
    this.#wake()
  }

  #startLoad(): void {
    if (this.#failure !== undefined) return
    this.#backlog = new Map()
    this.#hasPassedEnd = undefined
    this.#awaitsMoment = this.#feed.isConsistent
    this.#changedAt ??= this.#now
    this.#load(this.#backlog).catch((error) => this.end(error))
  }

  /** Runs while the feed starts, and again in the rare case that it has overtaken that start. */
  async #load(backlog: ReadonlyMap<string, RowEvent>): Promise<void> {
    const feed = this.#feed
    const { limit } = this.#query
    const capacity = limit + Math.min(limit, SPARE_ROWS_MAX) * 2 ** this.#refills++
    const executor = this.#window?.executor ?? (await Executor.prepare(this.#source, this.#query))
    if (feed.isConsistent || executor.readsClaims) await feed.started
    const isEarly = !feed.isStarted
    let found = await executor.take(capacity)
    await feed.started
    if (isEarly && (executor.readsClaims || !feed.precedes(this.#oldestReads)))
      found = await executor.take(capacity)
    if (this.#backlog !== backlog) return
    const window = new RowWindow(executor, capacity, found)
    // Other queries learn of a change from its event, so this one must not show it earlier.
    for (const [name, match] of this.#window?.matches ?? []) window.set(name, match)
    for (const { key, revision } of found) {
      const progress = feed.progressOf(key)
      if (progress !== undefined && revision > progress.position) this.#awaited.add(progress)
    }
    // The query may have missed a row that moved within the index, which only the feed then has.
    if (executor.readsIndex) for (const progress of feed.progress) this.#awaited.add(progress)
    for (const [name, { row }] of backlog) window.set(name, executor.match(row))
    this.#window = window
    this.#backlog = undefined
    this.onProgress()
    const hasPassedEnd = await feed.markPresent(this.#options)
    if (this.#window !== window || this.#backlog !== undefined) return
    this.#hasPassedEnd = hasPassedEnd
    this.onProgress()
    feed.hurry()
  }
}
