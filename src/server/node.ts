import { type ClusterMap, type ClusterView, encodeClusterView } from '../protocol/cluster-map.ts'
import { PROTOCOL_VERSION } from '../protocol/handshake.ts'
import { isYounger, type NodeId } from '../protocol/ids.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import type { ClientDriver } from '../routing/driver.ts'
import type { Link, PeerId } from '../transport/transport.ts'
import { ClusterClock } from './cluster/cluster-clock.ts'
import { checkSuperseded } from './cluster/duplicate-cluster.ts'
import { Formation } from './cluster/formation.ts'
import { Leaders } from './cluster/leader-table.ts'
import { Balance, Handover } from './cluster/leadership-transfer.ts'
import {
  firstMap,
  Membership,
  type Refusal,
  Registration,
  type Self,
  selfOf
} from './cluster/membership.ts'
import { LinkLog, Mesh } from './cluster/peer-links.ts'
import { Movements, Stewardship } from './cluster/placement-loop.ts'
import { Versions } from './cluster/versions.ts'
import { ClockNote } from './data/clock-record.ts'
import { type DiskRoom, openRoom } from './data/disk-monitor.ts'
import {
  type Identity,
  openIdentity,
  otherCluster,
  readMap,
  UnusableData
} from './data/identity.ts'
import { MapKeeper, Residents } from './data/local-replicas.ts'
import { type Keeping, openKeeping } from './data/replica-services.ts'
import { Lives } from './data/rollback-detection.ts'
import { Guard, isForTheOperator } from './fault-guard.ts'
import { Relays } from './forwarding.ts'
import { callsUntil, InsideTransport, openGateway } from './local-client.ts'
import { clusterViewOf, Frames, prospectOf } from './messages.ts'
import type { MachineOptions } from './ports.ts'
import { Door } from './request-handler.ts'
import { RequestWatch } from './request-log.ts'
import { NodeTransactions } from './transaction-service.ts'

const STATUS_MS = 1_000
/** A node without a link for so long is shown as down. */
const DOWN_AFTER_MS = 10_000
/** Out of step with a leader's check of its quorum: right after it nobody counts as active. */
const BALANCE_MS = 1_100
/** What calls from inside may still take when the node stops: all of it must fit 10 s. */
const GATEWAY_GRACE_MS = 1_500
/** Replicas compare their digests so often. */
const AUDIT_MS = 10_000

/**
 * One node, whole: takes every input its ports bring and acts through them. Synchronous; the same
 * inputs make the same node. Its parts know each other only through what is passed here.
 */
export class NodeMachine {
  /** Answers calls from inside this process: what the HTTP door and `createNode` use. */
  readonly gateway: ClientDriver
  /** Its calls, watched. */
  readonly call: ClientDriver['call']
  readonly membership: Membership
  readonly mesh: Mesh
  readonly formation: Formation
  readonly versions: Versions
  readonly door: Door
  /** Requests of clients for other nodes. */
  readonly relays: Relays
  readonly leaders = new Leaders()
  readonly movements = new Movements()
  readonly keeping: Keeping
  readonly links: LinkLog
  readonly watch: RequestWatch
  readonly time: ClusterClock
  readonly room: DiskRoom
  readonly transactions: NodeTransactions
  readonly residents: Residents
  readonly maps: MapKeeper
  /** The transport behind the gateway, for the frames that are its own. */
  readonly inside: InsideTransport
  readonly #options: MachineOptions
  readonly #guard: Guard
  readonly #clockNote: ClockNote
  readonly #frames: Frames
  readonly #registration: Registration
  readonly #handover: Handover
  readonly #balance: Balance
  readonly stewardship: Stewardship
  readonly #bootNonce: number
  #wasReady = false
  #stopping = false
  /** Epoch of the newest map that others have from here. */
  #toldEpoch = 0
  #ended = false
  /** Since when its replicas have been open. */
  #openAt = Number.POSITIVE_INFINITY
  #tickDue = Number.POSITIVE_INFINITY
  #statusAt = 0
  #balanceAt = 0
  #auditAt = 0

