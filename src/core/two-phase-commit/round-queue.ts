import { TransientMap } from '../../base/platform/transient-map.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { ROUND_MEMBERS_MAX } from '../../base/protocol/limits.ts'
import { fitsRound, ROUND_WEIGHT_MAX, weightOf } from '../../base/protocol/round.ts'
import type { TransactionId, Work } from '../../base/protocol/transaction.ts'
import { keyText } from '../state/rows/row-keys.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'
import type { OutcomeCallback, Transact } from './coordinator.ts'

export interface Caller {
  readonly done: OutcomeCallback
  /** Until when the transaction may be repeated if it finds a key held, on the monotonic clock. */
  readonly repeatsUntil: number
  /** Whether the anchor has already aborted one of its predecessors. */
  readonly mustAbort: boolean
}

export interface Queued {
  readonly command: Transact
  readonly repeatsUntil: number
  /** Of the caller, and of its retries. */
  readonly callbacks: OutcomeCallback[]
  /** Those of its predecessors that were in the queue before it. Emptied when it leaves. */
  follows: readonly Queued[]
  /** The keys on which it takes a write intent, by `keyText`. */
  keys: readonly string[]
  /** Whether it runs under its own id. */
  readonly isAlone: boolean
  isRunning: boolean
  mustAbort: boolean
}

/** Whether the transaction can be the member of a round of `anchor`. */
export function mayBeMember({ operation, barrier }: Transact, anchor: GroupId): boolean {
  const { parts, inOrder, idempotent, allowsLowDisk } = operation
  if (inOrder || idempotent || allowsLowDisk || barrier || parts[0]?.group !== anchor) return false
  return parts.every(({ priority }) => priority === undefined) && fitsRound(weightOfAll(operation))
}

const weightOfAll = ({ parts }: Transact['operation']): number =>
  parts.reduce((sum, part) => sum + weightOf(part), 0)

/**
 * The running and waiting transactions of one anchor, in the order of their arrival. A transaction
 * waits only for earlier ones, or for a round that runs, so they cannot deadlock.
 */
export class RoundQueue {
  isScheduled = false
  usedAt = Number.NEGATIVE_INFINITY
  waitingCount = 0
  readonly #all = new TransactionMap<Queued>(({ command }) => command)
  /** For each of their `keys`, how many of them have it. */
  readonly #writers = new TransientMap<string, number>()

  get waiting(): readonly Queued[] {
    return this.#all.values().filter(({ isRunning }) => !isRunning)
  }

  get(id: TransactionId): Queued | undefined {
    return this.#all.get(id)
  }

  /** Whether the transaction would meet the write intent of one in the queue. */
  sharesKey({ operation: { parts } }: Transact): boolean {
    return parts.some(({ writes }, i) => i > 0 && writes.some(this.#isWritten))
  }

  mustWait(command: Transact): boolean {
    const [anchor, ...others] = command.operation.parts
    if (command.predecessors?.some(({ group }) => group !== anchor?.group)) return true
    if (this.#predecessorsOf(command).some(({ isAlone }) => !isAlone)) return true
    // One that has read such a key gains nothing by waiting, because its check would then fail.
    const hasRead = ({ checks }: Work): boolean =>
      checks.some((check) => check.type === 'revision' && this.#isWritten(check))
    return this.sharesKey(command) && !others.some(hasRead)
  }

  add(command: Transact, { done, repeatsUntil, mustAbort }: Caller, isAlone: boolean): Queued {
    const others = command.operation.parts.slice(1)
    const keys = others.flatMap(({ writes }) => writes.map(({ key }) => keyText(key)))
    const follows = this.#predecessorsOf(command)
    const state = { callbacks: [done], follows, keys, isAlone, isRunning: isAlone }
    const queued = { command, repeatsUntil, mustAbort, ...state }
    for (const key of keys) this.#writers.set(key, (this.#writers.get(key) ?? 0) + 1)
    this.#all.set(queued)
    if (!isAlone) this.waitingCount++
    return queued
  }

  /** Lets a member of an aborted round wait again, in its old place. */
  putBack(queued: Queued): void {
    queued.isRunning = false
    this.waitingCount++
  }

  releaseKeys(queued: Queued): void {
    for (const key of queued.keys) {
      const count = this.#writers.get(key) ?? 0
      if (count > 1) this.#writers.set(key, count - 1)
      else this.#writers.delete(key)
    }
    queued.keys = []
  }

  delete(queued: Queued): void {
    this.releaseKeys(queued)
    this.#all.delete(queued.command)
    queued.follows = []
    if (!queued.isRunning) this.waitingCount--
  }

  /**
   * Marks as running the transactions that follow an aborted one. If only their round found that
   * out, their client would by then have made others follow them, and so on for ever.
   */
  takeOutOfOrder(): readonly Queued[] {
    return this.waiting.filter((queued) => {
      queued.mustAbort ||= queued.follows.some(({ mustAbort }) => mustAbort)
      if (queued.mustAbort) this.#start(queued)
      return queued.mustAbort
    })
  }

  /**
   * Marks as running the transactions that can start. Those that are connected by a key or by their
   * client's order form one round, and no others do, so that a slow participant delays few.
   */
  takeRounds(): readonly (readonly Queued[])[] {
    const taken = new Set(this.#all.values().flatMap((one) => (one.isRunning ? one.keys : [])))
    const lastWriters = new Map<string, Queued>()
    /** Leads from each transaction that starts to a later one of its round, or to itself. */
    const links = new Map<Queued, Queued>()
    const lastOf = (queued: Queued): Queued => {
      let last = queued
      while (links.get(last) !== last) last = links.get(last) as Queued
      links.set(queued, last)
      return last
    }
    let weight = 0
    for (const queued of this.waiting) {
      const { keys, command } = queued
      const follows = queued.follows.filter((one) => this.get(one.command) === one)
      if (keys.some((key) => taken.has(key)) || !follows.every((one) => links.has(one))) {
        for (const key of keys) taken.add(key)
        continue
      }
      weight += weightOfAll(command.operation)
      if (weight > ROUND_WEIGHT_MAX || links.size === ROUND_MEMBERS_MAX) break
      links.set(queued, queued)
      for (const earlier of [...follows, ...keys.flatMap((key) => lastWriters.get(key) ?? [])])
        links.set(lastOf(earlier), queued)
      for (const key of keys) lastWriters.set(key, queued)
      this.#start(queued)
    }
    return [...Map.groupBy([...links.keys()], lastOf).values()]
  }

  #start(queued: Queued): void {
    queued.isRunning = true
    this.waitingCount--
  }

  readonly #isWritten = ({ key }: { key: Uint8Array }): boolean => this.#writers.has(keyText(key))

  #predecessorsOf({ session, predecessors = [] }: Transact): readonly Queued[] {
    return predecessors.flatMap(({ seq }) => this.get({ session, seq }) ?? [])
  }
}
