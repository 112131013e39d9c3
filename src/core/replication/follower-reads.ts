import type { TimeDeps } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import { groupName } from '../../base/protocol/ids.ts'
import type { KeyRecord } from '../../base/protocol/keys/record.ts'
import { encodeRead } from '../../base/protocol/reads/read.ts'
import { SKEW_MS_MAX } from '../../base/protocol/timing.ts'
import type { Index } from '../raft/types.ts'
import type { PendingRead } from './partition/apply-waits.ts'
import { lossRejection } from './partition/lost-rows.ts'
import { isObstacle, type ReadView } from './partition/read-view.ts'
import type { IndexQueries } from './reads/index-queries.ts'
import type { ReadIndex } from './reads/read-index.ts'
import type { LocalRead, Replica } from './replica.ts'
import { ok, type ReplyContent, type Responder, rejected } from './replies.ts'
import type { TrustedClock } from './time/group-clock.ts'

interface FollowerReadsOptions extends TimeDeps {
  readonly trusted: TrustedClock
  readonly readIndex: ReadIndex
  readonly indexQueries: IndexQueries
  readonly markDirty: (replica: Replica) => void
}

interface Wait extends LocalRead {
  readonly until: number
}

/** How long a read waits for a follower to catch up (usually 1 ms) before it is redirected. */
const WAIT_MS_MAX = 20
const WAITS_MAX = 1_000

export class FollowerReads {
  /** Increases with every read and scan that does not need the leader. */
  count = 0
  /** The strong reads that this node has served as a follower, or sent on to the leader. */
  readonly strong = { served: 0, redirected: 0 }
  readonly #options: FollowerReadsOptions
  /** Ordered by `until`. */
  #waits: Wait[] = []
  #timerSet = false

  constructor(options: FollowerReadsOptions) {
    this.#options = options
  }

  /** Runs a strong read once the replica is current. The replica may be a follower. */
  confirm(replica: Replica, read: PendingRead): void {
    if (replica.isLeader) return this.#options.readIndex.request(replica, read)
    this.count++
    this.#options.indexQueries.request(replica, read)
  }

  /** Serves a strong `get` after `confirm`. */
  serveStrong(replica: Replica, key: Uint8Array, responder: Responder): void {
    const view = replica.tryRead()
    const record = view && readAtFollower(replica, view, key)
    if (view === undefined || record === 'leader') return responder.respond(replica.notLeader())
    probe('replication: a follower serves a strong read')
    const now = record?.expiresAt === undefined ? 0 : replica.clock.peek()
    responder.respond(ok(view.applied, encodeRead(record, now, replica.state.lastCreation)))
  }

  /** Replies immediately. The reply's `waitMs` carries the staleness. */
  readEventual(replica: Replica, key: Uint8Array, responder: Responder): void {
    const view = replica.tryPeek()
    if (view === undefined) {
      responder.respond(redirectToLeader(replica))
      return
    }
    const lost = view.lossOf(key)
    if (lost !== undefined) return responder.respond(lossRejection(replica, lost))
    const record = view.peek(key)
    const now = record?.expiresAt === undefined ? 0 : replica.clock.peek()
    const pendingSince = view.pendingSince(key)
    if (pendingSince !== undefined) probe('replication: an eventual read ignores a pending write')
    const pendingMs = pendingSince === undefined ? 0 : this.msSince(pendingSince)
    const waitMs = Math.max(this.stalenessMs(replica), pendingMs)
    responder.respond({ ...ok(view.applied, encodeRead(record, now)), waitMs })
  }

  /** An upper bound for the ms elapsed since `time`, a timestamp from a group's clock. */
  msSince(time: number): number {
    const { trusted } = this.#options
    const elapsed = trusted.now() - time
    if (!trusted.isKnown || elapsed < -SKEW_MS_MAX) return Number.MAX_SAFE_INTEGER
    return Math.max(0, elapsed) + SKEW_MS_MAX
  }

  readSession(
    replica: Replica,
    { key, index }: { readonly key: Uint8Array; readonly index: Index },
    responder: Responder
  ): void {
    const run = (view: ReadView): void => serveSessionRead(replica, view, key, responder)
    this.read({ replica, index, responder, run })
  }