  /** Opens identity, log and state. Throws UnusableData, LogCorrupt, or DiskFault. */
  constructor(ports: MachineOptions) {
    const fatal = (fault: Error): void => this.#fail(fault)
    const guard = new Guard(fatal)
    const { room, options } = openRoom(guard.ports(ports), fatal)
    this.room = room
    const { transport, clock, timers, random, disk, forming } = options
    this.#options = options
    this.#guard = guard
    this.#clockNote = new ClockNote(options.store, clock, options.boot)
    this.time = new ClusterClock(clock, this.#clockNote.start(), () => this.#nodes)
    this.#bootNonce = random.fork('boot').below(0x1_0000_0000)
    const identity = openIdentity(disk, transport.self, random.fork('identity'))
    checkSuperseded(disk, identity.clusterId)
    const lives = new Lives(options.store)
    this.membership = new Membership(identity, {
      map: readMap(disk),
      forming,
      lives,
      version: options.version ?? PROTOCOL_VERSION
    })
    this.versions = new Versions({
      self: transport.self,
      own: this.membership.version,
      map: () => this.membership.map
    })
    this.mesh = this.#newMesh()
    const { membership, mesh } = this
    this.formation = new Formation({ ...options, options: forming, membership, mesh })
    this.maps = this.#newMaps(fatal)
    this.#frames = new Frames(this, transport, this.#bootNonce)
    const isOver = (): boolean => this.#ended
    const call = callsUntil(isOver, () => this.gateway)
    this.transactions = new NodeTransactions(clock, options.limits, call)
    this.keeping = this.#newKeeping(identity, lives)
    this.watch = new RequestWatch({ ...options, host: this.host })
    this.door = this.#newDoor(this.host)
    this.inside = new InsideTransport(transport, timers, (frame) => {
      if (!isOver()) this.#frames.fromInside(frame)
    })
    this.gateway = openGateway(this.inside, { ...ports, timers: guard.callersTimers(ports.timers) })
    this.call = this.watch.around(this.gateway)
    this.relays = this.#newRelays()
    this.links = new LinkLog(options.logger)
    this.#registration = new Registration(this.gateway, this.membership, clock)
    this.#handover = new Handover(this.host, this.mesh, { clock, timers })
    this.#balance = new Balance(this.host, this.mesh, clock)
    this.stewardship = this.#newStewardship()
    this.residents = this.#newResidents()
  }

  /** Members of the cluster; without a map nobody knows how many there are. */
  get #nodes(): number {
    const { nodes } = this.membership.map ?? {}
    return nodes?.filter(({ state }) => state !== 'removed').length ?? Number.POSITIVE_INFINITY
  }

