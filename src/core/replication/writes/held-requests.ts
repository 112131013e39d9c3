import type { GroupId } from '../../../base/protocol/ids.ts'
import { groupName } from '../../../base/protocol/ids.ts'
import type { AnchoredTransaction } from '../../../base/protocol/transaction.ts'
import { keepsWaiting, type ReplyContent, type Responder, rejected } from '../replies.ts'
import type { Write } from './write.ts'

/** The maximum number of requests per partition that wait for transactions, and for locks. */
export const WAITING_MAX = 10_000
const RETRY_LATER = { waitMs: 100 } as const

/** What a request can wait for, and what the waiting side records about it. */
interface Causes {
  /**
   * The RESOLVE of a prepared transaction. `reserved` has the keys of writes that waited too often.
   */
  readonly transactions: { readonly ref: AnchoredTransaction; readonly reserved: Set<string> }
  /** The release of the pessimistic lock on a key. */
  readonly locks: Uint8Array
  /** The end of a backup's pause. */
  readonly backup: undefined
  /** The last chunk of a large write. */
  readonly chunks: undefined
  /** The end of a slow write, which may renew an expired key. */
  readonly expiry: undefined
  /** The next command, with which a RESOLVE can share a log entry. */
  readonly entry: undefined
}

export type Reason = keyof Causes

/** A write is submitted again when its wait ends. Any other request has its own way to go on. */
export type HeldRequest = Write | { readonly responder: Responder; resume(): void }

interface Queue<R extends Reason> {
  readonly cause: Causes[R]
  readonly since: number
  waiting: HeldRequest[]
}

/** How many requests wait for something, and how long the first has waited. */
export interface Blockage {
  readonly blocked: number
  readonly blockedMs: number
}

/**
 * The requests that the leader of a partition holds back, in one queue for each cause. IntentWaits,
 * LockWaits, WritePause, ChunkWaits and ExpiryPause decide when a wait begins and ends.
 */
export class HeldRequests {
  readonly #group: GroupId
  readonly #now: () => number
  /** By reason, and then by the name of the cause. */
  readonly #queues: { readonly [R in Reason]: Map<string, Queue<R>> } = {
    transactions: new Map(),
    locks: new Map(),
    backup: new Map(),
    chunks: new Map(),
    expiry: new Map(),
    entry: new Map()
  }
  readonly #counts = { transactions: 0, locks: 0, backup: 0, chunks: 0, expiry: 0, entry: 0 }

  constructor(group: GroupId, now: () => number) {
    this.#group = group
    this.#now = now
  }

  count(reason: Reason): number {
    return this.#counts[reason]
  }

  queues<R extends Reason>(reason: R): ReadonlyMap<string, Readonly<Queue<R>>> {
    return this.#queues[reason]
  }

  blockage(reason: Reason, name: string): Blockage {
    const queue = this.#queues[reason].get(name)
    const now = this.#now()
    return { blocked: queue?.waiting.length ?? 0, blockedMs: now - (queue?.since ?? now) }
  }

  /**
   * Adds a request to the queue `name`, which keeps the `cause` of its first request. Rejects the
   * request if too many wait. Admission control limits those that wait for anything else.
   */
  hold<R extends Reason>(reason: R, name: string, cause: Causes[R], request: HeldRequest): void {
    const isLimited = reason === 'transactions' || reason === 'locks'
    if (isLimited && this.#counts[reason] >= WAITING_MAX) {
      request.responder.respond(tooManyWaiting(this.#group, reason))
      return
    }
    const queues = this.#queues[reason]
    const queue = queues.get(name)
    if (queue === undefined) queues.set(name, { cause, since: this.#now(), waiting: [request] })
    else queue.waiting.push(request)
    this.#counts[reason]++
  }

  /** Removes a queue and returns its requests, in the order of their arrival. */
  take(reason: Reason, name: string): readonly HeldRequest[] {
    const waiting = this.#queues[reason].get(name)?.waiting ?? []
    this.#queues[reason].delete(name)
    this.#counts[reason] -= waiting.length
    return waiting
  }

  /** Removes a queue and lets its requests go on. */
  release(reason: Reason, name = ''): void {
    if (this.#counts[reason] === 0) return
    for (const request of this.take(reason, name)) {
      if ('resume' in request) request.resume()
      else request.submit(request)
    }
  }

  /** Drops the requests that have ended, and parks the others. Call it at each tick. */
  dropExpired(): void {
    for (const reason of ['transactions', 'locks', 'backup', 'chunks', 'expiry'] as const) {
      if (this.#counts[reason] === 0) continue
      const now = this.#now()
      for (const [name, queue] of this.#queues[reason]) {
        const before = queue.waiting.length
        queue.waiting = queue.waiting.filter(({ responder }) => keepsWaiting(responder, now))
        this.#counts[reason] -= before - queue.waiting.length
        if (queue.waiting.length === 0) this.#queues[reason].delete(name)
      }
    }
  }

  rejectAll(reply: ReplyContent): void {
    const requests = (Object.keys(this.#queues) as Reason[]).flatMap((reason) =>
      [...this.#queues[reason].keys()].flatMap((name) => this.take(reason, name))
    )
    for (const { responder } of requests) responder.respond(reply)
  }
}

export function tooManyWaiting(group: GroupId, reason: Reason): ReplyContent {
  const message =
    `${groupName(group)} has reached its limit of ${WAITING_MAX} requests ` +
    `that wait for ${reason}`
  return rejected('overloaded', message, RETRY_LATER)
}
