import type { Cancel } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { GroupId } from '../protocol/ids.ts'
import { LOCK_BATCH_MAX } from '../protocol/limits.ts'
import type { LockEntryId, LockName, RenewalStatus } from '../protocol/lock.ts'
import { type TimerEntry, TimerQueue } from '../routing/timer-queue.ts'
import type { CallOutcome, ObservedGroup } from '../routing/types.ts'
import type { CallContext } from './retry-loop.ts'

/** Who is told what becomes of a place. */
export interface RenewalListener {
  onVerdict(verdict: RenewalStatus, info: ReplyInfo): void
  /** A lock that is held was not renewed in time: it must be taken for lost. */
  onExpired(): void
}

/** A place at a lock, held or in the queue, that is kept alive. */
export interface LeasedEntry extends LockEntryId, Lease {
  readonly group: GroupId
  /** Held: it ends by itself, on this side, when its lease does. */
  readonly isHeld: boolean
}

/** A place while it is kept alive. */
export interface Renewal {
  /** When it must be taken for lost, on the monotonic clock, if nothing more is heard. */
  readonly expiresAt: number
  /** It is not kept any more. May be called again. */
  stop(): void
}

/** Changed by its Renewals alone. */
class RenewedEntry implements LeasedEntry, Renewal, TimerEntry {
  readonly key: Uint8Array
  readonly guard: boolean
  readonly number: number
  readonly group: GroupId
  readonly ttlMs: number
  readonly isHeld: boolean
  readonly listener: RenewalListener
  readonly #drop: (entry: RenewedEntry) => void
  since: number
  at = 0
  slot = -1

  constructor(leased: LeasedEntry, listener: RenewalListener, drop: (entry: RenewedEntry) => void) {
    this.key = leased.key
    this.guard = leased.guard
    this.number = leased.number
    this.group = leased.group
    this.ttlMs = leased.ttlMs
    this.isHeld = leased.isHeld
    this.since = leased.since
    this.listener = listener
    this.#drop = drop
  }

  get expiresAt(): number {
    return expiryTime(this)
  }

  stop(): void {
    this.#drop(this)
  }
}

/** No answer to a renewal: how long until the next, as a share of the shortest ttl. */
const RETRY_SHARE = 1 / 20
const RETRY_MS_MIN = 20
/** How long an answer is waited for, as a share of the shortest ttl. */
const TIMEOUT_SHARE = 1 / 3
/**
 * While places are kept the clock is looked at so often: timers stand still while the machine is
 * suspended, and whoever wakes must not take a lock for held that ran out meanwhile.
 */
const CLOCK_CHECK_MS = 200
/**
 * A wall clock that goes forward by so much may be all that shows that a virtual machine stood
 * still.
 */
const CLOCK_JUMP_MS = 500

/**
 * Keeps the places of one carrier alive: those of one group by one command, again and again.
 * Nothing is sent for a place that is given up before its first renewal is due.
 */
export class Renewals {
  readonly #context: CallContext
  readonly #timerQueue = new TimerQueue<RenewedEntry>()
  readonly #byGroup = new Map<GroupId, Set<RenewedEntry>>()
  /** Groups that owe an answer. */
  readonly #renewing = new Set<GroupId>()
  #timerAt = Number.POSITIVE_INFINITY
  #stopTimer: Cancel = () => {}
  /** The wall clock less the monotonic one, at the last look. */
  #wallOffset: number

  constructor(context: CallContext) {
    this.#context = context
    this.#wallOffset = context.clock.wall() - context.clock.monotonic()
  }

