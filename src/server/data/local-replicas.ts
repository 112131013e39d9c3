import { mayLeave } from '../../placement/membership-change.ts'
import { sometimes } from '../../platform/code-probe.ts'
import type { Disk, DiskFault } from '../../platform/disk.ts'
import type { Logger } from '../../platform/logger.ts'
import type { ClusterMap } from '../../protocol/cluster-map.ts'
import { FRAME } from '../../protocol/frame.ts'
import type { ClusterId, GroupId, NodeId } from '../../protocol/ids.ts'
import {
  DEPARTURES_MAX,
  type Departed,
  type Departing,
  decodeDeparted,
  decodeDeparting,
  encodeDeparted,
  encodeDeparting
} from '../../protocol/node-messages.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import type { PeerId } from '../../transport/transport.ts'
import { isDuplicateOf, markSuperseded, superseded } from '../cluster/duplicate-cluster.ts'
import type { Membership } from '../cluster/membership.ts'
import { limitsAmong } from '../limits.ts'
import {
  type Identity,
  readFoundingMap,
  saveFoundingMap,
  saveIdentity,
  saveMap,
  UnusableData
} from './identity.ts'
import { type Opening, type OpenShell, openingsOf, openReplicas } from './open-replicas.ts'
import type { Keeping } from './replica-services.ts'

/** Replicas that the map wants no more ask so often whether they may go. */
const ASK_MS = 1_000

export interface ResidentsShell extends Omit<OpenShell, 'founding' | 'isOnlyNode'> {
  readonly self: NodeId
  readonly keeping: Keeping
  readonly maps: MapKeeper
  readonly identity: () => Identity
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => void
}

/**
 * Which replicas live on this node: opens those that the cluster map places here, and lets go of
 * others once their groups have agreed to do without them (design §4: never before).
 */
export class Residents {
  readonly #shell: ResidentsShell
  readonly #host: ReplicaHost
  #map: ClusterMap | undefined
  #isOpening = false
  /** Groups whose state here is being dropped. */
  readonly #going = new Set<GroupId>()
  #askAt = 0

  constructor(shell: ResidentsShell) {
    this.#shell = shell
    this.#host = shell.host
  }

  /** `map` is the latest. `done`: everything that it places here is open and durable. */
  open(map: ClusterMap, done: () => void): void {
    this.#map = map
    this.#isOpening = true
    const { keeping, fatal } = this.#shell
    keeping.overlay.stored((fault, stored) => {
      if (fault !== undefined) fatal(fault)
      else this.#sweep(stored, () => this.#open(done))
    })
  }

  /** The map changed. Requires: `open` was called. */
  place(map: ClusterMap): void {
    this.#map = map
    for (const placement of map.placements) {
      const replica = this.#host.get(placement.group)
      if (replica === undefined || replica.whereabouts.placement === placement) continue
      replica.whereabouts.place(placement, replica.id)
    }
    this.#openMore()
  }

  /** Call it at each tick of the node; `now` is monotonic. */
  tick(now: number): void {
    if (now < this.#askAt) return
    this.#askAt = now + ASK_MS
    this.#askWhoGoes()
  }

  /** A frame about departures. Throws Malformed. */
  hear(peer: NodeId, kind: number, head: readonly unknown[]): void {
    if (kind === FRAME.departing) this.#answer(peer, decodeDeparting(head))
    else for (const departed of decodeDeparted(head)) this.#mayGo(departed)
  }

  #openMore(): void {
    if (this.#isOpening) return
    this.#isOpening = true
    this.#open(() => {})
  }

  /** What is missing, until nothing is: the map may change meanwhile, and a group may have left. */
  #open(done: () => void): void {
    const { keeping, maps, fatal } = this.#shell
    const limits = limitsAmong(this.#map?.settings.partitions ?? 1, this.#shell.limits)
    const { log, host } = keeping
    if (host.isStopped) return
    const missing = this.#missing()
    if (missing.length === 0) {
      this.#isOpening = false
      done()
      return
    }
    const isOnlyNode = this.#map?.nodes.length === 1
    const shell = { ...this.#shell, limits, isOnlyNode, founding: () => foundingOf(maps) }
    openReplicas(shell, missing, () => {
      log.commit((fault) => {
        if (fault !== undefined) {
          fatal(fault)
          return
        }
        this.#opened()
        this.#open(done)
      })
    })
  }

  #missing(): readonly Opening[] {
    const { keeping, self, maps } = this.#shell
    if (this.#map === undefined) return []
    const known = { self, groups: keeping.log.groups(), founding: maps.founding }
    return openingsOf(this.#map, known).filter(({ placement: { group } }) => {
      return this.#host.get(group) === undefined && !this.#going.has(group)
    })
  }

  #opened(): void {
    const { maps, identity, keeping } = this.#shell
    const { logBorn, damaged } = identity()
    if (!logBorn && keeping.log.groups().length > 0) maps.changeIdentity(() => ({ logBorn: true }))
    for (const group of damaged) {
      this.#host.get(group)?.condemn(`group ${group}: its state here was found to be damaged`)
    }
  }

