/** The URL of a listening socket. A URL cannot hold the zone of an IPv6 address, such as `%eth0`. */
export function listenerUrl(scheme: string, host: string, port: number): URL {
  return new URL(
    `${scheme}://${host.includes(':') ? `[${host.replace(/%.*/, '')}]` : host}:${port}`
  )
}
