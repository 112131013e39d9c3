'use client'

import { useMemo, useState, useSyncExternalStore } from 'react'
import type { Key } from '../../client/api/key-api.ts'
import type {
  ConnectionState,
  LivePrefixOptions,
  LiveState,
  Subscribable
} from '../../client/api/live-api.ts'
import type { ClientOrReader } from '../../client/api/reader-api.ts'
import { checkNames } from '../../client/calls/arguments.ts'
import { INTERNALS } from '../../client/calls/internals.ts'
import { liveConnection } from '../../client/watches/connection.ts'
import { type MonitoredClient, monitorOf } from '../../client/watches/connection-monitor.ts'
import { liveKey, livePrefix } from '../../client/watches/live-keys.ts'
import { LOADING } from '../../client/watches/shared-subscription.ts'
import type { LiveOptions, Query, Table, TableTypes } from '../tables/api.ts'
import { liveQuery } from '../tables/live-rows.ts'

/** The option that all hooks for data have. */
export interface InitialData<T> {
  /**
   * The `data` while the status is `loading`, as on the server and during hydration. It is not used
   * after a logout, a login of somebody else or a change of client, because it may be private.
   */
  initial?: T | undefined
}

/** The state of `useConnection` before the first link, on the server and during hydration. */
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
  return useLiveState(kv, kv === undefined ? undefined : liveKey(kv, key), options.initial)
}

/** The keys that begin with `prefix` and their values, sorted by key. */
export function usePrefix<V>(
  kv: ClientOrReader<V> | undefined,
  prefix: Key,
  options: LivePrefixOptions & InitialData<ReadonlyMap<string, NoInfer<V>>> = {}
): LiveState<ReadonlyMap<string, V>> {
  checkNames(options, ['initial', 'maxBytes', 'consistent', 'timeout'])
  const { initial, ...rest } = options
  return useLiveState(kv, kv === undefined ? undefined : livePrefix(kv, prefix, rest), initial)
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
  return useLiveState(
    table,
    table === undefined ? undefined : liveQuery(table, query, rest),
    initial
  )
}

/** Whether the client can reach its cluster. */
export function useConnection<V>(kv: ClientOrReader<V> | undefined): ConnectionState | Connecting {
  const source = kv === undefined ? undefined : liveConnection(kv)
  const state = useSubscribable<ConnectionState | Connecting>(source, CONNECTING)
  return state.status === 'connecting' ? CONNECTING : state
}

function useLiveState<T>(
  clientOrTable: object | undefined,
  source: Subscribable<LiveState<T>> | undefined,
  initial: T | undefined
): LiveState<T> {
  const state = useSubscribable<LiveState<T>>(source, LOADING)
  const isFirstCaller = useIsFirstCaller(clientOrTable && Reflect.get(clientOrTable, INTERNALS))
  const data = isFirstCaller ? initial : undefined
  return useMemo(() => (state.status === 'loading' ? { ...state, data } : state), [state, data])
}

/** Whether the person for whom the server has rendered the page is still the one who sees it. */
function useIsFirstCaller(client: MonitoredClient | undefined): boolean {
  const [first, setFirst] = useState(client)
  if (first === undefined && client !== undefined) setFirst(client)
  const isUnchanged = useSyncExternalStore(
    client === undefined ? subscribeToNothing : (check) => monitorOf(client).addCheck(check),
    () => first === undefined || (!first.isClosed() && first.links.tokens?.isFirstCaller !== false),
    () => true
  )
  return isUnchanged && (client === undefined || client.links === first?.links)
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
