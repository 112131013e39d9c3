import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { ClusterView } from '../../../base/protocol/cluster-view.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import { BACKUPS_SINCE } from '../../../base/protocol/formats.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { KeySpan } from '../../../base/protocol/scan.ts'
import {
  LONG_HOLD_SINCE,
  type WatchedChange,
  type WatchPage
} from '../../../base/protocol/watch.ts'
import type { CallOutcome } from '../../routing/types.ts'
import type { CallContext } from '../call-context.ts'
import {
  formatCursor,
  formatPosition,
  isCursorOf,
  OTHER_CLUSTER,
  parseCursor,
  type WatchPosition,
  type WatchScope
} from './watch-cursor.ts'
import {
  type GroupFeed,
  isCompacted,
  membersOf,
  NodePicker,
  newFeed,
  recordMiss
} from './watch-feeds.ts'
import { POLL_TIMES, type PollSender, pollTimesAfter, sendOnce, WatchPolls } from './watch-polls.ts'
import { PositionReader } from './watch-positions.ts'

/** The fraction of its timeout that a starting watch waits for one node before trying another. */
const START_SHARE = 1 / 4
/** The router adds the round trip. */
const START_MS_MIN = 250
/** Errors that end the watch without failover, because every other node would return them too. */
const FINAL_CODES: readonly string[] = [
  'closed',
  'forbidden',
  'invalid_argument',
  'unauthenticated',
  'wrong_cluster'
]
const COMPACTED = failure('compacted', CODES.compacted.advice)
const PAGE_BYTES = 256 * 1024
/** Polling pauses while this many bytes are buffered. */
const BUFFER_BYTES = 256 * 1024
/** How often a watch emits a `progress` item: twice as often as documented, to allow for delays. */
export const PROGRESS_MS = 5_000
/** The retry interval while no replica of a group can be polled. */
const IDLE_RETRY_MS = 100

export type WatchContext = Pick<CallContext, 'call' | 'clock' | 'timers' | 'random' | 'view'>

export interface WatchSpec {
  readonly span: KeySpan
  /** The groups that store the span: one, or all in ascending order. */
  readonly groupsOf: (partitions: number) => readonly GroupId[]
  /** The cursor to resume from. By default the watch starts now. */
  readonly from?: string | undefined
  /** Applies only to starting the watch. */
  readonly timeoutMs: number
  readonly preferredNode?: NodeId | undefined
  /** Makes a node check the permission before the watch starts. Reading positions needs none. */
  readonly checksPermission?: boolean
  /** By default each poll is sent once. */
  readonly sendPoll?: PollSender
}

/** `cursor` resumes the watch after this item. */
export type WatchItem =
  | { readonly type: 'change'; readonly change: WatchedChange; readonly cursor: string }
  /** `staleness`: the longest time, in ms, for which a group has had no replica that answers. */
  | { readonly type: 'progress'; readonly cursor: string; readonly staleness: number }

interface BufferedChange {
  readonly feed: GroupFeed
  readonly change: WatchedChange
  readonly bytes: number
  readonly positionAfter: WatchPosition
}

interface Shared {
  readonly positions: PositionReader
  readonly polls: WatchPolls
}

/** Watches share their requests if they have the same context object, and so the same caller. */
const sharedByContext = new WeakMap<WatchContext, Shared>()

export function sharedOf(context: WatchContext): Shared {
  const known = sharedByContext.get(context)
  const shared = known ?? { positions: new PositionReader(context), polls: new WatchPolls(context) }
  sharedByContext.set(context, shared)
  return shared
}

/**
 * Long-polls one replica of each watched group, buffers the changes until they are taken, and fails
 * over to other replicas.
 */
export class Watcher {
  readonly #context: WatchContext
  readonly #spec: WatchSpec
  readonly #onReadable: () => void
  readonly #picker: NodePicker
  #scope: WatchScope | undefined
  #feeds: readonly GroupFeed[] = []
  #buffer: BufferedChange[] = []
  #taken = 0
  #bufferedBytes = 0
  #inFlight = 0
  #pageCount = 0
  readonly #calls = new Set<Cancel>()
  #isStarted = false
  #clusterVersion = 0
  #isProgressDue = false
  #failure: Failure | undefined
  #isDone = false
  #stopProgress: Cancel = () => {}
  #stopRetry: Cancel = () => {}
  #isRetryScheduled = false
  #startDeadline = 0
  /** Suppresses `onReadable` during `take`. */
  #isTaking = false

  /** `onReadable` signals that an item or a failure may be available. */
  constructor(context: WatchContext, spec: WatchSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.#picker = new NodePicker(spec.preferredNode, context.random)
  }

