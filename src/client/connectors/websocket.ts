import { separateTimers } from '../../base/platform/system.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { SOCKET_TOKEN_BYTES_MAX } from '../../base/protocol/links/socket-login.ts'
import { WebSocketTransport } from '../../base/transport/websocket.ts'
import type { Connector, ConnectorOptions } from './connector.ts'

export const isSocketUrl = (seed: string): boolean => /^wss?:\/\//i.test(seed)

/**
 * Holds one WebSocket. Its clients share no queue and no timers, because in an edge runtime they
 * belong to different requests.
 */
export function socketConnector({ seeds = [], clusterKey }: ConnectorOptions): Connector {
  if (clusterKey !== undefined)
    throw invalid('clusterKey cannot be used with a WebSocket; pass the token of a user instead')
  const timers = separateTimers()
  const openOnDemand: Connector['openOnDemand'] = (dialTimeoutMs, token) =>
    new WebSocketTransport({ token, timers, dialTimeoutMs })
  return {
    seeds: seeds.map(checkUrl),
    timers,
    hasSingleLink: true,
    queue: (_name, start) => start(0),
    checkToken,
    open: async (handshakeMs, token) => openOnDemand(handshakeMs, token),
    openOnDemand
  }
}

function checkToken(token: string): void {
  const { length } = utf8(token)
  if (length > 0 && length <= SOCKET_TOKEN_BYTES_MAX) return
  throw invalid(`the token has ${length} bytes; it must have 1 to ${SOCKET_TOKEN_BYTES_MAX}`)
}

/** The messages omit the URL, because it may contain a secret. */
function checkUrl(seed: string): string {
  if (!isSocketUrl(seed)) throw invalid('seeds: either all or none must be ws:// or wss:// URLs')
  if (!URL.canParse(seed))
    throw invalid('seeds: a URL is not valid; use wss://HOST or ws://HOST:PORT')
  const { origin, pathname, href } = new URL(seed)
  if (href === origin + pathname) return href
  throw invalid('seeds: a URL must have no user, password, query or fragment; use the token option')
}
