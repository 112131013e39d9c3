import { probe } from '../../base/platform/code-probe.ts'
import type { OutputBudget } from '../../base/platform/output-budget.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster-map.ts'
import { decodeClusterView, encodeClusterView } from '../../base/protocol/cluster-view.ts'
import {
  DISCARDED_LOGS_SINCE,
  frameSince,
  isOlderVersion,
  JOINT_CONSENSUS_SINCE,
  SHARED_LOGS_SINCE
} from '../../base/protocol/formats.ts'
import { decodeFrame, encodeFrame, FRAME, type Frame } from '../../base/protocol/frame.ts'
import { decodeHello, encodeHello, type Hello } from '../../base/protocol/handshake.ts'
import { decodeHealth, type Route } from '../../base/protocol/health/frames.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { FRAME_HEAD_BYTES_MAX } from '../../base/protocol/limits.ts'
import { asBytes, asTuple } from '../../base/protocol/msgpack.ts'
import {
  type DigestClaim,
  decodeDigests,
  decodeRefused,
  decodeSnapshotChunk,
  decodeSnapshotReply,
  decodeStatus,
  encodeDigests,
  encodeMapPush,
  encodeRefused,
  encodeStatus,
  type Status
} from '../../base/protocol/node-messages.ts'
import type {
  Channel,
  DialFailure,
  Link,
  PeerId,
  Transport
} from '../../base/transport/transport.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { decodeConfiguration, decodeGroupMessages } from '../raft/codec.ts'
import type { Entry } from '../raft/types.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import { checkEntry } from '../state/log-entry.ts'
import type { ClientLinks } from './access/client-links.ts'
import { BootChecks } from './cluster/boot-checks.ts'
import { ClockQueries } from './cluster/clock-queries.ts'
import type { ClusterClock } from './cluster/cluster-clock.ts'
import { decodeSupersededBy } from './cluster/duplicate-cluster.ts'
import type { Formation } from './cluster/formation.ts'
import type { LeaderTable } from './cluster/leader-table.ts'
import type { LinkLog } from './cluster/link-log.ts'
import type { MapManager } from './cluster/map-manager.ts'
import {
  type LinkRefusal,
  LOST_MEMBER_ADDRESS,
  type Membership,
  NOT_ADMITTED,
  type NodeLocation,
  readHello
} from './cluster/membership.ts'
import type { PeerLinks } from './cluster/peer-links.ts'
import type { MoveTracker, PlacementLoop } from './cluster/placement-loop.ts'
import { Relays } from './cluster/relays.ts'
import type { Versions } from './cluster/versions.ts'
import type { DiskMonitor } from './data/disk-monitor.ts'
import type { ReplicaServices } from './data/replica-services.ts'
import type { LocalReplicas } from './data/replicas/local-replicas.ts'
import type { Feature } from './feature.ts'
import type { FailureDetector } from './health/failure-detector.ts'
import type { LinkMonitor } from './health/link-monitor.ts'
import type { NodeHealth } from './health/node-health.ts'
import type { LocalTransport } from './local-client.ts'
import type { NodeDeps } from './ports.ts'
import { onReadFrame } from './read-frames.ts'
import type { Forwarder } from './requests/forwarding.ts'
import type { LinkOutput } from './requests/link-output.ts'
import { RequestFrames } from './requests/request-frames.ts'
import type { RequestHandler } from './requests/request-handler.ts'

/** Nodes send a status every second, so a link that is silent for this long is dead. */
const SILENCE_MS_MAX = 5_000

/** A refused link stays open at least this long, so that the peer can read the reason. */
const REFUSAL_LINGER_MS = 500

const DIGESTS_PER_FRAME = 1_000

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

export interface NodeComponents {
  readonly bootChecks: BootChecks
  readonly clientLinks: ClientLinks
  readonly deps: NodeDeps
  readonly detector: FailureDetector
  readonly diskMonitor: DiskMonitor
  readonly features: readonly Feature[]
  readonly formation: Formation
  readonly forwarder: Forwarder
  readonly health: NodeHealth
  readonly host: ReplicaHost
  readonly leaders: LeaderTable
  readonly linkLog: LinkLog
  readonly linkOutput: LinkOutput
  readonly links: LinkMonitor
  readonly localClient: RequestRouter
  readonly localReplicas: LocalReplicas
  readonly localTransport: LocalTransport
  readonly maps: MapManager
  readonly membership: Membership
  readonly moveTracker: MoveTracker
  readonly output: OutputBudget
  readonly peerLinks: PeerLinks
  readonly placementLoop: PlacementLoop
  readonly relays: Relays
  readonly requestHandler: RequestHandler
  readonly services: ReplicaServices
  readonly time: ClusterClock
  readonly versions: Versions
}