  /** Why the watch failed. Undefined until `take` has returned all buffered changes. */
  get failure(): Failure | undefined {
    return this.#taken < this.#buffer.length ? undefined : this.#failure
  }

  /**
   * The cursor that resumes the watch after the last item that `take` returned. Not valid before
   * the first item.
   */
  get cursor(): string {
    const scope = this.#scope
    if (scope === undefined) return ''
    return formatCursor(
      scope,
      this.#feeds.map(({ cursorPart }) => cursorPart)
    )
  }

  /** The longest time, in ms, for which a group has had no replica that answers. */
  get staleness(): number {
    const now = this.#context.clock.monotonic()
    return Math.round(now - this.#feeds.reduce((min, feed) => Math.min(min, feed.confirmedAt), now))
  }

  /** Up to where the changes of each group have been fetched. */
  get positions(): ReadonlyMap<GroupId, number> {
    return new Map(this.#feeds.map(({ group, after }) => [group, after]))
  }

  start(): void {
    this.#startDeadline = this.#context.clock.monotonic() + this.#spec.timeoutMs
    const { map } = this.#context.view ?? {}
    if (map === undefined) {
      this.#fail(failure('unavailable', 'the cluster map is not known yet; retry shortly'))
      return
    }
    const { partitions } = map.settings
    const { groupsOf, from } = this.#spec
    const groups = groupsOf(partitions)
    const scope = { clusterId: map.clusterId, partitions, groups }
    this.#scope = scope
    this.#clusterVersion = map.clusterVersion
    if (from === undefined) {
      this.#fetchPositions(groups)
      return
    }
    const positions = parseCursor(from, scope)
    if (typeof positions === 'string') {
      const invalid = failure('invalid_argument', `from: ${positions}`)
      if (positions !== OTHER_CLUSTER || map.clusterVersion < BACKUPS_SINCE) this.#fail(invalid)
      else this.#refuseForeignCursor(from, groups[0] as GroupId, invalid)
      return
    }
    this.#feeds = groups.map((group) => newFeed(group, positions.get(group) as WatchPosition))
    this.#pollAll()
  }

  take(): WatchItem | undefined {
    if (this.#isProgressDue) return this.#progress()
    const next = this.#buffer[this.#taken]
    if (next === undefined) return undefined
    this.#buffer[this.#taken++] = undefined as never
    const { feed, change, positionAfter, bytes } = next
    feed.buffered--
    feed.cursorPart = formatPosition(positionAfter)
    this.#bufferedBytes -= bytes
    if (this.#taken === this.#buffer.length) {
      this.#buffer = []
      this.#taken = 0
    }
    const item = { type: 'change', change, cursor: this.cursor } as const
    if (this.#inFlight < this.#feeds.length) {
      this.#isTaking = true
      this.#pollAll()
      this.#isTaking = false
    }
    return item
  }

  /** Cancels all polls; `onReadable` is not called afterwards. */
  close(): void {
    this.#isDone = true
    this.#stopProgress()
    this.#stopRetry()
    for (const cancel of [...this.#calls]) cancel()
    this.#calls.clear()
    this.#buffer = []
    this.#taken = 0
  }

  #progress(): WatchItem {
    this.#isProgressDue = false
    this.#stopProgress = this.#context.timers.after(PROGRESS_MS, () => {
      this.#isProgressDue = true
      this.#notify()
    })
    return { type: 'progress', cursor: this.cursor, staleness: this.staleness }
  }

  /**
   * Fails the watch because its cursor is not from this cluster. The error is `compacted` if a
   * backup of the cursor's cluster was restored here, and `invalid` otherwise.
   */
  #refuseForeignCursor(cursor: string, group: GroupId, invalid: Failure): void {
    const operation = { kind: 'restore-sources', group } as const
    const { timeoutMs } = this.#spec
    const cancel = this.#context.call(operation, { timeoutMs, admitted: true }, (outcome) => {
      const sources = outcome.ok ? outcome.clusters : []
      this.#fail(sources.some((source) => isCursorOf(cursor, source)) ? COMPACTED : invalid)
    })
    this.#calls.add(cancel)
  }

  #fetchPositions(groups: readonly GroupId[]): void {
    const query = { groups, timeoutMs: this.#spec.timeoutMs }
    const cancel = sharedOf(this.#context).positions.read(query, (positions) => {
      if (!positions.ok) {
        this.#fail(positions.failure)
        return
      }
      const { byGroup } = positions
      this.#feeds = groups.map((group) => newFeed(group, { position: byGroup.get(group) ?? 0 }))
      this.#markConfirmed(this.#feeds)
      if (this.#spec.checksPermission) this.#checkPermission()
      else this.#onStarted()
    })
    this.#calls.add(cancel)
  }

  /** Permissions apply to the span, so the poll of one group answers for all. */
  #checkPermission(): void {
    for (const feed of this.#feeds.slice(1)) feed.isConfirmed = true
    this.#startDeadline = this.#context.clock.monotonic() + this.#spec.timeoutMs
    this.#pollAll()
  }

  #onStarted(): void {
    this.#isStarted = true
    this.#isProgressDue = true
    this.#pollAll()
    this.#notify()
  }

  /**
   * The poll times used until the watch has started. They are shortened to a fraction of the
   * timeout, so that there is time to try several nodes.
   */
  get #startPollTimes(): typeof POLL_TIMES {
    const shareMs = (this.#spec.timeoutMs * START_SHARE) / 2
    const graceMs = Math.ceil(Math.min(Math.max(shareMs, START_MS_MIN), POLL_TIMES.graceMs))
    // Only the positions of a cursor may be ahead of the cluster, which takes a wait to find out.
    const holdMs = this.#spec.from === undefined ? 0 : Math.min(shareMs, POLL_TIMES.holdMs)
    return { holdMs: Math.floor(holdMs), graceMs }
  }

  #pollAll(): void {
    if (this.#isDone || this.#failure !== undefined || this.#bufferedBytes >= BUFFER_BYTES) return
    const now = this.#context.clock.monotonic()
    if (!this.#isStarted && now >= this.#startDeadline) {
      this.#fail(this.#startFailure(now))
      return
    }
    const byNode = new Map<NodeId, GroupFeed[]>()
    const serving = new Set<NodeId>()
    for (const { node } of this.#feeds) if (node !== undefined) serving.add(node)
    let isIdle = false
    // Fetch the view at most once: inside a node, `context.view` is rebuilt on every access.
    let view: ClusterView | undefined
    for (const feed of this.#feeds) {
      // Before the watch starts, skip feeds whose starting position is already confirmed. Another
      // poll for them would return immediately and cause a busy loop.
      if (feed.isInFlight || (feed.isConfirmed && !this.#isStarted)) continue
      if (feed.node === undefined) {
        view ??= this.#context.view
        feed.node = this.#choose(feed, membersOf(view, feed.group), serving, now)
      }
      const { node } = feed
      if (node === undefined) {
        isIdle = true
        continue
      }
      serving.add(node)
      const feeds = byNode.get(node)
      if (feeds === undefined) byNode.set(node, [feed])
      else feeds.push(feed)
    }
    for (const [node, feeds] of byNode) this.#poll(node, feeds)
    if (isIdle) this.#scheduleRetry()
  }

  #startFailure(now: number): Failure {
    const unavailableMs = this.#spec.timeoutMs * START_SHARE
    const { view } = this.#context
    const isAnyCompacted = this.#feeds.some((feed) => {
      return (
        !feed.isConfirmed && isCompacted(feed, membersOf(view, feed.group), { now, unavailableMs })
      )
    })
    if (isAnyCompacted) return COMPACTED
    return failure(
      'unavailable',
      'a watched partition has no replica that is reachable and up to date; retry from the ' +
        'last cursor'
    )
  }

  #choose(
    feed: GroupFeed,
    members: readonly NodeId[],
    serving: ReadonlySet<NodeId>,
    now: number
  ): NodeId | undefined {
    if (isCompacted(feed, members, { now })) {
      probe('operations: all replicas have compacted the position of a watch')
      this.#fail(COMPACTED)
      return undefined
    }
    return this.#picker.choose(feed, members, serving, now)
  }

  #scheduleRetry(): void {
    if (this.#isRetryScheduled || this.#isDone) return
    this.#isRetryScheduled = true
    this.#stopRetry = this.#context.timers.after(IDLE_RETRY_MS, () => {
      this.#isRetryScheduled = false
      this.#pollAll()
    })
  }

  #poll(node: NodeId, planned: readonly GroupFeed[]): void {
    // Leave out feeds that were polled meanwhile, after an earlier poll completed synchronously.
    const feeds = planned.filter((feed) => !feed.isInFlight && feed.node === node)
    // Least recently served first, because the reply may fill up before it covers all feeds.
    feeds.sort((a, b) => a.lastPage - b.lastPage)
    const [first] = feeds
    if (first === undefined || this.#failure !== undefined) return
    const { span } = this.#spec
    // No change is fetched until every group has confirmed that it can resume from the cursor.
    const bytesMax = this.#isStarted ? PAGE_BYTES : 0
    const timeouts = Math.max(...feeds.map((feed) => feed.timeouts))
    const times = this.#isStarted ? pollTimesAfter(timeouts) : this.#startPollTimes
    const { clock } = this.#context
    const lateAt = clock.monotonic() + times.holdMs + times.graceMs
    const positions = feeds.map(({ group, after }) => ({ group, after }))
    const mayHoldLong = this.#isStarted && this.#clusterVersion >= LONG_HOLD_SINCE
    for (const feed of feeds) feed.isInFlight = true
    this.#inFlight += feeds.length
    const poll = { node, group: first.group, span, bytesMax, positions, mayHoldLong, ...times }
    this.#send({ ...poll, onHeld: () => this.#markConfirmed(feeds) }, (outcome) => {
      for (const feed of feeds) {
        feed.isInFlight = false
        if (outcome.ok) feed.timeouts = 0
        else if (clock.monotonic() >= lateAt) feed.timeouts++
      }
      this.#inFlight -= feeds.length
      if (outcome.ok) this.#onPages(node, feeds, outcome.pages)
      else this.#onPollFailed(node, feeds, outcome.failure)
      if (this.#isStarted || !this.#feeds.every((feed) => feed.isConfirmed)) this.#pollAll()
      else this.#onStarted()
    })
  }

  #markConfirmed(feeds: readonly GroupFeed[]): void {
    const now = this.#context.clock.monotonic()
    for (const feed of feeds) feed.confirmedAt = now
  }

  #onPollFailed(node: NodeId, feeds: readonly GroupFeed[], failed: Failure): void {
    const { code } = failed
    if (FINAL_CODES.includes(code)) {
      this.#fail(failed)
      return
    }
    probe('operations: a watch fails over to another node')
    const now = this.#context.clock.monotonic()
    for (const feed of feeds) recordMiss(feed, node, 'silent', now)
  }

  #onPages(node: NodeId, feeds: readonly GroupFeed[], pages: readonly WatchPage[]): void {
    const now = this.#context.clock.monotonic()
    const byGroup = new Map(feeds.map((feed) => [feed.group, feed]))
    for (const page of pages) {
      const feed = byGroup.get(page.group)
      if (feed === undefined) continue
      if (page.verdict === 'ok') {
        feed.confirmedAt = now
        this.#bufferPage(feed, page)
      } else if (page.verdict === 'ahead') {
        const message =
          'from: the cursor is ahead of the cluster, which may have been restored or replaced. ' +
          'Start a new watch'
        this.#fail(failure('invalid_argument', message))
      } else recordMiss(feed, node, page.verdict, now)
    }
    if (this.#buffer.length > 0) this.#notify()
  }

  #bufferPage(feed: GroupFeed, { upTo, changes }: WatchPage): void {
    feed.misses.clear()
    feed.isConfirmed = true
    if (changes.length > 0) feed.lastPage = ++this.#pageCount
    for (const [i, change] of changes.entries()) {
      const { position, ordinal, key, value } = change
      // Skip changes that an earlier watch delivered before it stopped within a transaction.
      if (position === feed.after + 1 && ordinal < feed.skip) continue
      const next = changes[i + 1]
      const isLastOfPosition = next?.position !== position
      const positionAfter = isLastOfPosition
        ? { position: next === undefined ? upTo : position }
        : { position, count: ordinal + 1 }
      const bytes = key.length + (value?.length ?? 0) + 64
      this.#buffer.push({ feed, change, bytes, positionAfter })
      this.#bufferedBytes += bytes
      feed.buffered++
    }
    if (upTo > feed.after) {
      feed.after = upTo
      feed.skip = 0
    }
    if (feed.buffered === 0 && feed.skip === 0)
      feed.cursorPart = formatPosition({ position: feed.after })
  }

  #send(
    poll: Parameters<WatchPolls['send']>[0],
    done: (outcome: CallOutcome<'watch'>) => void
  ): void {
    let cancel: Cancel | undefined
    let isDone = false
    const { polls } = sharedOf(this.#context)
    const { sendPoll = sendOnce } = this.#spec
    const stop = sendPoll(
      poll,
      (each, finish) => polls.send(each, finish),
      (outcome) => {
        isDone = true
        if (cancel !== undefined) this.#calls.delete(cancel)
        if (!this.#isDone) done(outcome)
      }
    )
    if (isDone) return
    cancel = stop
    this.#calls.add(stop)
  }

  #fail(failed: Failure): void {
    if (this.#isDone || this.#failure !== undefined) return
    this.#failure = failed
    this.#stopProgress()
    this.#stopRetry()
    for (const cancel of [...this.#calls]) cancel()
    this.#notify()
  }

  #notify(): void {
    if (!this.#isDone && !this.#isTaking) this.#onReadable()
  }
}
