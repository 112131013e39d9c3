import type { Bounds, Entry, Key } from './key-api.ts'

/** The options of `watch` that do not select keys. */
export interface Watching {
  /** Resumes after the event that had this `cursor`. By default, the watch starts now. */
  from?: string
  /**
   * Starts in the past: at a time, or after the `cursor` of a snapshot or of a batch of changes. It
   * needs history, and cannot be combined with `from` or `initial`. A restore does not end such a
   * watch. Its cursors do not include the start, so a watch that resumes from one may also deliver
   * changes from just before the start, if their replica applied them late.
   */
  since?: Date | string | undefined
  /** Gives each event the entry that it replaced. It needs history. */
  previous?: boolean | undefined
  /** Stops the watch; the iterator then rejects with `signal.reason`. */
  signal?: AbortSignal | undefined
}

/** Options of `watch`: either one `key` or a range. With neither, all keys are watched. */
export type WatchOptions = (Bounds | { key: Key }) & Watching

/** An event of a watch. Pass its `cursor` as `from` to resume after it. */
export type Change<V> =
  | {
      readonly type: 'put'
      readonly key: string
      readonly keyBytes: Uint8Array
      readonly value: V
      readonly revision: number
      /**
       * When the change was committed, in Unix ms on the cluster's clock. The initial keys have
       * none, nor has a change from before cluster version 4. It never falls for one key. It can
       * fall between keys, because all parts of a transaction have the time of its commit.
       */
      readonly time?: number
      /** With the option `previous`: the entry before the change, unless the key did not exist. */
      readonly previous?: Entry<V>
      /** Replaces `previous` if the key existed, but its value was damaged on disk. */
      readonly previousLost?: true
      readonly cursor: string
    }
  | {
      readonly type: 'delete'
      readonly key: string
      readonly keyBytes: Uint8Array
      readonly revision: number
      /** True if the key was deleted because its TTL ran out or its lease ended. */
      readonly expired: boolean
      readonly time?: number
      readonly previous?: Entry<V>
      readonly previousLost?: true
      readonly cursor: string
    }
  /** All changes up to this cursor have been delivered. */
  | {
      readonly type: 'progress'
      readonly cursor: string
      /**
       * How many ms ago the watch last heard from all its partitions. It is a few seconds at most,
       * unless a partition is unreachable or you read too slowly.
       */
      readonly staleness: number
    }

/**
 * A put or a delete in a batch of `changes`. If the key existed, it has `previous` or
 * `previousLost`.
 */
export type KeyEvent<V> =
  | Omit<Extract<Change<V>, { type: 'put' }>, 'cursor'>
  | Omit<Extract<Change<V>, { type: 'delete' }>, 'cursor'>

/** Options of a `watch` that begins with the current keys. */
export type InitialWatchOptions = WatchOptions & {
  /**
   * Begins with `reset`, a `put` for each key, and `synced`. If the watch loses its position, it
   * does so again and never fails with `compacted`. `empty` leaves out the keys, for a program that
   * reads them itself. With `from`, it resumes without `reset` if it can; the cursor of another
   * cluster, as after a restore, causes a `reset`.
   */
  initial: boolean | 'empty'
}

/** An event of a watch with `initial`. Its `cursor` is empty until `synced`. */
export type WatchEvent<V> =
  | Change<V>
  /** The watch starts over. Discard what you have built from its earlier events. */
  | { readonly type: 'reset'; readonly cursor: string }
  /** All keys that existed at the start have been delivered. Changes follow. */
  | { readonly type: 'synced'; readonly cursor: string }
