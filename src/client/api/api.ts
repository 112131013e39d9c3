/// <reference lib="esnext.disposable" preserve="true" />

import type { RedisEntry, RedisValue } from '../redis/value-types.ts'
import type { ChangeBatch, ChangesOptions } from './changes-api.ts'
import type {
  Bounds,
  CallOptions,
  Codec,
  Entry,
  Key,
  KeyEntry,
  Range,
  TxScanOptions
} from './key-api.ts'
import type { Snapshot, SnapshotOptions } from './snapshot-api.ts'
import type { Change, InitialWatchOptions, WatchEvent, WatchOptions } from './watch-api.ts'

/**
 * A node address: `HOST:PORT`, a multiaddr such as `/ip4/127.0.0.1/tcp/7101[/p2p/ID]`, or the
 * `ws://` or `wss://` URL of an HTTP port.
 */
export type Multiaddr = string

/**
 * How up to date a read must be.
 * - `strong`: sees every write acknowledged before the read began (linearizable).
 * - `session`: sees this client's own writes, and never an older state than an earlier read.
 * - `eventual`: reads the nearest replica, which may be stale; works without a majority.
 */
export type Consistency = 'strong' | 'session' | 'eventual'

/** Options of `batch`, `txn` and `transaction`. */
export interface TransactionOptions extends CallOptions {
  /**
   * Lets the transaction put keys although disks are low on space. Use it only for the small writes
   * that a cleanup needs, because a disk that becomes full refuses deletes too. Default: false.
   */
  allowLowDisk?: boolean | undefined
  /** Commits only while this lock is held. */
  fence?: Fence
}

/** Options of the calls that read or write one key. */
export interface KeyOptions extends CallOptions {
  /**
   * Whether the call retries until its timeout while the node is overloaded. If false, it rejects
   * with `overloaded` at once. Defaults to the `retryOverloaded` of `connect`. A write with `fence`
   * is a transaction, and always retries.
   */
  retryOverloaded?: boolean | undefined
}

/** Options of `get`, `getEntry` and `has`. */
export interface GetOptions extends ReadOptions, KeyOptions {}

/** Options of all reads. */
export interface ReadOptions extends CallOptions {
  /** Defaults to the `consistency` of `connect`. */
  consistency?: Consistency | undefined
}

/** Makes a write a compare-and-swap. */
export interface Condition {
  /**
   * Writes only if the key is at this revision, and otherwise rejects with `ConflictError`. Use 0
   * to require that the key does not exist. An explicit `undefined` is rejected.
   */
  ifRevision?: number
}

/** The options of a put, alone or in a transaction. Without either, it removes the key's TTL. */
export interface ExpiryOptions {
  /** Milliseconds until the key expires. */
  ttl?: number | undefined
  /**
   * Keeps the key's expiry time and its lease. If the key is missing or has expired, the call
   * fails with `not_found`. Cannot be combined with `ttl` or `lease`. Needs the permission `read`.
   */
  keepTtl?: boolean | undefined
}

/** Options of `put`. */
export interface PutOptions extends KeyOptions, Condition, ExpiryOptions {
  /** Writes only while this lock is held, and otherwise rejects with `fenced`. */
  fence?: Fence
  /** See `LeasedPutOptions`. */
  lease?: never
}

/** Options of a `put` whose key lives as long as a lock. */
export interface LeasedPutOptions extends Omit<PutOptions, 'fence' | 'lease'> {
  /**
   * Like `fence`, and deletes the key when this grant of the lock ends. The key must equal the
   * lock's name or share its `{tag}`. A holder can lease at most 128 keys. `increment`, `touch`
   * and `keepTtl` keep the lease, and any other write without `lease` removes it.
   */
  lease: Fence
  /** Not allowed, because `lease` already fences the write. */
  fence?: never
}

/** Options of `delete`. */
export interface DeleteOptions extends KeyOptions, Condition {
  /** Deletes only while this lock is held, and otherwise rejects with `fenced`. */
  fence?: Fence
}

