/**
 * A key of 1 to 4,096 bytes, including any namespace prefix. Strings are encoded as UTF-8. Keys
 * that contain the same `{tag}` are stored in the same partition.
 */
export type Key = string | Uint8Array

/**
 * Converts values to bytes and back. An exception from `encode` is reported as `invalid_argument`,
 * and one from `decode` as `UndecodableError`. A codec may keep the arrays it receives or returns.
 */
export interface Codec<V> {
  /** Returns the bytes to store for a value. */
  encode(value: V): Uint8Array
  /** Returns the value that stored bytes represent. */
  decode(bytes: Uint8Array): V
  /**
   * Converts a counter written by `increment`. If omitted, `decode` gets the counter as decimal
   * text.
   */
  decodeCounter?(value: number): V
}

/** Options of every request. Unknown option names are rejected with `invalid_argument`. */
export interface CallOptions {
  /**
   * Cancels the call, which then rejects with `signal.reason`, or with `UnknownOutcomeError` if a
   * write was already sent and may still be applied.
   */
  signal?: AbortSignal | undefined
  /**
   * Time limit in milliseconds, at most 600,000. Defaults to the `timeout` of `connect`, which does
   * not run while the call waits its turn at a cluster that answers.
   */
  timeout?: number | undefined
}

/** A key with its value and metadata. The caller may keep or modify its arrays. */
export interface Entry<V> {
  /**
   * The key as text, without the namespace prefix. A byte that is not UTF-8 becomes the lone
   * surrogate U+DA00 plus that byte, so the text is unique and works as a `Key`.
   */
  readonly key: string
  /** The key as bytes, without the namespace prefix. `JSON.stringify` omits it. */
  readonly keyBytes: Uint8Array
  /** The value, decoded by the codec. */
  readonly value: V
  /** Increases with every change of the key. Pass it as `ifRevision` for a compare-and-swap. */
  readonly revision: number
  /** Remaining time to live in milliseconds when the key was read; absent if it has no TTL. */
  readonly expiresIn?: number
}

/** An entry without its value, as returned by a scan with `keysOnly`. */
export type KeyEntry = Omit<Entry<never>, 'value'>

/** Selects the keys that satisfy all given bounds. Keys are compared as bytes. */
export interface Bounds {
  /** Selects keys that begin with this prefix. */
  prefix?: Key | undefined
  /** Inclusive lower bound. */
  start?: Key | undefined
  /** Exclusive upper bound. */
  end?: Key | undefined
}

/** `Bounds` that are never undefined, so that an unset variable cannot widen a `clear`. */
export interface Range {
  prefix?: Key
  start?: Key
  end?: Key
}

/** Options of `tx.scan`. */
export interface TxScanOptions extends Bounds {
  /**
   * Scans the same range under each of these prefixes. Sorting and the options `prefix`, `start`
   * and `end` apply to the rest of each key. No entry of this list may begin with another entry.
   */
  prefixes?: readonly Key[] | undefined
  /** Maximum number of entries. Default: no limit. */
  limit?: number | undefined
  /** Returns the keys in descending order. */
  reverse?: boolean | undefined
  /** Omits the values, so that they are not transferred. */
  keysOnly?: boolean | undefined
}

/** A part of a key from `packTuple`. Parts of different types sort in this order. */
export type TuplePart = null | boolean | number | bigint | Date | string | Uint8Array
