/// <reference lib="esnext.disposable" preserve="true" />

import type { Bounds, CallOptions, Codec, Entry, Key, KeyEntry, TxScanOptions } from './key-api.ts'

/** Options of `snapshot`. `signal` cancels the opening, and `timeout` applies to each request. */
export interface SnapshotOptions extends CallOptions {
  /** Limits the snapshot to the keys with this prefix, which makes it cheaper. Default: all. */
  prefix?: Key | undefined
  /**
   * A time, or the `cursor` of a snapshot or of a batch of changes. It needs history, and rejects
   * with `compacted` if that no longer reaches so far back. A `Date` excludes the writes of its own
   * millisecond, whereas a cursor is exact. Default: now.
   */
  at?: Date | string
  /** Called with a fraction from 0 to 1 while the cluster rewinds the changes since `at`. */
  onProgress?: ((fraction: number) => void) | undefined
}

/** Options of the `scan` of a snapshot. `timeout` applies to each request. */
export interface SnapshotScanOptions extends TxScanOptions, CallOptions {}

/**
 * The keys as they were at one point in time. The client keeps it open until `close`, so use `await
 * using`. Keys and prefixes outside its prefix are rejected with `invalid_argument`.
 */
export interface Snapshot<V = unknown> extends AsyncDisposable {
  /** The point in time, by the cluster's clock. `expiresIn` counts from it. */
  readonly time: Date
  /**
   * The exact point in time, to pass as `at` to `snapshot` or as `from` to `changes`. Undefined if
   * the snapshot was taken without history.
   */
  readonly cursor: string | undefined
  /** Reads a value, or undefined if the key did not exist. */
  get<T extends V = V>(key: Key, options?: CallOptions): Promise<T | undefined>
  /** Like `get`, but also returns the revision and the remaining TTL. */
  getEntry<T extends V = V>(key: Key, options?: CallOptions): Promise<Entry<T> | undefined>
  /** Reads any number of values, in the order of `keys`. */
  getMany<T extends V = V>(keys: readonly Key[], options?: CallOptions): Promise<(T | undefined)[]>
  /** Iterates over a range, by default the whole snapshot, in byte order. */
  scan<T extends V = V>(
    options?: SnapshotScanOptions & { keysOnly?: false | undefined }
  ): AsyncIterableIterator<Entry<T>>
  /** Iterates over a range in byte order, without transferring the values. */
  scan(options: SnapshotScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  /** Counts the keys of a range, by default all. It takes as long as a scan with `keysOnly`. */
  count(options?: Bounds & CallOptions): Promise<number>
  /** Returns a view of this snapshot that prepends `prefix` to every key. */
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): Snapshot<W>
  /** Ends the snapshot and all its views. Closing twice is harmless. */
  close(): Promise<void>
}
