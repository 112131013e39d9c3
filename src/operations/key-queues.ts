import { assert } from '../platform/assert.ts'
import { LockManager } from './lock-manager.ts'
import type { CallContext } from './retry-loop.ts'

/** `sole`: nobody else may use the key meanwhile; `shared`: others who share it may. */
export type LockMode = 'sole' | 'shared'

/** What somebody is about to use, by name of the key. */
export type KeyModes = ReadonlyMap<string, LockMode>

/** A place at the gates of some keys. */
export interface QueueSlot {
  /** Whether all of them are open for it. */
  readonly isGranted: boolean
  /** Gives the place up, wherever it is. May be called again. */
  release(): void
}

/** Who waits beyond so many goes on without: gates only save vain attempts. */
const WAITING_MAX = 16_384

/** Not shared: it has no place anywhere. */
const UNQUEUED: QueueSlot = { isGranted: true, release: () => {} }

/** Those at one key, in the order they came; the first `inside` of them are in there. */
interface KeyQueue {
  readonly waiters: Set<KeyWaiter>
  holders: number
  /** Of those inside. */
  mode: LockMode
}

class KeyWaiter implements QueueSlot {
  readonly modes: KeyModes
  readonly onGranted: () => void
  /** Keys at which it is not inside. */
  readonly blockedOn = new Set<string>()
  readonly #release: (waiter: KeyWaiter) => void
  isReleased = false

  constructor(modes: KeyModes, onGranted: () => void, release: (waiter: KeyWaiter) => void) {
    this.modes = modes
    this.onGranted = onGranted
    this.#release = release
  }

  get isGranted(): boolean {
    return this.blockedOn.size === 0
  }

  release(): void {
    if (this.isReleased) return
    this.isReleased = true
    this.#release(this)
  }
}

/**
 * Lets those through one after another who would stand in each other's way. Each takes its place at
 * all of its keys at once, so that of any two that meet somewhere the same one is first everywhere:
 * nobody overtakes, and nobody waits in a circle. What nobody uses takes no memory.
 */
export class KeyQueues {
  readonly #queues = new Map<string, KeyQueue>()
  readonly #waitingMax: number
  #waiting = 0
  /** In there now, and not told yet. */
  readonly #toNotify: KeyWaiter[] = []
  #isNotifying = false

  constructor(waitingMax = WAITING_MAX) {
    this.#waitingMax = waitingMax
  }

  /** Keys that somebody uses or waits for. */
  get size(): number {
    return this.#queues.size
  }

  /** Whether somebody with these uses would be in at once. */
  areFree(modes: KeyModes): boolean {
    for (const [key, mode] of modes) {
      const queue = this.#queues.get(key)
      if (queue !== undefined && !canGrant(queue, mode)) return false
    }
    return true
  }

  /** If it is not in at once `onTurn` tells when it is: later, and never after it left. */
  acquire(modes: KeyModes, onGranted: () => void): QueueSlot {
    if (this.#waiting >= this.#waitingMax && !this.areFree(modes)) return UNQUEUED
    const waiter = new KeyWaiter(modes, onGranted, (released) => this.#release(released))
    for (const [key, mode] of modes) {
      const queue = this.#queueOf(key)
      if (canGrant(queue, mode)) grant(queue, mode)
      else waiter.blockedOn.add(key)
      queue.waiters.add(waiter)
    }
    if (!waiter.isGranted) this.#waiting++
    return waiter
  }

  #queueOf(key: string): KeyQueue {
    let queue = this.#queues.get(key)
    if (queue === undefined) {
      queue = { waiters: new Set(), holders: 0, mode: 'shared' }
      this.#queues.set(key, queue)
    }
    return queue
  }

  #release(waiter: KeyWaiter): void {
    if (!waiter.isGranted) this.#waiting--
    for (const key of waiter.modes.keys()) {
      const queue = this.#queues.get(key)
      assert(queue !== undefined, 'a ticket stands at a gate')
      queue.waiters.delete(waiter)
      if (!waiter.blockedOn.has(key)) queue.holders--
      if (queue.waiters.size === 0) this.#queues.delete(key)
      else this.#grantWaiters(key, queue)
    }
    this.#notify()
  }

