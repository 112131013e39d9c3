import { type ClusterMap, type ClusterView, encodeClusterView } from '../protocol/cluster-map.ts'
import { PROTOCOL_VERSION } from '../protocol/handshake.ts'
import { isYounger, type NodeId } from '../protocol/ids.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import type { RequestRouter } from '../routing/driver.ts'
import type { Link, PeerId } from '../transport/transport.ts'
import { ClusterClock } from './cluster/cluster-clock.ts'
import { checkSuperseded } from './cluster/duplicate-cluster.ts'
import { Formation } from './cluster/formation.ts'
import { LeaderTable } from './cluster/leader-table.ts'
import { LeaderBalancer, LeaderEvictor } from './cluster/leadership-transfer.ts'
import {
  createBootstrapMap,
  type LinkRefusal,
  locationOf,
  Membership,
  type NodeLocation,
  Registration
} from './cluster/membership.ts'
import { LinkLog, PeerLinks } from './cluster/peer-links.ts'
import { MoveTracker, PlacementLoop } from './cluster/placement-loop.ts'
import { Versions } from './cluster/versions.ts'
import { ClockRecord } from './data/clock-record.ts'
import { type DiskMonitor, openDiskMonitor } from './data/disk-monitor.ts'
import {
  type Identity,
  openIdentity,
  otherClusterError,
  readMap,
  UnusableData
} from './data/identity.ts'
import { LocalReplicas, MapManager } from './data/local-replicas.ts'
import { openReplicaServices, type ReplicaServices } from './data/replica-services.ts'
import { RollbackDetector } from './data/rollback-detection.ts'
import { FaultGuard, isPermanentFault } from './fault-guard.ts'
import { Forwarder } from './forwarding.ts'
import { callsUntilClosed, LocalTransport, openLocalClient } from './local-client.ts'
import { clusterViewOf, encodedPlacementStatus, MessageHandler } from './messages.ts'
import type { NodeDeps } from './ports.ts'
import { RequestHandler } from './request-handler.ts'
import { RequestLog } from './request-log.ts'
import { TransactionService } from './transaction-service.ts'

const STATUS_MS = 1_000
/** A node without a link for so long is shown as down. */
const DOWN_AFTER_MS = 10_000
/** Out of step with a leader's check of its quorum: right after it nobody counts as active. */
const BALANCE_MS = 1_100
/** What calls from inside may still take when the node stops: all of it must fit 10 s. */
const LOCAL_CALLS_GRACE_MS = 1_500
/** Replicas compare their digests so often. */
const CONSISTENCY_CHECK_MS = 10_000

/**
 * One node, whole: takes every input its ports bring and acts through them. Synchronous; the same
 * inputs make the same node. Its parts know each other only through what is passed here.
 */
export class NodeServer {
  /** Answers calls from inside this process: what the HTTP door and `createNode` use. */
  readonly localClient: RequestRouter
  /** Its calls, watched. */
  readonly call: RequestRouter['call']
  readonly membership: Membership
  readonly peerLinks: PeerLinks
  readonly formation: Formation
  readonly versions: Versions
  readonly requestHandler: RequestHandler
  /** Requests of clients for other nodes. */
  readonly forwarder: Forwarder
  readonly leaders = new LeaderTable()
  readonly moveTracker = new MoveTracker()
  readonly services: ReplicaServices
  readonly linkLog: LinkLog
  readonly requestLog: RequestLog
  readonly time: ClusterClock
  readonly diskMonitor: DiskMonitor
  readonly transactions: TransactionService
  readonly localReplicas: LocalReplicas
  readonly maps: MapManager
  /** The transport behind the gateway, for the frames that are its own. */
  readonly localTransport: LocalTransport
  readonly #options: NodeDeps
  readonly #faultGuard: FaultGuard
  readonly #clockRecord: ClockRecord
  readonly #messages: MessageHandler
  readonly #registration: Registration
  readonly #evictor: LeaderEvictor
  readonly #balancer: LeaderBalancer
  readonly placementLoop: PlacementLoop
  readonly #bootNonce: number
  #wasReady = false
  #stopping = false
  /** Epoch of the newest map that others have from here. */
  #publishedEpoch = 0
  #isClosed = false
  /** Since when its replicas have been open. */
  #openAt = Number.POSITIVE_INFINITY
  #tickDue = Number.POSITIVE_INFINITY
  #statusAt = 0
  #balanceAt = 0
  #consistencyCheckAt = 0

