// An independent copy of the public types, which client.ts compares with src/client. Changing this
// file means changing the public API.

export type Key = string | Uint8Array
export type Multiaddr = string
export interface Codec<V> {
  encode(value: V): Uint8Array
  decode(bytes: Uint8Array): V
  decodeCounter?(value: number): V
}
export type Consistency = 'strong' | 'session' | 'eventual'
export interface CallOptions {
  signal?: AbortSignal | undefined
  timeout?: number | undefined
}
export interface ReadOptions extends CallOptions {
  consistency?: Consistency | undefined
}
export interface Condition {
  ifRevision?: number
}
export interface KeyOptions extends CallOptions {
  retryOverloaded?: boolean | undefined
}
export interface GetOptions extends ReadOptions, KeyOptions {}
export interface ExpiryOptions {
  ttl?: number | undefined
  keepTtl?: boolean | undefined
}
export interface PutOptions extends KeyOptions, Condition, ExpiryOptions {
  fence?: Fence
  lease?: never
}

export interface LeasedPutOptions extends Omit<PutOptions, 'fence' | 'lease'> {
  lease: Fence
  fence?: never
}
export interface DeleteOptions extends KeyOptions, Condition {
  fence?: Fence
}
export interface Fence {
  readonly key: Key
  readonly token: number
}
export interface Entry<V> {
  readonly key: string
  readonly keyBytes: Uint8Array
  readonly value: V
  readonly revision: number
  readonly expiresIn?: number
}
export type KeyEntry = Omit<Entry<never>, 'value'>
export interface Range {
  prefix?: Key
  start?: Key
  end?: Key
}
type Bounds = { prefix?: Key | undefined; start?: Key | undefined; end?: Key | undefined }
export interface ScanOptions extends TxScanOptions, ReadOptions {}
export interface TxScanOptions extends Bounds {
  prefixes?: readonly Key[] | undefined
  limit?: number | undefined
  reverse?: boolean | undefined
  keysOnly?: boolean | undefined
}
export type Change<V> =
  | {
      readonly type: 'put'
      readonly key: string
      readonly keyBytes: Uint8Array
      readonly value: V
      readonly revision: number
      readonly time?: number
      readonly previous?: Entry<V>
      readonly previousLost?: true
      readonly cursor: string
    }
  | {
      readonly type: 'delete'
      readonly key: string
      readonly keyBytes: Uint8Array
      readonly revision: number
      readonly expired: boolean
      readonly time?: number
      readonly previous?: Entry<V>
      readonly previousLost?: true
      readonly cursor: string
    }
  | { readonly type: 'progress'; readonly cursor: string; readonly staleness: number }
export interface Written {
  readonly revision: number
}
export interface Deleted {
  readonly existed: boolean
  readonly revision?: number
}
export interface CounterOptions {
  ttl?: number | undefined
  min?: number
  max?: number
}
export interface Counted {
  readonly value: number
  readonly expiresIn?: number
  readonly revision: number
}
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
export type Check<V> =
  | { key: Key; revision: number }
  | { key: Key; exists: boolean }
  | { key: Key; value: V }
  | { lock: Key; token: number }
export type TxnOp<V> = Op<V> | { get: Key }
export type ResultOf<O, V> = O extends { get: Key }
  ? Entry<V> | undefined
  : O extends { increment: Key }
    ? Counted
    : O extends { delete: Key }
      ? Deleted
      : Written
export type TxnResult<O extends readonly unknown[], E extends readonly unknown[], V> =
  | { readonly committed: true; readonly results: { [I in keyof O]: ResultOf<O[I], V> } }
  | {
      readonly committed: false
      readonly failed: readonly number[]
      readonly results: { [I in keyof E]: ResultOf<E[I], V> }
    }
