import type { Endpoint } from './api/types.ts'

export interface Target<Name extends string> {
  readonly endpoint: Name
  /** The path parameter, still percent-encoded; empty if the path has none. */
  readonly key: string
}

type Router<Name extends string> = (method: string, url: string) => Target<Name> | undefined

/** A path with a parameter between its `prefix` and its `suffix`. */
interface Pattern<Name extends string> {
  readonly method: string
  readonly prefix: string
  readonly suffix: string
  readonly endpoint: Name
}

/**
 * Creates the function that maps a method and URL to an endpoint. Keys may contain `/`, so the
 * method matters: for `/v1/kv/a/increment`, POST increments `a`, while GET reads `a/increment`.
 */
export function createRouter<Name extends string>(
  endpoints: Readonly<Record<Name, Endpoint>>
): Router<Name> {
  const staticRoutes = new Map<string, Target<Name>>()
  const patterns: Pattern<Name>[] = []
  for (const endpoint of Object.keys(endpoints) as Name[]) {
    const { path, method, head } = endpoints[endpoint]
    const [prefix = '', suffix] = path.split(/\{.+\}/)
    for (const routeMethod of head ? [method, 'HEAD'] : [method]) {
      if (suffix === undefined) staticRoutes.set(`${routeMethod} ${path}`, { endpoint, key: '' })
      else patterns.push({ method: routeMethod, prefix, suffix, endpoint })
      // Also match without the final slash, as the empty file path (the root folder).
      if (path.endsWith('/{path}')) {
        staticRoutes.set(`${routeMethod} ${prefix.slice(0, -1)}`, { endpoint, key: '' })
      }
    }
  }
  // The most specific pattern wins.
  patterns.sort((a, b) => b.prefix.length - a.prefix.length || b.suffix.length - a.suffix.length)
  const byMethod = Map.groupBy(patterns, ({ method }) => method)
  return (method, url) => {
    const path = pathOf(url)
    for (const { prefix, suffix, endpoint } of byMethod.get(method) ?? []) {
      const end = path.length - suffix.length
      // Skip the route if its prefix and suffix overlap in the path, as in `/v1/kv/increment`.
      if (path.startsWith(prefix) && end >= prefix.length && path.endsWith(suffix))
        return { endpoint, key: path.slice(prefix.length, end) }
    }
    return staticRoutes.get(`${method} ${path}`)
  }
}

/** Proxies send an absolute URL in the request line (RFC 9112, 3.2.2). */
const ABSOLUTE = /^https?:\/\/([^/?#]*)/i

/** Returns the authority of an absolute URL, which takes precedence over the Host header. */
export function authorityOf(url: string): string | undefined {
  return url.startsWith('/') ? undefined : ABSOLUTE.exec(url)?.[1]
}

export function pathOf(url: string): string {
  const from = url.startsWith('/') ? 0 : (ABSOLUTE.exec(url)?.[0].length ?? 0)
  const queryStart = url.indexOf('?')
  return url.slice(from, queryStart < 0 ? undefined : queryStart)
}
