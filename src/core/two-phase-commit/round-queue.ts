import { TransientMap } from '../../base/platform/transient-map.ts'
import type { Command } from '../../base/protocol/command.ts'
import { ROUND_MEMBERS_MAX } from '../../base/protocol/limits.ts'
import { fitsRound, ROUND_WEIGHT_MAX, weightOf } from '../../base/protocol/round.ts'
import type { Part, TransactionId } from '../../base/protocol/transaction.ts'
import type { Replica } from '../replication/replica.ts'
import type { Transact } from '../replication/replies.ts'
import { keyText } from '../state/rows/row-keys.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'
import { isLockCheck } from '../state/two-phase-commit/transactions.ts'
import type { OutcomeCallback } from './steps.ts'

/** A transaction from its arrival at the coordinator until its answer. */
export interface Queued {
  readonly command: Transact
  readonly anchor: Replica
  /** Set if the client has sent this write, which `command` has as its only step. */
  readonly singleWrite: Command | undefined
  /** Of the caller, and of its retries. */
  readonly callbacks: OutcomeCallback[]
  /** Until when it is repeated if it finds a key held, on the monotonic clock. */
  readonly repeatsUntil: number
  /** Infinite if it needs a round of its own. */
  readonly weight: number
  /** Those of its predecessors that were in the queue before it. Emptied when it leaves. */
  follows: readonly Queued[]
  /** The keys on which it takes a write intent, by `keyText`. */
  keys: readonly string[]
  /** It is `pausing` before a repetition, and `deciding` once DECIDE or DECLINE is proposed. */
  state: 'waiting' | 'preparing' | 'deciding' | 'pausing' | 'ended'
  /** How often it has been the cause of an aborted chain. */
  repeats: number
  mustAbort: boolean
}

export type Arrival = Pick<Queued, 'anchor' | 'command' | 'singleWrite' | 'repeatsUntil'>

const NONE = [] as const

/**
 * The transactions that one log coordinates, in the order of their arrival. A transaction waits
 * only for earlier ones, or for a chain that runs, so they cannot deadlock.
 */
export class RoundQueue {
  isScheduled = false
  waitingCount = 0
  readonly #all = new TransactionMap<Queued>(({ command }) => command)
  /** For each of their `keys`, how many of them have it. */
  readonly #writers = new TransientMap<string, number>()

  get size(): number {
    return this.#all.size
  }

  get all(): readonly Queued[] {
    return this.#all.values()
  }

  get(id: TransactionId): Queued | undefined {
    return this.#all.get(id)
  }

  predecessorsOf({ session, predecessors }: Command): readonly Queued[] {
    return predecessors?.flatMap(({ seq }) => this.get({ session, seq }) ?? []) ?? NONE
  }