  #newMesh(): Mesh {
    const { transport, seeds, random, forming } = this.#options
    return new Mesh(transport, {
      seeds,
      random: random.fork('mesh'),
      onGone: (peer) => this.host.leaderGone(peer),
      isFit: (peer) => this.time.isFit(peer) && this.room.levelOf(peer) === 'ok',
      provesSeeds: () => forming.bootstrap === 'auto' && !this.membership.isMember
    })
  }

  #newKeeping(identity: Identity, lives: Lives): Keeping {
    return openKeeping(this.#options, identity, {
      bootNonce: this.#bootNonce,
      time: this.time,
      clockNote: this.#clockNote,
      room: this.room,
      lifeNotes: () => lives.notes((storeId) => this.membership.isRegistered(storeId)),
      isLinked: (node) => this.mesh.link(node) !== undefined,
      tellDigests: (claims) => this.#frames.tellDigests(claims),
      onDamage: (group) => this.maps.noteDamage(group),
      fatal: (fault) => this.#fail(fault),
      fill: () => this.door.fill(),
      transactions: this.transactions,
      leads: (group) => this.gateway.lead(group, this.#options.transport.self),
      versions: this.versions,
      map: () => this.membership.map,
      ended: () => this.#ended
    })
  }

  #newMaps(fatal: (fault: Error) => void): MapKeeper {
    return new MapKeeper({
      ...this.#options,
      membership: this.membership,
      residents: () => this.residents,
      spread: (map) => this.#spread(map),
      fatal
    })
  }

  #newResidents(): Residents {
    const { transport, random, limits, stateLimits } = this.#options
    return new Residents({
      ...this.keeping,
      keeping: this.keeping,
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

  #newStewardship(): Stewardship {
    const { transport, clock } = this.#options
    const { host, gateway, movements, mesh, membership } = this
    return new Stewardship({
      self: transport.self,
      host,
      clock,
      gateway,
      movements,
      map: () => (membership.isMember ? membership.map : undefined),
      isLinked: (node) => node === transport.self || mesh.link(node) !== undefined,
      isDamaged: (node, group) => {
        if (node !== transport.self) return mesh.isUnfit(node, group)
        return host.get(group)?.damage !== undefined
      },
      hasRoom: (node) => this.room.levelOf(node) === 'ok',
      sentBytes: (group) => this.keeping.snapshots.sentBytes(group)
    })
  }

  #newRelays(): Relays {
    const { transport, clock } = this.#options
    return new Relays({
      transport,
      now: () => clock.monotonic(),
      versionOf: (node) => this.mesh.link(node) && this.versions.of(node),
      newRequestId: () => this.gateway.newRequestId()
    })
  }

  #newDoor(host: ReplicaHost): Door {
    const { timers } = this.#options
    return new Door({
      watch: this.watch,
      host,
      scans: this.keeping.scans,
      map: () => this.membership.map,
      view: (from) => this.#encodedView(from),
      prospect: (from) => {
        // Whoever sees a change there may go by it at once, with any node.
        timers.soon(() => {
          if (!this.#ended) this.#learnFromSystemGroup()
        })
        return prospectOf(this, from)
      },
      isBehind: () => this.room.isBehind,
      callerOf: (peer) => this.mesh.callerOf(peer),
      leaderOf: (group) => this.leaders.of(group, host.get(group))
    })
  }

  get host(): ReplicaHost {
    return this.keeping.host
  }

  /** Starts to serve. Requires: called once. */
  start(): void {
    this.gateway.start(() => {})
    const { map } = this.membership
    if (map !== undefined) {
      this.maps.open(map, () => this.#connect())
      return
    }
    // A founding map on the disk is a cluster, even if the process ended before it had joined.
    const { founding } = this.maps
    if (founding !== undefined) this.maps.learn(founding)
    this.#connect()
  }

  /**
   * Why this node cannot serve, in words; empty when it can (contract §5, /readyz). What it serves
   * in part, on a full disk or with a damaged replica, is no reason: other nodes may have the same,
   * and callers would find none.
   */
  get unready(): readonly string[] {
    const reasons: string[] = []
    if (this.#stopping) reasons.push('this node is stopping')
    if (!this.membership.isMember) {
      reasons.push('this node belongs to no cluster yet')
      reasons.push(...this.formation.waitsFor.map((what) => `it waits for ${what}`))
    }
    if (this.membership.isMember && !this.maps.isOpen)
      reasons.push('the replicas of this node are being opened')
    if (this.#isRefused) reasons.push(...this.links.reasons)
    const openMs = this.#options.clock.monotonic() - this.#openAt
    const leaderless = leaderlessReason(this.host.replicas(), openMs)
    return leaderless === undefined ? reasons : [...reasons, leaderless]
  }

  /** Whether more than half of the others refuse this node: with the rest it makes no majority. */
  get #isRefused(): boolean {
    const { map, isMember } = this.membership
    const members = map?.nodes.filter(({ state }) => state !== 'removed').length ?? 0
    return !isMember || this.links.reasons.length > (members - 1) / 2
  }

  /** Whether `node` can be worked with: it is linked, or was a moment ago. */
  isReachable(node: NodeId): boolean {
    return this.mesh.isReachable(node, DOWN_AFTER_MS, this.#options.clock.monotonic())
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
    const { flusher, log } = this.keeping
    // One that fails meanwhile is let go of by whoever runs it: then `done` is not called.
    const next = (run: () => void) => (): void => {
      if (!this.#ended) run()
    }
    const close = next(() => this.#close(done))
    const commit = next(() =>
      log.commit((fault) => (fault === undefined ? close() : this.#fail(fault)))
    )
    const flush = next(() => flusher.flush(commit))
    this.#handover.run(
      next(() => {
        this.door.close()
        this.relays.close()
        this.gateway.close(flush, GATEWAY_GRACE_MS)
      })
    )
  }

  #close(done: () => void): void {
    this.#ended = true
    this.host.stop()
    const { log, overlay } = this.keeping
    this.#options.transport.stop(() => log.close(() => overlay.close(done)))
  }

  get stopping(): boolean {
    return this.#stopping
  }

  #connect(): void {
    const { transport, timers, limits } = this.#options
    const handlers = {
      hello: (theirs?: Uint8Array) => this.#frames.hello(this.#self(), theirs),
      up: (link: Link) => this.#up(link),
      frame: this.#frames.frame.bind(this.#frames),
      down: this.#frames.down.bind(this.#frames),
      dialFailed: this.#frames.dialFailed.bind(this.#frames),
      answered: this.#frames.answered.bind(this.#frames)
    }
    transport.start(this.#guard.handlers(handlers))
    this.inside.selfUp(this.#frames.ownHello(this.#self()))
    const { map } = this.membership
    if (map !== undefined) this.#spread(map)
    const tick = (): void => {
      if (this.#ended) return
      this.#tick()
      timers.after(limits.tickMs, tick)
    }
    tick()
  }

  #up(link: Link): void {
    const verdict = this.membership.judge(link)
    if (verdict.type === 'welcome') this.#frames.up(link, verdict.hello)
    else if (verdict.type === 'refuse') this.#refuse(link, verdict)
    else this.#fail(new UnusableData('two nodes were started with --bootstrap: use exactly one'))
  }

  #refuse(link: Link, refusal: Refusal): void {
    const { identity, map } = this.membership
    // Where a member lived another cluster may live by now: that is for the seeds to say. But a
    // younger one there may be what a member formed that lost its disk: then ours has the data.
    const seed = this.mesh.seedAt(link.address)
    const isOther = refusal.reason === 'wrong_cluster' && seed !== undefined && !this.#wasReady
    const hasOthers = (map?.nodes.length ?? 0) > 1
    if (isOther && !(hasOthers && isYounger(refusal.clusterId, identity.clusterId))) {
      this.#fail(otherCluster(identity, seed))
      return
    }
    this.#frames.refuse(link, refusal)
  }

  #tick(): void {
    const { clock, limits } = this.#options
    const now = clock.monotonic()
    this.room.tick()
    this.mesh.tick(now)
    this.host.tick()
    this.relays.tick(now)
    this.door.tick(now, now - this.#tickDue)
    this.#tickDue = now + limits.tickMs
    // Before the next flush begins, which can be at every tick: states are sent between two only.
    if (!this.#ended) this.keeping.tick(now)
    if (!this.#stopping) this.keeping.flusher.tick()
    // A log that failed in it ended the node: nothing more is written or said.
    if (this.#ended) return
    this.#maybeForm()
    if (this.maps.isOpen) this.#openAt = Math.min(this.#openAt, now)
    this.#wasReady ||= this.unready.length === 0
    if (this.room.level !== 'ok' && !this.#stopping) this.#handover.pass()
    if (this.room.takeNews() || now >= this.#statusAt) {
      this.#statusAt = now + STATUS_MS
      this.#frames.tellStatus()
      this.formation.log()
      this.time.tick()
    }
    if (now >= this.#balanceAt && !this.#stopping) {
      this.#balanceAt = now + BALANCE_MS
      this.#balance.tick()
    }
    if (now >= this.#auditAt) {
      this.#auditAt = now + AUDIT_MS
      this.keeping.audit.tick()
    }
    this.#learnFromSystemGroup()
    this.residents.tick(now)
    if (!this.#stopping) this.stewardship.tick(now)
    if (!this.#stopping) this.transactions.tick(this.host)
    if (!this.#stopping) this.#registration.tick(this.#self())
  }

  #self(): Self {
    return selfOf(this.#options)
  }

  #maybeForm(): void {
    const nodes = this.formation.tick(this.#self())
    if (nodes === undefined) return
    const { forming, random, clock } = this.#options
    const version = Math.min(...nodes.map(({ id }) => this.versions.of(id) ?? 1))
    const chance = { random: random.fork('cluster'), wallMs: clock.wall(), version }
    this.#publish(firstMap(nodes, forming, chance))
  }

  #learnFromSystemGroup(): void {
    const map = this.host.get(0)?.state.clusterMap()
    const { epoch = 0 } = this.membership.map ?? {}
    if (map !== undefined && map.epoch >= epoch && map.epoch > this.#toldEpoch) this.#publish(map)
  }

  /** Whoever is told does not pass it on: among 100 nodes that would be 10,000 copies of a map. */
  #publish(map: ClusterMap): void {
    this.#toldEpoch = map.epoch
    this.maps.learn(map)
    this.#frames.tellMap()
  }

  /** Tells everything here that goes by the map that it changed. */
  #spread(map: ClusterMap): void {
    for (const { id, addresses, state } of map.nodes) {
      if (state === 'removed') this.mesh.forget(id)
      else this.mesh.want({ node: id, addresses })
    }
    if (this.membership.isMember) this.keeping.overlay.setVersion(map.clusterVersion)
    for (const link of [...this.mesh.links()]) {
      const refusal = this.membership.refusalOf(link.peer)
      if (refusal !== undefined) this.#frames.refuse(link, refusal)
    }
    const view = this.view()
    if (view !== undefined) this.gateway.learn(view)
  }

  #encodedView(from: PeerId): Uint8Array | undefined {
    const view = this.view()
    return view === undefined ? undefined : encodeClusterView(view, this.versions.of(from))
  }

  #fail(fault: Error): void {
    if (this.#ended) return
    this.#ended = true
    this.host.stop()
    this.room.end(fault)
    this.#options.fatal(fault, isForTheOperator(fault) ? 2 : 1)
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
  for (const { everLed, damage } of replicas) {
    if (everLed) led++
    else if (damage === undefined) leaderless++
  }
  if (leaderless === 0 || (led > 0 && openMs > ELECTIONS_MS_MAX)) return undefined
  return `${leaderless} partitions have had no leader yet`
}

/**
 * Why callers should go to other nodes, in words; empty: they need not. A node that is drained
 * serves whoever comes all the same, and is as ready as it will be when it starts.
 */
export function whyElsewhere({ unready, membership }: NodeMachine): readonly string[] {
  const state = membership.record?.state
  const isLeaving = state === 'draining' || state === 'removing'
  return isLeaving ? [...unready, 'this node is being drained'] : unready
}