  /** Drops states whose replicas left in an earlier life, which ended before they were dropped. */
  #sweep(stored: readonly GroupId[], done: () => void): void {
    const { keeping, fatal } = this.#shell
    const gone = new Set(
      keeping.log
        .groups()
        .filter(({ replica }) => replica === 0)
        .map(({ group }) => group)
    )
    const left = stored.filter((group) => gone.has(group))
    const next = (): void => {
      const group = left.shift()
      if (group === undefined) {
        done()
        return
      }
      sometimes('node: drops a state that an earlier life had given up')
      keeping.overlay.drop(group, (fault) => (fault === undefined ? next() : fatal(fault)))
    }
    next()
  }

  #isWanted({ id, whereabouts }: Replica): boolean {
    return whereabouts.placement.members.some(({ replica }) => replica === id)
  }

  /** Everybody: its group may be with nodes that neither the map nor the replica knows of. */
  #askWhoGoes(): void {
    const asked: Departing[] = []
    for (const replica of this.#host.replicas()) {
      if (this.#isWanted(replica) || asked.length === DEPARTURES_MAX) continue
      asked.push({ group: replica.group, replica: replica.id })
    }
    if (asked.length === 0) return
    const question = encodeDeparting(asked)
    for (const { id } of this.#map?.nodes ?? []) {
      if (id !== this.#shell.self) this.#shell.send(id, question)
    }
  }

  /** By what is applied here, and so committed; who asks sees whether that is news. */
  #answer(peer: NodeId, asked: readonly Departing[]): void {
    const departed: Departed[] = []
    for (const { group, replica } of asked) {
      const state = this.#host.get(group)?.state
      if (state === undefined || state.applied.index === 0) continue
      const { members } = decodeConfiguration(state.configuration)
      if (members.some((member) => member.replica === replica)) continue
      departed.push({ group, replica, ...state.applied })
    }
    if (departed.length > 0) this.#shell.send(peer, encodeDeparted(departed))
  }

  /** Its group agreed on a configuration without it. */
  #mayGo({ group, replica: id, ...told }: Departed): void {
    const replica = this.#host.get(group)
    if (replica === undefined || replica.id !== id || this.#isWanted(replica)) return
    const { configuration, configurationIndex: index } = replica.raft
    const known = { configuration, index, term: replica.raft.term(index) ?? 0 }
    if (!mayLeave(id, known, told)) {
      sometimes('node: is told of a configuration older than its own')
      return
    }
    if (!replica.installing && this.#shell.keeping.snapshots.forget(group)) this.#letGo(replica)
  }

  /** The tombstone first: a log without a state would look like a lost state. */
  #letGo(replica: Replica): void {
    const { keeping, fatal, maps } = this.#shell
    const { log, host, flusher, overlay } = keeping
    const { group, id } = replica
    sometimes('node: a replica goes')
    this.#going.add(group)
    host.retire(replica)
    log.bury(group, id + 1)
    const dropped = (fault: DiskFault | undefined): void => {
      if (fault !== undefined) {
        fatal(fault)
        return
      }
      this.#going.delete(group)
      maps.changeIdentity(({ damaged }) => ({ damaged: damaged.filter((one) => one !== group) }))
      this.#openMore()
    }
    log.commit((fault) => {
      if (host.isStopped) return
      if (fault !== undefined) {
        fatal(fault)
        return
      }
      host.left(group)
      flusher.forget(group)
      overlay.drop(group, dropped)
    })
  }
}

function foundingOf(maps: MapKeeper): ClusterMap {
  const { founding } = maps
  if (founding === undefined) throw new UnusableData('founding-map is gone: restore it')
  return founding
}

export interface MapKeeperShell {
  readonly disk: Disk
  readonly logger: Logger
  readonly membership: Membership
  readonly residents: () => Residents
  /** The map changed: everybody who goes by it should hear. */
  readonly spread: (map: ClusterMap) => void
  readonly fatal: (fault: Error) => void
  readonly dismissed: (reason: Error) => void
}

