import { type DataOperation, valueBytesOf } from '../../../base/protocol/keys/operation.ts'
import { CallLimiter } from './call-limiter.ts'
import type { CallOperation, Lane, RouterOptions } from './types.ts'

/**
 * The default limit of concurrent plain calls, and that of pages. More would only queue on the
 * nodes.
 */
export const CONCURRENCY_MAX = 1_024
/**
 * Limits the concurrent calls of all transactions. Limiting transactions instead would not work: a
 * transaction can make a thousand calls, and a nested one could wait for its parent's slot.
 */
const TRANSACTION_CALLS_MAX = 512
/** It is below the router's limit of unfinished calls, so that locks can still be renewed. */
const WAITING_TRANSACTION_CALLS_MAX = 65_536
/** The write of a key costs a node about as much as this many bytes of a value. */
const KEY_COST_BYTES = 2 * 1024
const BULK_BYTES_MIN = 64 * 1024
/** Limits the cost of the bulk writes in flight. Nodes would not finish more within a timeout. */
const BULK_BYTES_MAX = 16 * 1024 * 1024

/** The calls of a lock holder must not queue behind those that wait for its locks. */
export const HOLDER_LANE = { queues: true, lane: 'lock-holders', admitted: true } as const
/** A scan requests a page of each partition at once, which must not delay the calls of one key. */
export const SCAN_LANE = { queues: true, lane: 'scans' } as const

type LaneLimits = Pick<
  RouterOptions,
  'concurrencyMax' | 'groupConcurrencyMin' | 'transactionCallsMax'
>

const costOf = (write: DataOperation): number => KEY_COST_BYTES + valueBytesOf(write)

/** The cost of a write of many keys or bytes. It is 0 for other calls, and for lock holders. */
export function bulkBytesOf(call: CallOperation, lane: Lane | undefined): number {
  let bytes = 0
  if (call.kind === 'transact') for (const write of call.writes) bytes += costOf(write)
  else if (call.kind === 'mutate' && call.operation.type === 'put') bytes = costOf(call.operation)
  return bytes < BULK_BYTES_MIN || lane === 'lock-holders' ? 0 : bytes
}

/** The slots for the calls that set `queues`; see `Lane`. */
export class Lanes {
  readonly #limiters: Readonly<Record<Lane | 'bulk', CallLimiter>>
  readonly #all: readonly CallLimiter[]

  constructor(limits: LaneLimits) {
    const { concurrencyMax = CONCURRENCY_MAX, transactionCallsMax = TRANSACTION_CALLS_MAX } = limits
    this.#limiters = {
      plain: new CallLimiter(concurrencyMax, limits.groupConcurrencyMin),
      scans: new CallLimiter(CONCURRENCY_MAX, limits.groupConcurrencyMin),
      bulk: new CallLimiter(BULK_BYTES_MAX, Math.min(1, limits.groupConcurrencyMin ?? 0)),
      transactions: new CallLimiter(transactionCallsMax),
      // This lane fits all reads of one transaction.
      'lock-holders': new CallLimiter(2 * transactionCallsMax)
    }
    this.#all = Object.values(this.#limiters)
  }

  /** Bulk writes have slots of their own, so that small calls can overtake them. */
  of({ lane, bulkBytes }: { readonly lane: Lane; readonly bulkBytes: number }): CallLimiter {
    return this.#limiters[bulkBytes > 0 ? 'bulk' : lane]
  }

  /** The calls that hold a slot or wait for one. */
  get callCount(): number {
    let count = 0
    for (const { holders, waiting } of this.#all) count += holders + waiting
    return count
  }

  /** The limit that keeps a further call out of the lane, if it is reached. */
  reachedLimit(lane: Lane): number | undefined {
    const { transactions, bulk } = this.#limiters
    const isFull =
      lane === 'transactions' &&
      transactions.waiting + bulk.waiting >= WAITING_TRANSACTION_CALLS_MAX
    return isFull ? WAITING_TRANSACTION_CALLS_MAX : undefined
  }

  grantQueued(): void {
    for (const limiter of this.#all) if (limiter.waiting > 0) limiter.grantQueued()
  }
}