  /** Opens identity, log and state. Throws UnusableData, LogCorrupt, or DiskFault. */
  constructor(ports: NodeDeps) {
    const fatal = (fault: Error): void => this.#fail(fault)
    const faultGuard = new FaultGuard(fatal)
    const { diskMonitor, options } = openDiskMonitor(faultGuard.ports(ports), fatal)
    this.diskMonitor = diskMonitor
    const { transport, clock, timers, random, disk, formation } = options
    this.#options = options
    this.#faultGuard = faultGuard
    this.#clockRecord = new ClockRecord(options.store, clock, options.boot)
    this.time = new ClusterClock(clock, this.#clockRecord.initialTime(), () => this.#memberCount)
    this.#bootNonce = random.fork('boot').below(0x1_0000_0000)
    const identity = openIdentity(disk, transport.self, random.fork('identity'))
    checkSuperseded(disk, identity.clusterId)
    const rollbackDetector = new RollbackDetector(options.store)
    this.membership = new Membership(identity, {
      map: readMap(disk),
      formation,
      rollbackDetector,
      version: options.version ?? PROTOCOL_VERSION
    })
    this.versions = new Versions({
      self: transport.self,
      own: this.membership.version,
      map: () => this.membership.map
    })
    this.peerLinks = this.#createPeerLinks()
    const { membership, peerLinks } = this
    this.formation = new Formation({ ...options, options: formation, membership, peerLinks })
    this.maps = this.#createMapManager(fatal)
    this.#messages = new MessageHandler(this, transport, this.#bootNonce)
    const isClosed = (): boolean => this.#isClosed
    const call = callsUntilClosed(isClosed, () => this.localClient)
    this.transactions = new TransactionService(clock, options.limits, call)
    this.services = this.#createServices(identity, rollbackDetector)
    this.requestLog = new RequestLog({ ...options, host: this.host })
    this.requestHandler = this.#createRequestHandler(this.host)
    this.localTransport = new LocalTransport(transport, timers, (frame) => {
      if (!isClosed()) this.#messages.onLocalFrame(frame)
    })
    this.localClient = openLocalClient(this.localTransport, {
      ...ports,
      timers: faultGuard.clientTimers(ports.timers)
    })
    this.call = this.requestLog.instrument(this.localClient)
    this.forwarder = this.#createForwarder()
    this.linkLog = new LinkLog(options.logger)
    this.#registration = new Registration(this.localClient, this.membership, clock)
    this.#evictor = new LeaderEvictor(this.host, this.peerLinks, { clock, timers })
    this.#balancer = new LeaderBalancer(this.host, this.peerLinks, clock)
    this.placementLoop = this.#createPlacementLoop()
    this.localReplicas = this.#createLocalReplicas()
  }

  /** Members of the cluster; without a map nobody knows how many there are. */
  get #memberCount(): number {
    const { nodes } = this.membership.map ?? {}
    return nodes?.filter(({ state }) => state !== 'removed').length ?? Number.POSITIVE_INFINITY
  }

