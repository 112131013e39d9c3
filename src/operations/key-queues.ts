import { assert } from '../platform/assert.ts'
import { LockKeeper } from './lock-manager.ts'
import type { Shell } from './retry-loop.ts'

/** `sole`: nobody else may use the key meanwhile; `shared`: others who share it may. */
export type Use = 'sole' | 'shared'

/** What somebody is about to use, by name of the key. */
export type Uses = ReadonlyMap<string, Use>

/** A place at the gates of some keys. */
export interface Pass {
  /** Whether all of them are open for it. */
  readonly isIn: boolean
  /** Gives the place up, wherever it is. May be called again. */
  leave(): void
}

/** Who waits beyond so many goes on without: gates only save vain attempts. */
const WAITING_MAX = 16_384

/** Not shared: it has no place anywhere. */
const FREE: Pass = { isIn: true, leave: () => {} }

/** Those at one key, in the order they came; the first `inside` of them are in there. */
interface Gate {
  readonly tickets: Set<Ticket>
  inside: number
  /** Of those inside. */
  use: Use
}

class Ticket implements Pass {
  readonly uses: Uses
  readonly onTurn: () => void
  /** Keys at which it is not inside. */
  readonly closed = new Set<string>()
  readonly #leave: (ticket: Ticket) => void
  isOver = false

  constructor(uses: Uses, onTurn: () => void, leave: (ticket: Ticket) => void) {
    this.uses = uses
    this.onTurn = onTurn
    this.#leave = leave
  }

  get isIn(): boolean {
    return this.closed.size === 0
  }

  leave(): void {
    if (this.isOver) return
    this.isOver = true
    this.#leave(this)
  }
}

/**
 * Lets those through one after another who would stand in each other's way. Each takes its place at
 * all of its keys at once, so that of any two that meet somewhere the same one is first everywhere:
 * nobody overtakes, and nobody waits in a circle. What nobody uses takes no memory.
 */
export class Gates {
  readonly #gates = new Map<string, Gate>()
  readonly #waitingMax: number
  #waiting = 0
  /** In there now, and not told yet. */
  readonly #called: Ticket[] = []
  #isCalling = false

  constructor(waitingMax = WAITING_MAX) {
    this.#waitingMax = waitingMax
  }

  /** Keys that somebody uses or waits for. */
  get size(): number {
    return this.#gates.size
  }

  /** Whether somebody with these uses would be in at once. */
  areOpen(uses: Uses): boolean {
    for (const [key, use] of uses) {
      const gate = this.#gates.get(key)
      if (gate !== undefined && !admits(gate, use)) return false
    }
    return true
  }

  /** If it is not in at once `onTurn` tells when it is: later, and never after it left. */
  enter(uses: Uses, onTurn: () => void): Pass {
    if (this.#waiting >= this.#waitingMax && !this.areOpen(uses)) return FREE
    const ticket = new Ticket(uses, onTurn, (left) => this.#leave(left))
    for (const [key, use] of uses) {
      const gate = this.#at(key)
      if (admits(gate, use)) admit(gate, use)
      else ticket.closed.add(key)
      gate.tickets.add(ticket)
    }
    if (!ticket.isIn) this.#waiting++
    return ticket
  }

  #at(key: string): Gate {
    let gate = this.#gates.get(key)
    if (gate === undefined) {
      gate = { tickets: new Set(), inside: 0, use: 'shared' }
      this.#gates.set(key, gate)
    }
    return gate
  }

  #leave(ticket: Ticket): void {
    if (!ticket.isIn) this.#waiting--
    for (const key of ticket.uses.keys()) {
      const gate = this.#gates.get(key)
      assert(gate !== undefined, 'a ticket stands at a gate')
      gate.tickets.delete(ticket)
      if (!ticket.closed.has(key)) gate.inside--
      if (gate.tickets.size === 0) this.#gates.delete(key)
      else this.#open(key, gate)
    }
    this.#call()
  }

  /** Lets in whoever may follow those inside. */
  #open(key: string, gate: Gate): void {
    if (gate.tickets.size === gate.inside) return
    // A sole one that waits is behind those inside.
    if (gate.inside > 0 && gate.use === 'sole') return
    let place = 0
    for (const ticket of gate.tickets) {
      if (place++ < gate.inside) continue
      const use = ticket.uses.get(key) ?? 'sole'
      if (gate.inside > 0 && (use === 'sole' || gate.use === 'sole')) return
      admit(gate, use)
      ticket.closed.delete(key)
      if (!ticket.isIn) continue
      this.#waiting--
      this.#called.push(ticket)
    }
  }

  /** One after another, also when one that is called leaves at once: no recursion for each. */
  #call(): void {
    if (this.#isCalling) return
    this.#isCalling = true
    for (let next = this.#called.shift(); next !== undefined; next = this.#called.shift()) {
      if (!next.isOver) next.onTurn()
    }
    this.#isCalling = false
  }
}

