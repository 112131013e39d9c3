import type { Cancel } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { GroupId } from '../protocol/ids.ts'
import { LOCK_PLACES_AT_ONCE_MAX } from '../protocol/limits.ts'
import type { LockName, LockPlace, LockVerdict } from '../protocol/lock.ts'
import { Agenda, type Due } from '../routing/timer-queue.ts'
import type { CallOutcome, SeenGroup } from '../routing/types.ts'
import type { Shell } from './retry-loop.ts'

/** Who is told what becomes of a place. */
export interface PlaceKeeper {
  told(verdict: LockVerdict, heard: Heard): void
  /** A lock that is held was not renewed in time: it must be taken for lost. */
  ranOut(): void
}

/** A place at a lock, held or in the queue, that is kept alive. */
export interface KeptPlace extends LockPlace, Lease {
  readonly group: GroupId
  /** Held: it ends by itself, on this side, when its lease does. */
  readonly isHeld: boolean
}

/** A place while it is kept alive. */
export interface Keeping {
  /** When it must be taken for lost, on the monotonic clock, if nothing more is heard. */
  readonly endsAt: number
  /** It is not kept any more. May be called again. */
  stop(): void
}

/** Changed by its Renewals alone. */
class Kept implements KeptPlace, Keeping, Due {
  readonly key: Uint8Array
  readonly guard: boolean
  readonly number: number
  readonly group: GroupId
  readonly ttlMs: number
  readonly isHeld: boolean
  readonly keeper: PlaceKeeper
  readonly #drop: (kept: Kept) => void
  since: number
  at = 0
  slot = -1

  constructor(place: KeptPlace, keeper: PlaceKeeper, drop: (kept: Kept) => void) {
    this.key = place.key
    this.guard = place.guard
    this.number = place.number
    this.group = place.group
    this.ttlMs = place.ttlMs
    this.isHeld = place.isHeld
    this.since = place.since
    this.keeper = keeper
    this.#drop = drop
  }