  #createPeerLinks(): PeerLinks {
    const { transport, seeds, random, formation } = this.#options
    return new PeerLinks(transport, {
      seeds,
      random: random.fork('mesh'),
      onProcessExit: (peer) => this.host.leaderGone(peer),
      isEligible: (peer) => this.time.isPeerInSync(peer) && this.diskMonitor.levelOf(peer) === 'ok',
      verifiesSeeds: () => formation.bootstrap === 'auto' && !this.membership.isMember
    })
  }

  #createServices(identity: Identity, rollbackDetector: RollbackDetector): ReplicaServices {
    return openReplicaServices(this.#options, identity, {
      bootNonce: this.#bootNonce,
      time: this.time,
      clockRecord: this.#clockRecord,
      diskMonitor: this.diskMonitor,
      incarnationWrites: () =>
        rollbackDetector.takeWrites((storeId) => this.membership.isRegistered(storeId)),
      isLinked: (node) => this.peerLinks.link(node) !== undefined,
      broadcastDigests: (claims) => this.#messages.broadcastDigests(claims),
      onDamage: (group) => this.maps.markDamaged(group),
      fatal: (fault) => this.#fail(fault),
      startQueued: () => this.requestHandler.startQueued(),
      transactions: this.transactions,
      onLeadership: (group) => this.localClient.setLeader(group, this.#options.transport.self),
      versions: this.versions,
      map: () => this.membership.map,
      isClosed: () => this.#isClosed
    })
  }

  #createMapManager(fatal: (fault: Error) => void): MapManager {
    return new MapManager({
      ...this.#options,
      membership: this.membership,
      localReplicas: () => this.localReplicas,
      onMapChange: (map) => this.#onMapChange(map),
      fatal
    })
  }

  #createLocalReplicas(): LocalReplicas {
    const { transport, random, limits, stateLimits } = this.#options
    return new LocalReplicas({
      ...this.services,
      services: this.services,
      self: transport.self,
      random,
      limits,
      stateLimits,
      maps: this.maps,
      identity: () => this.membership.identity,
      send: (node, parts) => void transport.send(node, parts),
      fatal: (fault) => this.#fail(fault)
    })
  }

  #createPlacementLoop(): PlacementLoop {
    const { transport, clock } = this.#options
    const { host, localClient, moveTracker, peerLinks, membership } = this
    return new PlacementLoop({
      self: transport.self,
      host,
      clock,
      localClient,
      moveTracker,
      map: () => (membership.isMember ? membership.map : undefined),
      isLinked: (node) => node === transport.self || peerLinks.link(node) !== undefined,
      isDamaged: (node, group) => {
        if (node !== transport.self) return peerLinks.isDamaged(node, group)
        return host.get(group)?.damage !== undefined
      },
      hasDiskSpace: (node) => this.diskMonitor.levelOf(node) === 'ok',
      sentBytes: (group) => this.services.snapshots.sentBytes(group)
    })
  }

  #createForwarder(): Forwarder {
    const { transport, clock } = this.#options
    return new Forwarder({
      transport,
      now: () => clock.monotonic(),
      versionOf: (node) => this.peerLinks.link(node) && this.versions.of(node),
      newRequestId: () => this.localClient.newRequestId()
    })
  }

  #createRequestHandler(host: ReplicaHost): RequestHandler {
    const { timers } = this.#options
    return new RequestHandler({
      requestLog: this.requestLog,
      host,
      scans: this.services.scans,
      map: () => this.membership.map,
      view: (from) => this.#encodedView(from),
      placementStatus: (from) => {
        // Whoever sees a change there may go by it at once, with any node.
        timers.soon(() => {
          if (!this.#isClosed) this.#learnFromSystemGroup()
        })
        return encodedPlacementStatus(this, from)
      },
      isStoreBehind: () => this.diskMonitor.isBehind,
      callerOf: (peer) => this.peerLinks.callerOf(peer),
      leaderOf: (group) => this.leaders.leaderOf(group, host.get(group))
    })
  }

  get host(): ReplicaHost {
    return this.services.host
  }

  /** Starts to serve. Requires: called once. */
  start(): void {
    this.localClient.start(() => {})
    const { map } = this.membership
    if (map !== undefined) {
      this.maps.open(map, () => this.#connect())
      return
    }
    // A founding map on the disk is a cluster, even if the process ended before it had joined.
    const { bootstrapMap } = this.maps
    if (bootstrapMap !== undefined) this.maps.learn(bootstrapMap)
    this.#connect()
  }

  /**
   * Why this node cannot serve, in words; empty when it can (contract §5, /readyz). What it serves
   * in part, on a full disk or with a damaged replica, is no reason: other nodes may have the same,
   * and callers would find none.
   */
  get notReadyReasons(): readonly string[] {
    const reasons: string[] = []
    if (this.#stopping) reasons.push('this node is stopping')
    if (!this.membership.isMember) {
      reasons.push('this node belongs to no cluster yet')
      reasons.push(...this.formation.waitsFor.map((blocker) => `it waits for ${blocker}`))
    }
    if (this.membership.isMember && !this.maps.isOpen)
      reasons.push('the replicas of this node are being opened')
    if (this.#isRefused) reasons.push(...this.linkLog.reasons)
    const openMs = this.#options.clock.monotonic() - this.#openAt
    const leaderless = leaderlessReason(this.host.replicas(), openMs)
    return leaderless === undefined ? reasons : [...reasons, leaderless]
  }

  /** Whether more than half of the others refuse this node: with the rest it makes no majority. */
  get #isRefused(): boolean {
    const { map, isMember } = this.membership
    const members = map?.nodes.filter(({ state }) => state !== 'removed').length ?? 0
    return !isMember || this.linkLog.reasons.length > (members - 1) / 2
  }

  /** Whether `node` can be worked with: it is linked, or was a moment ago. */
  isReachable(node: NodeId): boolean {
    return this.peerLinks.isReachable(node, DOWN_AFTER_MS, this.#options.clock.monotonic())
  }

  view(): ClusterView | undefined {
    const { map } = this.membership
    return map === undefined ? undefined : clusterViewOf(this, map)
  }

  /**
   * Hands leadership over, finishes what is inside, makes all durable, closes; then `done`, unless
   * the node fails before.
   */
  stop(done: () => void): void {
    if (this.#stopping) return
    this.#stopping = true
    const { flusher, log } = this.services
    // One that fails meanwhile is let go of by whoever runs it: then `done` is not called.
    const unlessClosed = (run: () => void) => (): void => {
      if (!this.#isClosed) run()
    }
    const close = unlessClosed(() => this.#close(done))
    const commit = unlessClosed(() =>
      log.commit((fault) => (fault === undefined ? close() : this.#fail(fault)))
    )
    const flush = unlessClosed(() => flusher.flush(commit))
    this.#evictor.run(
      unlessClosed(() => {
        this.requestHandler.close()
        this.forwarder.close()
        this.localClient.close(flush, LOCAL_CALLS_GRACE_MS)
      })
    )
  }

  #close(done: () => void): void {
    this.#isClosed = true
    this.host.stop()
    const { log, cache } = this.services
    this.#options.transport.stop(() => log.close(() => cache.close(done)))
  }

  get stopping(): boolean {
    return this.#stopping
  }

  #connect(): void {
    const { transport, timers, limits } = this.#options
    const handlers = {
      hello: (peerHello?: Uint8Array) => this.#messages.hello(this.#location(), peerHello),
      up: (link: Link) => this.#onLinkUp(link),
      frame: this.#messages.onFrame.bind(this.#messages),
      down: this.#messages.onLinkDown.bind(this.#messages),
      dialFailed: this.#messages.onDialFailed.bind(this.#messages),
      answered: this.#messages.onDialAnswered.bind(this.#messages)
    }
    transport.start(this.#faultGuard.handlers(handlers))
    this.localTransport.selfUp(this.#messages.ownHello(this.#location()))
    const { map } = this.membership
    if (map !== undefined) this.#onMapChange(map)
    const tick = (): void => {
      if (this.#isClosed) return
      this.#tick()
      timers.after(limits.tickMs, tick)
    }
    tick()
  }

  #onLinkUp(link: Link): void {
    const result = this.membership.checkHandshake(link)
    if (result.type === 'welcome') this.#messages.onLinkUp(link, result.hello)
    else if (result.type === 'refuse') this.#refuse(link, result)
    else this.#fail(new UnusableData('two nodes were started with --bootstrap: use exactly one'))
  }

  #refuse(link: Link, refusal: LinkRefusal): void {
    const { identity, map } = this.membership
    // Where a member lived another cluster may live by now: that is for the seeds to say. But a
    // younger one there may be what a member formed that lost its disk: then ours has the data.
    const seed = this.peerLinks.seedAt(link.address)
    const isOther = refusal.reason === 'wrong_cluster' && seed !== undefined && !this.#wasReady
    const hasOthers = (map?.nodes.length ?? 0) > 1
    if (isOther && !(hasOthers && isYounger(refusal.clusterId, identity.clusterId))) {
      this.#fail(otherClusterError(identity, seed))
      return
    }
    this.#messages.refuse(link, refusal)
  }

  #tick(): void {
    const { clock, limits } = this.#options
    const now = clock.monotonic()
    this.diskMonitor.tick()
    this.peerLinks.tick(now)
    this.host.tick()
    this.forwarder.tick(now)
    this.requestHandler.tick(now, now - this.#tickDue)
    this.#tickDue = now + limits.tickMs
    // Before the next flush begins, which can be at every tick: states are sent between two only.
    if (!this.#isClosed) this.services.tick(now)
    if (!this.#stopping) this.services.flusher.tick()
    // A log that failed in it ended the node: nothing more is written or said.
    if (this.#isClosed) return
    this.#maybeForm()
    if (this.maps.isOpen) this.#openAt = Math.min(this.#openAt, now)
    this.#wasReady ||= this.notReadyReasons.length === 0
    if (this.diskMonitor.level !== 'ok' && !this.#stopping) this.#evictor.transferAll()
    if (this.diskMonitor.takeLevelChange() || now >= this.#statusAt) {
      this.#statusAt = now + STATUS_MS
      this.#messages.broadcastStatus()
      this.formation.logWaitReason()
      this.time.tick()
    }
    if (now >= this.#balanceAt && !this.#stopping) {
      this.#balanceAt = now + BALANCE_MS
      this.#balancer.tick()
    }
    if (now >= this.#consistencyCheckAt) {
      this.#consistencyCheckAt = now + CONSISTENCY_CHECK_MS
      this.services.consistencyCheck.tick()
    }
    this.#learnFromSystemGroup()
    this.localReplicas.tick(now)
    if (!this.#stopping) this.placementLoop.tick(now)
    if (!this.#stopping) this.transactions.tick(this.host)
    if (!this.#stopping) this.#registration.tick(this.#location())
  }

  #location(): NodeLocation {
    return locationOf(this.#options)
  }

  #maybeForm(): void {
    const nodes = this.formation.tick(this.#location())
    if (nodes === undefined) return
    const { formation, random, clock } = this.#options
    const version = Math.min(...nodes.map(({ id }) => this.versions.of(id) ?? 1))
    const inputs = { random: random.fork('cluster'), wallMs: clock.wall(), version }
    this.#publish(createBootstrapMap(nodes, formation, inputs))
  }

  #learnFromSystemGroup(): void {
    const map = this.host.get(0)?.state.clusterMap()
    const { epoch = 0 } = this.membership.map ?? {}
    if (map !== undefined && map.epoch >= epoch && map.epoch > this.#publishedEpoch)
      this.#publish(map)
  }

  /** Whoever is told does not pass it on: among 100 nodes that would be 10,000 copies of a map. */
  #publish(map: ClusterMap): void {
    this.#publishedEpoch = map.epoch
    this.maps.learn(map)
    this.#messages.broadcastMap()
  }

  /** Tells everything here that goes by the map that it changed. */
  #onMapChange(map: ClusterMap): void {
    for (const { id, addresses, state } of map.nodes) {
      if (state === 'removed') this.peerLinks.removeTarget(id)
      else this.peerLinks.addTarget({ node: id, addresses })
    }
    if (this.membership.isMember) this.services.cache.setVersion(map.clusterVersion)
    for (const link of [...this.peerLinks.links()]) {
      const refusal = this.membership.refusalOf(link.peer)
      if (refusal !== undefined) this.#messages.refuse(link, refusal)
    }
    const view = this.view()
    if (view !== undefined) this.localClient.updateView(view)
  }

  #encodedView(from: PeerId): Uint8Array | undefined {
    const view = this.view()
    return view === undefined ? undefined : encodeClusterView(view, this.versions.of(from))
  }

  #fail(fault: Error): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.host.stop()
    this.diskMonitor.onFatal(fault)
    this.#options.fatal(fault, isPermanentFault(fault) ? 2 : 1)
  }
}

/** An election takes up to 2 s, and a start of many nodes at once some more. */
export const ELECTIONS_MS_MAX = 30_000

/**
 * Why a node whose replicas have been open for `openMs` cannot serve them yet; undefined: it can.
 * Partitions that find no leader for long have lost their majority, which no new start of a node
 * brings back: it serves the others meanwhile.
 */
export function leaderlessReason(replicas: Iterable<Replica>, openMs: number): string | undefined {
  let led = 0
  let leaderless = 0
  for (const { hasSeenLeader, damage } of replicas) {
    if (hasSeenLeader) led++
    else if (damage === undefined) leaderless++
  }
  if (leaderless === 0 || (led > 0 && openMs > ELECTIONS_MS_MAX)) return undefined
  return `${leaderless} partitions have had no leader yet`
}

/**
 * Why callers should go to other nodes, in words; empty: they need not. A node that is drained
 * serves whoever comes all the same, and is as ready as it will be when it starts.
 */
export function readinessProblems({ notReadyReasons, membership }: NodeServer): readonly string[] {
  const state = membership.record?.state
  const isDraining = state === 'draining' || state === 'removing'
  return isDraining ? [...notReadyReasons, 'this node is being drained'] : notReadyReasons
}