/** Options of `touch`. */
export interface TouchOptions extends KeyOptions, Condition {
  /** Writes only while this lock is held, and otherwise rejects with `fenced`. */
  fence?: Fence
}

/** The options of an increment, alone or in a transaction. */
export interface CounterOptions {
  /** Milliseconds until the counter expires, if the increment creates it. */
  ttl?: number | undefined
  /** If the sum is less, the call writes nothing and rejects with `OutOfBoundsError`. */
  min?: number
  /** If the sum is greater, the call writes nothing and rejects with `OutOfBoundsError`. */
  max?: number
}

/** Options of `increment`. */
export interface IncrementOptions extends TouchOptions, CounterOptions {}

/**
 * Identifies one grant of a lock. A `Lock` works as a fence in any namespace. If you pass a plain
 * `{ key, token }`, the namespace that you pass it to adds its prefix to `key`.
 */
export interface Fence {
  /** The name of the lock. */
  readonly key: Key
  /** The fencing token, which increases with every grant of the lock. */
  readonly token: number
}

/** Options of `scan`. `timeout` applies to each request, not to the whole scan. */
export interface ScanOptions extends TxScanOptions, ReadOptions {}

/** Options of `scanPage`. Pass the same range and `reverse` for every page. */
export interface PageOptions extends Bounds, ReadOptions {
  /** From another page. A malformed or foreign one is rejected with `invalid_argument`. */
  cursor?: string | null | undefined
  /** Default: 100 entries. */
  limit?: number | undefined
  /** Selects descending order. */
  reverse?: boolean | undefined
}

/** The result of `scanPage`. Cursors never expire, and are not encrypted. */
export interface Page<V> {
  readonly entries: Entry<V>[]
  /** Undefined on the last page. */
  readonly next: string | undefined
  /** Undefined on the first page. */
  readonly previous: string | undefined
}

/** Options of `count`. `timeout` applies to each request. */
export interface CountOptions extends Bounds, ReadOptions {}

/** Options of `clear`. `timeout` applies to each request. An undefined bound is rejected. */
export interface ClearOptions extends Range, CallOptions {
  /** Deletes only while this lock is held. */
  fence?: Fence
}

/** The result of `clear`. */
export interface Cleared {
  /** The number of keys that were deleted. */
  readonly deleted: number
}

/** The result of `put` or `touch`. The write is on disk on a majority of the replicas. */
export interface Written {
  /** The new revision of the key. */
  readonly revision: number
}

/** The result of `delete`. */
export interface Deleted {
  /** Whether the key existed before the call. */
  readonly existed: boolean
  /** The revision of the deletion; absent if the key did not exist. */
  readonly revision?: number
}

/** The result of `increment`: the new value and revision of the counter. */
export interface Counted {
  /** The counter after the increment. */
  readonly value: number
  /** The new revision of the key. */
  readonly revision: number
  /** Remaining time to live in milliseconds; absent if the counter has no TTL. */
  readonly expiresIn?: number
}

/** A write in a `batch` or `txn`. `ttl` is in milliseconds, and `by` defaults to 1. */
export type Op<V> =
  | { put: Key; value: V; ttl?: number | undefined; keepTtl?: boolean | undefined }
  | { delete: Key }
  | {
      increment: Key
      by?: number
      ttl?: number | undefined
      min?: number
      max?: number
    }

/**
 * A condition of a `txn`. Revision 0 means that the key does not exist. A `value` is compared by
 * content with what `get` would return, whichever program wrote it.
 */
export type Check<V> =
  | { key: Key; revision: number }
  | { key: Key; exists: boolean }
  | { key: Key; value: V }
  | { lock: Key; token: number }

/** An operation in a `txn`. A `get` sees the writes that precede it. */
export type TxnOp<V> = Op<V> | { get: Key }

/** Keeps each member of a union from having the fields of the others. */
type OneOf<T, Field extends PropertyKey = T extends unknown ? keyof T : never> = T extends unknown
  ? T & { [Other in Exclude<Field, keyof T>]?: never }
  : never

