import { mayRemoveReplica } from '../../placement/membership-change.ts'
import { probe } from '../../platform/code-probe.ts'
import type { Disk, DiskFault } from '../../platform/disk.ts'
import type { Logger } from '../../platform/logger.ts'
import type { ClusterMap } from '../../protocol/cluster-map.ts'
import { FRAME } from '../../protocol/frame.ts'
import type { ClusterId, GroupId, NodeId } from '../../protocol/ids.ts'
import {
  decodeRemovalQueries,
  decodeRemovalReplies,
  encodeRemovalQueries,
  encodeRemovalReplies,
  REMOVALS_PER_FRAME_MAX,
  type RemovalQuery,
  type RemovalReply
} from '../../protocol/node-messages.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import type { PeerId } from '../../transport/transport.ts'
import { isDuplicateOf, markSuperseded, supersededError } from '../cluster/duplicate-cluster.ts'
import type { Membership } from '../cluster/membership.ts'
import { limitsPerGroup } from '../limits.ts'
import {
  type Identity,
  readBootstrapMap,
  saveBootstrapMap,
  saveIdentity,
  saveMap,
  UnusableData
} from './identity.ts'
import { type OpenDeps, openReplicas, type ReplicaSpec, replicasToOpen } from './open-replicas.ts'
import type { ReplicaServices } from './replica-services.ts'

/** Replicas that the map wants no more ask so often whether they may go. */
const REMOVAL_QUERY_MS = 1_000

export interface LocalReplicasDeps extends Omit<OpenDeps, 'bootstrapMap' | 'isOnlyNode'> {
  readonly self: NodeId
  readonly services: ReplicaServices
  readonly maps: MapManager
  readonly identity: () => Identity
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => void
}

/**
 * Which replicas live on this node: opens those that the cluster map places here, and lets go of
 * others once their groups have agreed to do without them (design §4: never before).
 */
export class LocalReplicas {
  readonly #deps: LocalReplicasDeps
  readonly #host: ReplicaHost
  #map: ClusterMap | undefined
  #isOpening = false
  /** Groups whose state here is being dropped. */
  readonly #removing = new Set<GroupId>()
  #queryAt = 0

  constructor(deps: LocalReplicasDeps) {
    this.#deps = deps
    this.#host = deps.host
  }

  /** `map` is the latest. `done`: everything that it places here is open and durable. */
  open(map: ClusterMap, done: () => void): void {
    this.#map = map
    this.#isOpening = true
    const { services, fatal } = this.#deps
    services.cache.storedGroups((fault, stored) => {
      if (fault !== undefined) fatal(fault)
      else this.#dropOrphanedStates(stored, () => this.#open(done))
    })
  }

  /** The map changed. Requires: `open` was called. */
  applyMap(map: ClusterMap): void {
    this.#map = map
    for (const placement of map.placements) {
      const replica = this.#host.get(placement.group)
      if (replica === undefined || replica.locations.placement === placement) continue
      replica.locations.setPlacement(placement, replica.id)
    }
    this.#openMore()
  }

  /** Call it at each tick of the node; `now` is monotonic. */
  tick(now: number): void {
    if (now < this.#queryAt) return
    this.#queryAt = now + REMOVAL_QUERY_MS
    this.#sendRemovalQueries()
  }

  /** A frame about departures. Throws Malformed. */
  onRemovalFrame(peer: NodeId, kind: number, head: readonly unknown[]): void {
    if (kind === FRAME.removalQuery) this.#answerRemovalQueries(peer, decodeRemovalQueries(head))
    else
      for (const confirmations of decodeRemovalReplies(head))
        this.#onRemovalConfirmed(confirmations)
  }

  #openMore(): void {
    if (this.#isOpening) return
    this.#isOpening = true
    this.#open(() => {})
  }

  /** What is missing, until nothing is: the map may change meanwhile, and a group may have left. */
  #open(done: () => void): void {
    const { services, maps, fatal } = this.#deps
    const limits = limitsPerGroup(this.#map?.settings.partitions ?? 1, this.#deps.limits)
    const { log, host } = services
    if (host.isStopped) return
    const missing = this.#missing()
    if (missing.length === 0) {
      this.#isOpening = false
      done()
      return
    }
    const isOnlyNode = this.#map?.nodes.length === 1
    const deps = {
      ...this.#deps,
      limits,
      isOnlyNode,
      bootstrapMap: () => requireBootstrapMap(maps)
    }
    openReplicas(deps, missing, () => {
      log.commit((fault) => {
        if (fault !== undefined) {
          fatal(fault)
          return
        }
        this.#onOpened()
        this.#open(done)
      })
    })
  }

  #missing(): readonly ReplicaSpec[] {
    const { services, self, maps } = this.#deps
    if (this.#map === undefined) return []
    const known = { self, groups: services.log.groups(), bootstrapMap: maps.bootstrapMap }
    return replicasToOpen(this.#map, known).filter(({ placement: { group } }) => {
      return this.#host.get(group) === undefined && !this.#removing.has(group)
    })
  }

