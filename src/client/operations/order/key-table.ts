import { LruMap } from '../../../base/platform/lru-map.ts'
import { TransientMap } from '../../../base/platform/transient-map.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import type { ObservedGroup } from '../../routing/calls/types.ts'

/** So many busy keys are remembered while nobody uses them. */
const REMEMBERED_MAX = 1_000

export type AccessMode = 'exclusive' | 'shared'

/** The mode of each key of a transaction, indexed by `nameOfKey`. */
export type KeyModes = ReadonlyMap<string, AccessMode>

/**
 * A key has two queues. `writes` keeps the order of the calls, so a write stays there until it
 * ends. `turns` only keeps transactions from aborting each other, so a slow one can give up its
 * turn. With one queue, every put would wait for the callbacks on its key, and they for every put.
 */
type QueueName = 'writes' | 'turns'

/** All that a client knows of one key. */
export interface KeyRecord extends Record<QueueName, KeyQueue | undefined> {
  readonly name: string
  lastWrite: CommittedWrite | undefined
  /** Grows with the key's conflicts and increments. */
  score: number
  /** Until then, transactions that read the key take its pessimistic lock before they commit. */
  contendedUntil: number
}

/** What a transaction wrote to a key, kept so that the next one in turn need not read it. */
export interface CommittedWrite extends ObservedGroup {
  readonly writer: Claim
  readonly record: ReadRecord
  /** The value of `KeyTable.lastTicket` when the commit was sent. */
  readonly sentAfter: number
}

/** A request for some keys. It is granted when it holds them all. The table writes the fields. */
export interface Claim {
  /** Empty once it has left. */
  places: Place[]
  /** The number of its keys that it does not hold yet. */
  missing: number
  /** Not called if the claim is granted as it joins. */
  onGranted(): void
}

/** The claim of a transaction in the queues `turns`. */
export interface Turn extends Claim {
  readonly modes: KeyModes
  /** Turns are numbered in the order in which they were requested. */
  readonly ticket: number
}

export interface Place {
  readonly claim: Claim
  readonly record: KeyRecord
  readonly queue: KeyQueue
  readonly mode: AccessMode
  readonly hasWaited: boolean
  isHeld: boolean
  previous: Place | undefined
  next: Place | undefined
}

/** When the router last held a write behind requests that got answers, in `Window.sweptMs`. */
export interface RoomWait {
  readonly progressAt: number
}

/** A fair lock with shared holders: a list in the order of arrival, which begins with them. */
class KeyQueue {
  #unansweredSince = Number.POSITIVE_INFINITY
  #latestWait: RoomWait | undefined
  #sent = 0
  #last: Place | undefined
  #firstWaiter: Place | undefined