  /** Places that are kept. */
  get size(): number {
    let size = 0
    for (const entries of this.#byGroup.values()) size += entries.size
    return size
  }

  /** From now on `place` is kept alive, until it is lost or stopped. */
  add(leased: LeasedEntry, listener: RenewalListener): Renewal {
    const entry = new RenewedEntry(leased, listener, (stopped) => this.#drop(stopped))
    const entries = this.#byGroup.get(entry.group)
    if (entries === undefined) this.#byGroup.set(entry.group, new Set([entry]))
    else entries.add(entry)
    this.#timerQueue.set(entry, renewalTime(entry))
    this.#armTimer()
    return entry
  }

  #drop(entry: RenewedEntry): void {
    this.#timerQueue.remove(entry)
    const entries = this.#byGroup.get(entry.group)
    if (entries?.delete(entry) !== true || entries.size > 0) return
    this.#byGroup.delete(entry.group)
    if (this.#byGroup.size > 0) return
    // Nobody is left: nothing of ours may keep a process from its end.
    this.#stopTimer()
    this.#timerAt = Number.POSITIVE_INFINITY
  }

  /** An alarm that comes too early is left: most locks do not live until their first renewal. */
  #armTimer(): void {
    if (this.#byGroup.size === 0 || this.#timerQueue.next >= this.#timerAt) return
    const now = this.#context.clock.monotonic()
    const next = Math.min(this.#timerQueue.next, now + CLOCK_CHECK_MS)
    if (next >= this.#timerAt) return
    this.#stopTimer()
    this.#timerAt = next
    this.#stopTimer = this.#context.timers.after(Math.max(0, next - now), () => this.#onTimer())
  }

  #onTimer(): void {
    this.#timerAt = Number.POSITIVE_INFINITY
    const now = this.#context.clock.monotonic()
    const groups = new Set<GroupId>()
    for (
      let due = this.#timerQueue.take(now);
      due !== undefined;
      due = this.#timerQueue.take(now)
    ) {
      if (due.isHeld && now >= expiryTime(due)) this.#expire(due)
      else groups.add(due.group)
    }
    const hasJumped = this.#hasClockJumped(now)
    if (hasJumped) for (const group of this.#byGroup.keys()) groups.add(group)
    for (const group of groups) this.#renew(group, now, hasJumped)
    this.#armTimer()
  }

  #hasClockJumped(now: number): boolean {
    const wall = this.#context.clock.wall() - now
    const step = wall - this.#wallOffset
    this.#wallOffset = wall
    if (step <= CLOCK_JUMP_MS) return false
    probe('client: renews locks at once as the clock went forward')
    return true
  }

  #expire(entry: RenewedEntry): void {
    probe('client: a lock is not renewed in time')
    this.#drop(entry)
    entry.listener.onExpired()
  }

  /** Those that are due soon, or all of them. */
  #renew(group: GroupId, now: number, all = false): void {
    const due = [...(this.#byGroup.get(group) ?? [])].filter(
      (entry) => all || canJoinBatch(entry, now)
    )
    if (this.#renewing.has(group)) {
      this.#scheduleRetry(due, now)
      return
    }
    // Those who waited longest first: the others go with the next command.
    due.sort((a, b) => a.since - b.since)
    const entries = due.slice(0, LOCK_BATCH_MAX)
    this.#scheduleRetry(due, now)
    if (entries.length === 0) return
    this.#renewing.add(group)
    const operation = { type: 'renew', entries: entries.map(nameAndNumber) } as const
    const timeoutMs = Math.max(1, shortestTtl(entries) * TIMEOUT_SHARE)
    // Shedding renewals would take locks from those who hold them.
    const call = { timeoutMs, admitted: true }
    this.#context.call({ kind: 'lock', operation }, call, (outcome) => {
      this.#renewing.delete(group)
      if (this.#onOutcome(entries, outcome, now)) this.#renewMore(group)
    })
  }

  /** There may be more of them than one command takes. */
  #renewMore(group: GroupId): void {
    const now = this.#context.clock.monotonic()
    for (const entry of this.#byGroup.get(group) ?? []) {
      if (renewalTime(entry) > now) continue
      this.#renew(group, now)
      return
    }
  }

  /** Looks at them again a little later, or at their end. */
  #scheduleRetry(all: readonly RenewedEntry[], now: number): void {
    if (all.length === 0) return
    const bound = Math.max(RETRY_MS_MIN, shortestTtl(all) * RETRY_SHARE)
    const at = now + bound / 2 + this.#context.random.below(Math.ceil(bound / 2) + 1)
    for (const entry of all) {
      if (!this.#has(entry)) continue
      this.#timerQueue.set(entry, entry.isHeld ? Math.min(at, expiryTime(entry)) : at)
    }
    this.#armTimer()
  }

