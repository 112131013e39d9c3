import type { Endpoint } from './api/types.ts'

export interface Target<Name extends string> {
  readonly endpoint: Name
  /** The path parameter, still percent-encoded; empty if the path has none. */
  readonly key: string
}

type Router<Name extends string> = (method: string, url: string) => Target<Name> | undefined

interface SuffixRoute<Name extends string> {
  readonly suffix: string
  readonly endpoint: Name
}

/** The routes that share the text before their path parameter. */
interface PrefixRoutes<Name extends string> {
  readonly prefix: string
  /** Sorted by descending suffix length, so that the most specific route wins. */
  readonly byMethod: Map<string, SuffixRoute<Name>[]>
}

/**
 * Creates the function that maps a method and URL to an endpoint. Keys may contain `/`, so the
 * method matters: for `/v1/kv/a/increment`, POST increments `a`, while GET reads `a/increment`.
 */
export function createRouter<Name extends string>(
  endpoints: Readonly<Record<Name, Endpoint>>
): Router<Name> {
  const staticRoutes = new Map<string, Target<Name>>()
  const prefixRoutes: PrefixRoutes<Name>[] = []
  for (const endpoint of Object.keys(endpoints) as Name[]) {
    const { path, method, head } = endpoints[endpoint]
    const [prefix = '', suffix] = path.split(/\{.+\}/)
    for (const routeMethod of head ? [method, 'HEAD'] : [method]) {
      if (suffix === undefined) staticRoutes.set(`${routeMethod} ${path}`, { endpoint, key: '' })
      else addRoute(prefixRoutes, prefix, routeMethod, { suffix, endpoint })
      // Also match without the final slash, as the empty file path (the root folder).
      if (path.endsWith('/{path}')) {
        staticRoutes.set(`${routeMethod} ${prefix.slice(0, -1)}`, { endpoint, key: '' })
      }
    }
  }
  prefixRoutes.sort((a, b) => b.prefix.length - a.prefix.length)
  return (method, url) => {
    const path = pathOf(url)
    for (const { prefix, byMethod } of prefixRoutes) {
      if (!path.startsWith(prefix)) continue
      for (const { suffix, endpoint } of byMethod.get(method) ?? []) {
        const end = path.length - suffix.length
        // Skip the route if its prefix and suffix overlap in the path, as in `/v1/kv/increment`.
        if (end < prefix.length || !path.endsWith(suffix)) continue
        return { endpoint, key: path.slice(prefix.length, end) }
      }
      return undefined
    }
    return staticRoutes.get(`${method} ${path}`)
  }
}

function addRoute<Name extends string>(
  prefixRoutes: PrefixRoutes<Name>[],
  prefix: string,
  method: string,
  route: SuffixRoute<Name>
): void {
  const existing = prefixRoutes.find((entry) => entry.prefix === prefix)
  const entry = existing ?? { prefix, byMethod: new Map<string, SuffixRoute<Name>[]>() }
  if (existing === undefined) prefixRoutes.push(entry)
  const routes = [...(entry.byMethod.get(method) ?? []), route]
  routes.sort((a, b) => b.suffix.length - a.suffix.length)
  entry.byMethod.set(method, routes)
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
