import { Holdings } from '../../../base/protocol/access/holdings.ts'
import { equalBytes, utf8Text } from '../../../base/protocol/bytes.ts'
import { TIMEOUT_MS_DEFAULT } from '../../../base/protocol/limits.ts'
import { CLIENT_HELLO, decodeHello, encodeHello } from '../../../base/protocol/links/handshake.ts'
import { REPLY_MS, RETRY_MS } from '../../../base/protocol/timing.ts'
import type {
  Link,
  PeerId,
  Transport,
  TransportHandlers
} from '../../../base/transport/transport.ts'
import { policyCall } from '../../../client/auth/administration.ts'
import { signMembership } from '../../../client/auth/cryptography.ts'
import {
  encodeRefusalReason,
  LOGIN_ACCEPTED,
  LOGIN_REFUSED,
  LOGIN_TIMEOUT_MS
} from '../../../client/auth/token-transport.ts'
import { isVisitorToken, VISITOR_TOKEN_LENGTH_MAX } from '../../../client/auth/visitor-token.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { AccessControl } from '../../auth/access-control.ts'
import type { Caller } from '../../auth/caller.ts'
import { locationOf } from '../../mesh/membership/membership.ts'
import type { ClientAddress, NodeDeps } from '../../runtime/ports.ts'
import { type Shares, usageOf } from '../shares/shares.ts'

/**
 * Prefixed to the peer ids of token clients. They choose their own ids, and must not pass for a
 * node or a client with the cluster key.
 */
const PEER_PREFIX = 'token/'

interface TokenListenerDeps extends Pick<NodeDeps, 'clock' | 'logger'> {
  readonly address: ClientAddress
  readonly access: AccessControl
  readonly shares: Shares
  readonly handlers: TransportHandlers
  readonly call: RequestRouter['call']
}

interface TokenLink {
  readonly link: Link
  /** The peer id that the rest of the node sees. */
  readonly id: PeerId
  hasSentToken: boolean
  /** Undefined until the login has succeeded. */
  caller: Caller | undefined
  closeAt: number
}

export const isTokenPeer = (peer: PeerId): boolean => peer.startsWith(PEER_PREFIX)

/**
 * Listens on the node's client address, publishes that address, and passes a link on to the node
 * once the client has logged in. client/auth/token-transport.ts describes the login.
 */
export class TokenListener {
  readonly #deps: TokenListenerDeps
  readonly #byPeer = new Map<PeerId, TokenLink>()
  readonly #byId = new Map<PeerId, TokenLink>()
  readonly #loggedIn = new Holdings()
  #transport: Transport | undefined
  #signatures: readonly Uint8Array[] = []
  /**
   * When to next try to open the listener or publish its address. Infinity while an attempt is in
   * progress.
   */
  #dueAt = 0
  #openProblem = ''
  #isStopped = false

  constructor(deps: TokenListenerDeps) {
    this.#deps = deps
  }

  callerOf(id: PeerId): Caller | undefined {
    return this.#byId.get(id)?.caller
  }

  send(id: PeerId, parts: readonly Uint8Array[], _?: unknown, onCopied?: () => void): boolean {
    const peer = this.#byId.get(id)?.link.peer
    return peer !== undefined && this.#transport?.send(peer, parts, 'main', onCopied) === true
  }

  queuedBytes(id: PeerId): number {
    return this.#transport?.queuedBytes(id.slice(PEER_PREFIX.length), 'main') ?? 0
  }

  close(id: PeerId, reason: string): void {
    this.#transport?.close(id.slice(PEER_PREFIX.length), reason)
  }

