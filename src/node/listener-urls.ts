import { isLoopback } from '../interfaces/http/request-checks.ts'

/** The protocols that a node can serve beside libp2p. Each has an option of the same name. */
export const LISTENER_NAMES = ['http', 'redis', 's3', 'monitor'] as const
export type ListenerName = (typeof LISTENER_NAMES)[number]
/** A listener that is off has no value. */
export type PerListener<T> = { readonly [N in ListenerName]: T | undefined }

const WILDCARD_HOSTS: ReadonlySet<string> = new Set(['0.0.0.0', '[::]'])

export function mapListeners<T, U>(
  values: Partial<PerListener<T>>,
  map: (value: T) => U
): PerListener<U> {
  const entries = LISTENER_NAMES.map((name) => {
    const value = values[name]
    return [name, value === undefined ? undefined : map(value)]
  })
  return Object.fromEntries(entries) as PerListener<U>
}

export const urlText = (url: URL): string =>
  url.protocol.startsWith('http') ? url.origin : url.href

/**
 * Returns the URL to announce for a listener, if it is on. A wildcard host is replaced by a host
 * from the multiaddrs in `addresses`; the result is empty if they contain no usable host.
 */
export function announcedUrl(url: URL | undefined, addresses: readonly string[]): string {
  if (url === undefined) return ''
  if (!WILDCARD_HOSTS.has(url.hostname)) return urlText(url)
  const hosts = addresses.flatMap((address) => hostIn(address) ?? [])
  const host = hosts.find((candidate) => !isLoopback(candidate)) ?? hosts[0]
  if (host === undefined) return ''
  return `${url.protocol}//${host}:${url.port || (url.protocol === 'https:' ? 443 : 80)}`
}

function hostIn(address: string): string | undefined {
  const [, kind, host] = /^\/(ip4|ip6|dns|dns4|dns6)\/([^/]+)/.exec(address) ?? []
  if (host === undefined) return undefined
  const urlHost = kind === 'ip6' ? `[${host}]` : host
  return WILDCARD_HOSTS.has(urlHost) ? undefined : urlHost
}