/** Decodes incoming frames and dispatches them; sends this node's status and map to its peers. */
export class MessageHandler {
  readonly #node: NodeComponents
  readonly #transport: Pick<Transport, 'self' | 'send' | 'close'>
  readonly #bootNonce: number
  #statusSentAt = 0
  readonly requests: RequestFrames
  readonly relays: Relays
  readonly bootChecks: BootChecks
  readonly #clockQueries: ClockQueries

  /** Refused peers whose links are still open. */
  readonly #refusedPeers = new Map<PeerId, { readonly at: number; readonly clusterId: ClusterId }>()
  /** Peers whose last status had an older map epoch than ours. */
  readonly #stalePeers = new Set<PeerId>()

  constructor(node: NodeComponents, bootNonce: number) {
    this.#node = node
    this.#transport = node.clientLinks
    this.requests = new RequestFrames(node)
    this.#clockQueries = new ClockQueries(node)
    this.#bootNonce = bootNonce
    this.relays = new Relays(node, bootNonce, () => {
      const hello = this.ownHello({ addresses: [], http: '', zone: '' })
      return encodeFrame([FRAME.hello], [encodeHello(hello)])
    })
    this.bootChecks = new BootChecks(node, bootNonce, (hello) => this.#refuseOldCopy(hello))
  }

  ownHello(location: NodeLocation): Hello {
    const { membership } = this.#node
    const { clusterId, nodeId, storeId, bootCount } = membership.identity
    return {
      version: membership.version,
      client: false,
      clusterId,
      nodeId,
      storeId,
      bootCount,
      bootNonce: this.#bootNonce,
      durableSequence: this.#node.services.log.durableSequence,
      boots: membership.rollbackDetector.boots,
      epoch: this.#epoch,
      bootstrap: membership.wantsToForm,
      expect: membership.expectedNodes,
      ...location
    }
  }

  /**
   * Encodes this node's hello. An older client is told its own protocol version instead of the
   * node's, because clients refuse much newer nodes.
   */
  hello(location: NodeLocation, peerHello: Uint8Array | undefined): Uint8Array {
    const own = this.ownHello(location)
    const peer = peerHello === undefined ? undefined : readHello(peerHello)
    if (peer?.client !== true) return encodeHello(own)
    return encodeHello({ ...own, boots: [], version: Math.min(own.version, peer.version) })
  }

  onLinkUp(link: Link, hello: Hello): void {
    const { peerLinks, formation, localTransport } = this.#node
    this.#refusedPeers.delete(link.peer)
    this.requests.onLinkUp(link)
    this.#node.versions.onLinkUp(link.peer, hello.version)
    this.#node.linkLog.onLinkUp(link)
    if (link.role === 'client') return
    peerLinks.onLinkUp(link)
    this.#node.health.onLinkUp(link.peer)
    peerLinks.addTarget({ node: link.peer, addresses: hello.addresses })
    formation.onLinkChange(link.peer)
    localTransport.up(link)
    this.#node.host.watches.refresh()
    // The first map is already on its way to an initial member. If it is lost, statuses show that.
    const expectsMap = this.#node.health.initialLinks.isSettling(link.peer)
    if (hello.epoch < this.#epoch && !expectsMap) this.#sendMap(link.peer, hello)
    this.sendStatus(link.peer)
    this.bootChecks.onHello(hello)
  }

  #refuseOldCopy({ nodeId, bootNonce, clusterId }: Hello): void {
    const link = this.#node.peerLinks.link(nodeId)
    const reason = 'stale_disk'
    if (link !== undefined && this.#node.membership.hello(nodeId)?.bootNonce === bootNonce)
      this.refuse(link, { type: 'refuse', reason, bootNonce, clusterId })
    else this.relays.send(nodeId, encodeRefused(reason, bootNonce))
  }

  /**
   * Sends the reason for refusing a link. A node's link is closed later, because a connection reset
   * could overtake the reason. A client ignores the reason, so its link is closed at once.
   */
  refuse({ peer, role }: Link, { reason, bootNonce, clusterId }: LinkRefusal): void {
    this.#node.linkLog.onPeerRefused(peer, reason)
    this.#transport.send(peer, encodeRefused(reason, bootNonce))
    if (role === 'client') this.#transport.close(peer, reason)
    else this.#refusedPeers.set(peer, { at: this.#node.host.clock.monotonic(), clusterId })
  }

  onLinkDown(peer: PeerId, reason: string): void {
    const { peerLinks, membership, formation, localTransport, leaders } = this.#node
    const wasLinked = peerLinks.link(peer) !== undefined
    membership.onLinkDown(peer)
    this.#refusedPeers.delete(peer)

    this.#node.versions.onLinkDown(peer)
    this.requests.onLinkDown(peer)
    this.#node.linkLog.onLinkDown(peer, reason, wasLinked)
    if (!wasLinked) return
    // Only links to nodes get this far, so reconnecting clients cannot keep restarting cluster
    // formation.
    formation.onLinkChange(peer)
    this.#node.detector.onLinkDown(peer)
    this.#node.links.forget(peer)
    this.relays.progress.onLinkDown(peer)
    this.#stalePeers.delete(peer)
    this.#clockQueries.onLinkDown(peer)
    leaders.forget(peer)
    this.#node.moveTracker.forget(peer)
    peerLinks.onLinkDown(peer, this.#node.host.clock.monotonic())
    localTransport.down(peer, reason)
  }

  onDialFailed(address: string, failure: DialFailure): void {
    this.#node.linkLog.onDialFailed(address, failure)
    this.#node.peerLinks.onDialFailed(address, failure, this.#node.host.clock.monotonic())
  }

  onDialAnswered(address: string, peer: PeerId): void {
    this.#node.peerLinks.onDialAnswered(address, peer, this.#node.host.clock.monotonic())
  }

  onReceiving(peer: PeerId): void {
    const { detector, links, localTransport, peerLinks } = this.#node
    if (peerLinks.link(peer) === undefined) return this.requests.onReceiving(peer)
    localTransport.receiving(peer)
    detector.onFrame(peer)
    links.onReceiving(peer)
    this.relays.progress.onReceiving(peer)
  }

  /** Malformed input closes the link; it must never crash the process. */
  onFrame(peer: PeerId, bytes: Uint8Array, channel: Channel): void {
    const refusal = this.#refusedPeers.get(peer)
    try {
      const frame = decodeFrame(bytes)
      if (isOlderVersion(this.#node.versions.own))
        this.requests.requireVersion(frameSince(frame.kind))
      if (refusal !== undefined) this.#onRefusedPeerFrame(peer, refusal.clusterId, frame)
      else if (frame.kind === FRAME.request) this.requests.onRequest(peer, frame, channel)
      else if (frame.kind === FRAME.cancel) this.requests.onCancel(peer, frame)
      else if (frame.kind === FRAME.relay) this.requests.onRelay(peer, frame, channel)
      else if (this.#node.peerLinks.link(peer) === undefined)
        throw new Malformed(`clients may not send frames of kind ${frame.kind}`)
      else {
        this.#node.detector.onFrame(peer)
        this.#clockQueries.onActivity(peer)
        if (frame.kind === FRAME.nodeRelay) this.requests.onNodeRelay(peer, frame, channel)
        else if (frame.kind === FRAME.health)
          this.#node.detector.onMessage(peer, decodeHealth(frame))
        else if (frame.kind === FRAME.envelope) {
          const envelope = this.relays.onEnvelope(peer, frame, bytes, channel)
          if (envelope !== undefined) this.#onRelayed(envelope, envelope.bytes, channel)
        } else this.#onNodeFrame(peer, frame, bytes, channel)
      }
    } catch (error) {
      this.#closeIfMalformed(peer, error)
    }
  }

  #closeIfMalformed(peer: PeerId, error: unknown): void {
    if (!(error instanceof Malformed)) throw error
    this.#transport.close(peer, `malformed frame: ${error.message}`)
  }

  /** A relay's own handshake with the sender is not enough, because it may know less about it. */
  #onRelayed({ from, bootNonce }: Route, bytes: Uint8Array, channel: Channel): void {
    const { detector, membership, peerLinks, versions } = this.#node
    const frame = decodeFrame(bytes)
    const isLinked = peerLinks.link(from) !== undefined
    probe('server: receives a frame through a relay')
    if (LINK_FRAMES.has(frame.kind))
      throw new Malformed(`frames of kind ${frame.kind} cannot be relayed`)
    if (frame.kind === FRAME.hello) {
      const hello = decodeHello(frame.body)
      if (hello.nodeId !== from) throw new Malformed('the relayed hello is from another node')
      const reason = membership.checkRelayed(hello)
      if (reason === 'stale_disk') this.#refuseOldCopy(hello)
      if (reason !== undefined) return
      if (!isLinked) versions.onLinkUp(from, hello.version)
      this.bootChecks.onHello(hello)
    }
    if (this.bootChecks.hello(from)?.bootNonce !== bootNonce) return
    this.#clockQueries.onActivity(from)
    if (frame.kind === FRAME.hello) return
    if (frame.kind === FRAME.health) {
      if (!isLinked) detector.onRelayedReport(from, decodeHealth(frame).report)
    } else if (frame.kind !== FRAME.status) this.#onNodeFrame(from, frame, bytes, channel)
    else if (!isLinked && detector.isReachable(from))
      this.#useStatus(from, decodeStatus(frame.head), this.bootChecks.hello(from))
  }

  /**
   * Handles a frame from a refused peer. Only its own refusal matters: it may explain why this node
   * is not ready, or say that this node's address belongs to a member of the peer's cluster.
   */
  #onRefusedPeerFrame(peer: PeerId, clusterId: ClusterId, { kind, head }: Frame): void {
    if (kind !== FRAME.refused) return
    const { reason, nonce } = decodeRefused(head)
    if (clusterId === this.#node.membership.map?.clusterId)
      this.#node.linkLog.onRefusedBy(peer, reason)
    if (reason !== LOST_MEMBER_ADDRESS || nonce !== this.#bootNonce) return
    this.#node.maps.onAddressClaimed(clusterId, peer)
  }

  /**
   * Sends this node's status to its peers, and closes the links to those that were refused or have
   * been silent for too long.
   */
  broadcastStatus(): void {
    const now = this.#node.host.clock.monotonic()
    const { detector, health, peerLinks } = this.#node
    if (now - this.#statusSentAt > SILENCE_MS_MAX / 2) {
      probe('server: wakes from a long pause')
      detector.onResumed()
    }
    this.#statusSentAt = now
    this.#node.links.update()
    this.#node.moveTracker.onReport(this.#transport.self, this.#node.placementLoop.report)
    for (const [peer, { at }] of this.#refusedPeers) {
      if (now - at > REFUSAL_LINGER_MS) this.#transport.close(peer, 'refused')
    }
    health.broadcast()
    for (const peer of health.nodesInReach()) {
      if (peerLinks.link(peer) !== undefined && detector.silenceMs(peer) > SILENCE_MS_MAX) {
        probe('server: closes a silent link')
        this.#transport.close(peer, 'silent')
      } else this.sendStatus(peer)
    }
  }

  broadcastDigests(claims: readonly DigestClaim[]): void {
    for (let from = 0; from < claims.length; from += DIGESTS_PER_FRAME) {
      const parts = encodeDigests(claims.slice(from, from + DIGESTS_PER_FRAME))
      for (const peer of this.#node.health.nodesInReach()) this.relays.send(peer, parts)
    }
  }

  broadcastRefusal(reason: string): void {
    for (const { nodeId, bootNonce } of this.#node.membership.hellos) {
      this.#transport.send(nodeId, encodeRefused(reason, bootNonce))
    }
  }

  broadcastMap(): void {
    const { peerLinks, membership } = this.#node
    const push = this.#mapPush()
    for (const { peer } of peerLinks.links()) {
      const hello = membership.hello(peer)
      if (hello !== undefined) this.#sendMap(peer, hello, push)
    }
  }

  #onNodeFrame(peer: PeerId, frame: Frame, bytes: Uint8Array, channel: Channel): void {
    if (this.bootChecks.isPending(peer) && QUORUM_FRAMES.has(frame.kind))
      this.#hold(peer, frame, bytes, channel)
    else this.#dispatch(peer, frame, bytes, channel)
  }

  #hold(peer: PeerId, frame: Frame, bytes: Uint8Array, channel: Channel): void {
    this.bootChecks.hold(peer, bytes.length, () => {
      try {
        this.#dispatch(peer, frame, bytes, channel)
      } catch (error) {
        this.#closeIfMalformed(peer, error)
      }
    })
  }

  #dispatch(peer: PeerId, frame: Frame, bytes: Uint8Array, channel: Channel): void {
    const { kind, head, body } = frame
    const { services, localTransport } = this.#node
    const { snapshots } = services
    switch (kind) {
      case FRAME.reply:
        if (!this.#node.forwarder.onReply(peer, head, body)) localTransport.frame(peer, bytes)
        return
      case FRAME.raft:
        this.#onRaft(peer, head, body)
        return
      case FRAME.confirm:
      case FRAME.confirmReply:
      case FRAME.indexQuery:
      case FRAME.indexReply:
      case FRAME.closeRequest:
      case FRAME.staleness:
      case FRAME.stalenessReply:
        onReadFrame(this.#node, this.#bootNonce, peer, frame)
        return
      case FRAME.status:
        this.#node.linkLog.onAcceptedBy(peer)
        this.#onStatus(peer, head)
        return
      case FRAME.clock:
      case FRAME.clockReply:
        this.#clockQueries.onFrame(peer, kind, head)
        return
      case FRAME.refused:
        this.#onRefused(peer, decodeRefused(head))
        return
      case FRAME.map:
        this.#node.maps.learn(decodeClusterView(body).map, peer)
        this.#clockQueries.onMap(peer)
        return
      case FRAME.removalQuery:
      case FRAME.removalReply:
        this.#node.localReplicas.onRemovalFrame(peer, kind, head)
        return
      case FRAME.bootQuery:
      case FRAME.bootReply:
        this.bootChecks.onFrame(peer, frame)
        return
      case FRAME.rowQuery:
      case FRAME.rowReply:
      case FRAME.snapshotRequest:
        services.repairs.onFrame(peer, frame)
        return
      case FRAME.digests:
        this.#node.services.consistencyCheck.onDigests(peer, decodeDigests(head))
        return
      case FRAME.snapshot:
      case FRAME.snapshotReply:
        if (kind === FRAME.snapshot) services.incoming.chunk(peer, decodeSnapshotChunk(head, body))
        else snapshots.reply(decodeSnapshotReply(head))
        return
      default:
        if (this.#node.features.some((feature) => feature.onFrame?.(peer, frame))) return
        throw new Malformed(`unknown frame kind ${kind} on ${channel}`)
    }
  }

  #onRaft(peer: PeerId, head: Frame['head'], body: Uint8Array): void {
    const { host } = this.#node
    const [, batch] = asTuple(head, 2)
    const messages = decodeGroupMessages(asBytes(batch, FRAME_HEAD_BYTES_MAX), body)
    for (const { message } of messages) {
      if (message.type === 'append') checkEntries(message, this.#node.versions.own)
    }
    for (const { group, message } of messages) host.getLog(group)?.receive(peer, message)
  }

  /**
   * Handles a peer's refusal of this node. Even one `stale_disk` is fatal: this node has lost votes
   * and entries, yet members that have not noticed would count it towards a quorum.
   */
  #onRefused(peer: PeerId, { reason, nonce }: ReturnType<typeof decodeRefused>): void {
    this.#node.linkLog.onRefusedBy(peer, reason)
    if (nonce !== this.#bootNonce) return
    const { maps, membership } = this.#node
    if (reason === NOT_ADMITTED) this.#node.formation.onNotAdmitted()
    if (reason === 'removed') maps.onRemoved()
    const older = decodeSupersededBy(reason)
    if (older !== undefined && membership.map?.nodes.some(({ id }) => id === peer))
      maps.stopAsDuplicateOf(older)
    if (reason === 'stale_disk') throw membership.rollbackDetector.onRefusedBy(peer)
  }

  #onStatus(peer: PeerId, head: readonly unknown[]): void {
    const { membership, peerLinks } = this.#node
    const status = decodeStatus(head)
    this.#node.formation.onStatus(peer, status)
    this.#node.detector.onStatus(peer)
    peerLinks.markAccepted(peer)
    this.#useStatus(peer, status, membership.hello(peer))
    if (!membership.isMember) for (const known of status.peers) peerLinks.addTarget(known)
    this.#resendMapIfStale(peer, status.epoch)
  }

  /** Uses the parts of a status that do not depend on a link. */
  #useStatus(peer: PeerId, status: Status, hello: Hello | undefined): void {
    const { membership, leaders, peerLinks, diskMonitor, localClient } = this.#node
    this.#node.links.onStatus(peer)
    this.#clockQueries.onStatus(peer, status)
    this.#node.moveTracker.onReport(peer, status)
    peerLinks.setDamagedGroups(peer, status.ineligible, status.discarded)
    diskMonitor.onPeerLevel(peer, status.disk)
    if (hello !== undefined)
      membership.rollbackDetector.advance(hello.storeId, status.durableSequence)
    for (const group of leaders.update(peer, status.led)) localClient.setLeader(group, peer)
  }

  /**
   * Resends the map once the peer has reported an old epoch twice in a row. At the first report,
   * the map may still be in transit.
   */
  #resendMapIfStale(peer: PeerId, epoch: number): void {
    const hello = this.#node.membership.hello(peer)
    if (epoch >= this.#epoch) this.#stalePeers.delete(peer)
    else if (!this.#stalePeers.has(peer)) this.#stalePeers.add(peer)
    else if (hello !== undefined) this.#sendMap(peer, hello)
  }

  get #epoch(): number {
    return this.#node.membership.map?.epoch ?? 0
  }

  sendStatus(peer: PeerId): void {
    const { membership, host, formation, diskMonitor, time, versions } = this.#node
    const version = Math.min(versions.own, versions.of(peer) ?? 1)
    const damaged: number[] = []
    for (const { group, damage } of host.replicas()) if (damage !== undefined) damaged.push(group)
    const status = {
      ...this.#node.placementLoop.report,
      epoch: this.#epoch,
      wall: host.clock.wall(),
      time: version > 1 ? { time: time.now(), isKnown: time.isKnown } : undefined,
      durableSequence: this.#node.services.log.durableSequence,
      ineligible: damaged,
      discarded: version < DISCARDED_LOGS_SINCE ? [] : host.discardedLogs,
      disk: diskMonitor.level,
      peers: membership.isMember ? [] : formation.peersFor(peer)
    }
    this.relays.send(peer, encodeStatus(status))
    this.#clockQueries.query(peer)
  }

  /**
   * Sends the current map. An initial member that has not joined yet first gets the cluster's
   * original map, from which it creates its replicas.
   */
  #sendMap(peer: PeerId, hello: Hello, push = this.#mapPush()): void {
    if (push === undefined) return
    const bootstrapMap = hello.clusterId === '' ? this.#node.maps.bootstrapMap : undefined
    if (bootstrapMap?.nodes.some(({ id }) => id === peer)) {
      this.#transport.send(peer, this.#encodePush(bootstrapMap))
    }
    this.#transport.send(peer, push)
  }

  #mapPush(): readonly Uint8Array[] | undefined {
    const { map, isMember } = this.#node.membership
    if (map === undefined || !isMember) return undefined
    return this.#encodePush(map)
  }

  #encodePush(map: ClusterMap): readonly Uint8Array[] {
    const version = map.clusterVersion < SHARED_LOGS_SINCE ? 1 : map.clusterVersion
    return encodeMapPush(encodeClusterView(this.#node.health.viewOf(map), version))
  }
}

/** Rejects unreadable entries on receipt; once committed, they would stop the replica. */
function checkEntries({ entries }: { readonly entries: readonly Entry[] }, version: number): void {
  for (const { kind, data } of entries) {
    if (kind === 'command') checkEntry(data, version)
    else if (kind === 'configuration' && version < JOINT_CONSENSUS_SINCE) {
      if (decodeConfiguration(data).joint !== undefined)
        throw new Malformed(`version ${version} does not support joint configurations`)
    }
  }
}
