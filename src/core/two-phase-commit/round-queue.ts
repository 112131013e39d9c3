import { TransientMap } from '../../base/platform/transient-map.ts'
import type { AbortReason } from '../../base/protocol/commands/result.ts'
import { fitsRound, ROUND_WEIGHT_MAX, weightOf } from '../../base/protocol/commit/round.ts'
import type { Part, TransactionId } from '../../base/protocol/commit/transaction.ts'
import type { LogId } from '../../base/protocol/ids.ts'
import { ROUND_MEMBERS_MAX } from '../../base/protocol/limits.ts'
import type { Transact } from '../replication/replies.ts'
import { keyText } from '../state/rows/row-keys.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'
import type { Anchor, OutcomeCallback } from './steps.ts'

/** A transaction from its arrival at the coordinator until its answer. */
export interface Queued {
  readonly command: Transact
  readonly anchor: Anchor
  /** Of the caller, and of its retries. */
  readonly callbacks: OutcomeCallback[]
  /** Until when it is repeated if it finds a key held, on the monotonic clock. */
  readonly repeatsUntil: number
  /** When its caller stops waiting. */
  readonly deadline: number
  /** Infinite if it needs a round of its own. */
  readonly weight: number
  /** The keys on which it takes a write intent, by `keyText`. */
  keys: readonly string[]
  /** It is `pausing` before a repetition, and `deciding` once DECIDE or DECLINE is proposed. */
  state: 'waiting' | 'preparing' | 'deciding' | 'pausing' | 'ended'
  /** The group time at which it first found a key held. That is its age; see LockTable. */
  waitsSince: number | undefined
  /** Set if it was clear at its arrival that it cannot commit. */
  refusal: AbortReason | undefined
}

export interface Arrival extends Pick<Queued, 'anchor' | 'command' | 'repeatsUntil' | 'deadline'> {
  /** Others may wait for its pessimistic locks, so it must not wait for them in the queue. */
  readonly hasLocks: boolean
  readonly waitsSince?: number | undefined
}

const NONE = [] as const

/**
 * The transactions that one log coordinates, in the order of their arrival. A transaction waits
 * only for earlier ones, or for a chain that runs, so they cannot deadlock.
 */
export class RoundQueue {
  readonly log: LogId
  isScheduled = false
  waitingCount = 0
  /** So many more rounds do not wait for the callers of the round before. */
  roundsWithoutWait = 0
  readonly #all = new TransactionMap<Queued>(({ command }) => command)
  /** For each of their `keys`, how many of them have it. */
  readonly #writers = new TransientMap<string, number>()

  constructor(log: LogId) {
    this.log = log
  }

  get size(): number {
    return this.#all.size
  }

  get all(): readonly Queued[] {
    return this.#all.values()
  }

  get(id: TransactionId): Queued | undefined {
    return this.#all.get(id)
  }

  /** Whether one of the parts has read a key that a transaction in the queue will write. */
  isOutdated(parts: readonly Part[]): boolean {
    return parts.some(({ checks }) =>
      checks.some((check) => check.type === 'revision' && this.#writers.has(keyText(check.key)))
    )
  }

  /** `prepared` are the parts of the transaction that take intents. */
  add(arrival: Arrival, prepared: readonly Part[]): Queued {
    const { anchor, command, repeatsUntil, deadline, waitsSince } = arrival
    const { parts, idempotent } = command.operation
    const keys: string[] = []
    for (const { writes } of arrival.hasLocks ? NONE : prepared)
      for (const { key } of writes) keys.push(keyText(key))
    const weight = parts.reduce(
      (sum, part) => sum + weightOf(part),
      idempotent?.responseData.length ?? 0
    )
    const queued: Queued = {
      command,
      anchor,
      callbacks: [],
      repeatsUntil,
      deadline,
      weight: fitsRound(weight) && command.barrier === undefined ? weight : Infinity,
      keys,
      state: 'waiting',
      waitsSince,
      refusal: undefined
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
  }

  releaseKeys(queued: Queued): void {
    for (const key of queued.keys) {
      const count = this.#writers.get(key) ?? 0
      if (count > 1) this.#writers.set(key, count - 1)
      else this.#writers.delete(key)
    }
    queued.keys = NONE
  }

  /** The waiting transactions that need a key of `members`. */
  waitersOf(members: readonly Queued[]): readonly Queued[] {
    const keys = new Set(members.flatMap((member) => member.keys))
    return this.all.filter(
      (one) => one.state === 'waiting' && one.keys.some((key) => keys.has(key))
    )
  }

  /** The waiting transactions that cannot commit, or whose caller has gone. */
  hopeless(now: number): readonly Queued[] {
    return this.all.filter(
      ({ state, refusal, deadline }) => state === 'waiting' && (refusal || now > deadline)
    )
  }

  /**
   * Starts the transactions that need not wait. Those that are connected by a key form one chain,
   * and no others do, so that a failure affects few. One that need not wait for a slow log shares
   * no chain with one that must.
   */
  takeChains(usesSlowLog?: (queued: Queued) => boolean): readonly (readonly Queued[])[] {
    const { all } = this
    const slow = usesSlowLog && new Set(all.filter(usesSlowLog))
    const taken = new Set<string>()
    const isShared = (key: string): boolean => (this.#writers.get(key) ?? 0) > 1
    for (const { state, keys } of all)
      if (state === 'preparing' || state === 'deciding')
        for (const key of keys) if (isShared(key)) taken.add(key)
    const lastWriters = new Map<string, Queued>()
    const chains = new Map<Queued, FormingChain>()
    for (const queued of all) {
      if (queued.state !== 'waiting') continue
      const keys = queued.keys.filter(isShared)
      const earlier = keys.flatMap((key) => lastWriters.get(key) ?? [])
      const isMixed = slow && earlier.some((one) => slow.has(one) !== slow.has(queued))
      const mustWait = isMixed || keys.some((key) => taken.has(key))
      const chain = mustWait ? undefined : joined(queued, earlier, chains)
      if (chain === undefined) for (const key of keys) taken.add(key)
      else {
        for (const key of keys) lastWriters.set(key, queued)
        this.setState(queued, 'preparing')
      }
    }
    const byRoot = Map.groupBy(chains, ([, chain]) => rootOf(chain))
    return Array.from(byRoot.values(), (members) => members.map(([queued]) => queued))
  }
}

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
  const joins = earlier.map((one) => chains.get(one))
  if (!joins.every((chain) => chain !== undefined)) return undefined
  const roots = [...new Set(joins.map(rootOf))]
  const size = roots.reduce((sum, root) => sum + root.size, 1)
  const weight = roots.reduce((sum, root) => sum + root.weight, queued.weight)
  if (size > 1 && (size > ROUND_MEMBERS_MAX || weight > ROUND_WEIGHT_MAX)) return undefined
  const [chain = { parent: undefined, size, weight }, ...others] = roots
  for (const other of others) other.parent = chain
  chains.set(queued, Object.assign(chain, { size, weight }))
  return chain
}