  #onOpened(): void {
    const { maps, identity, services } = this.#deps
    const { logBorn, damaged } = identity()
    if (!logBorn && services.log.groups().length > 0) maps.updateIdentity(() => ({ logBorn: true }))
    for (const group of damaged) {
      this.#host.get(group)?.markDamaged(`group ${group}: its state here was found to be damaged`)
    }
  }

  /** Drops states whose replicas left in an earlier life, which ended before they were dropped. */
  #dropOrphanedStates(stored: readonly GroupId[], done: () => void): void {
    const { services, fatal } = this.#deps
    const tombstones = new Set(
      services.log
        .groups()
        .filter(({ replica }) => replica === 0)
        .map(({ group }) => group)
    )
    const orphans = stored.filter((group) => tombstones.has(group))
    const next = (): void => {
      const group = orphans.shift()
      if (group === undefined) {
        done()
        return
      }
      probe('node: drops a state that an earlier life had given up')
      services.cache.drop(group, (fault) => (fault === undefined ? next() : fatal(fault)))
    }
    next()
  }

  #isInMap({ id, locations }: Replica): boolean {
    return locations.placement.members.some(({ replica }) => replica === id)
  }

  /** Everybody: its group may be with nodes that neither the map nor the replica knows of. */
  #sendRemovalQueries(): void {
    const queries: RemovalQuery[] = []
    for (const replica of this.#host.replicas()) {
      if (this.#isInMap(replica) || queries.length === REMOVALS_PER_FRAME_MAX) continue
      queries.push({ group: replica.group, replica: replica.id })
    }
    if (queries.length === 0) return
    const frame = encodeRemovalQueries(queries)
    for (const { id } of this.#map?.nodes ?? []) {
      if (id !== this.#deps.self) this.#deps.send(id, frame)
    }
  }

  /** By what is applied here, and so committed; who asks sees whether that is news. */
  #answerRemovalQueries(peer: NodeId, queries: readonly RemovalQuery[]): void {
    const confirmations: RemovalReply[] = []
    for (const { group, replica } of queries) {
      const state = this.#host.get(group)?.state
      if (state === undefined || state.applied.index === 0) continue
      const { members } = decodeConfiguration(state.configuration)
      if (members.some((member) => member.replica === replica)) continue
      confirmations.push({ group, replica, ...state.applied })
    }
    if (confirmations.length > 0) this.#deps.send(peer, encodeRemovalReplies(confirmations))
  }

  /** Its group agreed on a configuration without it. */
  #onRemovalConfirmed({ group, replica: id, ...confirmedAt }: RemovalReply): void {
    const replica = this.#host.get(group)
    if (replica === undefined || replica.id !== id || this.#isInMap(replica)) return
    const { configuration, configurationIndex: index } = replica.raft
    const known = { configuration, index, term: replica.raft.term(index) ?? 0 }
    if (!mayRemoveReplica(id, known, confirmedAt)) {
      probe('node: is told of a configuration older than its own')
      return
    }
    if (!replica.installing && this.#deps.services.snapshots.forget(group)) this.#remove(replica)
  }

  /** The tombstone first: a log without a state would look like a lost state. */
  #remove(replica: Replica): void {
    const { services, fatal, maps } = this.#deps
    const { log, host, flusher, cache } = services
    const { group, id } = replica
    probe('node: a replica goes')
    this.#removing.add(group)
    host.retire(replica)
    log.tombstone(group, id + 1)
    const onDropped = (fault: DiskFault | undefined): void => {
      if (fault !== undefined) {
        fatal(fault)
        return
      }
      this.#removing.delete(group)
      maps.updateIdentity(({ damaged }) => ({
        damaged: damaged.filter((other) => other !== group)
      }))
      this.#openMore()
    }
    log.commit((fault) => {
      if (host.isStopped) return
      if (fault !== undefined) {
        fatal(fault)
        return
      }
      host.forgetRetired(group)
      flusher.forget(group)
      cache.drop(group, onDropped)
    })
  }
}

function requireBootstrapMap(maps: MapManager): ClusterMap {
  const { bootstrapMap } = maps
  if (bootstrapMap === undefined) throw new UnusableData('founding-map is gone: restore it')
  return bootstrapMap
}

export interface MapManagerDeps {
  readonly disk: Disk
  readonly logger: Logger
  readonly membership: Membership
  readonly localReplicas: () => LocalReplicas
  /** The map changed: everybody who goes by it should hear. */
  readonly onMapChange: (map: ClusterMap) => void
  readonly fatal: (fault: Error) => void
  readonly onRemoved: (reason: Error) => void
}

