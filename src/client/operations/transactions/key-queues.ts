import { assert } from '../../../base/platform/assert.ts'
import { LruMap } from '../../../base/platform/lru-map.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'

/** Beyond this many waiters, transactions skip the queues. That is safe, but causes aborts. */
const WAITING_MAX = 16_384

const UNQUEUED: QueueSlot = { isGranted: true, ticket: Number.POSITIVE_INFINITY, release: () => {} }

/** How long a key counts as contended after a wait for its pessimistic lock. */
const CONTENDED_MS = 500
const KEYS_MAX = 1_000

export type AccessMode = 'exclusive' | 'shared'

/** The mode of each key of a transaction, indexed by `nameOfKey`. */
export type KeyModes = ReadonlyMap<string, AccessMode>

export interface QueueSlot {
  readonly isGranted: boolean
  /** Slots are numbered in the order in which they were requested. */
  readonly ticket: number
  /** Also cancels the wait if the slot is not granted yet. Idempotent. */
  release(): void
}

/** What a transaction wrote to a key, kept so that the next one in the queue need not read it. */
export interface CommittedWrite {
  readonly writer: QueueSlot
  readonly record: ReadRecord
  readonly group: GroupId
  readonly applied: number
  /** The value of `KeyQueues.lastTicket` when the commit was sent. */
  readonly sentAfter: number
}

/** The waiters of one key in arrival order; the first `holders` of them hold the key. */
interface KeyQueue {
  readonly waiters: Set<KeyWaiter>
  holders: number
  /** The mode of the holders. */
  mode: AccessMode
  lastWrite: CommittedWrite | undefined
}

class KeyWaiter implements QueueSlot {
  readonly ticket: number
  readonly modes: KeyModes
  readonly onGranted: () => void
  readonly blockedOn = new Set<string>()
  readonly #release: (waiter: KeyWaiter) => void
  isReleased = false

  constructor(
    ticket: number,
    modes: KeyModes,
    onGranted: () => void,
    release: (waiter: KeyWaiter) => void
  ) {
    this.ticket = ticket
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
 * Orders the conflicting transactions of one client, so that they do not abort each other. This is
 * only an optimization: the groups enforce isolation. A transaction joins the queues of all its
 * keys in one step, so any two have the same order in every queue and cannot deadlock.
 */
export class KeyQueues {
  /** Whether a holder has waited long for a reply, and no holder has got one since. */
  isStalled = false
  readonly #queues = new Map<string, KeyQueue>()
  readonly #waitingMax: number
  #waiting = 0
  #lastTicket = 0
  readonly #toNotify: KeyWaiter[] = []
  #isNotifying = false

  constructor(waitingMax = WAITING_MAX) {
    this.#waitingMax = waitingMax
  }

  get size(): number {
    return this.#queues.size
  }

  get lastTicket(): number {
    return this.#lastTicket
  }

  isAwaited(key: string): boolean {
    const queue = this.#queues.get(key)
    return queue !== undefined && queue.waiters.size > queue.holders
  }

  setLastWrite(key: string, write: CommittedWrite): void {
    const queue = this.#queues.get(key)
    if (queue !== undefined) queue.lastWrite = write
  }

  /**
   * Removes the previous holder's write to `key`, and returns it if it was sent after `slot` was
   * requested. Such a value is as good as a strong read: it was current at some moment during the
   * slot's transaction.
   */
  takeLastWrite(key: string, slot: QueueSlot): CommittedWrite | undefined {
    const queue = this.#queues.get(key)
    if (queue?.lastWrite === undefined) return undefined
    const { lastWrite } = queue
    queue.lastWrite = undefined
    return slot.ticket <= lastWrite.sentAfter ? lastWrite : undefined
  }

  areFree(modes: KeyModes): boolean {
    for (const [key, mode] of modes) {
      const queue = this.#queues.get(key)
      if (queue !== undefined && !canGrant(queue, mode)) return false
    }
    return true
  }

  /** `onGranted` is not called if the slot is granted immediately. */
  acquire(modes: KeyModes, onGranted: () => void): QueueSlot {
    if (this.#waiting >= this.#waitingMax && !this.areFree(modes)) return UNQUEUED
    const waiter = new KeyWaiter(++this.#lastTicket, modes, onGranted, (released) =>
      this.#release(released)
    )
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
      queue = { waiters: new Set(), holders: 0, mode: 'shared', lastWrite: undefined }
      this.#queues.set(key, queue)
    }
    return queue
  }

  #release(waiter: KeyWaiter): void {
    if (!waiter.isGranted) this.#waiting--
    for (const key of waiter.modes.keys()) {
      const queue = this.#queues.get(key)
      assert(queue !== undefined, 'a key of the waiter has no queue')
      queue.waiters.delete(waiter)
      if (queue.lastWrite?.writer !== waiter) queue.lastWrite = undefined
      if (!waiter.blockedOn.has(key)) queue.holders--
      if (queue.waiters.size === 0) this.#queues.delete(key)
      else this.#grantWaiters(key, queue)
    }
    this.#notify()
  }

  #grantWaiters(key: string, queue: KeyQueue): void {
    if (queue.waiters.size === queue.holders) return
    if (queue.holders > 0 && queue.mode === 'exclusive') return
    let index = 0
    for (const waiter of queue.waiters) {
      if (index++ < queue.holders) continue
      const mode = waiter.modes.get(key) ?? 'exclusive'
      if (queue.holders > 0 && (mode === 'exclusive' || queue.mode === 'exclusive')) return
      grant(queue, mode)
      waiter.blockedOn.delete(key)
      if (!waiter.isGranted) continue
      this.#waiting--
      this.#toNotify.push(waiter)
    }
  }

  /** Runs the pending `onGranted` callbacks. Does not recurse if one releases its slot. */
  #notify(): void {
    if (this.#isNotifying) return
    this.#isNotifying = true
    for (let next = this.#toNotify.shift(); next !== undefined; next = this.#toNotify.shift()) {
      if (!next.isReleased) next.onGranted()
    }
    this.#isNotifying = false
  }
}

function canGrant(queue: KeyQueue, mode: AccessMode): boolean {
  if (queue.waiters.size > queue.holders) return false
  return queue.holders === 0 || (mode === 'shared' && queue.mode === 'shared')
}

function grant(queue: KeyQueue, mode: AccessMode): void {
  queue.holders++
  queue.mode = mode
}

/**
 * Keys whose pessimistic lock this client recently had to wait for. Transactions take it before
 * committing, because a commit without it would probably abort, and delay its holders.
 */
export class ContendedKeys {
  /** Expiry time by key name. */
  readonly #until = new LruMap<string, number>(KEYS_MAX)

  add(name: string, now: number): void {
    this.#until.set(name, now + CONTENDED_MS)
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
