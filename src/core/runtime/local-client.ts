import type { Timers } from '../../base/platform/clock.ts'
import { totalBytes } from '../../base/protocol/bytes.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { decodeFrame, FRAME } from '../../base/protocol/links/frame.ts'
import type { Reply, Request } from '../../base/protocol/links/request.ts'
import {
  DRAINED_BYTES,
  type PeerId,
  quickerChannel,
  type Transport,
  type TransportHandlers
} from '../../base/transport/transport.ts'
import { type CallContext, createCallContext } from '../../client/operations/call-context.ts'
import type { LocalNode, RouterTransport } from '../../client/routing/calls/types.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import type { ReplyContent } from '../replication/replies.ts'

/**
 * Large requests are forwarded only while the link's send queue is at most this full, because they
 * delay Raft messages. A ten times higher threshold causes elections.
 */
const FORWARD_FILL_MAX = 1 / 16
const LARGE_BYTES = 16 * 1024
/** The same for smaller requests. The rest of the queue is kept for frames that cannot wait. */
const SMALL_FILL_MAX = 1 / 4

/** A large reply to these requests has a buffer of its own. */
const NEWLY_ENCODED: ReadonlySet<Request['kind']> = new Set([
  'get',
  'get-many',
  'log-read',
  'scan',
  'scans',
  'merged-scan'
])

interface LocalHandler extends Omit<LocalNode, 'self' | 'request'> {
  handle(request: Request, respond: (answer: ReplyContent) => void): void
  toReply(request: Request, answer: ReplyContent): Reply
}

/** A request for this node, or the id of one to cancel. */
type Queued = { readonly request: Request; respond(answer: ReplyContent): void } | number

/** Whether a request can be queued for `peer` without delaying Raft messages. */
export function mayForward(
  transport: Pick<Transport, 'fill'>,
  peer: PeerId,
  parts: readonly Uint8Array[]
): boolean {
  return transport.fill(peer) <= (isSmall(parts) ? SMALL_FILL_MAX : FORWARD_FILL_MAX)
}

/** Sends a request to a node, unless its link is too busy. Small ones pass a backlog. */
export function forward(
  transport: Pick<Transport, 'send' | 'fill' | 'queuedBytes'>,
  peer: PeerId,
  parts: readonly Uint8Array[]
): boolean {
  const overtakes =
    quickerChannel(transport, peer) === 'bulk' &&
    transport.queuedBytes(peer, 'bulk') < DRAINED_BYTES &&
    isSmall(parts) &&
    // A cancellation must stay behind its request.
    decodeFrame(parts[0] as Uint8Array).kind !== FRAME.cancel
  if (overtakes) return transport.send(peer, parts, 'bulk')
  return mayForward(transport, peer, parts) && transport.send(peer, parts)
}

const isSmall = (parts: readonly Uint8Array[]): boolean => totalBytes(parts) < LARGE_BYTES

/**
 * The transport of the client that runs inside a node. Requests for this node are passed to its
 * request handler as objects at the end of the event-loop turn, which avoids re-entrant calls.
 * Requests for other nodes use the node's existing links.
 */
export class LocalTransport implements RouterTransport, LocalNode {
  readonly self: PeerId
  readonly stamps: LocalNode['stamps']
  readonly relayFor: LocalNode['relayFor']
  readonly roundTripMs: LocalNode['roundTripMs']
  /** Those of the client while it runs. The node passes them the events of its links. */
  handlers: TransportHandlers | undefined
  readonly #outer: Transport
  readonly #timers: Timers
  readonly #node: LocalHandler
  readonly #requests: Queued[] = []
  readonly #replies: { readonly reply: Reply; onReply(reply: Reply): void }[] = []
  #isScheduled = false

  constructor(outer: Transport, timers: Timers, node: LocalHandler) {
    this.self = outer.self
    this.stamps = node.stamps
    this.relayFor = node.relayFor
    this.roundTripMs = node.roundTripMs
    this.#outer = outer
    this.#timers = timers
    this.#node = node
  }

  request(request: Request, onReply: (reply: Reply) => void): void {
    // Copy the key of a get, because the caller may reuse its buffer after a timeout. The bodies of
    // other requests are never modified and need no copy.
    const own =
      request.kind === 'get' ? { ...request, body: new Uint8Array(request.body) } : request
    const respond = (answer: ReplyContent): void => {
      const reply = this.#node.toReply(request, answer)
      // Copy the body, so that the caller cannot modify the node's cache or shared buffers.
      const isOwn = reply.body.length >= LARGE_BYTES && NEWLY_ENCODED.has(request.kind)
      const copy = isOwn ? reply : { ...reply, body: new Uint8Array(reply.body) }
      this.#defer(this.#replies, { reply: copy, onReply })
    }
    this.#defer(this.#requests, { request: own, respond })
  }

  cancel(id: number): void {
    this.#defer(this.#requests, id)
  }

  start(handlers: TransportHandlers): void {
    this.handlers = handlers
  }

  dial(): void {}

  send(peer: PeerId, parts: readonly Uint8Array[]): boolean {
    return forward(this.#outer, peer, parts)
  }

  close(): void {}

  stop(done: () => void): void {
    this.handlers = undefined
    this.#timers.soon(done)
  }

  #defer<T>(queue: T[], item: T): void {
    queue.push(item)
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#timers.soon(() => {
      this.#isScheduled = false
      const replies = this.#replies.splice(0)
      for (const queued of this.#requests.splice(0)) {
        if (typeof queued === 'number') this.#node.cancel(queued)
        else this.#node.handle(queued.request, queued.respond)
      }
      for (const { reply, onReply } of replies) onReply(reply)
    })
  }
}

/** Creates a call context for the local client, with its own transaction queues and locks. */
export function createLocalContext(
  server: () => {
    readonly localClient: RequestRouter
    readonly call: RequestRouter['call']
    view(): ClusterView | undefined
  }
): CallContext {
  const { clock, timers, random, window } = server().localClient
  return createCallContext({
    call: (operation, options, done) => server().call(operation, options, done),
    mergeableGroups: (query) => server().localClient.mergeableGroups(query),
    clock,
    timers,
    random,
    window,
    get view() {
      return server().view()
    },
    get map() {
      return server().localClient.view?.map
    }
  })
}