  tick(now: number): void {
    for (const client of this.#byPeer.values()) {
      const isRevoked = client.caller?.check([]) !== undefined
      // The link stays open for a while, so that the client can read the reason.
      if (isRevoked) client.closeAt = Math.min(client.closeAt, now + REPLY_MS)
      if (now >= client.closeAt) this.close(client.id, 'the client has no valid token')
    }
    if (now < this.#dueAt || this.#isStopped) return
    if (this.#transport === undefined) this.#open()
    else this.#register(this.#transport)
  }

  /**
   * Closes the listener in the background. A new listener retries if the address is still in use.
   */
  stop(): void {
    const transport = this.#transport
    this.#isStopped = true
    this.#transport = undefined
    this.#byPeer.clear()
    transport?.stop(() => {})
  }

  #open(): void {
    const { address, clock, logger } = this.#deps
    this.#dueAt = Number.POSITIVE_INFINITY
    address.open((opened) => {
      if (typeof opened === 'string') {
        this.#dueAt = clock.monotonic() + RETRY_MS
        if (opened === this.#openProblem) return
        this.#openProblem = opened
        const advice = 'free the port, or choose another one with --client-listen'
        logger.log('error', 'cannot listen for clients with a token', { reason: opened, advice })
      } else if (this.#isStopped) opened.stop(() => {})
      else {
        this.#dueAt = 0
        this.#transport = opened
        opened.start(this.#handlersFor(opened))
        logger.log('info', 'listening for clients with a token', { addresses: opened.addresses() })
      }
    })
  }

  #register(transport: Transport): void {
    const { access, address, call, clock } = this.#deps
    const { addresses } = locationOf({ transport, http: '', zone: '' })
    const listener = { node: transport.self, addresses, recoveryHash: address.recoveryHash }
    const known = access.policy.listeners.find(({ node }) => node === listener.node)
    const checkLater = (): void => {
      this.#dueAt = clock.monotonic() + RETRY_MS
    }
    const isCurrent =
      known?.addresses.join() === addresses.join() &&
      equalBytes(known.recoveryHash, listener.recoveryHash)
    this.#dueAt = Number.POSITIVE_INFINITY
    if (isCurrent) checkLater()
    // The outcome is ignored, because `tick` retries until the cluster map lists the addresses.
    else
      call(policyCall({ type: 'listen', listener }), { timeoutMs: TIMEOUT_MS_DEFAULT }, checkLater)
  }

  #handlersFor(transport: Transport): TransportHandlers {
    const { handlers } = this.#deps
    return {
      hello: (peerHello) => publicHello(handlers.hello(peerHello)),
      up: (link) => this.#onUp(transport, link),
      frame: (peer, frame, channel) => {
        const client = this.#byPeer.get(peer)
        if (client?.caller !== undefined) handlers.frame(client.id, frame, channel)
        else if (client?.hasSentToken === false) this.#login(transport, client, frame)
      },
      receiving: (peer) => {
        const client = this.#byPeer.get(peer)
        if (client?.caller !== undefined) handlers.receiving?.(client.id)
      },
      gate: (peer) => handlers.gate?.(PEER_PREFIX + peer),
      drained: (peer) => handlers.drained?.(PEER_PREFIX + peer),
      down: (peer, reason) => {
        const client = this.#byPeer.get(peer)
        this.#byPeer.delete(peer)
        if (client?.caller === undefined || !this.#byId.delete(client.id)) return
        this.#loggedIn.add(client.caller.principal, -1)
        handlers.down(client.id, reason)
      },
      dialFailed: () => {}
    }
  }

  #onUp(transport: Transport, link: Link): void {
    const { peer } = link
    if (link.role !== 'client') {
      transport.close(peer, 'this address accepts only clients')
      return
    }
    const { access, clock } = this.#deps
    const closeAt = clock.monotonic() + LOGIN_TIMEOUT_MS
    this.#byPeer.set(peer, {
      link,
      id: PEER_PREFIX + peer,
      hasSentToken: false,
      caller: undefined,
      closeAt
    })
    // Prove to the client that this node belongs to the cluster, with one signature per identity
    // key. Keys are only appended, so earlier signatures are reused.
    this.#signatures = access.policy.identityKeys.map(
      (key, i) => this.#signatures[i] ?? signMembership(key, transport.self)
    )
    transport.send(peer, this.#signatures)
  }

  #login(transport: Transport, client: TokenLink, frame: Uint8Array): void {
    const { access, clock, handlers, shares } = this.#deps
    const { link, id } = client
    const token = frame.length <= VISITOR_TOKEN_LENGTH_MAX ? (utf8Text(frame) ?? '') : ''
    const address = transport.hostOf?.(link.peer) ?? link.peer
    client.hasSentToken = true
    access.login(token, { address, via: 'client', requestId: requestIdOf(id, 0) }, (result) => {
      if (this.#byPeer.get(link.peer) !== client) return
      const { clientsMax = Number.POSITIVE_INFINITY } = transport
      const usage = usageOf('client links', clientsMax, this.#loggedIn)
      const refusal = result.ok ? shares.refusal(usage, result.caller.principal) : undefined
      if (refusal !== undefined) return transport.close(link.peer, refusal)
      if (!result.ok && isVisitorToken(token))
        transport.send(link.peer, [encodeRefusalReason(result.failure.message)])
      transport.send(link.peer, [result.ok ? LOGIN_ACCEPTED : LOGIN_REFUSED])
      client.closeAt = result.ok ? Number.POSITIVE_INFINITY : clock.monotonic() + REPLY_MS
      if (!result.ok) return
      client.caller = result.caller
      this.#loggedIn.add(result.caller.principal, 1)
      this.#byId.set(id, client)
      handlers.up({ ...link, peer: id })
    })
  }
}

/** Identifies a request in the audit log by the end of the client's peer id and a number. */
export const requestIdOf = (peer: PeerId, number: number): string => `${peer.slice(-8)}-${number}`

/** Anyone can read the hello, so it contains only the fields that a client needs. */
export function publicHello(hello: Uint8Array): Uint8Array {
  const { version, clusterId, nodeId, role } = decodeHello(hello)
  return encodeHello({ ...CLIENT_HELLO, client: false, version, clusterId, nodeId, role })
}