export interface Lock extends AsyncDisposable, Fence {
  readonly signal: AbortSignal
  release(): Promise<void>
}
export interface Tx<V = unknown> {
  get<T extends V = V>(key: Key): Promise<T | undefined>
  getEntry<T extends V = V>(key: Key): Promise<Entry<T> | undefined>
  getMany<T extends V = V>(keys: readonly Key[]): Promise<(T | undefined)[]>
  put<T extends V>(key: Key, value: T, options?: ExpiryOptions): void
  delete(key: Key): void
  has(key: Key): Promise<boolean>
  count(range?: Bounds): Promise<number>
  clear(range: Range): Promise<{ readonly deleted: number }>
  touch(key: Key, ttl: number | null): void
  increment(key: Key, by: number, options?: CounterOptions): void
  increment(key: Key): void
  scan<T extends V = V>(
    options?: TxScanOptions & { keysOnly?: false | undefined }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: TxScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  check(condition: Check<V>): void
  require(lock: Fence): void
  rollback(): void
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): Tx<W>
  readonly signal: AbortSignal
  readonly attempt: number
}
export type LockStatus =
  | { held: false; token: number }
  | {
      held: true
      token: number
      owner: string
      expiresIn: number
      waiters: number
      shared: boolean
      holders: number
      limit?: number
    }
export interface KeyMesh<V = unknown> extends AsyncDisposable {
  get<T extends V = V>(key: Key, options?: GetOptions): Promise<T | undefined>
  getEntry<T extends V = V>(key: Key, options?: GetOptions): Promise<Entry<T> | undefined>
  getMany<T extends V = V>(keys: readonly Key[], options?: ReadOptions): Promise<(T | undefined)[]>
  has(key: Key, options?: GetOptions): Promise<boolean>
  put<T extends V>(key: Key, value: T, options?: PutOptions | LeasedPutOptions): Promise<Written>
  delete(key: Key, options?: DeleteOptions): Promise<Deleted>
  increment(key: Key, by: number, options?: DeleteOptions & CounterOptions): Promise<Counted>
  increment(key: Key): Promise<Counted>
  touch(key: Key, ttl: number | null, options?: DeleteOptions): Promise<Written>
  batch<const O extends readonly Op<V>[]>(
    ops: O,
    options?: CallOptions & { fence?: Fence }
  ): Promise<{ [I in keyof O]: ResultOf<O[I], V> }>
  txn<const O extends readonly TxnOp<V>[], const E extends readonly TxnOp<V>[] = []>(
    request: { if?: readonly Check<V>[]; ops: O; else?: E | undefined },
    options?: CallOptions
  ): Promise<TxnResult<O, E, V>>
  transaction<R>(
    run: (tx: Tx<V>) => Promise<R>,
    options?: CallOptions & { fence?: Fence }
  ): Promise<R>
  outsideTransaction<R>(run: () => R): R
  scanPage<T extends V = V>(
    options?: Omit<ScanOptions, 'prefixes' | 'keysOnly'> & { cursor?: string | null | undefined }
  ): Promise<{ entries: Entry<T>[]; next: string | undefined; previous: string | undefined }>
  count(options?: Bounds & ReadOptions): Promise<number>
  changes<T extends V = V>(options?: ChangesOptions): AsyncIterableIterator<ChangeBatch<T>>
  snapshot(options?: SnapshotOptions): Promise<Snapshot<V>>
  clear(options: Range & CallOptions & { fence?: Fence }): Promise<{ readonly deleted: number }>
  watch<T extends V = V>(
    options: (Bounds | { key: Key }) & {
      from?: string
      signal?: AbortSignal | undefined
      initial: boolean | 'empty'
    }
  ): AsyncIterableIterator<
    | Change<T>
    | { readonly type: 'reset'; readonly cursor: string }
    | { readonly type: 'synced'; readonly cursor: string }
  >
  watch<T extends V = V>(
    options: (Bounds | { key: Key }) & { from?: string; signal?: AbortSignal | undefined }
  ): AsyncIterableIterator<Change<T>>
  scan<T extends V = V>(
    options?: ScanOptions & { keysOnly?: false | undefined }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: ScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  lock(
    key: Key,
    options?: CallOptions & {
      ttl?: number | undefined
      wait?: number | undefined
      shared?: boolean | undefined
      limit?: number | undefined
      owner?: string | undefined
    }
  ): Promise<Lock>
  lockStatus(key: Key, options?: CallOptions): Promise<LockStatus>
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): KeyMesh<W>
  redis(database?: number): RedisDatabase
  readonly runtime: Runtime
  close(): Promise<void>
}
export interface Runtime {
  now(): number
  monotonic(): number
  sleep(ms: number, options?: { signal?: AbortSignal | undefined }): Promise<void>
  after(ms: number, run: () => void): () => void
  random(): number
  randomBytes(length: number): Uint8Array
}
export interface Connecting {
  seeds?: Multiaddr | readonly Multiaddr[] | undefined
  clusterKey?: string | Uint8Array | undefined
  timeout?: number | undefined
  consistency?: Consistency | undefined
  signal?: AbortSignal | undefined
}
export interface Connect {
  (options?: Connecting): Promise<KeyMesh>
  <V>(options: Connecting & { codec: Codec<V> }): Promise<KeyMesh<V>>
}
export interface KeyMeshError extends Error {
  readonly code: string
  readonly outcome: 'not_applied' | 'unknown'
  readonly retryable: boolean
}
export interface ConflictError extends KeyMeshError {
  readonly code: 'conflict'
  readonly revision: number
}
export interface UndecodableError extends KeyMeshError {
  readonly bytes: Uint8Array
}
/** What the package exports as values. */
export interface Values {
  readonly connect: Connect
  json<V = unknown>(): Codec<V>
  readonly text: Codec<string>
  readonly bytes: Codec<Uint8Array>
  msgpack<V = unknown>(): Codec<V>
}