/** The result type of the operation `O` in a `batch` or `txn`. */
export type ResultOf<O, V> = O extends { get: Key }
  ? Entry<V> | undefined
  : O extends { increment: Key }
    ? Counted
    : O extends { delete: Key }
      ? Deleted
      : Written

/** Options of `lock`. */
export interface LockOptions extends CallOptions {
  /**
   * Milliseconds after which the lock expires if this client stops renewing it, for example after a
   * crash. From 100 to 86,400,000 (one day). Default: 10,000.
   */
  ttl?: number | undefined
  /**
   * Milliseconds to wait while others hold the lock: 0 fails immediately, and `Infinity` waits
   * indefinitely. This time does not count towards `timeout`. Default: 5,000.
   */
  wait?: number | undefined
  /** Acquires a shared (read) lock, which excludes only exclusive holders. Default: false. */
  shared?: boolean | undefined
  /**
   * Makes the lock a semaphore with at most this many holders, from 1 to 1,000. Rejects with
   * `invalid_argument` while others use the lock with another limit.
   */
  limit?: number
  /** A label of up to 128 bytes that other clients see as `LockedError.owner`. */
  owner?: string | undefined
  /**
   * A lock that the caller already holds on the same key, to re-enter it. The key stays locked
   * until all its `Lock` objects are released. Cannot be combined with `ttl`, `wait`, `shared`,
   * `limit` or `owner`.
   */
  within?: Lock
}

/** A held lock, which the client renews until it is released or lost. Supports `await using`. */
export interface Lock extends AsyncDisposable, Fence {
  /**
   * Aborted when the lock is lost (`lock_lost`) or the client closes (`closed`), but not by
   * `release`. A paused process may notice too late, so pass the lock as `fence` to writes. It
   * learns of the loss when it reads this property, or within 200 ms of resuming.
   */
  readonly signal: AbortSignal
  /** Releases the lock. Unlike `await using`, rejects with `lock_lost` if it was already lost. */
  release(): Promise<void>
}

/** The result of `lockStatus`. If the lock has several holders, it describes the oldest. */
export type LockStatus =
  /** `token` is that of the last grant, or 0 once the partition has freed 1,000 other locks. */
  | { readonly held: false; readonly token: number }
  | {
      readonly held: true
      readonly token: number
      readonly owner: string
      /** Milliseconds until the lock expires, unless it is renewed. */
      readonly expiresIn: number
      readonly waiters: number
      readonly shared: boolean
      readonly holders: number
      /** Present for a semaphore. */
      readonly limit?: number
    }

/**
 * The result of `txn`. If all conditions held, `committed` is true and `results` belongs to `ops`.
 * Otherwise `failed` lists the indexes of the failed conditions and `results` belongs to `else`.
 */
export type TxnResult<O extends readonly unknown[], E extends readonly unknown[], V> =
  | { readonly committed: true; readonly results: { [I in keyof O]: ResultOf<O[I], V> } }
  | {
      readonly committed: false
      readonly failed: readonly number[]
      readonly results: { [I in keyof E]: ResultOf<E[I], V> }
    }

/**
 * One attempt of `kv.transaction`. Reads are repeatable and see the attempt's own writes. Writes
 * are buffered until the callback has returned, its reads have ended, and the code that awaits them
 * has run. After that, reads and writes fail with `closed`.
 */
