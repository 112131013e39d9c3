import { useLayoutEffect, useState } from 'preact/hooks'
import type { Identity } from '../../base/protocol/inspection/api.ts'
import { type Query, queryString } from './connection/api.ts'
import { fromJson } from './text/bytes.ts'

// The view and its parameters are in the fragment of the URL, as in `#keys?prefix=user:`. Links can
// be shared, and the browser does not send a fragment to the server.

const VIEW_NAMES = [
  'overview',
  'keys',
  'tables',
  'files',
  'redis',
  'queues',
  'locks',
  'cluster',
  'query'
] as const

const FRAGMENT = /^#\/?(\w*)\??(.*)/

/** The default key prefixes of the layers. */
export const STORES = { tables: 'tables/', files: 'files/' } as const

export type ViewName = (typeof VIEW_NAMES)[number]
/** The prefix of the store that a view opens instead of the default one. */
export type CustomStores = Readonly<Partial<Record<ViewName, string>>>
export type Parameters = Readonly<Record<string, string | undefined>>

interface Route {
  readonly view: ViewName
  readonly parameters: Parameters
}

export function linkTo(view: ViewName, query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== '')
  return `#${view}${queryString(Object.fromEntries(given))}`
}

/** The views that have something to show to this user. The first is the start page. */
export function viewsFor(
  { monitor, read, write, lock }: Identity,
  stores: CustomStores = {}
): ViewName[] {
  const readable = read.map(fromJson)
  const mayRead = (prefix: string): boolean => readable.some((own) => prefix.startsWith(own))
  const mayReadIn = (prefix: string): boolean =>
    mayRead(prefix) || readable.some((own) => own.startsWith(prefix))
  const isOffered = {
    overview: monitor,
    keys: read.length + write.length > 0,
    tables: mayRead(STORES.tables),
    files: mayRead(STORES.files),
    redis: mayReadIn('{redis:') || mayReadIn('redis:'),
    queues: monitor,
    locks: monitor || lock.length > 0,
    cluster: monitor,
    query: true
  }
  return VIEW_NAMES.filter((view) => isOffered[view] || view in stores)
}

export function useRoute(identity: Identity | undefined): Route {
  const [hash, setHash] = useState(location.hash)
  useLayoutEffect(() => addEventListener('hashchange', () => setHash(location.hash)), [])
  const [, name] = FRAGMENT.exec(hash) ?? []
  return {
    view:
      VIEW_NAMES.find((view) => view === name) ?? (identity && viewsFor(identity)[0]) ?? 'overview',
    parameters: parametersOf(hash)
  }
}

export const parametersOf = (hash: string): Parameters =>
  Object.fromEntries(new URLSearchParams(FRAGMENT.exec(hash)?.[2]))