  /** Whether there was an answer. */
  #onOutcome(entries: readonly RenewedEntry[], outcome: CallOutcome, since: number): boolean {
    const now = this.#context.clock.monotonic()
    const reply = verdictsOf(outcome, entries.length)
    if (reply === undefined) {
      probe('client: places at locks are not renewed')
      this.#scheduleRetry(entries, now)
      return false
    }
    for (const [i, entry] of entries.entries()) {
      const verdict = reply.verdicts[i]
      // It was given up, or ran out, while the answer was on its way.
      if (verdict === undefined || !this.#has(entry)) continue
      if (verdict.type === 'lost' || verdict.type === 'granted') this.#drop(entry)
      else {
        entry.since = since
        this.#timerQueue.set(entry, renewalTime(entry))
      }
      entry.listener.onVerdict(verdict, { since, applied: reply.applied })
    }
    this.#armTimer()
    return true
  }

  #has(entry: RenewedEntry): boolean {
    return this.#byGroup.get(entry.group)?.has(entry) === true
  }
}

function nameAndNumber({ key, guard, number }: RenewedEntry): LockEntryId {
  return { key, guard, number }
}

function shortestTtl(all: readonly RenewedEntry[]): number {
  return all.reduce((ms, { ttlMs }) => Math.min(ms, ttlMs), Number.POSITIVE_INFINITY)
}

/** Undefined: nobody knows what became of them. */
function verdictsOf(
  outcome: CallOutcome,
  count: number
): { readonly verdicts: readonly RenewalStatus[]; readonly applied: number } | undefined {
  if (!outcome.ok || outcome.kind !== 'lock' || outcome.result.type !== 'renewed') return undefined
  const { statuses } = outcome.result
  return statuses.length === count ? { verdicts: statuses, applied: outcome.applied } : undefined
}

/** A place at a lock is renewed after this share of its ttl, so that two renewals may fail. */
const RENEW_SHARE = 1 / 3
/** Others go along with the one that is due if they would be due soon. */
const BATCH_SHARE = 1 / 6
/**
 * So much of the ttl is left over: for clocks that do not run alike, and for what still has to be
 * told of the end.
 */
const MARGIN_SHARE = 1 / 10
const MARGIN_MS_MAX = 500

export interface Lease {
  readonly ttlMs: number
  /** When the latest request left that was answered as good; see Grant. */
  readonly since: number
}

/** When it is to be renewed, on the monotonic clock. */
export function renewalTime({ since, ttlMs }: Lease): number {
  return since + ttlMs * RENEW_SHARE
}

/** Whether it is renewed at `now` if others of its group are. */
export function canJoinBatch({ since, ttlMs }: Lease, now: number): boolean {
  return now >= since + ttlMs * BATCH_SHARE
}

/** When its holder must take it for lost: before anybody else can be granted it. */
export function expiryTime({ since, ttlMs }: Lease): number {
  return since + ttlMs - Math.min(MARGIN_MS_MAX, ttlMs * MARGIN_SHARE)
}

/** Somebody else may hold it by now. */
export const LOCK_LOST = failure(
  'lock_lost',
  `the lock is not held any more. ${CODES.lock_lost.advice}`
)

/** The same of one whose renewals had no answer. */
export const NOT_RENEWED = failure(
  'lock_lost',
  `the lock could not be renewed in time. ${CODES.lock_lost.advice}`
)

/** A lock as somebody asks for it. */
export interface LockSpec extends LockName {
  /** Beside others who share it. */
  readonly shared: boolean
  readonly ttlMs: number
  /** How long to stand in line while others hold it; 0: not at all; Infinity is allowed. */
  readonly waitMs: number
  /** Tells others who holds it; may be empty. */
  readonly owner: string
}

/** A lock that is held. */
export interface Grant extends LockName {
  readonly token: number
  readonly group: GroupId
  readonly ttlMs: number
  /**
   * When the request left whose answer this rests on, on the monotonic clock: whoever granted the
   * lease began to count it later.
   */
  readonly since: number
}

/** `groups`: that of the lock, if it said anything. */
export type LockOutcome =
  | {
      readonly ok: true
      readonly grant: Grant
      /** In line, for others. */
      readonly waited: boolean
      readonly groups: readonly ObservedGroup[]
    }
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly ObservedGroup[] }

/** An answer about a lock. */
export interface ReplyInfo {
  /** When its question left, on the monotonic clock. */
  readonly since: number
  /** By the group of the lock, when it answered. */
  readonly applied: number
}
