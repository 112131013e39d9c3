import { CallLimiter } from './call-limiter.ts'
import type { Lane, RouterOptions } from './types.ts'

/**
 * The default limit of concurrent plain calls, and that of pages. More would only queue on the
 * nodes.
 */
const CONCURRENCY_MAX = 1_024
/**
 * Limits the concurrent calls of all transactions. Limiting transactions instead would not work: a
 * transaction can make a thousand calls, and a nested one could wait for its parent's slot.
 */
const TRANSACTION_CALLS_MAX = 512
/** It is below the router's limit of unfinished calls, so that locks can still be renewed. */
const WAITING_TRANSACTION_CALLS_MAX = 65_536

/** The calls of a lock holder must not queue behind those that wait for its locks. */
export const HOLDER_LANE = { queues: true, lane: 'lock-holders', admitted: true } as const
/** A scan requests a page of each partition at once, which must not delay the calls of one key. */
export const SCAN_LANE = { queues: true, lane: 'scans' } as const

type LaneLimits = Pick<
  RouterOptions,
  'concurrencyMax' | 'groupConcurrencyMin' | 'transactionCallsMax'
>

/** The slots for the calls that set `queues`; see `Lane`. */
export class Lanes {
  readonly #limiters: Readonly<Record<Lane, CallLimiter>>
  readonly #all: readonly CallLimiter[]

  constructor(limits: LaneLimits) {
    const { concurrencyMax = CONCURRENCY_MAX, transactionCallsMax = TRANSACTION_CALLS_MAX } = limits
    this.#limiters = {
      plain: new CallLimiter(concurrencyMax, limits.groupConcurrencyMin),
      scans: new CallLimiter(CONCURRENCY_MAX, limits.groupConcurrencyMin),
      transactions: new CallLimiter(transactionCallsMax),
      // This lane fits all reads of one transaction.
      'lock-holders': new CallLimiter(2 * transactionCallsMax)
    }
    this.#all = Object.values(this.#limiters)
  }

  of(lane: Lane): CallLimiter {
    return this.#limiters[lane]
  }

  /** The calls that hold a slot or wait for one. */
  get callCount(): number {
    let count = 0
    for (const { holders, waiting } of this.#all) count += holders + waiting
    return count
  }

  /** The limit that keeps a further call out of the lane, if it is reached. */
  reachedLimit(lane: Lane): number | undefined {
    const isFull = lane === 'transactions' && this.of(lane).waiting >= WAITING_TRANSACTION_CALLS_MAX
    return isFull ? WAITING_TRANSACTION_CALLS_MAX : undefined
  }

  grantQueued(): void {
    for (const limiter of this.#all) limiter.grantQueued()
  }
}