  /** Since when the key's writes have neither got an answer nor waited for room, in `sweptMs`. */
  get silentSince(): number {
    return Math.max(this.#unansweredSince, this.#latestWait?.progressAt ?? 0)
  }

  get isEmpty(): boolean {
    return this.#last === undefined
  }

  get hasWaiters(): boolean {
    return this.#firstWaiter !== undefined
  }

  admits(mode: AccessMode): boolean {
    return !this.hasWaiters && mayHoldAfter(this.#last, mode)
  }

  add(claim: Claim, record: KeyRecord, mode: AccessMode): Place {
    const previous = this.#last
    const isHeld = this.admits(mode)
    const place = {
      claim,
      record,
      queue: this,
      mode,
      hasWaited: !isHeld,
      isHeld,
      previous,
      next: undefined
    }
    if (previous !== undefined) previous.next = place
    if (!isHeld) this.#firstWaiter ??= place
    this.#last = place
    return place
  }

  /** Appends the claims that are thereby granted to `granted`. */
  remove(place: Place, granted: Claim[]): void {
    const { previous, next } = place
    if (previous !== undefined) previous.next = next
    if (next !== undefined) next.previous = previous
    else this.#last = previous
    place.previous = place.next = undefined
    let waiter = this.#firstWaiter === place ? next : this.#firstWaiter
    for (; waiter && mayHoldAfter(waiter.previous, waiter.mode); waiter = waiter.next) {
      waiter.isHeld = true
      if (--waiter.claim.missing === 0) granted.push(waiter.claim)
    }
    this.#firstWaiter = waiter
  }

  onSent(now: number, wait: RoomWait): void {
    this.#sent++
    this.#unansweredSince = Math.min(this.silentSince, now)
    this.#latestWait = wait
  }

  /** A silence goes on, or each write of an unavailable key would take a timeout of its own. */
  onReturned(isSilent: boolean, now: number): void {
    this.#sent--
    if (!isSilent) this.onProgress(now)
  }

  onProgress(now: number): void {
    this.#unansweredSince = this.#sent > 0 ? now : Number.POSITIVE_INFINITY
  }
}

const mayHoldAfter = (holder: Place | undefined, mode: AccessMode): boolean =>
  holder === undefined || (holder.mode === 'shared' && mode === 'shared')

/** Whether another claim waits for the key of `place`, and is behind it. */
export const isAwaited = ({ isHeld, queue, next }: Place): boolean =>
  isHeld ? queue.hasWaiters : next !== undefined

/**
 * The keys that one client uses, by `nameOfKey`. A claim joins the queues of all its keys in one
 * step, so any two have the same order in every queue and cannot deadlock.
 */
export class KeyTable {
  /** Whether a holder of a turn has waited long for a reply, and no holder has got one since. */
  isStalled = false
  lastTicket = 0
  /** The records that have a queue. */
  readonly #used = new TransientMap<string, KeyRecord>()
  readonly #remembered = new LruMap<string, KeyRecord>(REMEMBERED_MAX)
  readonly #granted: Claim[] = []
  #isGranting = false

  /** The number of keys that are held or awaited. */
  get size(): number {
    return this.#used.size
  }

  find(name: string): KeyRecord | undefined {
    return this.#used.get(name) ?? this.#remembered.get(name)
  }

  /** Returns the key's record, which from now on outlasts its queues. */
  remember(name: string): KeyRecord {
    return this.#remembered.getOrCreate(name, () => this.#used.get(name) ?? newRecord(name))
  }

  join(claim: Claim, queueName: QueueName, name: string, mode: AccessMode): Place {
    const record = this.find(name) ?? newRecord(name)
    this.#used.set(name, record)
    record[queueName] ??= new KeyQueue()
    const place = record[queueName].add(claim, record, mode)
    claim.places.push(place)
    if (!place.isHeld) claim.missing++
    return place
  }

  /** Whether a turn would be granted at once. */
  areFree(modes: KeyModes): boolean {
    return modes.entries().every(([name, mode]) => this.find(name)?.turns?.admits(mode) ?? true)
  }

  requestTurn(modes: KeyModes, onGranted: () => void): Turn {
    const turn = { places: [], missing: 0, onGranted, modes, ticket: ++this.lastTicket }
    for (const [name, mode] of modes) this.join(turn, 'turns', name, mode)
    return turn
  }

  /** Releases the keys of the claim, or ends its wait. Idempotent. */
  leave(claim: Claim): void {
    const { places } = claim
    claim.places = []
    for (const place of places) {
      const { record, queue } = place
      queue.remove(place, this.#granted)
      if (record.writes?.isEmpty) record.writes = undefined
      if (record.turns?.isEmpty) record.turns = undefined
      if (!record.turns || record.lastWrite?.writer !== claim) record.lastWrite = undefined
      if (!record.writes && !record.turns) this.#used.delete(record.name)
    }
    this.#announceGrants()
  }

  /** Does not recurse if a claim leaves as soon as it is granted. */
  #announceGrants(): void {
    if (this.#isGranting || this.#granted.length === 0) return
    this.#isGranting = true
    for (const claim of this.#granted) if (claim.places.length > 0) claim.onGranted()
    this.#granted.length = 0
    this.#isGranting = false
  }
}

const newRecord = (name: string): KeyRecord => ({
  name,
  writes: undefined,
  turns: undefined,
  lastWrite: undefined,
  score: 0,
  contendedUntil: Number.NEGATIVE_INFINITY
})
