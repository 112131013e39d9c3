import { Malformed } from '../../../base/protocol/bytes.ts'
import {
  decodeEnvelope,
  encodeDelayNotice,
  encodeEnvelope,
  isDelayNotice
} from '../../../base/protocol/health/frames.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { decodeFrame, FRAME, type Frame, type Parts } from '../../../base/protocol/links/frame.ts'
import { QUICK_RETRY_MS } from '../../../base/protocol/timing.ts'
import { type Channel, quickerChannel } from '../../../base/transport/transport.ts'
import { mayForward } from '../../runtime/local-client.ts'
import { RelayProgress, type RelayProgressDeps } from './relay-progress.ts'
import type { PeerLinks } from './seed-and-member-links.ts'

interface Node extends RelayProgressDeps {
  readonly linkOutput: { sendBulk(peer: NodeId, parts: readonly Uint8Array[]): boolean }
  readonly peerLinks: PeerLinks
}

/**
 * Sends frames to other nodes: on their link, and if that is missing or silent, in an envelope
 * through a third node that has links to both. So frames can be lost, repeated or reordered.
 */
export class Relays {
  readonly progress: RelayProgress
  readonly #node: Node
  readonly #bootNonce: number
  readonly #hello: () => Parts
  readonly #helloAt = new Map<NodeId, number>()

  constructor(node: Node, bootNonce: number, hello: () => Parts) {
    this.progress = new RelayProgress(node)
    this.#node = node
    this.#bootNonce = bootNonce
    this.#hello = hello
  }

  isConnected(node: NodeId): boolean {
    return this.#node.peerLinks.link(node) !== undefined || this.#node.detector.isReachable(node)
  }

  /** Like `Transport.send`. Without a `channel`, the frame may overtake earlier ones. */
  send(to: NodeId, frame: Parts, channel?: Channel): boolean {
    const { transport } = this.#node.deps
    const isSent = transport.send(to, frame, channel ?? quickerChannel(transport, to))
    if (isSent && this.#node.detector.detourTo(to) === undefined) return true
    return this.#relay(to, frame, (relay, parts) => transport.send(relay, parts, channel)) || isSent
  }

  /** Like `LinkOutput.sendBulk`. */
  sendBulk(to: NodeId, frame: Parts): boolean {
    const { linkOutput } = this.#node
    if (linkOutput.sendBulk(to, frame)) return true
    return this.#relay(to, frame, (relay, envelope) => linkOutput.sendBulk(relay, envelope))
  }

  /** Like `Transport.fill`, for the first link on the way. */
  fill(to: NodeId): number {
    const { deps, detector, peerLinks } = this.#node
    return deps.transport.fill(peerLinks.link(to) ? to : (detector.relayFor(to) ?? to))
  }

  /** Closing a link moves all that waits on it to the relay: transfers, large writes and polls. */
  closeBypassedLinks(): void {
    const { deps, detector, peerLinks } = this.#node
    for (const { peer } of peerLinks.links()) {
      if (detector.isBypassed(peer)) deps.transport.close(peer, 'silent')
      else if (detector.detourTo(peer) !== undefined) this.#greet(peer)
    }
  }

  /**
   * Returns the contents of an envelope for this node, and passes any other on. It is dropped if
   * it would delay this node's own Raft messages; its sender then repeats it. Throws Malformed.
   */
  onEnvelope(peer: NodeId, frame: Frame, bytes: Uint8Array, channel: Channel) {
    const { deps, detector, linkOutput, peerLinks } = this.#node
    const envelope = decodeEnvelope(frame)
    const { from, to } = envelope
    if (to === deps.transport.self) {
      this.progress.onArrived(peer, envelope)
      detector.onEnvelope(from)
      // The link may be silent in one direction only, which this node cannot notice.
      if (peerLinks.link(from) && decodeFrame(envelope.bytes).kind === FRAME.hello)
        deps.transport.send(peer, encodeDelayNotice(to, from))
      return isDelayNotice(envelope) ? undefined : envelope
    }
    if (from !== peer) throw new Malformed('a frame can be relayed only once')
    if (peerLinks.link(to) === undefined) return undefined
    this.progress.onPassing(envelope)
    if (channel === 'bulk') linkOutput.sendBulk(to, [bytes])
    else if (mayForward(deps.transport, to, [bytes])) deps.transport.send(to, [bytes])
    return undefined
  }

  #relay(to: NodeId, frame: Parts, write: (relay: NodeId, envelope: Parts) => boolean): boolean {
    const relay = this.#node.detector.relayFor(to)
    if (relay === undefined) return false
    this.#greet(to)
    const route = { from: this.#node.deps.transport.self, to, bootNonce: this.#bootNonce }
    const envelope = encodeEnvelope(route, frame)
    return envelope !== undefined && write(relay, envelope)
  }

  /** No handshake shows that a relayed node has restarted, so the hello is repeated. */
  #greet(to: NodeId): void {
    const { transport, clock } = this.#node.deps
    const now = clock.monotonic()
    if (now < (this.#helloAt.get(to) ?? Number.NEGATIVE_INFINITY) + QUICK_RETRY_MS) return
    this.#helloAt.set(to, now)
    this.#relay(to, this.#hello(), (relay, envelope) => transport.send(relay, envelope))
  }
}