type RedisText = string | Uint8Array
type RedisFields = Record<string, RedisText> | (readonly [RedisText, RedisText])[]
type RedisEntry = { expiresIn?: number } & (
  | { type: 'string'; value: RedisText }
  | { type: 'hash'; value: RedisFields }
  | { type: 'list' | 'set'; value: RedisText[] }
  | { type: 'zset'; value: { member: RedisText; score: number }[] }
  | { type: 'stream'; value: { id: string; fields: RedisFields }[] }
)
interface RedisDatabase {
  get<T extends RedisEntry['value']>(key: Key, options?: CallOptions): Promise<T | undefined>
  getEntry(key: Key, options?: CallOptions): Promise<RedisEntry | undefined>
  pages(key: Key, options?: CallOptions): AsyncIterableIterator<RedisEntry>
}

type ChangesOptions = (Bounds | { key: Key }) & {
  from?: Date | string | undefined
  initial?: boolean | undefined
  signal?: AbortSignal | undefined
}

type KeyEvent<V> = Omit<KeyEntry, 'expiresIn'> & {
  time?: number
  previous?: Entry<V>
  previousLost?: true
  expiresAt?: number
  leased?: true
  counter?: true
  contentEncoding?: string
} & ({ type: 'put'; value: V } | { type: 'delete'; expired: boolean })

type ChangeBatch<V> = { events: readonly KeyEvent<V>[]; time: number; cursor: string } & (
  | { type: 'changes' }
  | { type: 'reset' }
  | { type: 'synced' }
  | { type: 'progress'; staleness: number; waitingFor: readonly number[] }
)

export interface SnapshotOptions extends CallOptions {
  prefix?: Key | undefined
  at?: Date | string
  onProgress?: ((fraction: number) => void) | undefined
}

type SnapshotScanOptions = Omit<ScanOptions, 'consistency'>

export interface Snapshot<V = unknown> extends AsyncDisposable {
  readonly time: Date
  readonly cursor: string | undefined
  get<T extends V = V>(key: Key, options?: CallOptions): Promise<T | undefined>
  getEntry<T extends V = V>(key: Key, options?: CallOptions): Promise<Entry<T> | undefined>
  getMany<T extends V = V>(keys: readonly Key[], options?: CallOptions): Promise<(T | undefined)[]>
  scan<T extends V = V>(
    options?: SnapshotScanOptions & { keysOnly?: false | undefined }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: SnapshotScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  count(options?: Bounds & CallOptions): Promise<number>
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): Snapshot<W>
  close(): Promise<void>
}
