import type { Clock, Timers } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { encodeRead } from '../protocol/read.ts'
import type { Index } from '../raft/types.ts'
import { ok, type ReplyContent, type Responder, rejected } from './commands.ts'
import type { TrustedClock } from './group-clock.ts'
import type { PendingRead } from './read-index.ts'
import type { Replica } from './replica.ts'

export interface FollowerReadsOptions {
  readonly clock: Clock
  readonly trusted: TrustedClock
  readonly timers: Timers
  /** As `ReplicaHost.read`. */
  readonly confirm: (replica: Replica, read: PendingRead) => void
}

/** A `session` read at a replica that has not applied what its reader has seen. */
interface SessionRead {
  readonly replica: Replica
  readonly index: Index
  readonly responder: Responder
  /** It has, now. */
  readonly serve: () => void
}

interface Wait extends SessionRead {
  readonly until: number
}

/**
 * A follower hears of a commit with the next message of its leader, most often within a
 * millisecond; one that lags by more should not keep a reader whom the leader can answer.
 */
const WAIT_MS_MAX = 20
const WAITS_MAX = 1_000
/** What the times of nodes may be apart: see ClusterClock. */
const SKEW_MS = 5_000
/** Said of a state of which nothing is known. */
const UNKNOWN_AGE_MS = Number.MAX_SAFE_INTEGER

/** Reads that any replica answers by the state it has (docs/decisions/0060). */
export class FollowerReads {
  readonly #options: FollowerReadsOptions
  /** In the order they came, which is that of `until`. */
  #waits: Wait[] = []
  #timerSet = false

  constructor(options: FollowerReadsOptions) {
    this.#options = options
  }

  /** The state as it is, at once, with how many ms ago it was surely current. */
  readEventual(replica: Replica, key: Uint8Array, responder: Responder): void {
    if (!replica.isReadable) {
      responder.respond(redirectToLeader(replica))
      return
    }
    const record = replica.state.read(key)
    const now = record?.expiresAt === undefined ? 0 : replica.clock.peek()
    const answer = ok(replica.state.applied.index, encodeRead(record, now))
    responder.respond({
      ...answer,
      waitMs: Math.max(this.stalenessMs(replica), this.#intentAgeMs(replica, key))
    })
  }

  /** A transaction may have changed the key since its intent was placed; then it was current. */
  #intentAgeMs({ state }: Replica, key: Uint8Array): number {
    const intent = state.transactions.intentOn(key)
    if (intent === undefined) return 0
    probe('partition: an eventual read passes by an intent')
    return this.msSince(intent.part.time)
  }

  /** How long ago it was `time` for a group, at most. */
  msSince(time: number): number {
    return Math.max(0, this.#options.trusted.now() - time) + SKEW_MS
  }

  /** The state once everything up to `index` is applied here, which may have to come first. */
  readSession(
    replica: Replica,
    { key, index }: { readonly key: Uint8Array; readonly index: Index },
    responder: Responder
  ): void {
    const answer = (): void => serveSessionRead(replica, key, responder)
    this.whenApplied({ replica, index, responder, serve: answer })
  }

  /** Calls `answer` once the replica is as far, or has the asker told to go elsewhere. */
  whenApplied(read: SessionRead): void {
    const { replica, index, responder, serve } = read
    if (!replica.isReadable) responder.respond(redirectToLeader(replica))
    else if (replica.state.applied.index >= index) serve()
    else if (replica.isLeader) this.#confirmLeadership(read)
    else if (this.#waits.length >= WAITS_MAX) responder.respond(redirectToLeader(replica))
    else {
      this.#waits.push({ ...read, until: this.#options.clock.monotonic() + WAIT_MS_MAX })
      this.#setTimer()
    }
  }

  /** `replica` applied more: whoever waited for it goes on. */
  onApplied(replica: Replica): void {
    if (this.#waits.length === 0) return
    const { index } = replica.state.applied
    const isDone = (wait: Wait): boolean => wait.replica === replica && wait.index <= index
    const done = this.#waits.filter(isDone)
    if (done.length === 0) return
    this.#waits = this.#waits.filter((wait) => !isDone(wait))
    probe('partition: a session waited for a replica')
    for (const { serve } of done) serve()
  }

  /** What a leader has not when a majority follows it still, nobody was ever truly told of. */
  #confirmLeadership({ replica, index, responder, serve }: SessionRead): void {
    this.#options.confirm(replica, {
      run: () => {
        if (replica.state.applied.index >= index) serve()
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
    if (count > 0) probe('partition: a session waits for a replica in vain')
    for (const { replica, responder } of this.#waits.splice(0, count))
      responder.respond(redirectToLeader(replica))
  }

  /** How many ms ago the state of `replica` was surely current. */
  stalenessMs(replica: Replica): number {
    const { staleness, state, raft } = replica
    staleness.needsRefresh = true
    const { status } = raft
    // Nobody else could have committed anything.
    if (status.committedInTerm && raft.isQuorum(() => false)) return 0
    const currentAt = staleness.currentAt(state.applied.index)
    if (currentAt > Number.NEGATIVE_INFINITY) {
      return Math.ceil(this.#options.clock.monotonic() - currentAt)
    }
    probe('partition: tells an age by the clock alone')
    // In this life nobody told us. What we hold was written no earlier than its last entry says.
    const { trusted } = this.#options
    const elapsed = trusted.now() - state.time
    // The clocks went back since, who knows how far.
    return trusted.isGuess === true || elapsed < -SKEW_MS
      ? UNKNOWN_AGE_MS
      : Math.max(0, elapsed) + SKEW_MS
  }
}

/**
 * By the time of the state alone: once a reader saw a key expire, every state it may see later has
 * that time. Where only the clock says so, the leader writes the time down first (design §7).
 */
function serveSessionRead(replica: Replica, key: Uint8Array, responder: Responder): void {
  if (!replica.isReadable) {
    responder.respond(redirectToLeader(replica))
    return
  }
  const { state } = replica
  if (state.transactions.intentOn(key) !== undefined) {
    // Only the record tells which value it is, and only the leader asks for it.
    if (replica.isLeader) replica.readStrong(key, responder)
    else responder.respond(redirectToLeader(replica))
    return
  }
  const record = state.read(key)
  const now = record?.expiresAt === undefined ? 0 : replica.clock.peek()
  if (record?.expiresAt === undefined || now < record.expiresAt) {
    responder.respond(ok(state.applied.index, encodeRead(record, now)))
  } else if (replica.isLeader) replica.answerRead(key, responder)
  else responder.respond(redirectToLeader(replica))
}

function sessionAheadRejection({ group, state }: Replica, index: Index): ReplyContent {
  const message =
    `the session has seen change ${index} of group ${group}, which has only come to ` +
    `${state.applied.index}: it is of another state of this cluster, maybe before a backup was ` +
    'put back. Begin a new one: over HTTP without keymesh-session, in a client by connecting anew'
  return rejected('invalid_argument', message)
}

export function redirectToLeader(replica: Replica): ReplyContent {
  const leader = replica.isLeader ? '' : (replica.leaderNode ?? '')
  const message = `the replica of group ${replica.group} here is not as far`
  return rejected('not_leader', message, { leader })
}