export interface Tx<V = unknown> {
  /** Reads a value, or undefined if the key does not exist. */
  get<T extends V = V>(key: Key): Promise<T | undefined>
  /** Like `get`, with metadata. A key written by this attempt has revision 0. */
  getEntry<T extends V = V>(key: Key): Promise<Entry<T> | undefined>
  /** Reads several keys concurrently, and returns their values in order. */
  getMany<T extends V = V>(keys: readonly Key[]): Promise<(T | undefined)[]>
  /** Like `kv.has`. */
  has(key: Key): Promise<boolean>
  /** Like `kv.count`. */
  count(range?: Bounds): Promise<number>
  /**
   * Like `kv.scan`, but sees this attempt's writes, including those that the loop makes ahead of
   * the scan. The transaction runs again if another writer adds, changes or deletes a key in the
   * part of the range that was iterated.
   */
  scan<T extends V = V>(
    options?: TxScanOptions & { keysOnly?: false | undefined }
  ): AsyncIterableIterator<Entry<T>>
  /** Scans a range without transferring the values. */
  scan(options: TxScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  /** Writes a value at the commit. */
  put<T extends V>(key: Key, value: T, options?: ExpiryOptions): void
  /** Deletes a key at the commit. */
  delete(key: Key): void
  /** Scans a range, and deletes its keys at the commit. */
  clear(range: Range): Promise<Cleared>
  /** Sets or removes a TTL at the commit. A missing key causes `not_found`. */
  touch(key: Key, ttl: number | null): void
  /**
   * Adds `by` to a counter at the commit, without reading it first. The bounds are checked then
   * too.
   */
  increment(key: Key, by: number, options?: CounterOptions): void
  /** Adds 1. */
  increment(key: Key): void
  /**
   * Makes the transaction reject with `ConflictError` unless the condition holds at the commit,
   * before the transaction's own writes. Unlike a read, this needs no request of its own.
   */
  check(condition: OneOf<Check<V>>): void
  /** Makes the transaction reject with `fenced` unless the lock is still held at the commit. */
  require(lock: Fence): void
  /**
   * Discards all writes and conditions of this attempt, including later ones. The transaction then
   * resolves with the callback's result, once its reads have proved consistent.
   */
  rollback(): void
  /** Returns a view of this transaction that prepends `prefix` to every key. */
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): Tx<W>
  /** Aborted when the transaction is cancelled or times out. */
  readonly signal: AbortSignal
  /** The number of this attempt, starting at 1. */
  readonly attempt: number
}

/**
 * A client of a cluster, or a namespace of one. It supports concurrent calls, so connect once and
 * share it. Calls reject with `KeyMeshError`, whose `code` is listed in docs/errors.md.
 */