  /** Whether one of the parts has read a key that a transaction in the queue will write. */
  isOutdated(parts: readonly Part[]): boolean {
    return parts.some(({ checks }) =>
      checks.some(({ type, ...check }) => type === 'revision' && this.#isWritten(check))
    )
  }

  /** `prepared` are the parts of the transaction that take intents. */
  add({ anchor, command, singleWrite, repeatsUntil }: Arrival, prepared: readonly Part[]): Queued {
    const { parts } = command.operation
    const keys: string[] = []
    for (const { writes } of hasLocks(command) ? NONE : prepared)
      for (const { key } of writes) keys.push(keyText(key))
    const weight = parts.reduce((sum, part) => sum + weightOf(part), 0)
    const queued: Queued = {
      command,
      anchor,
      singleWrite,
      callbacks: [],
      repeatsUntil,
      weight: fitsRound(weight) && command.barrier === undefined ? weight : Infinity,
      follows: this.predecessorsOf(command),
      keys,
      state: 'waiting',
      repeats: 0,
      mustAbort: false
    }
    for (const key of keys) this.#writers.set(key, (this.#writers.get(key) ?? 0) + 1)
    this.#all.set(queued)
    this.waitingCount++
    return queued
  }

  /** A transaction that waits again has its old place. */
  setState(queued: Queued, state: Queued['state']): void {
    this.waitingCount += Number(state === 'waiting') - Number(queued.state === 'waiting')
    queued.state = state
    if (state !== 'ended') return
    this.releaseKeys(queued)
    this.#all.delete(queued.command)
    queued.follows = NONE
  }

  releaseKeys(queued: Queued): void {
    for (const key of queued.keys) {
      const count = this.#writers.get(key) ?? 0
      if (count > 1) this.#writers.set(key, count - 1)
      else this.#writers.delete(key)
    }
    queued.keys = NONE
  }

  /**
   * The waiting transactions that follow an aborted one. If only their round found that out, their
   * client would by then have made others follow them, and so on for ever.
   */
  outOfOrder(): readonly Queued[] {
    return this.all.filter((queued) => {
      if (queued.state !== 'waiting') return false
      queued.mustAbort ||= queued.follows.some(({ mustAbort }) => mustAbort)
      return queued.mustAbort
    })
  }

  /**
   * Starts the transactions that need not wait. Those that are connected by a key or by their
   * client's order form one chain, and no others do, so that a failure or a slow participant
   * affects few.
   */
  takeChains(): readonly (readonly Queued[])[] {
    const { all } = this
    const taken = new Set<string>()
    const isShared = (key: string): boolean => (this.#writers.get(key) ?? 0) > 1
    for (const { state, keys } of all)
      if (state === 'preparing' || state === 'deciding')
        for (const key of keys) if (isShared(key)) taken.add(key)
    // A chain that began during its predecessor's DECIDE would end before the first member that
    // needs one of those keys. The next would do the same, and all chains would stay short.
    const isAwaited = taken.size === 0 ? isUndecided : ({ state }: Queued) => state !== 'ended'
    const lastWriters = new Map<string, Queued>()
    const chains = new Map<Queued, FormingChain>()
    for (const queued of all) {
      if (queued.state !== 'waiting') continue
      const keys = queued.keys.filter(isShared)
      const follows = queued.follows.filter(isAwaited)
      const earlier = [...follows, ...keys.flatMap((key) => lastWriters.get(key) ?? [])]
      const chain = keys.some((key) => taken.has(key)) ? undefined : joined(queued, earlier, chains)
      if (chain === undefined) for (const key of keys) taken.add(key)
      else {
        for (const key of keys) lastWriters.set(key, queued)
        this.setState(queued, 'preparing')
      }
    }
    const started = [...chains.keys()]
    return [
      ...Map.groupBy(started, (queued) => rootOf(chains.get(queued) as FormingChain)).values()
    ]
  }

  #isWritten(check: object): boolean {
    return 'key' in check && this.#writers.has(keyText(check.key as Uint8Array))
  }
}

/**
 * Whether the transaction holds pessimistic locks. Others in the queue may be waiting for those, so
 * it must not give way to them. It is not repeated, because its first attempt ends the locks.
 */
export const hasLocks = ({ operation: { parts } }: Transact): boolean =>
  parts.some(
    ({ priority, checks }) => priority || checks.some((one) => isLockCheck(one) && one.isInternal)
  )

/** Whether a successor of the transaction can be decided only in the same chain, or later. */
export const isUndecided = ({ state }: Queued): boolean => state !== 'deciding' && state !== 'ended'

/** A set of a union-find structure. Only the size and the weight of a root count. */
interface FormingChain {
  parent: FormingChain | undefined
  size: number
  weight: number
}

function rootOf(chain: FormingChain): FormingChain {
  let root = chain
  while (root.parent !== undefined) root = root.parent
  return root
}

/** Puts `queued` into one chain with `earlier`, unless one of those waits or it gets too large. */
function joined(
  queued: Queued,
  earlier: readonly Queued[],
  chains: Map<Queued, FormingChain>
): FormingChain | undefined {
  if (!earlier.every((one) => chains.has(one))) return undefined
  const roots = [...new Set(earlier.map((one) => rootOf(chains.get(one) as FormingChain)))]
  const size = roots.reduce((sum, root) => sum + root.size, 1)
  const weight = roots.reduce((sum, root) => sum + root.weight, queued.weight)
  if (size > 1 && (size > ROUND_MEMBERS_MAX || weight > ROUND_WEIGHT_MAX)) return undefined
  const [chain = { parent: undefined, size, weight }, ...others] = roots
  for (const other of others) other.parent = chain
  chains.set(queued, Object.assign(chain, { size, weight }))
  return chain
}
