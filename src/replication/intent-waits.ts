import { probe } from '../platform/code-probe.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { AnchoredTransaction } from '../protocol/transaction.ts'
import type { Intent } from '../state/intents.ts'
import type { KeyRecord } from '../state/keys.ts'
import { transactionName } from '../state/row-keys.ts'
import { type ReplyContent, type Responder, rejected } from './commands.ts'
import type { Replica } from './replica.ts'

/** What a record says of a transaction. `unknown`: nothing, or nobody answers. */
export type TransactionStatus = 'pending' | 'committed' | 'aborted' | 'unknown'

/** How a replica finds out what became of a transaction that it holds a part of. */
export interface IntentResolver {
  /** So long a transaction is waited for before it is ended, if it is still undecided. */
  readonly pushAfterMs: number
  /** As of a moment after this call. */
  queryStatus(ref: AnchoredTransaction, onStatus: (status: TransactionStatus) => void): void
  /** Has it ended, whatever it takes: it was waited for long enough. */
  push(ref: AnchoredTransaction, group: GroupId): void
}

/** What a read saw when it met an intent. */
export interface IntentConflict {
  readonly intent: Intent
  readonly old: KeyRecord | undefined
}

interface BlockedRequest {
  readonly responder: Responder
  /** The part is gone. */
  resume(): void
}

interface BlockingTransaction {
  readonly ref: AnchoredTransaction
  readonly since: number
  waiting: BlockedRequest[]
}

/** Requests of one group that wait for transactions at once. */
const WAITING_MAX = 10_000
const RETRY_LATER = { waitMs: 100 } as const

/**
 * Reads and writes of one group that met a transaction which is not decided here. A write waits
 * until it is; a read asks its record, and waits only if nothing is known there.
 */
export class IntentWaits {
  readonly #replica: Pick<Replica, 'group' | 'isLeader' | 'state'>
  readonly #resolver: IntentResolver
  readonly #now: () => number
  readonly #blocking = new Map<string, BlockingTransaction>()
  #count = 0

  constructor(
    replica: Pick<Replica, 'group' | 'isLeader' | 'state'>,
    resolver: IntentResolver,
    now: () => number
  ) {
    this.#replica = replica
    this.#resolver = resolver
    this.#now = now
  }

  /** Requests that wait. */
  get count(): number {
    return this.#count
  }

  /** `resume` is called when the part of `ref` is gone; never, if `asker` is over or was told. */
  wait(ref: AnchoredTransaction, responder: Responder, resume: () => void): void {
    if (this.#count >= WAITING_MAX) {
      const message = `too many wait for transactions in group ${this.#replica.group}`
      responder.respond(rejected('overloaded', message, RETRY_LATER))
      return
    }
    const name = transactionName(ref)
    let blocking = this.#blocking.get(name)
    if (blocking === undefined) {
      blocking = { ref, since: this.#now(), waiting: [] }
      this.#blocking.set(name, blocking)
    }
    blocking.waiting.push({ responder, resume })
    this.#count++
  }

  /** `answer` is called with what the key is, unless the read has to begin anew by `again`. */
  read(
    conflict: IntentConflict,
    responder: Responder,
    callbacks: {
      readonly answer: (record: KeyRecord | undefined) => void
      readonly retry: () => void
    }
  ): void {
    const { intent } = conflict
    const { ref } = intent.part
    this.#resolver.queryStatus(ref, (status) => {
      if (responder.isExpired(this.#now())) return
      if (status === 'pending' || status === 'aborted') {
        probe('partition: a read passes by an intent')
        callbacks.answer(conflict.old)
      } else if (status === 'committed' && intent.next?.expiresAt === undefined) {
        probe('partition: a read takes an intent for its value')
        callbacks.answer(intent.next)
      } else if (this.#canWaitFor(ref)) this.wait(ref, responder, callbacks.retry)
      else callbacks.retry()
    })
  }

  /**
   * Whether it can be waited for here: who led when he asked may have lost the group since, or the
   * node its replica.
   */
  #canWaitFor(ref: AnchoredTransaction): boolean {
    const { isLeader, state } = this.#replica
    return isLeader && state.transactions.part(ref) !== undefined
  }

  /** Entries were applied: whoever waits for a part that is gone goes on. */
  onApplied(): void {
    if (this.#blocking.size === 0) return
    for (const [name, blocking] of this.#blocking) {
      if (this.#replica.state.transactions.part(blocking.ref) !== undefined) continue
      this.#blocking.delete(name)
      this.#count -= blocking.waiting.length
      probe('partition: a request waited for a transaction')
      for (const { resume } of blocking.waiting) resume()
    }
  }

  /** Ends what was waited for too long, and lets go of who waits no more. */
  tick(): void {
    const now = this.#now()
    for (const [name, blocking] of this.#blocking) {
      const before = blocking.waiting.length
      blocking.waiting = blocking.waiting.filter(({ responder }) => !responder.isExpired(now))
      this.#count -= before - blocking.waiting.length
      if (blocking.waiting.length === 0) this.#blocking.delete(name)
      else if (now - blocking.since >= this.#resolver.pushAfterMs) {
        probe('partition: a transaction is waited for too long')
        this.#resolver.push(blocking.ref, this.#replica.group)
      }
    }
  }

  /** We lead no more: others will be asked. */
  rejectAll(answer: ReplyContent): void {
    const all = [...this.#blocking.values()]
    this.#blocking.clear()
    this.#count = 0
    for (const { waiting } of all) for (const { responder } of waiting) responder.respond(answer)
  }
}