  get endsAt(): number {
    return endOf(this)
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
const LOOK_MS = 200
/**
 * A wall clock that goes forward by so much may be all that shows that a virtual machine stood
 * still.
 */
const STEP_MS = 500

/**
 * Keeps the places of one carrier alive: those of one group by one command, again and again.
 * Nothing is sent for a place that is given up before its first renewal is due.
 */
export class Renewals {
  readonly #shell: Shell
  readonly #agenda = new Agenda<Kept>()
  readonly #byGroup = new Map<GroupId, Set<Kept>>()
  /** Groups that owe an answer. */
  readonly #asked = new Set<GroupId>()
  #alarmAt = Number.POSITIVE_INFINITY
  #stopAlarm: Cancel = () => {}
  /** The wall clock less the monotonic one, at the last look. */
  #wall: number

  constructor(shell: Shell) {
    this.#shell = shell
    this.#wall = shell.clock.wall() - shell.clock.monotonic()
  }

  /** Places that are kept. */
  get size(): number {
    let size = 0
    for (const places of this.#byGroup.values()) size += places.size
    return size
  }

  /** From now on `place` is kept alive, until it is lost or stopped. */
  keep(place: KeptPlace, keeper: PlaceKeeper): Keeping {
    const kept = new Kept(place, keeper, (over) => this.#drop(over))
    const places = this.#byGroup.get(kept.group)
    if (places === undefined) this.#byGroup.set(kept.group, new Set([kept]))
    else places.add(kept)
    this.#agenda.set(kept, renewalOf(kept))
    this.#setAlarm()
    return kept
  }

  #drop(kept: Kept): void {
    this.#agenda.remove(kept)
    const places = this.#byGroup.get(kept.group)
    if (places?.delete(kept) !== true || places.size > 0) return
    this.#byGroup.delete(kept.group)
    if (this.#byGroup.size > 0) return
    // Nobody is left: nothing of ours may keep a process from its end.
    this.#stopAlarm()
    this.#alarmAt = Number.POSITIVE_INFINITY
  }

  /** An alarm that comes too early is left: most locks do not live until their first renewal. */
  #setAlarm(): void {
    if (this.#byGroup.size === 0 || this.#agenda.next >= this.#alarmAt) return
    const now = this.#shell.clock.monotonic()
    const next = Math.min(this.#agenda.next, now + LOOK_MS)
    if (next >= this.#alarmAt) return
    this.#stopAlarm()
    this.#alarmAt = next
    this.#stopAlarm = this.#shell.timers.after(Math.max(0, next - now), () => this.#wake())
  }

  #wake(): void {
    this.#alarmAt = Number.POSITIVE_INFINITY
    const now = this.#shell.clock.monotonic()
    const groups = new Set<GroupId>()
    for (let due = this.#agenda.take(now); due !== undefined; due = this.#agenda.take(now)) {
      if (due.isHeld && now >= endOf(due)) this.#runOut(due)
      else groups.add(due.group)
    }
    const isMoved = this.#isClockForward(now)
    if (isMoved) for (const group of this.#byGroup.keys()) groups.add(group)
    for (const group of groups) this.#renew(group, now, isMoved)
    this.#setAlarm()
  }

  #isClockForward(now: number): boolean {
    const wall = this.#shell.clock.wall() - now
    const step = wall - this.#wall
    this.#wall = wall
    if (step <= STEP_MS) return false
    sometimes('client: renews locks at once as the clock went forward')
    return true
  }

  #runOut(kept: Kept): void {
    sometimes('client: a lock is not renewed in time')
    this.#drop(kept)
    kept.keeper.ranOut()
  }

  /** Those that are due soon, or all of them. */
  #renew(group: GroupId, now: number, all = false): void {
    const due = [...(this.#byGroup.get(group) ?? [])].filter((kept) => all || goesAlong(kept, now))
    if (this.#asked.has(group)) {
      this.#later(due, now)
      return
    }
    // Those who waited longest first: the others go with the next command.
    due.sort((a, b) => a.since - b.since)
    const places = due.slice(0, LOCK_PLACES_AT_ONCE_MAX)
    this.#later(due, now)
    if (places.length === 0) return
    this.#asked.add(group)
    const operation = { type: 'renew', places: places.map(nameAndNumber) } as const
    const timeoutMs = Math.max(1, shortest(places) * TIMEOUT_SHARE)
    // Shedding renewals would take locks from those who hold them.
    const call = { timeoutMs, admitted: true }
    this.#shell.call({ kind: 'lock', operation }, call, (outcome) => {
      this.#asked.delete(group)
      if (this.#renewed(places, outcome, now)) this.#renewMore(group)
    })
  }

  /** There may be more of them than one command takes. */
  #renewMore(group: GroupId): void {
    const now = this.#shell.clock.monotonic()
    for (const kept of this.#byGroup.get(group) ?? []) {
      if (renewalOf(kept) > now) continue
      this.#renew(group, now)
      return
    }
  }

  /** Looks at them again a little later, or at their end. */
  #later(all: readonly Kept[], now: number): void {
    if (all.length === 0) return
    const bound = Math.max(RETRY_MS_MIN, shortest(all) * RETRY_SHARE)
    const at = now + bound / 2 + this.#shell.random.below(Math.ceil(bound / 2) + 1)
    for (const kept of all) {
      if (!this.#has(kept)) continue
      this.#agenda.set(kept, kept.isHeld ? Math.min(at, endOf(kept)) : at)
    }
    this.#setAlarm()
  }

  /** Whether there was an answer. */
  #renewed(places: readonly Kept[], outcome: CallOutcome, since: number): boolean {
    const now = this.#shell.clock.monotonic()
    const answer = answerIn(outcome, places.length)
    if (answer === undefined) {
      sometimes('client: places at locks are not renewed')
      this.#later(places, now)
      return false
    }
    for (const [i, kept] of places.entries()) {
      const verdict = answer.verdicts[i]
      // It was given up, or ran out, while the answer was on its way.
      if (verdict === undefined || !this.#has(kept)) continue
      if (verdict.type === 'lost' || verdict.type === 'granted') this.#drop(kept)
      else {
        kept.since = since
        this.#agenda.set(kept, renewalOf(kept))
      }
      kept.keeper.told(verdict, { since, applied: answer.applied })
    }
    this.#setAlarm()
    return true
  }

  #has(kept: Kept): boolean {
    return this.#byGroup.get(kept.group)?.has(kept) === true
  }
}

function nameAndNumber({ key, guard, number }: Kept): LockPlace {
  return { key, guard, number }
}

function shortest(all: readonly Kept[]): number {
  return all.reduce((ms, { ttlMs }) => Math.min(ms, ttlMs), Number.POSITIVE_INFINITY)
}

/** Undefined: nobody knows what became of them. */
function answerIn(
  outcome: CallOutcome,
  count: number
): { readonly verdicts: readonly LockVerdict[]; readonly applied: number } | undefined {
  if (!outcome.ok || outcome.kind !== 'lock' || outcome.result.type !== 'renewed') return undefined
  const { verdicts } = outcome.result
  return verdicts.length === count ? { verdicts, applied: outcome.applied } : undefined
}

/** A place at a lock is renewed after this share of its ttl, so that two renewals may fail. */
const RENEW_SHARE = 1 / 3
/** Others go along with the one that is due if they would be due soon. */
const ALONG_SHARE = 1 / 6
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
export function renewalOf({ since, ttlMs }: Lease): number {
  return since + ttlMs * RENEW_SHARE
}

/** Whether it is renewed at `now` if others of its group are. */
export function goesAlong({ since, ttlMs }: Lease, now: number): boolean {
  return now >= since + ttlMs * ALONG_SHARE
}

/** When its holder must take it for lost: before anybody else can be granted it. */
export function endOf({ since, ttlMs }: Lease): number {
  return since + ttlMs - Math.min(MARGIN_MS_MAX, ttlMs * MARGIN_SHARE)
}

/** Somebody else may hold it by now. */
export const LOST = failure('lock_lost', `the lock is not held any more. ${CODES.lock_lost.advice}`)

/** The same of one whose renewals had no answer. */
export const NOT_RENEWED = failure(
  'lock_lost',
  `the lock could not be renewed in time. ${CODES.lock_lost.advice}`
)

/** A lock as somebody asks for it. */
export interface WantedLock extends LockName {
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
      readonly groups: readonly SeenGroup[]
    }
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly SeenGroup[] }

/** An answer about a lock. */
export interface Heard {
  /** When its question left, on the monotonic clock. */
  readonly since: number
  /** By the group of the lock, when it answered. */
  readonly applied: number
}