export interface KeyMesh<V = unknown> extends AsyncDisposable {
  /** Reads a value, or undefined if the key does not exist. `T` is not checked at run time. */
  get<T extends V = V>(key: Key, options?: GetOptions): Promise<T | undefined>
  /** Like `get`, but also returns the revision and the remaining TTL. */
  getEntry<T extends V = V>(key: Key, options?: GetOptions): Promise<Entry<T> | undefined>
  /** Reads values in the order of `keys`. With `strong` consistency, they form one snapshot. */
  getMany<T extends V = V>(keys: readonly Key[], options?: ReadOptions): Promise<(T | undefined)[]>
  /** Checks whether the key exists, without decoding its value. */
  has(key: Key, options?: GetOptions): Promise<boolean>
  /**
   * Writes a value of up to 1 MiB when encoded, and resolves when a majority has it on disk. The
   * client retries until `timeout`, and the write is applied at most once.
   * @example
   * await kv.put('session:9', { user: 2 }, { ttl: 30_000, ifRevision: 0 })
   */
  put<T extends V>(key: Key, value: T, options?: PutOptions | LeasedPutOptions): Promise<Written>
  /** Deletes a key. Resolves with `existed: false` if the key did not exist. */
  delete(key: Key, options?: DeleteOptions): Promise<Deleted>
  /**
   * Atomically adds `by` to a counter, and keeps its TTL. A missing key counts as 0.
   * Rejects with `not_a_number` unless the stored text and the sum are safe integers.
   * @example
   * await kv.increment('hits:ada', 1, { ttl: 60_000, max: 100 })
   */
  increment(key: Key, by: number, options?: IncrementOptions): Promise<Counted>
  /** Adds 1. */
  increment(key: Key): Promise<Counted>
  /**
   * Sets the TTL of a key in milliseconds, or removes it if `ttl` is null. The key keeps its value
   * and gets a new revision. Rejects with `not_found` if the key does not exist.
   */
  touch(key: Key, ttl: number | null, options?: TouchOptions): Promise<Written>
  /** Applies up to 1,024 writes atomically, across partitions. Returns one result per write. */
  batch<const O extends readonly OneOf<Op<V>>[]>(
    ops: O,
    options?: TransactionOptions
  ): Promise<{ [I in keyof O]: ResultOf<O[I], V> }>
  /**
   * Atomically checks the conditions in `if`, and runs `ops` if all hold, otherwise `else`.
   * @example
   * const { committed } = await kv.txn({
   *   if: [{ key: 'seat:1', exists: false }],
   *   ops: [{ put: 'seat:1', value: 'Ada' }, { increment: 'taken' }]
   * })
   */
  txn<const O extends readonly OneOf<TxnOp<V>>[], const E extends readonly OneOf<TxnOp<V>>[] = []>(
    request: { if?: readonly OneOf<Check<V>>[]; ops: O; else?: E | undefined },
    options?: Omit<TransactionOptions, 'fence'>
  ): Promise<TxnResult<O, E, V>>
  /**
   * Runs `run` as a serializable transaction and resolves with its result. If a key that it read
   * changes before the commit, `run` is called again, so it should have no other side effects. If
   * `run` throws after consistent reads, nothing is written and the call rejects with that error.
   * `timeout` covers all attempts and defaults to 30,000.
   *
   * Inside `run`, this client's strong reads and nested transactions join the transaction, and its
   * writes reject with `invalid_argument`.
   * @example
   * await kv.transaction(async (tx) => {
   *   if (((await tx.get<number>('ada')) ?? 0) < 10) throw new Error('insufficient funds')
   *   tx.increment('ada', -10)
   *   tx.increment('bob', 10)
   * })
   */
  transaction<R>(run: (tx: Tx<V>) => Promise<R>, options?: TransactionOptions): Promise<R>
  /**
   * Calls `run`, and returns its result. The calls that `run` makes belong to no transaction, even
   * inside a callback of `transaction`. They take effect at once, and again in every attempt.
   */
  outsideTransaction<R>(run: () => R): R
  /**
   * Iterates over a range, by default all keys, in byte order. Leaving the loop stops the scan. A
   * scan is not a snapshot; see docs/guarantees.md.
   * @example
   * for await (const { key, value } of kv.scan({ prefix: 'user:' })) console.log(key, value)
   */
  scan<T extends V = V>(
    options?: ScanOptions & { keysOnly?: false | undefined }
  ): AsyncIterableIterator<Entry<T>>
  /** Iterates over a range in byte order, without transferring the values. */
  scan(options: ScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  /** Reads one page of a scan. */
  scanPage<T extends V = V>(options?: PageOptions): Promise<Page<T>>
  /** Counts the keys of a range, by default all. The nodes pass over each key of the range. */
  count(options?: CountOptions): Promise<number>
  /**
   * Opens a view of the keys at one point in time, now or `at` an earlier one. It takes no locks,
   * and has no limit on its size. Without history, opening it pauses writes for a few round trips.
   *
   * Opening needs a majority in every partition, and over a WebSocket a user's token. TTLs and
   * leases are judged at the snapshot's time. The snapshot survives elections, moves, restarts and
   * the trimming of the history. It ends 30 s after the client's last renewal reached a partition,
   * and reads then fail with `unavailable`.
   * @example
   * await using orders = await kv.snapshot({ prefix: 'order/' })
   * for await (const { key, value } of orders.scan()) console.log(key, value)
   */
  snapshot(options?: SnapshotOptions): Promise<Snapshot<V>>
  /**
   * Deletes the keys of a range one by one, not atomically; keys written meanwhile may remain. It
   * refuses to delete all keys of the cluster. After a failure, call it again.
   */
  clear(options: ClearOptions): Promise<Cleared>
  /**
   * Iterates over the changes of a key or range until the loop is left. The watch starts at the
   * first `next()` with a `progress` event. Every change acknowledged after that is delivered
   * exactly once, in order for each key; see docs/guarantees.md.
   * @example
   * for await (const change of kv.watch({ prefix: 'user:' })) {
   *   if (change.type === 'put') console.log(change.key, change.value)
   * }
   */
  watch<T extends V = V>(
    options: OneOf<WatchOptions> & { initial?: false | undefined }
  ): AsyncIterableIterator<Change<T>>
  /** Iterates over the current keys, and then their changes. A key's revision never decreases. */
  watch<T extends V = V>(options: OneOf<InitialWatchOptions>): AsyncIterableIterator<WatchEvent<T>>
  /**
   * Iterates over batches of whole transactions, in commit order across partitions and with the
   * previous values. It starts at the first `next()`, and needs history.
   * @example
   * for await (const { events, cursor } of kv.changes({ prefix: 'order/' })) {
   *   console.log(events.length, cursor)
   * }
   */
  changes<T extends V = V>(options?: OneOf<ChangesOptions>): AsyncIterableIterator<ChangeBatch<T>>
  /**
   * Acquires the advisory lock named `key`, which is independent of any value under that key.
   * Waiters are served in order. Rejects with `LockedError` when `wait` runs out.
   * @example
   * await using lock = await kv.lock('job:7')
   * await kv.put('job:7:state', 'done', { fence: lock })
   */
  lock(key: Key, options?: LockOptions): Promise<Lock>
  /** Reads who holds the lock named `key`, and how many wait for it, with strong consistency. */
  lockStatus(key: Key, options?: CallOptions): Promise<LockStatus>
  /**
   * Returns a view that shares this connection, prepends `prefix` to every key, and strips it from
   * results. The view inherits the codec unless `options.codec` is set. Disposing of it does
   * nothing.
   */
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): KeyMesh<W>
  /**
   * Returns a reader for the keys that Redis clients have written to a database from 0 (the
   * default) to 15. In a namespace, the prefix is prepended to the Redis key.
   */
  redis(database?: number): RedisDatabase
  /** The clock, timers and random numbers of this client. */
  readonly runtime: Runtime
  /**
   * Aborts the callbacks of `hold` and of workers, waits up to five seconds for them and for calls
   * in flight, releases the locks, and closes the connection for all namespaces. An open client
   * keeps the process alive. Closing twice is harmless.
   */
  close(): Promise<void>
}

