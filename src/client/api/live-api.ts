import type { KeyMeshError } from '../../base/protocol/errors.ts'

/** A state that changes. It fits React's `useSyncExternalStore`, and is a store of Svelte. */
export interface Subscribable<S> {
  /** The state, which stays the same object until it changes. Reading it sends no request. */
  readonly current: S
  /** Calls `listener` now and after each change. Returns the function that unsubscribes. */
  subscribe(listener: (state: S) => void): () => void
}

/** What a subscription to keys or rows shows. All subscribers share `data`, so do not modify it. */
export type LiveState<T> =
  /** Nothing has arrived yet. `error` is the problem that delays it, if any. */
  | {
      readonly status: 'loading'
      readonly data?: T | undefined
      readonly error?: Error | undefined
    }
  | { readonly status: 'live'; readonly data: T; readonly error?: undefined }
  /** Changes may be missing. The subscription catches up by itself. */
  | { readonly status: 'stale'; readonly data: T; readonly error: Error }
  /** Waiting does not help, as without a permission. Each new token leads to another attempt. */
  | { readonly status: 'failed'; readonly data?: undefined; readonly error: Error }

/** Whether a client can reach its cluster. */
export type ConnectionState =
  | { readonly status: 'connected'; readonly error?: undefined }
  /** Only with `createClient` or `createReader`: the first attempt has not ended. */
  | { readonly status: 'connecting'; readonly error: KeyMeshError }
  /** No node responds, and the client keeps trying. With `wrong_cluster`, connect again. */
  | { readonly status: 'disconnected'; readonly error: KeyMeshError }
  /** The nodes refuse the token or the cluster key, or nobody is logged in. */
  | { readonly status: 'unauthenticated'; readonly error: KeyMeshError }
  | { readonly status: 'closed'; readonly error: KeyMeshError }

/** Options of `livePrefix`. */
export interface LivePrefixOptions {
  /** The subscription fails with `too_large` above this size, as a mirror does. Default: 64 MiB. */
  maxBytes?: number | undefined
  /** Shows whole transactions, also across partitions. The cluster must keep a history. */
  consistent?: boolean | undefined
  /** Time limit in milliseconds for each attempt to load the keys. Default: 30,000. */
  timeout?: number | undefined
}
