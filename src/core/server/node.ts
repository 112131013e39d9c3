import { InputBudget } from '../../base/platform/input-budget.ts'
import { OutputBudget } from '../../base/platform/output-budget.ts'
import { Utilization } from '../../base/platform/utilization.ts'
import type { ClusterMap } from '../../base/protocol/cluster-map.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { PROTOCOL_VERSION } from '../../base/protocol/handshake.ts'
import { isYounger, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import type { Link, PeerId } from '../../base/transport/transport.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import type { AccessControl } from '../auth/access-control.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import { TransactionService } from '../two-phase-commit/transaction-service.ts'
import { ClientLinks, createAccessControl } from './access/client-links.ts'
import type { BootChecks } from './cluster/boot-checks.ts'
import { Bootstrap } from './cluster/bootstrap.ts'
import { ClusterClock } from './cluster/cluster-clock.ts'
import { checkSuperseded } from './cluster/duplicate-cluster.ts'
import { Formation } from './cluster/formation.ts'
import { LeaderTable } from './cluster/leader-table.ts'
import { LeaderBalancer, LeaderEvictor } from './cluster/leadership-transfer.ts'
import { LinkLog } from './cluster/link-log.ts'
import { MapManager } from './cluster/map-manager.ts'
import {
  type LinkRefusal,
  locationOf,
  Membership,
  type NodeLocation,
  Registration
} from './cluster/membership.ts'
import { PeerLinks } from './cluster/peer-links.ts'
import { MoveTracker, PlacementLoop } from './cluster/placement-loop.ts'
import type { Relays } from './cluster/relays.ts'
import { Versions } from './cluster/versions.ts'
import { type DiskMonitor, openDiskMonitor } from './data/disk-monitor.ts'
import {
  type Identity,
  openIdentity,
  otherClusterError,
  readMap,
  UnusableData
} from './data/identity/identity.ts'
import { RollbackDetector } from './data/identity/rollback-detection.ts'
import { ClockRecord } from './data/records/clock-record.ts'
import { openReplicaServices, type ReplicaServices } from './data/replica-services.ts'
import { LocalReplicas } from './data/replicas/local-replicas.ts'
import { FaultGuard, isPermanentFault } from './fault-guard.ts'
import type { Feature } from './feature.ts'
import { FailureDetector } from './health/failure-detector.ts'
import { LinkMonitor } from './health/link-monitor.ts'
import { NodeHealth } from './health/node-health.ts'
import { addressReason, leaderlessReason } from './health/startup.ts'
import { SyncTimer } from './health/sync-timer.ts'
import { callsUntilClosed, LocalTransport, openLocalClient } from './local-client.ts'
import { MessageHandler, type NodeComponents } from './messages.ts'
import type { NodeDeps } from './ports.ts'
import { Forwarder } from './requests/forwarding.ts'
import type { LinkOutput } from './requests/link-output.ts'
import { mapQueries } from './requests/map-queries.ts'
import { RequestHandler } from './requests/request-handler.ts'
import { RequestLog } from './requests/request-log.ts'
import { Shares } from './shares/shares.ts'

const STATUS_MS = 1_000
/**
 * The interval of leader balancing. It must differ from the check-quorum period, or balancing could
 * always run just after that check, when all followers look inactive.
 */
const BALANCE_MS = 1_100
/** How long a stopping node waits for local calls. The whole shutdown must fit into 10 s. */
const LOCAL_CALLS_GRACE_MS = 1_500
const CONSISTENCY_CHECK_MS = 10_000

/**
 * Creates the components of a node, connects them and runs the periodic tick. All I/O goes through
 * NodeDeps, so the node is deterministic and the simulator runs it unchanged.
 */
export class NodeServer implements NodeComponents {
  /** Routes the calls of the HTTP API, of `createNode` and of the node's own components. */
  readonly localClient: RequestRouter
  /** `localClient.call` with slow-call logging. */
  readonly call: RequestRouter['call']
  readonly access: AccessControl
  readonly clientLinks: ClientLinks
  readonly membership: Membership
  readonly peerLinks: PeerLinks
  readonly detector: FailureDetector
  readonly links: LinkMonitor
  readonly health: NodeHealth
  readonly syncTimer: SyncTimer
  readonly formation: Formation
  readonly versions: Versions
  readonly requestHandler: RequestHandler
  readonly shares: Shares
  readonly forwarder: Forwarder
  readonly input: InputBudget
  readonly output: OutputBudget
  /** Sampled at each tick. */
  readonly utilization = new Utilization(() => this.deps.busyMs())
  readonly leaders = new LeaderTable()
  readonly moveTracker = new MoveTracker()
  /** Must be complete before `start`. */
  readonly features: Feature[] = []
  /** The dependencies, wrapped so that their callbacks end after a disk fault. */
  readonly deps: NodeDeps
  readonly services: ReplicaServices
  readonly linkLog: LinkLog
  readonly requestLog: RequestLog
  readonly time: ClusterClock
  readonly diskMonitor: DiskMonitor
  readonly transactions: TransactionService
  readonly localReplicas: LocalReplicas
  readonly maps: MapManager
  readonly localTransport: LocalTransport
  readonly #faultGuard: FaultGuard
  readonly #clockRecord: ClockRecord
  readonly #messages: MessageHandler
  readonly #registration: Registration
  readonly #evictor: LeaderEvictor
  readonly #balancer: LeaderBalancer
  readonly placementLoop: PlacementLoop
  readonly #bootstrap = new Bootstrap(this, (map) => this.#onFormed(map))
  readonly #bootNonce: number
  #wasReady = false
  #stopping = false
  #publishedEpoch = 0
  #isClosed = false
  /** The monotonic time at which the node finished opening its replicas. */
  #openAt = Number.POSITIVE_INFINITY
  #tickDue = Number.POSITIVE_INFINITY
  /** Renewed with each status, because listing the addresses is too slow for every tick. */
  #tickLocation: NodeLocation | undefined
  #statusAt = 0
  #balanceAt = 0
  #consistencyCheckAt = 0

  /** Opens identity, log and state. Throws UnusableData, LogCorrupt, or DiskFault. */
  constructor(rawDeps: NodeDeps) {
    const fatal = (fault: Error): void => this.fail(fault)
    const faultGuard = new FaultGuard(fatal)
    this.syncTimer = new SyncTimer(rawDeps)
    const guarded = faultGuard.wrapDeps({ ...rawDeps, disk: this.syncTimer.disk })
    const { diskMonitor, options } = openDiskMonitor(guarded, fatal)
    this.diskMonitor = diskMonitor
    const { transport, clock, timers, random, disk, formation } = options
    this.deps = options
    this.#faultGuard = faultGuard
    this.#clockRecord = new ClockRecord(options.store, clock, options.boot)
    this.time = new ClusterClock(clock, this.#clockRecord.initialTime(), () => membership.others)
    this.#bootNonce = random.fork('boot').below(0x1_0000_0000)
    const identity = openIdentity(disk, transport.self, random.fork('identity'))
    checkSuperseded(disk, identity.clusterId)
    const rollbackDetector = new RollbackDetector(options)
    const { version = PROTOCOL_VERSION } = options
    const map = readMap(disk)
    const membership = new Membership(identity, { map, formation, rollbackDetector, version })
    this.membership = membership
    this.versions = new Versions({ self: transport.self, own: version, map: () => membership.map })
    this.detector = new FailureDetector(transport.self, clock)
    this.links = new LinkMonitor(clock, this.detector)
    const peerLinks = this.#createPeerLinks()
    this.peerLinks = peerLinks
    this.formation = new Formation({ ...options, options: formation, membership, peerLinks })
    this.maps = this.#createMapManager(fatal)
    this.access = createAccessControl(options, () => this.time.now())
    this.shares = new Shares(this.access, clock)
    this.clientLinks = new ClientLinks(options, this.access, this.shares)
    this.input = new InputBudget(options.limits.inputBytesMax, timers)
    this.output = new OutputBudget(options.limits.outputBytesMax, clock, timers)
    this.#messages = new MessageHandler(this, this.#bootNonce)
    const isClosed = (): boolean => this.#isClosed
    const call = callsUntilClosed(isClosed, () => this.localClient)
    this.transactions = new TransactionService(
      { clock, timers, call, links: this.links, map: () => membership.map },
      options.limits
    )
    this.services = this.#createServices(identity)
    membership.recordBoot(this.#bootNonce, this.services.log, diskMonitor)
    this.health = new NodeHealth(this, options)
    this.requestLog = new RequestLog({ ...options, host: this.host })
    this.requestHandler = this.#createRequestHandler(this.host)
    this.localTransport = this.#createLocalTransport()
    const clientDeps = { ...rawDeps, timers: faultGuard.clientTimers(rawDeps.timers) }
    this.localClient = openLocalClient(this.localTransport, clientDeps, version)
    this.call = this.requestLog.instrument(this.localClient)
    this.forwarder = this.#createForwarder()
    this.linkLog = new LinkLog(options.logger)
    this.#registration = new Registration(this.localClient, this.membership, clock)
    this.#evictor = new LeaderEvictor(this, { clock, timers })
    this.#balancer = new LeaderBalancer(this, clock)
    this.placementLoop = this.#createPlacementLoop()
    this.localReplicas = this.#createLocalReplicas()
  }

  #createPeerLinks(): PeerLinks {
    const { transport, seeds, random, formation } = this.deps
    return new PeerLinks(transport, {
      seeds,
      random: random.fork('mesh'),
      onProcessExit: (peer) => this.host.leaderGone(peer),
      isEligible: (peer) =>
        this.health.isWorking(peer) &&
        this.time.isPeerInSync(peer) &&
        this.diskMonitor.levelOf(peer) === 'ok',
      verifiesSeeds: () => formation.bootstrap === 'auto' && !this.membership.isMember
    })
  }

  #createServices(identity: Identity): ReplicaServices {
    return openReplicaServices(this.deps, identity, {
      bootNonce: this.#bootNonce,
      time: this.time,
      clockRecord: this.#clockRecord,
      diskMonitor: this.diskMonitor,
      relays: this.relays,
      links: this.links,
      broadcastDigests: (claims) => this.#messages.broadcastDigests(claims),
      peerLinks: this.peerLinks,
      copyOn: (peer, log) => this.health.copyOn(peer, log),
      isStalled: (peer) => this.detector.reportOf(peer)?.isStalled === true,
      files: () => this.maps.files,
      marks: () => this.membership.identity,
      saveMarks: (marks) => this.maps.updateIdentity(() => marks),
      onMarked: (group) => {
        this.requestHandler.endRequestsOf(group)
        this.#statusAt = 0
      },
      mayLead: (node, group) => this.peerLinks.mayLead(node, group),
      fatal: (fault) => this.fail(fault),
      startQueued: () => this.requestHandler.startQueued(),
      transactions: this.transactions,
      onLeadership: (group) => this.localClient.setLeader(group, this.deps.transport.self),
      versions: this.versions,
      checkChange: (change) => this.health.rejectionReason(change),
      map: () => this.membership.map,
      isClosed: () => this.#isClosed,
      localReplicas: () => this.localReplicas
    })
  }

  #createMapManager(fatal: (fault: Error) => void): MapManager {
    return new MapManager({
      ...this.deps,
      membership: this.membership,
      localReplicas: () => this.localReplicas,
      broadcastRefusal: (reason) => this.#messages.broadcastRefusal(reason),
      onMapChange: (map) => this.#onMapChange(map),
      fatal
    })
  }

  #createLocalReplicas(): LocalReplicas {
    const { transport, random, limits, stateLimits } = this.deps
    return new LocalReplicas({
      ...this.services,
      services: this.services,
      self: transport.self,
      random,
      limits,
      stateLimits,
      maps: this.maps,
      identity: () => this.membership.identity,
      onReleased: () => this.placementLoop.advanceLogChanges(),
      send: (node, parts) => void this.relays.send(node, parts),
      fatal: (fault) => this.fail(fault)
    })
  }

  #createPlacementLoop(): PlacementLoop {
    const { transport } = this.deps
    const { host, localClient, moveTracker, peerLinks, membership } = this
    return new PlacementLoop({
      ...this.deps,
      self: transport.self,
      host,
      localClient,
      moveTracker,
      map: () => (membership.isMember ? membership.map : undefined),
      health: this.health,
      isDamaged: (node, group) => {
        if (node !== transport.self) return peerLinks.isDamaged(node, group)
        return host.get(group)?.damage !== undefined
      },
      hasDiskSpace: (node) => this.diskMonitor.levelOf(node) === 'ok',
      reportToDriver: () => {
        const leader = this.leaders.leaderOf(SYSTEM_GROUP, host.get(SYSTEM_GROUP))
        if (leader !== undefined && leader !== transport.self) this.#messages.sendStatus(leader)
      },
      services: this.services
    })
  }

  #createLocalTransport(): LocalTransport {
    const { transport, timers } = this.deps
    return new LocalTransport(transport, timers, {
      request: (request, onReply) =>
        this.#isClosed || this.#messages.requests.onLocalRequest(request, onReply),
      cancel: (id) => this.#isClosed || this.requestHandler.cancel(transport.self, id),
      stamps: this.host.stamps,
      relayFor: (node) => this.detector.relayFor(node),
      versionOf: (node) => this.versions.of(node),
      roundTripMs: () => this.links.longestRoundTripMs
    })
  }

  #createForwarder(): Forwarder {
    return new Forwarder({
      admittedBytesMax: this.deps.limits.admittedBytesMax,
      transport: this.deps.transport,
      now: () => this.deps.clock.monotonic(),
      versionOf: (node) => this.peerLinks.link(node) && this.versions.of(node),
      newRequestId: () => this.localClient.newRequestId()
    })
  }

  #createRequestHandler(host: ReplicaHost): RequestHandler {
    const { timers } = this.deps
    const publishMap = (): void =>
      timers.soon(() => {
        if (!this.#isClosed) this.#learnFromSystemGroup()
      })
    return new RequestHandler({
      ...mapQueries(this, publishMap),
      requestLog: this.requestLog,
      host,
      transactions: this.transactions,
      timers,
      scans: this.services.scans,
      backupReads: this.services.backupReads,
      shares: this.shares,
      features: this.features,
      map: () => this.membership.map,
      clientReport: (from) => this.clientLinks.report(from),
      limits: this.deps.limits,
      unflushedBytes: () => this.services.flusher.unflushedBytes,
      utilization: this.utilization,
      isStoreBehind: () => this.diskMonitor.isBehind,
      callerOf: (peer) => this.peerLinks.callerOf(peer),
      leaderOf: (group) => this.leaders.leaderOf(group, host.get(group))
    })
  }

  get linkOutput(): LinkOutput {
    return this.#messages.requests.output
  }

  get relays(): Relays {
    return this.#messages.relays
  }

  get bootChecks(): BootChecks {
    return this.#messages.bootChecks
  }

  get host(): ReplicaHost {
    return this.services.host
  }

  /** Must be called only once. */
  start(): void {
    this.localClient.start(() => {})
    const { map } = this.membership
    if (map !== undefined) {
      this.access.onMap(map)
      this.maps.open(map, () => this.#connect())
      return
    }
    // Resume a join that a crash interrupted. If the cluster's first map (`bootstrapMap`) is
    // stored, the cluster already exists.
    const { bootstrapMap } = this.maps
    if (bootstrapMap !== undefined) this.maps.learn(bootstrapMap)
    this.#connect()
  }

  /**
   * Why the node is not ready; empty when ready. A node with a full disk or damaged replica stays
   * ready: it still serves some requests, and a load balancer could otherwise run out of nodes.
   */
  get notReadyReasons(): readonly string[] {
    const reasons: string[] = []
    if (this.#stopping) reasons.push('this node is stopping')
    if (!this.membership.isMember) {
      reasons.push('this node belongs to no cluster yet')
      reasons.push(...this.formation.waitsFor.map((blocker) => `waiting for ${blocker}`))
    }
    if (this.membership.isMember && !this.maps.isOpen)
      reasons.push('the replicas of this node are being opened')
    if (this.#isRefused) reasons.push(...this.linkLog.reasons)
    else if (this.time.isWaiting) reasons.push('this node waits for the cluster time')
    const openMs = this.deps.clock.monotonic() - this.#openAt
    let reason = leaderlessReason(this.host.logs(), openMs)
    if (!this.#wasReady) reason ??= addressReason(this.membership.record, this.#location(), openMs)
    return reason === undefined ? reasons : [...reasons, reason]
  }

  /** Whether so many members refuse this node that it cannot be part of a majority. */
  get #isRefused(): boolean {
    if (!this.membership.isMember) return true
    const members = this.membership.map?.nodes.filter(({ state }) => state !== 'removed') ?? []
    const refusing = members.filter(({ id }) => this.linkLog.isRefusedBy(id))
    return refusing.length > (members.length - 1) / 2
  }

  view(): ClusterView | undefined {
    const { map } = this.membership
    return map === undefined ? undefined : this.health.viewOf(map)
  }

  /** Transfers leadership, finishes requests in progress, flushes and closes. */
  stop(done: () => void): void {
    if (this.#stopping) return
    this.#stopping = true
    this.health.broadcast()
    const { flusher, log } = this.services
    // After a fault the remaining steps and `done` are skipped; the `fatal` handler cleans up.
    const unlessClosed = (run: () => void) => (): void => {
      if (!this.#isClosed) run()
    }
    const close = unlessClosed(() => this.#close(done))
    const commit = unlessClosed(() =>
      log.commit((fault) => (fault === undefined ? close() : this.fail(fault)))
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
    this.services.histories.save()
    this.#isClosed = true
    this.host.stop()
    const { log, cache } = this.services
    this.clientLinks.stop()
    this.deps.transport.stop(() => {
      this.membership.rollbackDetector.close()
      log.close(() => cache.close(done))
    })
  }

  get stopping(): boolean {
    return this.#stopping
  }

  #connect(): void {
    const { transport, timers, limits } = this.deps
    const handlers = {
      hello: (peerHello?: Uint8Array) => this.#messages.hello(this.#location(), peerHello),
      up: (link: Link) => this.#onLinkUp(link),
      frame: this.#messages.onFrame.bind(this.#messages),
      receiving: this.#messages.onReceiving.bind(this.#messages),
      gate: (peer: PeerId) => this.#messages.requests.gateFor(peer, this.input),
      drained: (peer: PeerId) => this.linkOutput.onDrained(peer),
      down: this.#messages.onLinkDown.bind(this.#messages),
      dialFailed: this.#messages.onDialFailed.bind(this.#messages),
      answered: this.#messages.onDialAnswered.bind(this.#messages)
    }
    transport.start(this.#faultGuard.handlers(handlers))
    this.clientLinks.start(this.#faultGuard.handlers(handlers), this.call)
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
    if (result.type === 'accept') this.#messages.onLinkUp(link, result.hello)
    else if (result.type === 'refuse') this.#refuse(link, result)
    else
      this.fail(
        new UnusableData('two nodes were started with --bootstrap: pass it to exactly one node')
      )
  }

  #refuse(link: Link, refusal: LinkRefusal): void {
    const { identity, map } = this.membership
    // During startup, a seed in another cluster is a fatal configuration error. The exception is a
    // cluster younger than ours, which one of our members may have formed after losing its disk.
    const seed = this.peerLinks.seedAt(link.address)
    const isOther = refusal.reason === 'wrong_cluster' && seed !== undefined && !this.#wasReady
    const hasOthers = (map?.nodes.length ?? 0) > 1
    if (isOther && !(hasOthers && isYounger(refusal.clusterId, identity.clusterId))) {
      this.fail(otherClusterError(identity, seed))
      return
    }
    this.#messages.refuse(link, refusal)
  }

  #tick(): void {
    const { clock, limits } = this.deps
    const now = clock.monotonic()
    this.utilization.sample(now)
    this.diskMonitor.tick()
    this.peerLinks.tick(now)
    this.host.tick()
    this.forwarder.tick(now)
    this.linkOutput.tick(now)
    this.input.tick(now)
    this.output.tick(now)
    this.requestHandler.tick(now, now - this.#tickDue)
    this.#tickDue = now + limits.tickMs
    // `services.tick` starts snapshot transfers. Run it before the flusher, because a transfer
    // cannot start during a flush.
    if (!this.#isClosed) this.services.tick(now)
    if (!this.#stopping) this.services.flusher.tick()
    if (!this.#isClosed) this.membership.rollbackDetector.tick(now, this.#statusAt)
    // A disk fault above may have closed the node.
    if (this.#isClosed) return
    this.#tickLocation ??= this.#location()
    const location = this.#tickLocation
    this.#bootstrap.tick(location)
    if (this.maps.isOpen) this.#openAt = Math.min(this.#openAt, now)
    this.#wasReady ||= this.notReadyReasons.length === 0
    if (this.diskMonitor.level !== 'ok' && !this.#stopping) this.#evictor.transferAll()
    if (this.diskMonitor.takeLevelChange() || now >= this.#statusAt) this.#broadcastStatus(now)
    this.health.tick()
    this.bootChecks.advance()
    if (now >= this.#balanceAt && !this.#stopping) {
      this.#balanceAt = now + BALANCE_MS
      this.#balancer.tick()
    }
    if (now >= this.#consistencyCheckAt) {
      this.#consistencyCheckAt = now + CONSISTENCY_CHECK_MS
      this.services.consistencyCheck.tick()
    }
    this.#learnFromSystemGroup()
    this.clientLinks.tick(now)
    this.localReplicas.tick(now)
    for (const feature of this.features) feature.tick?.(now)
    if (!this.#stopping) this.placementLoop.tick(now)
    if (!this.#stopping) this.transactions.tick(this.host)
    if (!this.#stopping && this.health.mayRegister) this.#registration.tick(location)
  }

  #broadcastStatus(now: number): void {
    this.#statusAt = now + STATUS_MS
    this.#tickLocation = undefined
    this.#messages.broadcastStatus()
    this.formation.logWaitReason()
    this.time.tick()
  }

  #location(): NodeLocation {
    return locationOf(this.deps)
  }

  #onFormed(map: ClusterMap): void {
    this.maps.onClusterFormed()
    this.#publish(map)
  }

  #learnFromSystemGroup(): void {
    const map = this.host.get(SYSTEM_GROUP)?.state.clusterMap()
    const { epoch = 0 } = this.membership.map ?? {}
    if (map !== undefined && map.epoch >= epoch && map.epoch > this.#publishedEpoch)
      this.#publish(map)
  }

  /** Adopts `map` and sends it to all peers. They do not relay it, which would take n² messages. */
  #publish(map: ClusterMap): void {
    this.#publishedEpoch = map.epoch
    this.maps.learn(map)
    this.#messages.broadcastMap()
  }

  #onMapChange(map: ClusterMap): void {
    this.access.onMap(map)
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

  fail(fault: Error): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.host.stop()
    this.services.cache.abort()
    this.clientLinks.stop()
    this.diskMonitor.onFatal(fault)
    if (isPermanentFault(fault)) this.deps.store.verification?.revoke()
    this.deps.fatal(fault, isPermanentFault(fault) ? 2 : 1)
  }
}
