import { sometimes } from '../platform/code-probe.ts'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { type Command, encodeCommand } from '../protocol/command.ts'
import { LOCK_PLACES_AT_ONCE_MAX } from '../protocol/limits.ts'
import {
  type Expiry,
  encodeLockView,
  type LockName,
  type LockPlace,
  type LockResult,
  readLockName,
  readLockPlace
} from '../protocol/lock.ts'
import { writeResult } from '../protocol/result.ts'
import type { LockListener, Place } from '../state/locks.ts'
import { keyText } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { type Answered, type Asker, ok, rejected, unguardedBy } from './commands.ts'
import type { HostCounts } from './ports.ts'
import type { Gathered } from './proposals.ts'
import type { Replica } from './replica.ts'

/** Requests of one group that wait for a grant at once. */
const WAITING_MAX = 10_000
const FULL = { waitMs: 100 } as const
const LOST: LockResult = { type: 'lost' }
/** What a leader proposes itself has no session: it may come any number of times. */
const OWN = { session: '0'.repeat(32), seq: 0, ackedUpTo: 0, basis: 0 } as const
/** Of what a leader proposes itself: whatever becomes of it, timers go on. */
const NOBODY: Asker = { respond: () => {}, isOver: () => false }

/** Writes that wait until nobody keeps them from a key. */
interface GuardWait {
  readonly key: Uint8Array
  waiting: Gathered[]
}

const NO_WRITES: readonly Gathered[] = []

/** What it needs of its replica. */
type Desk = Pick<Replica, 'group' | 'state' | 'time' | 'isLeader' | 'notLeader' | 'mutate'>

type LockCounts = Pick<HostCounts, 'lockGrants' | 'lockExpirations'>

/**
 * What the leader of a group does for its locks beside applying commands: it lets places expire
 * that nobody renews, and tells those who wait for a grant as soon as they have it.
 */
export class LockDesk implements LockListener {
  readonly #replica: Desk
  readonly #counts: LockCounts
  readonly #now: () => number
  readonly #timers = new LockTimers()
  readonly #waiting = new Map<Place, Asker[]>()
  /** Writes of guarded keys, by key. */
  readonly #guarded = new Map<string, GuardWait>()
  #count = 0
  #leads = false
  /** Granted or ended since the last look, and somebody waits for it. */
  #news: Place[] = []
  readonly #ended = new WeakSet<Place>()

  /** `counts`: of the node. */
  constructor(replica: Desk, now: () => number, counts: LockCounts) {
    this.#replica = replica
    this.#now = now
    this.#counts = counts
  }

  /** Requests that wait. */
  get count(): number {
    return this.#count
  }