/** Which map this node goes by: learns of newer ones, keeps them, and joins by the first. */
export class MapManager {
  readonly #deps: MapManagerDeps
  #isOpen = false
  #isRemoved = false
  #claimedBy: ClusterId | undefined
  #joining: ClusterId | undefined

  constructor(deps: MapManagerDeps) {
    this.#deps = deps
  }

  /** Everything that the map places here is open. */
  get isOpen(): boolean {
    return this.#isOpen
  }

  /** The map the cluster began with, if this node was there. */
  get bootstrapMap(): ClusterMap | undefined {
    return readBootstrapMap(this.#deps.disk)
  }

  /**
   * A map, from whichever side: keeps it if it is newer, joins the cluster if it names us. `from`:
   * the node that sent it.
   */
  learn(map: ClusterMap, from?: PeerId): void {
    const { membership, disk, logger, localReplicas, onMapChange, fatal } = this.#deps
    const reason = membership.mapRejectionReason(map)
    if (reason !== undefined) {
      if (!membership.isMember) fatal(new UnusableData(reason))
      else logger.log('warn', 'map refused', { reason })
      return
    }
    if (!membership.isMember && !this.#checkJoiningCluster(map)) return
    const known = membership.map?.epoch ?? 0
    if (map.epoch < known || (map.epoch === known && membership.isMember)) return
    const { nodeId } = membership.identity
    const joins = !membership.isMember && map.nodes.some((node) => node.id === nodeId)
    const isInitialMember = map.placements.some(({ members }) =>
      members.some(({ node, replica }) => node === nodeId && replica <= map.firstReplicas)
    )
    // A first member's replicas begin with the founding map, whatever came after it.
    if (joins && isInitialMember && map.epoch !== 1) return
    if (joins && isInitialMember && this.bootstrapMap === undefined) saveBootstrapMap(disk, map)
    if (joins || membership.isMember) saveMap(disk, map)
    membership.setMap(map, from)
    if (membership.record?.state === 'removed') {
      this.onRemoved()
      return
    }
    if (joins) {
      const { clusterId } = map
      this.updateIdentity(() => ({ clusterId }))
      logger.log('info', 'joined the cluster', { clusterId, nodes: map.nodes.length })
      this.open(map, () => {})
    } else if (membership.isMember) localReplicas().applyMap(map)
    onMapChange(map)
  }

  /**
   * A node that is no member yet asks one cluster to admit it. If that is gone, and another is
   * there, it has to be started again: all its parts go by the first one.
   */
  #checkJoiningCluster({ clusterId }: ClusterMap): boolean {
    const { membership, logger, fatal } = this.#deps
    this.#joining ??= clusterId
    if (clusterId === this.#joining) return true
    const tombstones = `cluster ${this.#joining}, which this node was about to join,`
    if (membership.map === undefined)
      fatal(new Error(`${tombstones} is gone, and ${clusterId} is there`))
    else logger.log('warn', 'map refused', { reason: `${tombstones} is another one` })
    return false
  }

  /** The cluster does without this node from now on. */
  onRemoved(): void {
    if (!this.#isRemoved) this.#deps.onRemoved(removedError())
    this.#isRemoved = true
  }

  /** A member of `other` found this node at the address of a member that it misses. */
  failIfDuplicateOf(other: ClusterId): void {
    const { membership, disk, logger, fatal } = this.#deps
    const { map, isMember, identity } = membership
    if (map === undefined || !isMember) return
    if (isDuplicateOf(other, { map, bootstrapMap: this.bootstrapMap })) {
      probe('node: ends a cluster that it formed beside an older one')
      markSuperseded(disk, other)
      fatal(supersededError(identity.clusterId, other))
    } else if (this.#claimedBy !== other) {
      this.#claimedBy = other
      const advice = 'remove its lost member, or give that node another address'
      logger.log('warn', 'address claimed by another cluster', { cluster: other, advice })
    }
  }

  /** Opens the replicas that `map` places here. */
  open(map: ClusterMap, done: () => void): void {
    if (this.#deps.membership.record?.state === 'removed') throw removedError()
    this.#deps.localReplicas().open(map, () => {
      this.#isOpen = true
      done()
    })
  }

  /** The state of `group` here cannot be trusted, in any life of the node. */
  markDamaged(group: GroupId): void {
    this.updateIdentity(({ damaged }) => ({ damaged: [...damaged, group] }))
  }

  updateIdentity(change: (identity: Identity) => Partial<Identity>): void {
    const { membership, disk } = this.#deps
    const { identity } = membership
    membership.setIdentity(saveIdentity(disk, { ...identity, ...change(identity) }))
  }
}

/** What an operator reads at the end of a node that was removed, and whenever it is started. */
function removedError(): UnusableData {
  return new UnusableData(
    'this node was removed from the cluster, and its data was moved to others: to join again ' +
      'as a new node, start it with an empty data directory'
  )
}