/**
 * Time, timers and random numbers. They are real for a connected client, and derived from the seed
 * in `keymesh/testing`, so code that uses them instead of the globals can be replayed.
 */
export interface Runtime {
  /** Unix time in milliseconds, like `Date.now`. It can jump in either direction. */
  now(): number
  /** Milliseconds since an arbitrary start, like `performance.now`. It never decreases. */
  monotonic(): number
  /** Resolves after `ms` milliseconds, or rejects with `signal.reason` when it is aborted. */
  sleep(ms: number, options?: { signal?: AbortSignal | undefined }): Promise<void>
  /** Calls `run` after `ms` milliseconds. Returns a function that cancels the timer. */
  after(ms: number, run: () => void): () => void
  /** A number from 0 up to but not including 1, like `Math.random`. */
  random(): number
  /** Random bytes, for example for an id. */
  randomBytes(length: number): Uint8Array
}

/** Reads Redis keys of any type, with strong consistency. */
export interface RedisDatabase {
  /**
   * Returns a string as text, a hash as an object, and the other types as arrays. Rejects with
   * `too_large` above 10,000 elements or 8 MB.
   */
  get<T extends RedisValue = RedisValue>(key: Key, options?: CallOptions): Promise<T | undefined>
  /** Like `get`, but also returns the type and the remaining TTL. */
  getEntry(key: Key, options?: CallOptions): Promise<RedisEntry | undefined>
  /** Reads a value of any size in parts. The value may change between two parts. */
  pages(key: Key, options?: CallOptions): AsyncIterableIterator<RedisEntry>
}