  began(lock: LockName, place: Place): void {
    if (!this.#leads) return
    this.#timers.start(lock, place, this.#now())
  }

  granted(lock: LockName, place: Place): void {
    if (!this.#leads) return
    this.#counts.lockGrants++
    this.#timers.start(lock, place, this.#now())
    if (this.#waiting.has(place)) this.#news.push(place)
  }

  ended(place: Place, why: 'given up' | 'expired'): void {
    if (!this.#leads) return
    if (why === 'expired') this.#counts.lockExpirations++
    this.#timers.stop(place)
    if (!this.#waiting.has(place)) return
    this.#ended.add(place)
    this.#news.push(place)
  }

  /** The state was opened, or another took its place. */
  attach({ locks }: Pick<StateMachine, 'locks'>): void {
    this.#timers.begin(this.#now())
    locks.listen(this)
  }

  /** Every place gets its full ttl from a new leader: it does not know when they were renewed. */
  leadershipChanged(): void {
    this.#leads = this.#replica.isLeader
    const now = this.#now()
    this.#timers.begin(now)
    this.#refuseAll(this.#replica.notLeader())
    if (!this.#leads) return
    for (const [lock, place] of this.#replica.state.locks.places()) {
      this.#timers.start(lock, place, now)
    }
  }

  /** Has expire what nobody renewed, and lets go of who waits no more. */
  tick(): void {
    const now = this.#now()
    if (this.#count > 0) this.#sweep(now)
    if (!this.#leads) return
    const places = this.#timers.due(now)
    if (places.length > 0) {
      const operation = { type: 'expire', places } as const
      this.#replica.mutate(encodeCommand({ ...OWN, operation }), NOBODY)
    }
  }

  /** A write of `key` that is made again when nobody guards it, or between two who do. */
  waitForGuard(key: Uint8Array, write: Gathered): void {
    if (this.#mayNotWait(write.asker)) return
    const name = keyText(key)
    const held = this.#guarded.get(name)
    if (held === undefined) this.#guarded.set(name, { key: key.slice(), waiting: [write] })
    else held.waiting.push(write)
    this.#count++
  }

  /**
   * Writes that wait for a guard which `command` ends. Right behind it, in the same entry, they
   * come before whoever is granted it next; see Locks. Else those who guard a key one after the
   * other would keep them out for ever.
   */
  takeBehind(command: Command): readonly Gathered[] {
    if (this.#guarded.size === 0) return NO_WRITES
    const ended = unguardedBy(this.#replica.state, command)
    const writes = ended.flatMap((key) => this.#take(keyText(key)))
    if (writes.length > 0) sometimes('partition: writes come between two who guard their key')
    return writes
  }

  /** Entries were applied: who was granted its lock, or lost its place, hears of it. */
  applied(): void {
    for (const [name, { key }] of this.#guarded) {
      if (this.#replica.state.locks.guardOf(key) !== undefined) continue
      sometimes('partition: a write waited for a guard')
      for (const { bytes, asker } of this.#take(name)) this.#replica.mutate(bytes, asker)
    }
    if (this.#news.length === 0) return
    const news = this.#news
    this.#news = []
    for (const place of news) {
      const askers = this.#waiting.get(place)
      if (askers === undefined) continue
      sometimes('partition: a request waited for a grant')
      this.#waiting.delete(place)
      this.#count -= askers.length
      for (const asker of askers) asker.respond(this.#told(this.#fateOf(place)))
    }
  }

  /** A request `lock`: requires that the state may be read. */
  view(body: Uint8Array, asker: Asker): void {
    const name = parsed(body, readLockName, asker)
    if (name === undefined) return
    const { locks, applied } = this.#replica.state
    const now = this.#now()
    const time = this.#replica.time.look()
    const view = locks.view(name, time, (place) => this.#timers.leftMs(place, now))
    asker.respond(ok(applied.index, encodeLockView(view)))
  }

  /** A request `await-grant`: requires that the state may be read. */
  awaitGrant(body: Uint8Array, asker: Asker): void {
    const asked = parsed<LockPlace>(body, readLockPlace, asker)
    if (asked === undefined) return
    const place = this.#replica.state.locks.place(asked, asked.number)
    if (place === undefined || place.token > 0) {
      asker.respond(this.#told(this.#fateOf(place)))
      return
    }
    if (this.#mayNotWait(asker)) return
    const askers = this.#waiting.get(place)
    if (askers === undefined) this.#waiting.set(place, [asker])
    else askers.push(asker)
    this.#count++
  }

  /** Whether nobody may wait here now, or not one more; then it was told. */
  #mayNotWait(asker: Asker): boolean {
    // What it had to wait for before came when another leads: here it would wait in vain.
    if (!this.#leads) {
      sometimes('partition: a request comes to wait where nobody leads any more')
      asker.respond(this.#replica.notLeader())
      return true
    }
    if (this.#count < WAITING_MAX) return false
    const message = `too many wait for locks of group ${this.#replica.group}`
    asker.respond(rejected('overloaded', message, FULL))
    return true
  }

  #take(name: string): readonly Gathered[] {
    const { waiting } = this.#guarded.get(name) ?? { waiting: NO_WRITES }
    this.#guarded.delete(name)
    this.#count -= waiting.length
    return waiting
  }

  #fateOf(place: Place | undefined): LockResult {
    if (place === undefined || this.#ended.has(place)) return LOST
    return { type: 'granted', token: place.token, ttlMs: place.ttlMs }
  }

  #told(result: LockResult): Answered {
    const writer = new ByteWriter(32)
    writeResult(writer, result)
    return ok(this.#replica.state.applied.index, writer.finish())
  }

  #sweep(now: number): void {
    for (const [place, askers] of this.#waiting) {
      const left = askers.filter((asker) => !asker.isOver(now))
      this.#count -= askers.length - left.length
      if (left.length === 0) this.#waiting.delete(place)
      else if (left.length < askers.length) this.#waiting.set(place, left)
    }
    for (const [name, held] of this.#guarded) {
      const before = held.waiting.length
      held.waiting = held.waiting.filter(({ asker }) => !asker.isOver(now))
      this.#count -= before - held.waiting.length
      if (held.waiting.length === 0) this.#guarded.delete(name)
    }
  }

  #refuseAll(answer: Answered): void {
    const writes = [...this.#guarded.values()].map(({ waiting }) =>
      waiting.map(({ asker }) => asker)
    )
    const all = [...this.#waiting.values(), ...writes]
    this.#waiting.clear()
    this.#guarded.clear()
    this.#news = []
    this.#count = 0
    for (const askers of all) for (const asker of askers) asker.respond(answer)
  }
}

/** Undefined: it is garbled, and the asker was told. */
function parsed<T>(body: Uint8Array, read: (reader: ByteReader) => T, asker: Asker): T | undefined {
  try {
    const reader = new ByteReader(body)
    const value = read(reader)
    reader.end()
    return value
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    asker.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

interface Timer {
  readonly lock: LockName
  /** Monotonic ms. */
  dueAt: number
}

/** A place that was proposed to expire and is still there is proposed again so much later. */
const AGAIN_MS = 500
/**
 * Ticks that come so much later than they should: this process stood still, and heard no renewal
 * that came meanwhile. That time counts for nobody, but for what a tick should have taken: else a
 * leader that is always late would let nothing expire.
 */
const GAP_MS_MIN = 300
const TICK_MS = 100

/**
 * A leader's timers, one for each place at a lock of its group, by the monotonic clock: it runs for
 * the place's ttl from the moment the leader saw it taken, renewed or granted.
 */
export class LockTimers {
  readonly #timers = new Map<Place, Timer>()
  /** No timer is due before. */
  #earliest = Number.POSITIVE_INFINITY
  #tickedAt = Number.POSITIVE_INFINITY

  get count(): number {
    return this.#timers.size
  }

  start(lock: LockName, place: Place, now: number): void {
    const dueAt = now + place.ttlMs
    const timer = this.#timers.get(place)
    if (timer === undefined) this.#timers.set(place, { lock, dueAt })
    else timer.dueAt = dueAt
    this.#earliest = Math.min(this.#earliest, dueAt)
  }

  stop(place: Place): void {
    this.#timers.delete(place)
  }

  /** From now on `due` is called again: what was before it is no gap. */
  begin(now: number): void {
    this.#timers.clear()
    this.#earliest = Number.POSITIVE_INFINITY
    this.#tickedAt = now
  }

  leftMs(place: Place, now: number): number {
    const dueAt = this.#timers.get(place)?.dueAt ?? now + place.ttlMs
    return Math.max(0, Math.ceil(dueAt - now))
  }

  /** Places whose time is over, as many as one command may be about. Call it at each tick. */
  due(now: number): readonly Expiry[] {
    this.#skipGap(now)
    if (now < this.#earliest) return []
    const expiries: Expiry[] = []
    this.#earliest = Number.POSITIVE_INFINITY
    for (const [place, timer] of this.#timers) {
      if (timer.dueAt <= now && expiries.length < LOCK_PLACES_AT_ONCE_MAX) {
        const { guard, key } = timer.lock
        const number = place.token > 0 ? place.token : place.ticket
        expiries.push({ guard, key, number, renewals: place.renewals })
        timer.dueAt = now + AGAIN_MS
      }
      this.#earliest = Math.min(this.#earliest, timer.dueAt)
    }
    return expiries
  }

  #skipGap(now: number): void {
    const gap = now - this.#tickedAt
    this.#tickedAt = now
    if (gap < GAP_MS_MIN || this.#timers.size === 0) return
    sometimes('partition: timers of locks stood still with their leader')
    for (const timer of this.#timers.values()) timer.dueAt += gap - TICK_MS
    this.#earliest += gap - TICK_MS
  }
}
