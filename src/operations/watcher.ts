import type { Cancel } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import type { Random } from '../platform/random.ts'
import type { ClusterView } from '../protocol/cluster-map.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import type { KeySpan } from '../protocol/scan.ts'
import {
  encodeWatchQuery,
  type WatchedChange,
  type WatchPage,
  type WatchVerdict
} from '../protocol/watch.ts'
import type { CallOutcome } from '../routing/types.ts'
import type { CallContext } from './retry-loop.ts'
import {
  formatCursor,
  formatPosition,
  parseCursor,
  type WatchPosition,
  type WatchScope
} from './watch-cursor.ts'

/** What a watch rests on. A ClientDriver is one. */
export interface WatchContext extends Pick<CallContext, 'call' | 'clock' | 'timers' | 'random'> {
  /** What is known of the cluster. */
  readonly view: ClusterView | undefined
}

export interface WatchSpec {
  readonly span: KeySpan
  /** Those that hold keys of the span, in ascending order, of so many partitions: one, or all. */
  readonly groupsOf: (partitions: number) => readonly GroupId[]
  /** Absent: from now on. */
  readonly from?: string | undefined
  /** For the beginning. */
  readonly timeoutMs: number
  /** Asked before others. */
  readonly preferredNode?: NodeId | undefined
}

/** What a watch tells, and where it stands after that. */
export type WatchItem =
  | { readonly type: 'change'; readonly change: WatchedChange; readonly cursor: string }
  | { readonly type: 'progress'; readonly cursor: string }

/** A watch as whoever reads it has it. */
export type OpenWatch = Pick<Watcher, 'start' | 'take' | 'failure' | 'close'>

/**
 * The node may keep a question for so long when nothing happens; and beyond that: one that is
 * silent for longer is taken for dead.
 */
const POLL_TIMES = { holdMs: 2_000, graceMs: 3_000 }
/** Of the time to begin, what one node may take. */
const START_SHARE = 1 / 4
const START_MS_MIN = 250
/** No other node would answer anything else. */
const FINAL_CODES: readonly string[] = [
  'closed',
  'invalid_argument',
  'unauthenticated',
  'wrong_cluster'
]
const COMPACTED = failure('compacted', CODES.compacted.advice)
const PAGE_BYTES = 256 * 1024
/** With more that was not read nothing is asked for. */
const BUFFER_BYTES = 256 * 1024
/** Half of what is promised. */
const PROGRESS_MS = 5_000
/** While nobody can tell how a group goes on, it is looked at again so often. */
const IDLE_RETRY_MS = 100
const POSITIONS_IN_FLIGHT_MAX = 64

/** A change that was not told yet. */
interface BufferedChange {
  readonly feed: GroupFeed
  readonly change: WatchedChange
  readonly bytes: number
  /** What the cursor of its lane says after it. */
  readonly positionAfter: WatchPosition
}

