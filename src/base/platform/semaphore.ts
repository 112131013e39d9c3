import { assert } from './assert.ts'

export interface Slot {
  readonly onGranted: () => void
  /** Its share of the capacity. The last slot that is granted may exceed the capacity. */
  readonly weight: number
  state: 'queued' | 'granted' | 'released'
}

export class Semaphore {
  /** Call `grantQueued` after raising it. */
  capacity: number
  readonly #waitingMax: number
  readonly #queue = new Set<Slot>()
  #holders = 0
  #used = 0
  #isGranting = false

  constructor(capacity: number, waitingMax = Number.POSITIVE_INFINITY) {
    this.capacity = capacity
    this.#waitingMax = waitingMax
  }

  get holders(): number {
    return this.#holders
  }

  get waiting(): number {
    return this.#queue.size
  }

  /** Returns undefined if the queue is full. `onGranted` is called only for a queued slot. */
  acquire(onGranted: () => void, weight = 1): Slot | undefined {
    if (this.#used < this.capacity && this.#queue.size === 0) {
      this.#count(1, weight)
      return { onGranted, weight, state: 'granted' }
    }
    if (this.#queue.size >= this.#waitingMax) return undefined
    const slot: Slot = { onGranted, weight, state: 'queued' }
    this.#queue.add(slot)
    return slot
  }

  /**
   * Frees the slot but starts no queued call. Call `grantQueued` once their callbacks can safely
   * run.
   */
  release(slot: Slot): void {
    assert(slot.state !== 'released', 'the slot was already released')
    if (slot.state === 'granted') this.#count(-1, slot.weight)
    else this.#queue.delete(slot)
    slot.state = 'released'
  }

  /** Releases the slot unless that was done already, and starts queued calls. */
  leave(slot: Slot): void {
    if (slot.state !== 'released') this.release(slot)
    this.grantQueued()
  }

  /** Grants free slots to queued calls. Does not recurse if a callback releases its slot. */
  grantQueued(): void {
    // Avoid iterating needlessly: a Set is slow to iterate after many deletions.
    if (this.#isGranting || this.#used >= this.capacity || this.#queue.size === 0) return
    this.#isGranting = true
    try {
      for (const slot of this.#queue) {
        this.#queue.delete(slot)
        this.#count(1, slot.weight)
        slot.state = 'granted'
        slot.onGranted()
        if (this.#used >= this.capacity) return
      }
    } finally {
      this.#isGranting = false
    }
  }

  #count(sign: 1 | -1, weight: number): void {
    this.#holders += sign
    this.#used += sign * weight
  }
}
