import { probe } from '../../../base/platform/code-probe.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { decodeHealth, type Route } from '../../../base/protocol/health/frames.ts'
import { frameSince, isOlderVersion } from '../../../base/protocol/links/formats.ts'
import { decodeFrame, FRAME, type Frame } from '../../../base/protocol/links/frame.ts'
import { decodeHello } from '../../../base/protocol/links/handshake.ts'
import { decodeStatus } from '../../../base/protocol/links/node-messages.ts'
import type { Channel, PeerId, Transport } from '../../../base/transport/transport.ts'
import type { CopyCheck } from '../../mesh/identity/copy-check.ts'
import type { BootChecks } from '../../mesh/membership/boot-checks.ts'
import type { Mesh } from '../../mesh/mesh.ts'
import type { LocalTransport } from '../../runtime/local-client.ts'
import type { Parts } from '../../runtime/part.ts'
import type { Forwarder } from '../requests/forwarding.ts'
import type { RequestFrames } from '../requests/request-frames.ts'
import type { Handshakes } from './handshakes.ts'
import type { StatusExchange } from './status-exchange.ts'

/** Frames by which their sender takes part in a majority. They wait for the check of its boot. */
const QUORUM_FRAMES: ReadonlySet<number> = new Set([
  FRAME.raft,
  FRAME.confirm,
  FRAME.confirmReply,
  FRAME.indexQuery,
  FRAME.indexReply,
  FRAME.snapshot
])
/** Frames that mean something only on their own link. */
const LINK_FRAMES: ReadonlySet<number> = new Set([FRAME.reply, FRAME.map])

interface MessageHandlerDeps extends Mesh {
  readonly bootChecks: BootChecks
  readonly clientLinks: Pick<Transport, 'close'>
  readonly copyCheck: CopyCheck
  readonly forwarder: Forwarder
  readonly handshakes: Handshakes
  readonly localTransport: LocalTransport
  readonly parts: Parts
  readonly requestFrames: RequestFrames
  readonly statusExchange: StatusExchange
}

/** Decodes incoming frames, checks that their sender may send them, and passes them to a part. */
export class MessageHandler {
  readonly #node: MessageHandlerDeps

  constructor(node: MessageHandlerDeps) {
    this.#node = node
  }

  onReceiving(peer: PeerId): void {
    const { detector, links, localTransport, peerLinks, relays, requestFrames } = this.#node
    if (peerLinks.link(peer) === undefined) return requestFrames.onReceiving(peer)
    localTransport.handlers?.receiving?.(peer)
    detector.onFrame(peer)
    links.onReceiving(peer)
    relays.progress.onReceiving(peer)
  }

  /** Malformed input closes the link; it must never crash the process. */
  onFrame(peer: PeerId, bytes: Uint8Array, channel: Channel): void {
    const { handshakes, peerLinks, requestFrames, versions } = this.#node
    try {
      const frame = decodeFrame(bytes)
      if (isOlderVersion(versions.own)) requestFrames.requireVersion(frameSince(frame.kind))
      if (handshakes.hasRefused(peer)) handshakes.onFrameOfRefused(peer, frame)
      else if (frame.kind === FRAME.request) requestFrames.onRequest(peer, frame, channel)
      else if (frame.kind === FRAME.cancel) requestFrames.onCancel(peer, frame)
      else if (frame.kind === FRAME.relay) requestFrames.onRelay(peer, frame, channel)
      else if (peerLinks.link(peer) !== undefined) this.#onLinkFrame(peer, frame, bytes, channel)
      else throw new Malformed(`clients may not send frames of kind ${frame.kind}`)
    } catch (error) {
      this.#closeIfMalformed(peer, error)
    }
  }

  /** Handles a frame that a node has sent on its own link. */
  #onLinkFrame(peer: PeerId, frame: Frame, bytes: Uint8Array, channel: Channel): void {
    const { clockQueries, detector, forwarder, localTransport, relays, requestFrames } = this.#node
    detector.onFrame(peer)
    clockQueries.onActivity(peer)
    if (frame.kind === FRAME.reply) {
      if (!forwarder.onReply(peer, frame.head, frame.body))
        localTransport.handlers?.frame(peer, bytes, 'main')
    } else if (frame.kind === FRAME.nodeRelay) requestFrames.onNodeRelay(peer, frame, channel)
    else if (frame.kind === FRAME.health) detector.onMessage(peer, decodeHealth(frame))
    else if (frame.kind === FRAME.envelope) {
      const envelope = relays.onEnvelope(peer, frame, bytes, channel)
      if (envelope !== undefined) this.#onRelayed(envelope, envelope.bytes, channel)
    } else this.#onNodeFrame(peer, frame, bytes, channel)
  }

  /** A relay's own handshake with the sender is not enough, because it may know less about it. */
  #onRelayed({ from, bootNonce }: Route, bytes: Uint8Array, channel: Channel): void {
    const { bootChecks, detector, membership, peerLinks, versions } = this.#node
    const frame = decodeFrame(bytes)
    const isLinked = peerLinks.link(from) !== undefined
    probe('server: receives a frame through a relay')
    if (LINK_FRAMES.has(frame.kind))
      throw new Malformed(`frames of kind ${frame.kind} cannot be relayed`)
    if (frame.kind === FRAME.hello) {
      const hello = decodeHello(frame.body)
      if (hello.nodeId !== from) throw new Malformed('the relayed hello is from another node')
      const reason = membership.checkRelayed(hello)
      if (reason === 'stale_disk') this.#node.handshakes.refuseOldCopy(hello)
      if (reason !== undefined) return
      if (!isLinked) versions.onLinkUp(from, hello.version)
      bootChecks.onHello(hello)
    }
    if (bootChecks.hello(from)?.bootNonce !== bootNonce) return
    this.#node.clockQueries.onActivity(from)
    if (frame.kind === FRAME.hello) return
    if (frame.kind === FRAME.health) {
      if (!isLinked) detector.onRelayedReport(from, decodeHealth(frame).report)
    } else if (frame.kind !== FRAME.status) this.#onNodeFrame(from, frame, bytes, channel)
    else if (!isLinked && detector.isReachable(from))
      this.#node.statusExchange.use(from, decodeStatus(frame.head), bootChecks.hello(from))
  }

  #onNodeFrame(peer: PeerId, frame: Frame, bytes: Uint8Array, channel: Channel): void {
    const { bootChecks, copyCheck, parts } = this.#node
    const handle = parts.handlerOf(frame.kind)
    if (handle === undefined) throw new Malformed(`unknown frame kind ${frame.kind} on ${channel}`)
    if (copyCheck.isPending && QUORUM_FRAMES.has(frame.kind)) return
    const mustWait = bootChecks.isPending(peer) && QUORUM_FRAMES.has(frame.kind)
    if (!mustWait) return handle(peer, frame)
    bootChecks.hold(peer, bytes.length, () => {
      try {
        handle(peer, frame)
      } catch (error) {
        this.#closeIfMalformed(peer, error)
      }
    })
  }

  #closeIfMalformed(peer: PeerId, error: unknown): void {
    if (!(error instanceof Malformed)) throw error
    this.#node.clientLinks.close(peer, `malformed frame: ${error.message}`)
  }
}
