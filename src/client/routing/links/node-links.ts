import type { Cancel, Clock, Timers } from '../../../base/platform/clock.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Stamp, StampCarrier } from '../../../base/protocol/history/stamp.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { isOlderVersion, requestSince } from '../../../base/protocol/links/formats.ts'
import { FragmentJoiner } from '../../../base/protocol/links/fragments.ts'
import { decodeFrame, FRAME, type Frame } from '../../../base/protocol/links/frame.ts'
import {
  CLIENT_HELLO,
  decodeHello,
  encodeHello,
  type Hello,
  isPeerCompatible,
  PROTOCOL_VERSION
} from '../../../base/protocol/links/handshake.ts'
import {
  decodeReply,
  encodeCancel,
  encodeRelay,
  encodeRequest,
  type Reply,
  type Request
} from '../../../base/protocol/links/request.ts'
import { DIAL_FAILURES } from '../../../base/transport/errors.ts'
import type { Link } from '../../../base/transport/transport.ts'
import { localRejection, type SentRequest } from '../calls/call.ts'
import type { LinkObserver, LocalNode, RouterOptions, RouterTransport } from '../calls/types.ts'
import type { DialError } from './connections.ts'
import { LinkSpeeds } from './link-speeds.ts'
import { ScanBatches } from './scan-batches.ts'

/**
 * How many times a silent link is rechecked, RECHECK_MS apart, before it is closed. If this process
 * was merely busy, it sends its requests and reads the replies between the checks.
 */
const RECHECKS = 4
const RECHECK_MS = 100
/** The other node may need a quorum and a commit before it replies. */
const NODE_ROUND_TRIPS = 3

export interface LinkHandlers extends LinkObserver {
  map(): ClusterMap | undefined
  newRequestId(): number
  /** Runs `event` at the end of this turn, unless the router has stopped by then. */
  soon(event: () => void): void
  onDialFailed(error: DialError): void
  onReply(link: NodeId, reply: Reply): void
  /** Called if `send` cannot send a request. `rejection` is absent if the send queue is full. */
  onUnsent(sent: SentRequest, rejection?: Reply): void
  /** Called from inside `send` for each request that goes through a relay. */
  onRelayed(): void
}

class ClientStamps implements StampCarrier {
  outgoing: Stamp = 0

  observe(stamp: Stamp): void {
    this.outgoing = Math.max(this.outgoing, stamp)
  }
}

interface LinkState {
  readonly version: number
  /** When this client began waiting for a reply. Any frame from the node clears it. */
  silentSince?: number | undefined
  /** When the last part of an incomplete frame arrived. */
  receivingAt?: number | undefined
  joiner?: FragmentJoiner | undefined
  /** It is being closed, but the transport has not reported it down yet. */
  isClosing?: true
}

const SILENT = localRejection('not_leader', 'the node does not answer', 0)

/** The wire side of the router: checks handshakes, encodes requests and decodes replies. */
export class NodeLinks {
  readonly #transport: RouterTransport
  readonly #local: LocalNode | undefined
  readonly #stamps: StampCarrier
  readonly #handlers: LinkHandlers
  readonly #version: number
  readonly #links = new Map<NodeId, LinkState>()
  readonly #speeds = new LinkSpeeds()
  readonly #clock: Clock
  readonly #timers: Timers
  readonly #batches: ScanBatches
  #stopRecheck: Cancel | undefined

