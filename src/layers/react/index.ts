'use client'

import { useMemo, useSyncExternalStore } from 'react'
import { checkNames } from '../../client/arguments.ts'
import { liveConnection } from '../../client/connection.ts'
import type { Key } from '../../client/key-api.ts'
import type {
  ConnectionState,
  LivePrefixOptions,
  LiveState,
  Subscribable
} from '../../client/live-api.ts'
import { liveKey, livePrefix } from '../../client/live-keys.ts'
import type { ClientOrReader } from '../../client/reader-api.ts'
import { LOADING } from '../../client/shared-subscription.ts'
import type { LiveOptions, Query, Table, TableTypes } from '../tables/api.ts'
import { liveQuery } from '../tables/live-rows.ts'

/** The option that all hooks for data have. */
export interface InitialData<T> {
  /** The `data` while the status is `loading`, as on the server and during hydration. */
  initial?: T | undefined
}

/** The state of `useConnection` without a client, on the server and during hydration. */
export interface Connecting {
  readonly status: 'connecting'
  readonly error?: undefined
}

const CONNECTING: Connecting = { status: 'connecting' }

/**
 * The value of a key. Like the other hooks, it is `loading` while its first argument is undefined.
 * @example
 * const { status, data } = useKey(kv, 'banner')
 */
export function useKey<V>(
  kv: ClientOrReader<V> | undefined,
  key: Key,
  options: InitialData<NoInfer<V>> = {}
): LiveState<V | undefined> {
  checkNames(options, ['initial'])
  return useLiveState(kv === undefined ? undefined : liveKey(kv, key), options.initial)
}

/** The keys that begin with `prefix` and their values, sorted by key. */
export function usePrefix<V>(
  kv: ClientOrReader<V> | undefined,
  prefix: Key,
  options: LivePrefixOptions & InitialData<ReadonlyMap<string, NoInfer<V>>> = {}
): LiveState<ReadonlyMap<string, V>> {
  checkNames(options, ['initial', 'maxBytes', 'consistent', 'timeout'])
  const { initial, ...rest } = options
  return useLiveState(kv === undefined ? undefined : livePrefix(kv, prefix, rest), initial)
}

/**
 * The rows that match a query. Queries are compared by value, so they need no `useMemo`.
 * @example
 * const { data = [] } = useLiveQuery(db.orders, { where: { owner } })
 */
export function useLiveQuery<T extends TableTypes>(
  table: Table<T> | undefined,
  query?: Query<T['row']>,
  options: Omit<LiveOptions, 'signal'> & InitialData<readonly T['row'][]> = {}
): LiveState<readonly T['row'][]> {
  checkNames(options, ['initial', 'consistent', 'timeout'])
  const { initial, ...rest } = options
  return useLiveState(table === undefined ? undefined : liveQuery(table, query, rest), initial)
}

/** Whether the client can reach its cluster. */
export function useConnection<V>(kv: ClientOrReader<V> | undefined): ConnectionState | Connecting {
  const source = kv === undefined ? undefined : liveConnection(kv)
  return useSubscribable<ConnectionState | Connecting>(source, CONNECTING)
}

function useLiveState<T>(
  source: Subscribable<LiveState<T>> | undefined,
  initial: T | undefined
): LiveState<T> {
  const state = useSubscribable<LiveState<T>>(source, LOADING)
  return useMemo(
    () => (state.status === 'loading' ? { ...state, data: initial } : state),
    [state, initial]
  )
}

const subscribeToNothing = () => () => {}

/** Each render subscribes again, which only replaces a listener of the shared subscription. */
function useSubscribable<State>(source: Subscribable<State> | undefined, pending: State): State {
  return useSyncExternalStore(
    source?.subscribe ?? subscribeToNothing,
    () => source?.current ?? pending,
    () => pending
  )
}
