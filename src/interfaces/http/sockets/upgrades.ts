import type { IncomingMessage, Server } from 'node:http'
import type { Socket } from 'node:net'
import { WebSocketServer } from 'ws'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { FRAME_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { SOCKET_PATH } from '../../../base/protocol/links/socket-login.ts'
import type { SocketClients } from '../../../core/server/access/socket-clients.ts'
import { type Backend, NO_MAP } from '../../backend/backend.ts'
import { quoteValue } from '../bad-request.ts'
import { type Connections, closeGracefully } from '../connections.ts'
import type { RequestPipeline } from '../pipeline.ts'
import {
  type AccessCheck,
  checkFraming,
  createAccessCheck,
  originsOf,
  type TrustedOrigins
} from '../request-checks.ts'
import { NodeSocket } from './node-socket.ts'

interface UpgradeDeps {
  readonly server: Server
  readonly pipeline: RequestPipeline
  readonly connections: Connections
  readonly address: { readonly host: string }
  /** The node's HTTP tokens. */
  readonly token: string | readonly string[] | undefined
  /** The origins of other sites whose pages may connect. */
  readonly allowedOrigins?: readonly string[]
  backend(): Backend
}

/** The answer to a request for SOCKET_PATH that was not taken over. */
export const NOT_AN_UPGRADE = failure(
  'invalid_argument',
  `${SOCKET_PATH} accepts only the WebSocket of a client, without a query. A proxy must pass the ` +
    'Upgrade header on'
)

/** Accepts the WebSockets of clients, and passes them on to the node. */
export class SocketUpgrades {
  readonly #deps: UpgradeDeps
  readonly #origins: TrustedOrigins
  readonly #checkAnonymous: AccessCheck
  readonly #open = new Set<NodeSocket>()
  readonly #webSockets = new WebSocketServer({
    noServer: true,
    clientTracking: false,
    maxPayload: FRAME_BYTES_MAX
  })

  constructor(deps: UpgradeDeps) {
    const { server, pipeline, address, allowedOrigins = [] } = deps
    this.#deps = deps
    this.#origins = originsOf(allowedOrigins)
    this.#checkAnonymous = createAccessCheck(address.host, undefined, this.#origins)
    // Without this callback, a listener would also get requests that merely offer an upgrade to
    // h2c.
    const shouldUpgradeCallback = ({ url, headers }: IncomingMessage): boolean =>
      url === SOCKET_PATH && headers.upgrade?.toLowerCase() === 'websocket'
    Object.assign(server, { shouldUpgradeCallback })
    server.on('upgrade', (request, socket: Socket, head) => {
      // Handle errors here, because Node.js has removed its own listeners from this socket.
      socket.on('error', () => socket.destroy())
      pipeline.of(socket).end(() => this.#upgrade(request, socket, head))
    })
  }

  /** Clients repeat their unanswered requests on another node. */
  end(): void {
    for (const socket of this.#open) socket.close()
  }

  #upgrade(request: IncomingMessage, socket: Socket, head: Buffer): void {
    const { backend, connections, token } = this.#deps
    const { access, input, sockets } = backend()
    const clients = connections.isEnding ? undefined : sockets?.()
    const anonymousRefusal = this.#checkAnonymous(request.headers, SOCKET_PATH)
    const needsToken = token !== undefined || access?.isEnabled === true
    const refusal =
      checkFraming(request) ??
      this.#checkOrigin(request) ??
      (needsToken ? undefined : anonymousRefusal) ??
      this.#checkRoom(clients)
    if (refusal !== undefined || clients === undefined) {
      closeGracefully(socket, refusal ?? NO_MAP)
      return
    }
    this.#webSockets.handleUpgrade(request, socket, head, (webSocket) => {
      const client = new NodeSocket(webSocket, socket, !needsToken)
      this.#open.add(client)
      webSocket.on('close', () => this.#open.delete(client))
      client.start(clients.accept(client, connections.upgradedMax), input)
      connections.markUpgraded(socket)
    })
  }

  #checkRoom(clients: SocketClients | undefined): Failure | undefined {
    const refusal = clients?.refusal(this.#deps.connections.upgradedMax)
    return refusal === undefined ? undefined : failure('overloaded', `${refusal}; use another node`)
  }

  /** Browsers let any page open a WebSocket to any host, but they always send its origin. */
  #checkOrigin({ headers: { origin, host } }: IncomingMessage): Failure | undefined {
    if (origin === undefined || this.#origins.includes(origin)) return undefined
    if (host !== undefined && URL.parse(origin)?.host === host) return undefined
    const advice = 'start the node with --allow-origin and this origin'
    return failure('forbidden', `pages from ${quoteValue(origin)} may not connect; ${advice}`)
  }
}
