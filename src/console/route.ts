import { useLayoutEffect, useState } from 'preact/hooks'
import { type Query, queryString } from './connection/api.ts'

// The view and its parameters are in the fragment of the URL, as in `#keys?prefix=user:`. Links can
// be shared, and the browser does not send a fragment to the server.

export const VIEW_NAMES = ['overview', 'keys', 'locks', 'cluster', 'query'] as const

export type ViewName = (typeof VIEW_NAMES)[number]
export type Parameters = Readonly<Record<string, string | undefined>>

interface Route {
  readonly view: ViewName
  readonly parameters: Parameters
}

export function linkTo(view: ViewName, query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== '')
  return `#${view}${queryString(Object.fromEntries(given))}`
}

export function useRoute(): Route {
  const [hash, setHash] = useState(location.hash)
  useLayoutEffect(() => addEventListener('hashchange', () => setHash(location.hash)), [])
  const [, name, query] = /^#\/?(\w*)\??(.*)/.exec(hash) ?? []
  return {
    view: VIEW_NAMES.find((view) => view === name) ?? 'overview',
    parameters: Object.fromEntries(new URLSearchParams(query))
  }
}