  constructor({ transport, clock, timers, local, version }: RouterOptions, handlers: LinkHandlers) {
    this.#version = version ?? PROTOCOL_VERSION
    this.#transport = transport
    this.#clock = clock
    this.#timers = timers
    this.#local = local
    this.#stamps = local?.stamps ?? new ClientStamps()
    this.#handlers = handlers
    this.#batches = new ScanBatches({
      ...handlers,
      send: (request, pages) => this.#send(pages[0] as SentRequest, request, pages),
      cancel: (link, id) => {
        if (link === local?.self) local.cancel(id)
        else transport.send(link, encodeCancel(id))
      }
    })
  }

  start(): void {
    const hello = { ...CLIENT_HELLO, version: this.#version }
    this.#transport.start({
      hello: () => encodeHello({ ...hello, clusterId: this.#handlers.map()?.clusterId ?? '' }),
      up: (link) => this.#onUp(link),
      frame: (node, frame) => this.#onFrame(node, frame),
      receiving: (node) => this.#onReceiving(node),
      down: (node, reason) => {
        this.#speeds.onLinkDown(node)
        this.#batches.onLinkDown(node)
        if (this.#links.delete(node)) this.#handlers.onDown(node, reason)
      },
      answered: (address) => this.#speeds.onDialEnded(address),
      dialFailed: (address, failure, reason = DIAL_FAILURES[failure]) => {
        this.#speeds.onDialEnded(address)
        this.#handlers.onDialFailed({ address, failure, reason })
      }
    })
  }

  dial(address: string): void {
    this.#speeds.onDial(address, this.#clock.monotonic())
    this.#transport.dial(address)
  }

  get roundTripMs(): number {
    if (this.#local !== undefined) return NODE_ROUND_TRIPS * this.#local.roundTripMs()
    return this.#speeds.roundTripMs
  }

  /** Whether a part of a large frame, which a reply may be or follow, has arrived after `since`. */
  isReceiving({ link }: SentRequest, since: number): boolean {
    return (this.#links.get(link)?.receivingAt ?? since) > since
  }

  send(sent: SentRequest, request: Request): void {
    if (request.kind !== 'scan' || !this.#batches.add(sent, request)) this.#send(sent, request)
  }

  /**
   * Returns whether the request was sent. If `request` is a batch, `pages` lists the requests in
   * it.
   */
  #send(sent: SentRequest, request: Request, pages?: readonly SentRequest[]): boolean {
    const tooNew = this.#checkVersion(sent.link, request)
    if (tooNew === undefined && this.#write(sent, request)) return true
    const rejection = tooNew ?? (this.#links.get(sent.link)?.isClosing ? SILENT : undefined)
    for (const each of pages ?? [sent])
      this.#handlers.onUnsent(each, rejection && { ...rejection, id: each.id })
    return false
  }

  #write({ node, link, sentAt }: SentRequest, request: Request): boolean {
    if (link === this.#local?.self) {
      this.#local.request(request, (reply) => this.#batches.onReply(link, reply))
      return true
    }
    const isDirect = node === link
    if (!isDirect) this.#handlers.onRelayed()
    const stamp = this.#stamps.outgoing
    const frame = isDirect
      ? encodeRequest(request, stamp)
      : encodeRelay(node, request, this.#local !== undefined, stamp)
    if (!this.#transport.send(link, frame)) return false
    // Do not start the dead-link timer for lock waits and relayed requests, which can stay
    // unanswered on a healthy link.
    const state = this.#links.get(link)
    if (state && isDirect && request.kind !== 'await-grant') state.silentSince ??= sentAt
    return true
  }

  cancel(sent: SentRequest): void {
    this.#batches.cancel(sent)
  }

  close(node: NodeId, reason: string): void {
    this.#transport.close(node, reason)
  }

  closeSilent(now: number): void {
    if (this.#stopRecheck === undefined) this.#recheck(now, RECHECKS)
  }

  stop(done: () => void): void {
    this.#stopRecheck?.()
    this.#transport.stop(done)
  }

  #recheck(checkedAt: number, remaining: number): void {
    this.#stopRecheck = undefined
    for (const [node, state] of this.#links) {
      if (
        checkedAt - (state.silentSince ?? checkedAt) <=
        this.#speeds.silenceMsMax(node, checkedAt)
      )
        continue
      if (remaining === 0) {
        this.#speeds.onSilent(node, checkedAt)
        state.isClosing = true
        this.#transport.close(node, 'silent')
      } else {
        const recheck = (): void => this.#recheck(checkedAt, remaining - 1)
        this.#stopRecheck ??= this.#timers.after(RECHECK_MS, recheck)
      }
    }
  }

  /** Rejects a request that the node is too old to decode; sending it would close the link. */
  #checkVersion(node: NodeId, request: Request): Reply | undefined {
    const state = this.#links.get(node)
    const version = state?.version ?? PROTOCOL_VERSION
    const required = isOlderVersion(version) ? requestSince(request) : 1
    if (required <= version) return undefined
    // After an upgrade, such a link leads to a process that has ended unnoticed.
    if (state && required <= (this.#handlers.map()?.clusterVersion ?? 0)) {
      if (!state.isClosing) this.#handlers.soon(() => this.close(node, 'the node has been updated'))
      state.isClosing = true
      return SILENT
    }
    const message =
      `node ${node} runs version ${version}, but this request needs version ${required}; ` +
      'update all nodes, then run "keymesh cluster upgrade"'
    return localRejection('too_few_nodes', message, 0)
  }

  #onUp({ role, peer, address, hello: bytes }: Link): void {
    if (role !== 'node') return
    const hello = this.#checkHello(bytes)
    if (typeof hello !== 'string') {
      if (address !== undefined && this.#local === undefined)
        this.#speeds.onLinkUp(peer, address, this.#clock.monotonic())
      this.#links.set(peer, { version: hello.version })
      this.#handlers.onUp(peer)
      return
    }
    this.#transport.close(peer, hello)
    if (address === undefined) return
    this.#speeds.onDialEnded(address)
    const isForeign = hello === 'wrong_cluster'
    const failure = isForeign ? 'wrong-cluster' : 'incompatible'
    const reason = isForeign ? 'a node of another cluster' : hello
    this.#handlers.onDialFailed({ address, failure, reason })
  }

  /** Returns the hello, or the reason for closing the link. */
  #checkHello(bytes: Uint8Array): Hello | string {
    try {
      const hello = decodeHello(bytes)
      if (!isPeerCompatible(hello.version, this.#version)) {
        const versions = `version ${hello.version}; this client runs version ${this.#version}`
        const advice =
          hello.version < this.#version
            ? "Use a client of the node's release until the cluster is updated and upgraded"
            : 'Update this client'
        return `protocol version: the node runs ${versions}. ${advice}`
      }
      const own = this.#handlers.map()?.clusterId ?? ''
      const isForeign = own !== '' && hello.clusterId !== '' && hello.clusterId !== own
      return isForeign ? 'wrong_cluster' : hello
    } catch (error) {
      if (error instanceof Malformed) return `malformed hello: ${error.message}`
      throw error
    }
  }

  #onReceiving(node: NodeId): void {
    const state = this.#links.get(node)
    if (state === undefined) return
    state.receivingAt = this.#clock.monotonic()
    if (state.silentSince !== undefined || state.joiner) state.silentSince = state.receivingAt
  }

  /** Returns the frame that `fragment` completes, if any. Throws Malformed. */
  #join(node: NodeId, state: LinkState, fragment: Frame): Frame | undefined {
    state.joiner ??= new FragmentJoiner()
    const bytes = state.joiner.add(fragment)
    if (bytes === undefined) this.#onReceiving(node)
    else state.joiner = undefined
    return bytes && decodeFrame(bytes)
  }

  #onFrame(node: NodeId, bytes: Uint8Array): void {
    const state = this.#links.get(node)
    if (state === undefined) return
    state.silentSince = state.receivingAt = undefined
    let reply: Reply
    try {
      const received = decodeFrame(bytes)
      const frame = received.kind === FRAME.fragment ? this.#join(node, state, received) : received
      // Later versions may push other kinds of frames to clients.
      if (frame?.kind !== FRAME.reply) return
      reply = decodeReply(frame.head, frame.body)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.#transport.close(node, `malformed frame: ${error.message}`)
      return
    }
    if (reply.stamp !== undefined) this.#stamps.observe(reply.stamp)
    this.#batches.onReply(node, reply)
    // The node has joined another cluster since the handshake. Close the link; the next handshake
    // reports the mismatch.
    if (reply.code === 'wrong_cluster') this.#transport.close(node, reply.code)
  }
}