  /** Lets in whoever may follow those inside. */
  #grantWaiters(key: string, queue: KeyQueue): void {
    if (queue.waiters.size === queue.holders) return
    // A sole one that waits is behind those inside.
    if (queue.holders > 0 && queue.mode === 'sole') return
    let index = 0
    for (const waiter of queue.waiters) {
      if (index++ < queue.holders) continue
      const mode = waiter.modes.get(key) ?? 'sole'
      if (queue.holders > 0 && (mode === 'sole' || queue.mode === 'sole')) return
      grant(queue, mode)
      waiter.blockedOn.delete(key)
      if (!waiter.isGranted) continue
      this.#waiting--
      this.#toNotify.push(waiter)
    }
  }

  /** One after another, also when one that is called leaves at once: no recursion for each. */
  #notify(): void {
    if (this.#isNotifying) return
    this.#isNotifying = true
    for (let next = this.#toNotify.shift(); next !== undefined; next = this.#toNotify.shift()) {
      if (!next.isReleased) next.onGranted()
    }
    this.#isNotifying = false
  }
}

/** Whether one that comes now would be inside. */
function canGrant(queue: KeyQueue, mode: LockMode): boolean {
  if (queue.waiters.size > queue.holders) return false
  return queue.holders === 0 || (mode === 'shared' && queue.mode === 'shared')
}

function grant(queue: KeyQueue, mode: LockMode): void {
  queue.holders++
  queue.mode = mode
}

/** After so long without a wait for its guard a key is like any other. */
const CONTENDED_MS = 500
const KEYS_MAX = 1_000

/**
 * Keys whose guards had to be waited for a moment ago. An attempt to commit without would come to
 * nothing, and get in the way of those who have their turn.
 */
export class ContendedKeys {
  /** Until when, by name of the key, the latest last. */
  readonly #until = new Map<string, number>()

  add(name: string, now: number): void {
    this.#until.delete(name)
    this.#until.set(name, now + CONTENDED_MS)
    const [oldest] = this.#until.keys()
    if (this.#until.size > KEYS_MAX && oldest !== undefined) this.#until.delete(oldest)
  }

  hasAny(names: () => Iterable<string>, now: number): boolean {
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
export interface Slot {
  readonly isGranted: boolean
  /** Requires: called once. */
  release(): void
}

class QueuedSlot implements Slot {
  readonly onGranted: () => void
  readonly #release: (slot: QueuedSlot) => void
  isGranted = false
  #isReleased = false

  constructor(onGranted: () => void, release: (slot: QueuedSlot) => void) {
    this.onGranted = onGranted
    this.#release = release
  }

  release(): void {
    assert(!this.#isReleased, 'a place in line is left once')
    this.#isReleased = true
    this.#release(this)
  }
}

/** At most so many at once, the others in the order they came. */
export class Semaphore {
  readonly capacity: number
  readonly #waitingMax: number
  readonly #waiting = new Set<QueuedSlot>()
  #holders = 0
  #isNotifying = false

  constructor(capacity: number, waitingMax: number) {
    this.capacity = capacity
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
  acquire(onGranted: () => void): Slot | undefined {
    const isFull = this.#holders >= this.capacity || this.#waiting.size > 0
    if (isFull && this.#waiting.size >= this.#waitingMax) return undefined
    const slot = new QueuedSlot(onGranted, (released) => this.#release(released))
    if (isFull) this.#waiting.add(slot)
    else this.#grant(slot)
    return slot
  }

  #grant(slot: QueuedSlot): void {
    slot.isGranted = true
    this.#holders++
  }

  #release(slot: QueuedSlot): void {
    if (slot.isGranted) this.#holders--
    else this.#waiting.delete(slot)
    this.#notify()
  }

  /** One after another, also when one that is called leaves at once: no recursion for each. */
  #notify(): void {
    if (this.#isNotifying) return
    this.#isNotifying = true
    while (this.#holders < this.capacity) {
      const [next] = this.#waiting
      if (next === undefined) break
      this.#waiting.delete(next)
      this.#grant(next)
      next.onGranted()
    }
    this.#isNotifying = false
  }
}

/** Calls of transactions that are out at once: half of what a client may have in flight. */
export const CALLS_IN_FLIGHT_MAX = 512
/** Calls of transactions that wait for that. */
const CALLS_WAITING_MAX = 65_536

/** How the transactions of one carrier keep out of each other's way. */
export class Turns {
  readonly keyQueues = new KeyQueues()
  readonly limiter: Semaphore
  readonly contendedKeys = new ContendedKeys()
  #locks: LockManager | undefined

  constructor(callsInFlightMax = CALLS_IN_FLIGHT_MAX) {
    this.limiter = new Semaphore(callsInFlightMax, CALLS_WAITING_MAX)
  }

  /** All locks of the carrier, guards among them. */
  locksOf(context: CallContext): LockManager {
    this.#locks ??= new LockManager(context)
    return this.#locks
  }
}
