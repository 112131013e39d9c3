import { probe } from '../../../base/platform/code-probe.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Hello } from '../../../base/protocol/links/handshake.ts'
import {
  decodeStatus,
  encodeStatus,
  type Status
} from '../../../base/protocol/links/node-messages.ts'
import { DEAD_LINK_MS, STATUS_MS, UNREACHABLE_MS } from '../../../base/protocol/timing.ts'
import type { Transport } from '../../../base/transport/transport.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { DiskMonitor } from '../../local-replicas/disk-monitor.ts'
import type { ReplicaServices } from '../../local-replicas/replica-services.ts'
import type { Mesh } from '../../mesh/mesh.ts'
import type { FrameHandlers, Part } from '../../runtime/part.ts'
import type { LeaderTable } from '../balancing/leader-table.ts'
import type { MoveTracker, PlacementLoop } from '../balancing/placement-loop.ts'
import type { NodeHealth } from '../health/node-health.ts'
import type { Handshakes } from './handshakes.ts'
import type { MapExchange } from './map-exchange.ts'

/** The components that supply a field of the status, or use one from a peer's status. */
interface StatusExchangeDeps extends Mesh {
  readonly clientLinks: Pick<Transport, 'self' | 'close'>
  readonly diskMonitor: DiskMonitor
  readonly handshakes: Pick<Handshakes, 'closeRefusedLinks'>
  readonly health: NodeHealth
  readonly leaders: LeaderTable
  readonly localClient: RequestRouter
  readonly mapExchange: MapExchange
  readonly moveTracker: MoveTracker
  readonly placementLoop: PlacementLoop
  readonly services: Pick<ReplicaServices, 'nodeReplicas' | 'log'>
}

/** Sends this node's status to all others once a second, and receives theirs. */
export class StatusExchange implements Part {
  /** The monotonic time of the next broadcast. */
  dueAt = 0
  readonly #node: StatusExchangeDeps
  #sentAt = 0

  constructor(node: StatusExchangeDeps) {
    this.#node = node
  }

  readonly frames: FrameHandlers = {
    status: (peer, { head }) => {
      const { linkLog, formation, detector, membership, peerLinks, mapExchange } = this.#node
      linkLog.onAcceptedBy(peer)
      const status = decodeStatus(head)
      formation.onStatus(peer, status)
      detector.onStatus(peer)
      peerLinks.markAccepted(peer)
      this.use(peer, status, membership.hello(peer))
      if (!membership.isMember) for (const known of status.peers) peerLinks.addTarget(known)
      mapExchange.onStatus(peer, status.epoch)
    }
  }

  tick(now: number): void {
    const { diskMonitor, formation, time } = this.#node
    if (!diskMonitor.takeLevelChange() && now < this.dueAt) return
    this.dueAt = now + STATUS_MS
    this.#broadcast()
    formation.logWaitReason()
    time.tick()
  }

  onNodeUp(peer: NodeId): void {
    this.send(peer)
  }

  onNodeDown(peer: NodeId): void {
    const { links, leaders, moveTracker } = this.#node
    links.forget(peer)
    leaders.forget(peer)
    moveTracker.forget(peer)
  }

  /** Moves the next broadcast to the next tick. */
  hasten(): void {
    this.dueAt = 0
  }

  send(peer: NodeId): void {
    const { membership, services, formation, diskMonitor, time } = this.#node
    const { nodeReplicas, log } = services
    const damaged: number[] = []
    for (const { group, damage } of nodeReplicas.replicas())
      if (damage !== undefined) damaged.push(group)
    const status = {
      ...this.#node.placementLoop.report,
      epoch: membership.map?.epoch ?? 0,
      wall: nodeReplicas.clock.wall(),
      time: { time: time.now(), isKnown: time.isKnown },
      durableSequence: log.durableSequence,
      ineligible: damaged,
      discarded: nodeReplicas.discardedLogs,
      disk: diskMonitor.level,
      peers: membership.isMember ? [] : formation.peersFor(peer)
    }
    this.#node.relays.send(peer, encodeStatus(status))
    this.#node.clockQueries.query(peer)
  }

  /** Uses the facts of a status that do not depend on a link, so it may have been relayed. */
  use(peer: NodeId, status: Status, hello: Hello | undefined): void {
    const { membership, leaders, peerLinks, diskMonitor, localClient } = this.#node
    this.#node.links.onStatus(peer)
    this.#node.clockQueries.onStatus(peer, status)
    this.#node.moveTracker.onReport(peer, status)
    peerLinks.setDamagedGroups(peer, status.ineligible, status.discarded)
    diskMonitor.onPeerLevel(peer, status.disk)
    if (hello !== undefined)
      membership.rollbackDetector.advance(hello.storeId, status.durableSequence)
    for (const group of leaders.update(peer, status.led)) localClient.setLeader(group, peer)
  }

  /** Also closes the links to peers that were refused or have been silent for too long. */
  #broadcast(): void {
    const { clientLinks: transport, detector, health, peerLinks, services } = this.#node
    const now = services.nodeReplicas.clock.monotonic()
    if (now - this.#sentAt > UNREACHABLE_MS) {
      probe('server: wakes from a long pause')
      detector.onResumed()
    }
    this.#sentAt = now
    this.#node.links.update()
    this.#node.moveTracker.onReport(transport.self, this.#node.placementLoop.report)
    this.#node.handshakes.closeRefusedLinks(now)
    health.broadcast()
    for (const peer of health.nodesInReach()) {
      if (peerLinks.link(peer) !== undefined && detector.silenceMs(peer) > DEAD_LINK_MS) {
        probe('server: closes a silent link')
        transport.close(peer, 'silent')
      } else this.send(peer)
    }
  }
}