/** Which map this node goes by: learns of newer ones, keeps them, and joins by the first. */
export class MapKeeper {
  readonly #shell: MapKeeperShell
  #isOpen = false
  #isDismissed = false
  #claimedBy: ClusterId | undefined
  #joining: ClusterId | undefined

  constructor(shell: MapKeeperShell) {
    this.#shell = shell
  }

  /** Everything that the map places here is open. */
  get isOpen(): boolean {
    return this.#isOpen
  }

  /** The map the cluster began with, if this node was there. */
  get founding(): ClusterMap | undefined {
    return readFoundingMap(this.#shell.disk)
  }

  /**
   * A map, from whichever side: keeps it if it is newer, joins the cluster if it names us. `from`:
   * the node that sent it.
   */
  learn(map: ClusterMap, from?: PeerId): void {
    const { membership, disk, logger, residents, spread, fatal } = this.#shell
    const objection = membership.objection(map)
    if (objection !== undefined) {
      if (!membership.isMember) fatal(new UnusableData(objection))
      else logger.log('warn', 'map refused', { reason: objection })
      return
    }
    if (!membership.isMember && !this.#isOfOneCluster(map)) return
    const known = membership.map?.epoch ?? 0
    if (map.epoch < known || (map.epoch === known && membership.isMember)) return
    const { nodeId } = membership.identity
    const joins = !membership.isMember && map.nodes.some((node) => node.id === nodeId)
    const isFirst = map.placements.some(({ members }) =>
      members.some(({ node, replica }) => node === nodeId && replica <= map.firstReplicas)
    )
    // A first member's replicas begin with the founding map, whatever came after it.
    if (joins && isFirst && map.epoch !== 1) return
    if (joins && isFirst && this.founding === undefined) saveFoundingMap(disk, map)
    if (joins || membership.isMember) saveMap(disk, map)
    membership.changeMap(map, from)
    if (membership.record?.state === 'removed') {
      this.dismiss()
      return
    }
    if (joins) {
      const { clusterId } = map
      this.changeIdentity(() => ({ clusterId }))
      logger.log('info', 'joined the cluster', { clusterId, nodes: map.nodes.length })
      this.open(map, () => {})
    } else if (membership.isMember) residents().place(map)
    spread(map)
  }

  /**
   * A node that is no member yet asks one cluster to admit it. If that is gone, and another is
   * there, it has to be started again: all its parts go by the first one.
   */
  #isOfOneCluster({ clusterId }: ClusterMap): boolean {
    const { membership, logger, fatal } = this.#shell
    this.#joining ??= clusterId
    if (clusterId === this.#joining) return true
    const gone = `cluster ${this.#joining}, which this node was about to join,`
    if (membership.map === undefined) fatal(new Error(`${gone} is gone, and ${clusterId} is there`))
    else logger.log('warn', 'map refused', { reason: `${gone} is another one` })
    return false
  }

  /** The cluster does without this node from now on. */
  dismiss(): void {
    if (!this.#isDismissed) this.#shell.dismissed(removed())
    this.#isDismissed = true
  }

  /** A member of `other` found this node at the address of a member that it misses. */
  endIfDuplicateOf(other: ClusterId): void {
    const { membership, disk, logger, fatal } = this.#shell
    const { map, isMember, identity } = membership
    if (map === undefined || !isMember) return
    if (isDuplicateOf(other, { map, founding: this.founding })) {
      sometimes('node: ends a cluster that it formed beside an older one')
      markSuperseded(disk, other)
      fatal(superseded(identity.clusterId, other))
    } else if (this.#claimedBy !== other) {
      this.#claimedBy = other
      const advice = 'remove its lost member, or give that node another address'
      logger.log('warn', 'address claimed by another cluster', { cluster: other, advice })
    }
  }

  /** Opens the replicas that `map` places here. */
  open(map: ClusterMap, done: () => void): void {
    if (this.#shell.membership.record?.state === 'removed') throw removed()
    this.#shell.residents().open(map, () => {
      this.#isOpen = true
      done()
    })
  }

  /** The state of `group` here cannot be trusted, in any life of the node. */
  noteDamage(group: GroupId): void {
    this.changeIdentity(({ damaged }) => ({ damaged: [...damaged, group] }))
  }

  changeIdentity(change: (identity: Identity) => Partial<Identity>): void {
    const { membership, disk } = this.#shell
    const { identity } = membership
    membership.changeIdentity(saveIdentity(disk, { ...identity, ...change(identity) }))
  }
}

/** What an operator reads at the end of a node that was removed, and whenever it is started. */
function removed(): UnusableData {
  return new UnusableData(
    'this node was removed from the cluster, and its data was moved to others: to join again ' +
      'as a new node, start it with an empty data directory'
  )
}