/**
 * One watch, over all groups it concerns (docs/watch.md): asks one node after the other, keeps what
 * came until it is taken, and goes on where that ends. Synchronous.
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
  /** Lanes of which an answer is awaited. */
  #inFlight = 0
  #pageCount = 0
  readonly #calls = new Set<Cancel>()
  #isStarted = false
  #isProgressDue = false
  #failure: Failure | undefined
  #isDone = false
  #stopProgress: Cancel = () => {}
  #stopRetry: Cancel = () => {}
  #isRetryScheduled = false
  #startDeadline = 0
  /** Whoever takes looks at what is left by itself. */
  #isTaking = false

  /** `onNews`: there may be something to take, or it has failed; called at any time. */
  constructor(context: WatchContext, spec: WatchSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.#picker = new NodePicker(spec.preferredNode, context.random)
  }

  /** Why there is no more; once all that came before was taken. */
  get failure(): Failure | undefined {
    return this.#taken < this.#buffer.length ? undefined : this.#failure
  }

  /** Where all stands that was taken. Requires: something was. */
  get cursor(): string {
    const scope = this.#scope
    if (scope === undefined) return ''
    return formatCursor(
      scope,
      this.#feeds.map(({ cursorPart }) => cursorPart)
    )
  }

  start(): void {
    this.#startDeadline = this.#context.clock.monotonic() + this.#spec.timeoutMs
    const { map } = this.#context.view ?? {}
    if (map === undefined) {
      this.#fail(failure('unavailable', 'no cluster map yet'))
      return
    }
    const { partitions } = map.settings
    const { groupsOf, from } = this.#spec
    const groups = groupsOf(partitions)
    const scope = { clusterId: map.clusterId, partitions, groups }
    this.#scope = scope
    if (from === undefined) {
      this.#fetchPositions(groups)
      return
    }
    const positions = parseCursor(from, scope)
    if (typeof positions === 'string') {
      this.#fail(failure('invalid_argument', `from: ${positions}`))
      return
    }
    this.#feeds = groups.map((group) => newFeed(group, positions.get(group) as WatchPosition))
    this.#pollAll()
  }

  /** The next item; undefined: there is none yet, and news will come, or a failure. */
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

  /** Asks for nothing more. Nothing is called afterwards. */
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
    return { type: 'progress', cursor: this.cursor }
  }

  /** Where each group stands now, as strong reads tell. */
  #fetchPositions(groups: readonly GroupId[]): void {
    const positions = new Map<GroupId, number>()
    let next = 0
    const fetchNext = (): void => {
      const group = groups[next++]
      if (group === undefined) return
      const { timeoutMs } = this.#spec
      this.#call({ kind: 'position', group }, timeoutMs, (outcome) => {
        if (!outcome.ok) {
          this.#fail(outcome.failure)
          return
        }
        if (outcome.kind === 'position') positions.set(group, outcome.position)
        if (positions.size < groups.length) fetchNext()
        else this.#begin(groups.map((one) => newFeed(one, { position: positions.get(one) ?? 0 })))
      })
    }
    for (let i = 0; i < POSITIONS_IN_FLIGHT_MAX; i++) fetchNext()
  }

  #begin(feeds: readonly GroupFeed[]): void {
    if (this.#isDone || this.#failure !== undefined) return
    this.#feeds = feeds
    this.#onStarted()
  }

  #onStarted(): void {
    this.#isStarted = true
    this.#isProgressDue = true
    this.#pollAll()
    this.#notify()
  }

  /** One node that is silent must leave time to ask the others. */
  get #startPollTimes(): typeof POLL_TIMES {
    const shareMs = (this.#spec.timeoutMs * START_SHARE) / 2
    const graceMs = Math.ceil(Math.min(Math.max(shareMs, START_MS_MIN), POLL_TIMES.graceMs))
    return { holdMs: Math.floor(Math.min(shareMs, POLL_TIMES.holdMs)), graceMs }
  }

  /** Asks for all groups that nobody is asked for, as far as there is room. */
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
    for (const feed of this.#feeds) {
      // A beginning is answered at once: whoever is known has to wait for the others.
      if (feed.isInFlight || (feed.isConfirmed && !this.#isStarted)) continue
      feed.node ??= this.#choose(feed, serving, now)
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

  /** Why it did not begin in time. */
  #startFailure(now: number): Failure {
    const unavailableMs = this.#spec.timeoutMs * START_SHARE
    const isAnyCompacted = this.#feeds.some((feed) => {
      return (
        !feed.isConfirmed && isCompacted(feed, this.#membersOf(feed.group), { now, unavailableMs })
      )
    })
    if (isAnyCompacted) return COMPACTED
    return failure('unavailable', 'a partition of the watch has no replica that can tell')
  }

  #choose(feed: GroupFeed, serving: ReadonlySet<NodeId>, now: number): NodeId | undefined {
    const members = this.#membersOf(feed.group)
    if (isCompacted(feed, members, { now })) {
      probe('client: nobody remembers how a watch goes on')
      this.#fail(COMPACTED)
      return undefined
    }
    return this.#picker.choose(feed, members, serving, now)
  }

  #membersOf(group: GroupId): readonly NodeId[] {
    const placement = this.#context.view?.map.placements.find((one) => one.group === group)
    return placement?.members.map(({ node }) => node) ?? []
  }

  /** Somebody may know more by then. */
  #scheduleRetry(): void {
    if (this.#isRetryScheduled || this.#isDone) return
    this.#isRetryScheduled = true
    this.#stopRetry = this.#context.timers.after(IDLE_RETRY_MS, () => {
      this.#isRetryScheduled = false
      this.#pollAll()
    })
  }

  #poll(node: NodeId, planned: readonly GroupFeed[]): void {
    // An answer to the one before may have come at once, and planned anew.
    const feeds = planned.filter((feed) => !feed.isInFlight && feed.node === node)
    // Who was told least lately comes first: an answer may be full before all have their turn.
    feeds.sort((a, b) => a.lastPage - b.lastPage)
    const [first] = feeds
    if (first === undefined || this.#failure !== undefined) return
    const { span } = this.#spec
    // Whether a cursor can be gone on from has to be known of all groups, before the first change.
    const bytesMax = this.#isStarted ? PAGE_BYTES : 0
    const { holdMs, graceMs } = this.#isStarted ? POLL_TIMES : this.#startPollTimes
    const positions = feeds.map(({ group, after }) => ({ group, after }))
    const query = encodeWatchQuery({ span, bytesMax, holdMs, positions })
    for (const feed of feeds) feed.isInFlight = true
    this.#inFlight += feeds.length
    const operation = { kind: 'watch', node, group: first.group, query } as const
    this.#call(operation, holdMs + graceMs, (outcome) => {
      for (const feed of feeds) feed.isInFlight = false
      this.#inFlight -= feeds.length
      if (outcome.ok && outcome.kind === 'watch') this.#onPages(node, feeds, outcome.pages)
      else this.#onPollFailed(node, feeds, outcome)
      if (this.#isStarted || !this.#feeds.every((feed) => feed.isConfirmed)) this.#pollAll()
      else this.#onStarted()
    })
  }

  #onPollFailed(node: NodeId, feeds: readonly GroupFeed[], outcome: CallOutcome): void {
    const code = outcome.ok ? '' : outcome.failure.code
    if (!outcome.ok && FINAL_CODES.includes(code)) {
      this.#fail(outcome.failure)
      return
    }
    probe('client: a watch turns to another node')
    const now = this.#context.clock.monotonic()
    for (const feed of feeds) recordMiss(feed, node, 'silent', now)
  }

  #onPages(node: NodeId, feeds: readonly GroupFeed[], pages: readonly WatchPage[]): void {
    const now = this.#context.clock.monotonic()
    const byGroup = new Map(feeds.map((feed) => [feed.group, feed]))
    for (const page of pages) {
      const feed = byGroup.get(page.group)
      if (feed === undefined) continue
      if (page.verdict === 'ok') this.#bufferPage(feed, page)
      else if (page.verdict === 'ahead') {
        const message = 'from: it is ahead of the cluster: of another one, or of one put back'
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
      // Told by an earlier watch that ended in the middle of a transaction.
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

  #call(
    operation: Parameters<WatchContext['call']>[0],
    timeoutMs: number,
    done: (outcome: CallOutcome) => void
  ): void {
    let cancel: Cancel | undefined
    let isDone = false
    const stop = this.#context.call(operation, { timeoutMs, admitted: true }, (outcome) => {
      isDone = true
      if (cancel !== undefined) this.#calls.delete(cancel)
      if (!this.#isDone) done(outcome)
    })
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

/** One group of a watch. */
export interface GroupFeed {
  readonly group: GroupId
  /** All behind this is asked for. */
  after: number
  /** Of the changes at `asked + 1`, so many were told before, by an earlier watch. */
  skip: number
  /** What its cursor says. */
  cursorPart: string
  /** Changes of it that were not told yet. */
  buffered: number
  /** Who is asked for it; undefined: nobody yet. */
  node: NodeId | undefined
  /** An answer is awaited. */
  isInFlight: boolean
  /** When changes of it came last, in turns. */
  lastPage: number
  /** Some replica told how it goes on from where it was. */
  isConfirmed: boolean
  /** Who could not tell since somebody could. */
  readonly misses: Map<NodeId, Miss>
}

interface Miss {
  readonly verdict: Exclude<WatchVerdict, 'ok' | 'ahead'> | 'silent'
  /** It is asked again from then on. */
  readonly until: number
  readonly since: number
}

const MISS_RETRY_MS = 400
/**
 * Who was of no use for so long, while others of a group that has a leader forgot, is waited for no
 * more: a replica that only had to hear of that leader would have.
 */
const UNAVAILABLE_MS = 3_000

export function newFeed(group: GroupId, start: WatchPosition): GroupFeed {
  const { position, count } = start
  return {
    group,
    after: count === undefined ? position : position - 1,
    skip: count ?? 0,
    cursorPart: formatPosition(start),
    buffered: 0,
    node: undefined,
    isInFlight: false,
    lastPage: 0,
    isConfirmed: false,
    misses: new Map()
  }
}

/** `node` cannot tell how `lane` goes on, for now. */
export function recordMiss(
  feed: GroupFeed,
  node: NodeId,
  verdict: Miss['verdict'],
  now: number
): void {
  const before = feed.misses.get(node)
  // Who forgot says so when it has a leader: until then others waited for one as well.
  const isNewlyCompacted = verdict === 'compacted' && before?.verdict !== verdict
  const since = isNewlyCompacted ? now : (before?.since ?? now)
  feed.misses.set(node, { verdict, until: now + MISS_RETRY_MS, since })
  feed.node = undefined
}

/** Nobody of `members` remembers how it goes on, or will tell in time: see AWAY_MS. */
export function isCompacted(
  { misses }: GroupFeed,
  members: readonly NodeId[],
  { now, unavailableMs = UNAVAILABLE_MS }: { readonly now: number; readonly unavailableMs?: number }
): boolean {
  let compactedAt = Number.POSITIVE_INFINITY
  let unavailableAt = Number.NEGATIVE_INFINITY
  for (const node of members) {
    const miss = misses.get(node)
    if (miss === undefined) return false
    if (miss.verdict === 'compacted') compactedAt = Math.min(compactedAt, miss.since)
    else unavailableAt = Math.max(unavailableAt, miss.since)
  }
  if (compactedAt === Number.POSITIVE_INFINITY) return false
  return (
    unavailableAt === Number.NEGATIVE_INFINITY ||
    now - Math.max(compactedAt, unavailableAt) >= unavailableMs
  )
}

/** Who is to be asked for what; each watch begins with another node. */
export class NodePicker {
  readonly #preferredNode: NodeId | undefined
  readonly #offset: number

  constructor(preferredNode: NodeId | undefined, random: Random) {
    this.#preferredNode = preferredNode
    this.#offset = random.below(0x1_0000)
  }

  /**
   * One of `members`, of whom `serving` tell something else already; undefined: all of them were
   * asked of late.
   */
  choose(
    { misses }: GroupFeed,
    members: readonly NodeId[],
    serving: ReadonlySet<NodeId>,
    now: number
  ): NodeId | undefined {
    const eligible = members.filter((node) => (misses.get(node)?.until ?? 0) <= now)
    if (eligible.length < 2) return eligible[0]
    // Who was not asked yet knows no less than who could not tell a moment ago.
    const untried = eligible.filter((node) => !misses.has(node))
    const from = untried.length > 0 ? untried : eligible
    if (this.#preferredNode !== undefined && from.includes(this.#preferredNode))
      return this.#preferredNode
    const known = from.find((node) => serving.has(node))
    return known ?? [...from].sort()[this.#offset % from.length]
  }
}
