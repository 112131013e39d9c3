/** Atomic operations on two keys. */
export type TransactionLoad = 'txn' | 'tagged' | 'rmw'
/**
 * Client only. `lock` acquires and releases a free lock. In `handover` all callers contend for one
 * lock, and the latency is the time from release to grant.
 */
export type LockLoad = 'lock' | 'handover'
/**
 * Transactions that conflict. `counter` puts a new key and increments a total. `counters` changes
 * one of many balances, a total and one of three stocks. `zipfian` swaps two keys of that
 * distribution.
 */
export type BusyKeyLoad = (typeof BUSY_KEY_LOADS)[number]
export const BUSY_KEY_LOADS = ['counter', 'counters', 'zipfian'] as const
/** Operations on one key. */
export type KeyLoad = 'put' | 'get' | 'eventual' | 'mix'
/**
 * A workload. `eventual` is an eventually consistent get, `mix` four strong gets per put, `txn` two
 * puts in two partitions, `tagged` two puts in one, and `rmw` a read-modify-write of two keys in
 * two partitions.
 */
export type Load = KeyLoad | TransactionLoad | BusyKeyLoad | LockLoad
export const TRANSACTION_LOADS: readonly TransactionLoad[] = ['txn', 'tagged', 'rmw']
export const LOCK_LOADS: readonly LockLoad[] = ['lock', 'handover']
/** Used when `--loads` is not given. */
export const DEFAULT_LOADS: readonly Load[] = [
  'put',
  'get',
  'eventual',
  'mix',
  ...TRANSACTION_LOADS
]
export const LOADS: readonly Load[] = [...DEFAULT_LOADS, ...LOCK_LOADS]

/** One measurement for a generator to run. */
export interface Job {
  readonly load: Load
  /** Concurrent calls. Over HTTP, each has its own connection. */
  readonly inFlight: number
  /** How long the load runs before the measurement starts. */
  readonly rampMs: number
  readonly seconds: number
  /** Ends the measurement before `seconds`: after this many calls, or at the first failure. */
  readonly calls?: number
  /**
   * Begins and ends the measurement at the end of a call. Calls end in batches, so the rate of a
   * short measurement would otherwise be off by up to one batch.
   */
  readonly isAligned?: boolean
  /** Limits the rate of a client library. Calls that are late follow without a pause. */
  readonly perSecond?: number
  /** Limits the transactions of a client library to this many keys, so that they conflict. */
  readonly keys?: number
  /** Processes whose CPU time is measured. */
  readonly pids: readonly number[]
  /** Over HTTP with fewer connections than nodes: the node that gets the first one. */
  readonly firstNode: number
}

/** Operations that failed with the same code. */
export interface Failed {
  /** A status, or the code of an error. */
  readonly code: string
  readonly count: number
  /** The body or the message of the first one. */
  readonly example: string
}

/** The result of a job. */
export interface Outcome {
  /** Operations that succeeded during the measurement. */
  readonly operations: number
  readonly seconds: number
  /** A histogram as `Latencies` encodes it. */
  readonly latencies: string
  /** Includes failures during the ramp. */
  readonly failed: readonly Failed[]
  /** CPU time of each of `Job.pids`, in microseconds; null if it is not available. */
  readonly cpuMicros: readonly (number | null)[]
  /** CPU time of the generator itself. */
  readonly ownMicros: number
  /** Aborted attempts per committed transaction, ramp included, if the generator counts them. */
  readonly retries?: number
}

/** What a generator is started with. */
export interface Settings {
  readonly api: 'keymesh' | 'etcd'
  /** HTTP URLs, or multiaddrs for the client. */
  readonly targets: readonly string[]
  /** URL of the client module to load; by default that of the current build. */
  readonly client?: string
  readonly keys: number
  readonly valueBytes: number
  /** The number of partitions in the cluster. */
  readonly partitions: number
}

/** Every fifth operation of `mix` is a put. */
export const MIX_PERIOD = 5
export const KEY_PREFIX = 'bench/'

export function keysOf(count: number): string[] {
  return Array.from({ length: count }, (_, i) => KEY_PREFIX + String(i).padStart(6, '0'))
}

export function filled(bytes: number): Uint8Array {
  return new Uint8Array(bytes).fill(0x61)
}

export function isTransaction(load: Load): load is TransactionLoad {
  return TRANSACTION_LOADS.some((one) => one === load)
}

export function isBusyKeyLoad(load: string): load is BusyKeyLoad {
  return BUSY_KEY_LOADS.some((one) => one === load)
}

export function isLockLoad(load: Load): load is LockLoad {
  return LOCK_LOADS.some((one) => one === load)
}

/** A seeded generator of integers below `bound` that does not allocate. */
export function randomIndexes(bound: number, seed: number): () => number {
  let state = (seed * 2_654_435_761 + 1) >>> 0
  return () => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
    return Math.floor((state / 0x1_0000_0000) * bound)
  }
}
