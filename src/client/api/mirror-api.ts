/// <reference lib="esnext.disposable" preserve="true" />

import type { Bounds, Entry, Key } from './key-api.ts'

/** Options of `mirror`: either one `key` or a range. With neither, all keys are mirrored. */
export type MirrorOptions = (
  | (Bounds & { key?: never })
  | { key: Key; prefix?: never; start?: never; end?: never }
) & {
  /**
   * The mirror ends with `too_large` above this size. Each key counts as 256 additional bytes.
   * Default: 64 MiB.
   */
  maxBytes?: number | undefined
  /** Shows whole transactions, also across partitions. The cluster must keep a history. */
  consistent?: boolean | undefined
  /** Time limit in milliseconds for the first load, at most 600,000. Default: 30,000. */
  timeout?: number | undefined
  /** Cancels the first load, or later ends the mirror with `signal.reason`. */
  signal?: AbortSignal | undefined
}

/** The new entry of each key that has changed, or undefined if the key was deleted. */
export type MirrorChanges<V> = ReadonlyMap<string, Entry<V> | undefined>

/**
 * A local copy of a range that stays current, in no particular order. All reads share the values,
 * so do not modify them. Once the mirror has ended, reads throw the reason.
 */
export interface Mirror<V> extends AsyncDisposable, Iterable<[string, V]> {
  /**
   * Returns a value, or undefined if the key does not exist. Throws `invalid_argument` for a key
   * outside the range, and `UndecodableError` if the codec cannot read the value.
   */
  get<T extends V = V>(key: Key): T | undefined
  /** Like `get`, with the revision. An undecodable value throws only when it is accessed. */
  getEntry<T extends V = V>(key: Key): Entry<T> | undefined
  /** Checks whether the key exists. */
  has(key: Key): boolean
  /** The number of keys. */
  readonly size: number
  /** Iterates over the keys, in the form of `Entry.key`. */
  keys(): IterableIterator<string>
  /** Iterates over the values. */
  values(): IterableIterator<V>
  /**
   * How many ms ago the mirror last heard from all its partitions. It is a few seconds at most,
   * unless a partition is unreachable or the mirror is loading again.
   */
  readonly staleness: number
  /**
   * Yields the changes from this call on, after they have been applied. Changes that arrive while
   * the loop is busy are combined. It ends on `close`, and throws if the mirror fails.
   */
  changes(): AsyncIterableIterator<MirrorChanges<V>>
  /** Stops following the cluster. Closing the client does so too. */
  close(): void
}