/** Whether one that comes now would be inside. */
function admits(gate: Gate, use: Use): boolean {
  if (gate.tickets.size > gate.inside) return false
  return gate.inside === 0 || (use === 'shared' && gate.use === 'shared')
}

function admit(gate: Gate, use: Use): void {
  gate.inside++
  gate.use = use
}

/** After so long without a wait for its guard a key is like any other. */
const QUIET_MS = 500
const KEYS_MAX = 1_000

/**
 * Keys whose guards had to be waited for a moment ago. An attempt to commit without would come to
 * nothing, and get in the way of those who have their turn.
 */
export class Crowds {
  /** Until when, by name of the key, the latest last. */
  readonly #until = new Map<string, number>()

  met(name: string, now: number): void {
    this.#until.delete(name)
    this.#until.set(name, now + QUIET_MS)
    const [oldest] = this.#until.keys()
    if (this.#until.size > KEYS_MAX && oldest !== undefined) this.#until.delete(oldest)
  }

  isAtAny(names: () => Iterable<string>, now: number): boolean {
    if (this.#until.size === 0) return false
    for (const name of names()) {
      const until = this.#until.get(name)
      if (until === undefined) continue
      if (now < until) return true
      this.#until.delete(name)
    }
    return false
  }
}

/** A place in a line. */
export interface Place {
  readonly isIn: boolean
  /** Requires: called once. */
  leave(): void
}

class Waiting implements Place {
  readonly onTurn: () => void
  readonly #leave: (place: Waiting) => void
  isIn = false
  #isOver = false

  constructor(onTurn: () => void, leave: (place: Waiting) => void) {
    this.onTurn = onTurn
    this.#leave = leave
  }

  leave(): void {
    assert(!this.#isOver, 'a place in line is left once')
    this.#isOver = true
    this.#leave(this)
  }
}

/** At most so many at once, the others in the order they came. */
export class Line {
  readonly insideMax: number
  readonly #waitingMax: number
  readonly #waiting = new Set<Waiting>()
  #inside = 0
  #isCalling = false

  constructor(insideMax: number, waitingMax: number) {
    this.insideMax = insideMax
    this.#waitingMax = waitingMax
  }

  /** Neither in nor left. */
  get waiting(): number {
    return this.#waiting.size
  }

  /**
   * If it is not in at once `onTurn` tells when it is: later, and never after it left. Undefined:
   * too many wait already.
   */
  enter(onTurn: () => void): Place | undefined {
    const isFull = this.#inside >= this.insideMax || this.#waiting.size > 0
    if (isFull && this.#waiting.size >= this.#waitingMax) return undefined
    const place = new Waiting(onTurn, (left) => this.#leave(left))
    if (isFull) this.#waiting.add(place)
    else this.#admit(place)
    return place
  }

  #admit(place: Waiting): void {
    place.isIn = true
    this.#inside++
  }

  #leave(place: Waiting): void {
    if (place.isIn) this.#inside--
    else this.#waiting.delete(place)
    this.#call()
  }

  /** One after another, also when one that is called leaves at once: no recursion for each. */
  #call(): void {
    if (this.#isCalling) return
    this.#isCalling = true
    while (this.#inside < this.insideMax) {
      const [next] = this.#waiting
      if (next === undefined) break
      this.#waiting.delete(next)
      this.#admit(next)
      next.onTurn()
    }
    this.#isCalling = false
  }
}

/** Calls of transactions that are out at once: half of what a client may have in flight. */
export const CALLS_AT_ONCE_MAX = 512
/** Calls of transactions that wait for that. */
const CALLS_WAITING_MAX = 65_536

/** How the transactions of one carrier keep out of each other's way. */
export class Turns {
  readonly gates = new Gates()
  readonly line: Line
  readonly crowds = new Crowds()
  #locks: LockKeeper | undefined

  constructor(callsAtOnceMax = CALLS_AT_ONCE_MAX) {
    this.line = new Line(callsAtOnceMax, CALLS_WAITING_MAX)
  }

  /** All locks of the carrier, guards among them. */
  locksOf(carrier: Shell): LockKeeper {
    this.#locks ??= new LockKeeper(carrier)
    return this.#locks
  }
}
