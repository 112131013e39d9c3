import type { Bounds, Key } from './key-api.ts'
import type { KeyEvent } from './watch-api.ts'

/** Options of `changes`: either one `key` or a range. With neither, all keys are followed. */
export type ChangesOptions = (Bounds | { key: Key }) & {
  /**
   * Starts at a time, or after the `cursor` of a batch or a snapshot. Default: now. It may be empty
   * or undefined only with `initial`.
   */
  from?: Date | string | undefined
  /**
   * Ends the feed at a time that has passed, or at a cursor. The `cursor` of the last item is that
   * point in time. It needs `from`, and cannot be combined with `initial`. Default: the feed never
   * ends.
   */
  until?: Date | string
  /**
   * Begins with `reset`, a `put` for each key, and `synced`, and does so again instead of failing
   * with `compacted`. With `from`, it resumes without `reset` if it can; the cursor of another
   * cluster, as after a restore, causes a `reset`.
   */
  initial?: boolean | undefined
  /** Stops the feed; the iterator then rejects with `signal.reason`. */
  signal?: AbortSignal | undefined
}

/** What a put in the change feed says about its key, beside the value. */
export interface KeyMetadata {
  /** When the TTL runs out, in Unix ms. */
  readonly expiresAt?: number
  /** The key is leased to a lock. */
  readonly leased?: true
  /** `increment` wrote the value. */
  readonly counter?: true
  /** The `Content-Encoding` with which the value was written over HTTP. */
  readonly contentEncoding?: string
}

/** What all items of the change feed have. */
export interface BatchContents<V> {
  /**
   * Whole transactions in commit order: up to 256 events and 256 KiB, or more if they were
   * committed at the same instant. An expiry or a Redis flush appears when the key is deleted from
   * the disk. Until then `initial` includes the key, whereas a snapshot omits it.
   */
  readonly events: readonly (KeyEvent<V> & KeyMetadata)[]
  /** How far the feed has come, in Unix ms on the cluster's clock. */
  readonly time: number
  /** Pass it as `from` to resume after this batch. It is empty from `reset` until `synced`. */
  readonly cursor: string
}

/** An item of the change feed. Only those of the type `changes` have events. */
export type ChangeBatch<V> = BatchContents<V> &
  (
    | { readonly type: 'changes' }
    /** The feed starts over. Discard what you have built from its earlier events. */
    | { readonly type: 'reset' }
    /** All keys have been delivered. Changes follow. */
    | { readonly type: 'synced' }
    /** The feed has started, has had nothing to deliver for 5 seconds, or has reached `until`. */
    | {
        readonly type: 'progress'
        /** For how many ms a partition has been silent, or has held up the feed. */
        readonly staleness: number
        /** The numbers of the partitions that have done so for over 3 seconds. */
        readonly waitingFor: readonly number[]
      }
  )
