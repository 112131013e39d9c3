import type { Clock } from '../../../base/platform/clock.ts'
import type { StampCarrier } from '../../../base/protocol/history/stamp.ts'
import {
  CLOCK_QUERY,
  decodeClockReply,
  encodeClockReply,
  type Status
} from '../../../base/protocol/links/node-messages.ts'
import { TICK_MS } from '../../../base/protocol/timing.ts'
import type { PeerId } from '../../../base/transport/transport.ts'
import type { FrameHandlers, Part } from '../../runtime/part.ts'
import type { LinkMonitor } from '../links/link-monitor.ts'
import type { PacketLoss } from '../links/packet-loss.ts'
import type { Relays } from '../links/relays.ts'
import type { Calendar } from './calendar.ts'
import type { ClusterClock } from './cluster-clock.ts'

interface ClockQueriesDeps {
  readonly nodeReplicas: { readonly clock: Clock; readonly stamps: StampCarrier }
  readonly calendar: Pick<Calendar, 'onStatus'>
  readonly links: Pick<LinkMonitor, 'onReply'>
  readonly packetLoss: Pick<PacketLoss, 'onReply'>
  readonly relays: Pick<Relays, 'send'>
  readonly time: ClusterClock
}

/**
 * Reads the clocks of the peers for ClusterClock, and answers their queries. The replies also
 * spread stamps, so that an idle log can follow one that is ahead of cluster time.
 */
export class ClockQueries implements Part {
  readonly #node: ClockQueriesDeps
  readonly #retriedAt = new Map<PeerId, number>()

  constructor(node: ClockQueriesDeps) {
    this.#node = node
  }

  readonly frames: FrameHandlers = {
    clock: (peer, { head }) => {
      const { nodeReplicas, relays, time } = this.#node
      const reply = { queriedAt: CLOCK_QUERY.decode(head), time: time.now(), isKnown: time.isKnown }
      relays.send(peer, encodeClockReply({ ...reply, stamp: nodeReplicas.stamps.outgoing }))
    },
    clockReply: (peer, { head }) => {
      const { nodeReplicas, links, time } = this.#node
      const reply = decodeClockReply(head)
      this.#node.packetLoss.onReply(peer, reply.queriedAt)
      links.onReply(peer, reply.queriedAt)
      time.onReply(peer, reply)
      nodeReplicas.stamps.observe(reply.stamp ?? 0)
    }
  }

  query(peer: PeerId): void {
    const { relays, nodeReplicas } = this.#node
    relays.send(peer, CLOCK_QUERY.encode(Math.floor(nodeReplicas.clock.monotonic())))
  }

  /**
   * Call it for each frame from a node. A peer that can vote for this node can also give it the
   * time, so this node must not lead without it.
   */
  onActivity(peer: PeerId): void {
    const { time, nodeReplicas } = this.#node
    if (time.isKnown) return
    time.expectReading(peer)
    const now = nodeReplicas.clock.monotonic()
    if (now < (this.#retriedAt.get(peer) ?? Number.NEGATIVE_INFINITY) + TICK_MS) return
    this.#retriedAt.set(peer, now)
    this.query(peer)
  }

  /** Call it after a map from `peer`, which may have just formed the cluster and set its time. */
  onMap(peer: PeerId): void {
    if (!this.#node.time.isKnown) this.query(peer)
  }

  onNodeDown(peer: PeerId): void {
    this.#retriedAt.delete(peer)
  }

  onStatus(peer: PeerId, status: Status): void {
    const { time, calendar } = this.#node
    time.onWallClock(peer, status.wall)
    calendar.onStatus(peer, status)
  }
}