  /** Serves the read once its index is applied, or redirects it to the leader. */
  read(read: LocalRead): void {
    this.count++
    this.#options.indexQueries.withdrawConsent()
    const { replica, index, responder, run } = read
    const view = replica.tryRead()
    if (view === undefined) responder.respond(redirectToLeader(replica))
    else if (view.applied >= index) run(view)
    else if (replica.isLeader) this.#confirmLeadership(read)
    else if (this.#waits.length >= WAITS_MAX) responder.respond(redirectToLeader(replica))
    else {
      this.#waits.push({ ...read, until: this.#options.clock.monotonic() + WAIT_MS_MAX })
      replica.raft.deliverInBatches(false)
      this.#options.markDirty(replica)
      this.#setTimer()
    }
  }

  onApplied(replica: Replica): void {
    if (this.#waits.length === 0) return
    const { index } = replica.state.applied
    const isDone = (wait: Wait): boolean => wait.replica === replica && wait.index <= index
    const done = this.#waits.filter(isDone)
    if (done.length === 0) return
    this.#waits = this.#waits.filter((wait) => !isDone(wait))
    probe('replication: a session read waits for a follower to catch up')
    for (const read of done) serve(read)
  }

  /**
   * Confirms leadership, then serves the read if `index` is applied. Otherwise rejects it: a
   * confirmed leader has all committed entries, so `index` is from another cluster or predates a
   * restore.
   */
  #confirmLeadership(read: LocalRead): void {
    const { replica, index, responder } = read
    this.#options.readIndex.request(replica, {
      run: () => {
        if (replica.state.applied.index >= index) serve(read)
        else responder.respond(sessionAheadRejection(replica, index))
      },
      fail: () => responder.respond(redirectToLeader(replica)),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  #setTimer(): void {
    const [first] = this.#waits
    if (this.#timerSet || first === undefined) return
    this.#timerSet = true
    const { clock, timers } = this.#options
    timers.after(Math.max(0, first.until - clock.monotonic()), () => {
      this.#timerSet = false
      this.#expireWaits(clock.monotonic())
      this.#setTimer()
    })
  }

  #expireWaits(now: number): void {
    let count = 0
    while (count < this.#waits.length && (this.#waits[count]?.until ?? 0) <= now) count++
    if (count > 0) probe('replication: a session read times out on a follower')
    for (const { replica, responder } of this.#waits.splice(0, count))
      responder.respond(redirectToLeader(replica))
  }

  /** The time since the state of `replica` was last known to be current. */
  stalenessMs(replica: Replica): number {
    this.count++
    this.#options.indexQueries.withdrawConsent()
    const { staleness, state, raft } = replica
    staleness.needsRefresh = true
    // A sole voter is always current.
    if (replica.log.isCurrent && raft.isQuorum(() => false)) return 0
    const { currentAt } = staleness
    if (currentAt > Number.NEGATIVE_INFINITY) {
      return Math.ceil(this.#options.clock.monotonic() - currentAt)
    }
    probe('replication: staleness is estimated from the wall clock')
    // No leader has told this replica how current it is since startup, so use the age of the last
    // applied entry.
    return this.msSince(state.time)
  }
}

/**
 * Whether a strong read must be left to the leader if it meets an intent or an expiry. A new leader
 * counts as a follower until it has applied what its predecessor has committed.
 */
export const isAtFollower = (
  { log }: Replica,
  { allowsFollower }: Pick<Responder, 'allowsFollower'>
): boolean => allowsFollower === true && !log.isCurrent

/** The record for a strong read, or `leader` if only the leader can tell whether it is valid. */
export function readAtFollower(
  { clock }: Replica,
  view: ReadView,
  key: Uint8Array
): KeyRecord | undefined | 'leader' {
  if (view.pendingSince(key) !== undefined || view.lossOf(key)) return 'leader'
  // Time 0 also finds an expired record, which is still valid if the leader has paused expiry.
  const record = view.peek(key, 0)
  return record?.expiresAt !== undefined && record.expiresAt <= clock.upperBound()
    ? 'leader'
    : record
}

function serve({ replica, responder, run }: LocalRead): void {
  const view = replica.tryRead()
  if (view === undefined) responder.respond(redirectToLeader(replica))
  else run(view)
}

/**
 * Serves a `session` read. If a key's TTL has run out but the expiry is not committed, the leader
 * must answer. It commits the current time first, so the key cannot reappear.
 */
function serveSessionRead(
  replica: Replica,
  view: ReadView,
  key: Uint8Array,
  responder: Responder
): void {
  const record = view.get(key)
  if (isObstacle(record)) {
    // Only the leader finds out whether the pending write commits.
    if (replica.isLeader) replica.leaderReads.get(key, responder)
    else responder.respond(redirectToLeader(replica))
    return
  }
  const now = record?.expiresAt === undefined ? 0 : replica.clock.peek()
  if (record?.expiresAt === undefined || now < record.expiresAt) {
    responder.respond(ok(view.applied, encodeRead(record, now)))
  } else if (replica.isLeader) replica.leaderReads.serve(key, responder)
  else responder.respond(redirectToLeader(replica))
}

function sessionAheadRejection({ group, state }: Replica, index: Index): ReplyContent {
  const message =
    `the session has seen index ${index} of ${groupName(group)}, but that partition is only ` +
    `at index ${state.applied.index}; the cluster may have been restored from a backup. ` +
    'Start a new session: reconnect the client, or omit the keymesh-session header'
  return rejected('invalid_argument', message)
}

export function redirectToLeader(replica: Replica): ReplyContent {
  const leader = replica.isLeader ? '' : (replica.leaderNode ?? '')
  const message = `this node's replica of ${groupName(replica.group)} is not up to date`
  return rejected('not_leader', message, { leader })
}
