import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { FRAME } from '../../../base/protocol/frame.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import {
  decodeRemovalQueries,
  decodeRemovalReplies,
  encodeRemovalQueries,
  encodeRemovalReplies,
  REMOVALS_PER_FRAME_MAX,
  type RemovalQuery,
  type RemovalReply
} from '../../../base/protocol/node-messages.ts'
import { mayRemoveReplica } from '../../placement/membership-change.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import type { Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import type { MapManager } from '../cluster/map-manager.ts'
import { limitsPerGroup } from '../limits.ts'
import { type Identity, UnusableData } from './identity.ts'
import { type OpenDeps, openReplicas, type ReplicaSpec, replicasToOpen } from './open-replicas.ts'
import type { ReplicaServices } from './replica-services.ts'

/** How often a replica that is no longer in the map checks whether its group has removed it. */
const REMOVAL_QUERY_MS = 1_000

interface LocalReplicasDeps extends Omit<OpenDeps, 'bootstrapMap' | 'isOnlyNode'> {
  readonly self: NodeId
  readonly services: ReplicaServices
  readonly maps: MapManager
  readonly identity: () => Identity
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => void
}

/**
 * Opens the replicas that the cluster map assigns to this node, and removes the others. A replica
 * is removed only once its group has committed the removal, because until then it may be needed for
 * a quorum.
 */
export class LocalReplicas {
  readonly #deps: LocalReplicasDeps
  readonly #host: ReplicaHost
  #map: ClusterMap | undefined
  #isOpening = false
  readonly #closing = new Set<GroupId>()
  #queryAt = 0

  constructor(deps: LocalReplicasDeps) {
    this.#deps = deps
    this.#host = deps.host
  }

  /** Calls `done` when all replicas that `map` assigns to this node are open and durable. */
  open(map: ClusterMap, done: () => void): void {
    this.#map = map
    this.#isOpening = true
    const { services, fatal } = this.#deps
    const onOpen = (): void => {
      const replicas = [...this.#host.replicas()]
      services.verifier.onAllOpen(replicas.some(({ damage }) => damage !== undefined))
      if (this.#host.isStopped) return
      services.histories.restore()
      done()
    }
    services.cache.storedGroups((fault, stored) => {
      if (fault !== undefined) fatal(fault)
      else this.#dropOrphanedStates(stored, () => this.#open(onOpen))
    })
  }

  /** Must not be called before `open`. */
  applyMap(map: ClusterMap): void {
    this.#map = map
    this.#updatePlacements()
    this.#openMore()
  }

  #updatePlacements(): void {
    for (const placement of this.#map?.placements ?? []) {
      const replica = this.#host.get(placement.group)
      if (replica === undefined || replica.locations.placement === placement) continue
      replica.locations.setPlacement(placement, replica.id)
    }
  }

  tick(now: number): void {
    for (const replica of this.#deps.services.snapshots.takeRepaired()) this.#reopen(replica)
    if (now < this.#queryAt) return
    this.#queryAt = now + REMOVAL_QUERY_MS
    this.#sendRemovalQueries()
  }

  /** Throws Malformed. */
  onRemovalFrame(peer: NodeId, kind: number, head: readonly unknown[]): void {
    if (kind === FRAME.removalQuery) this.#answerRemovalQueries(peer, decodeRemovalQueries(head))
    else for (const reply of decodeRemovalReplies(head)) this.#onRemovalConfirmed(reply)
  }

  #openMore(): void {
    if (this.#isOpening) return
    this.#isOpening = true
    this.#open(() => {})
  }

  /** Opens the missing replicas, then checks again, because the map can change in the meantime. */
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
      return this.#host.get(group) === undefined && !this.#closing.has(group)
    })
  }

  #onOpened(): void {
    const { maps, identity, services } = this.#deps
    // The replicas were opened with the placements of a map that may be outdated by now.
    this.#updatePlacements()
    const { logBorn } = identity()
    if (!logBorn && services.log.groups().length > 0) maps.updateIdentity(() => ({ logBorn: true }))
  }

  /**
   * Deletes the stored state of replicas that the log marks as removed. A crash during a removal
   * leaves such state behind.
   */
  #dropOrphanedStates(stored: readonly GroupId[], done: () => void): void {
    const { services, fatal } = this.#deps
    const tombstones = new Set(
      services.log
        .groups()
        .filter(({ replica }) => replica === 0)
        .map(({ group }) => group)
    )
    for (const group of tombstones) {
      services.damaged.unmark(group)
      services.cache.compactions.onMeasured(group, 0)
    }
    const orphans = stored.filter((group) => tombstones.has(group))
    const next = (): void => {
      const group = orphans.shift()
      if (group === undefined) {
        done()
        return
      }
      probe('server: drops the state of a replica removed before the restart')
      services.cache.drop(group, (fault) => (fault === undefined ? next() : fatal(fault)))
    }
    next()
  }

  #isInMap({ id, locations }: Replica): boolean {
    return locations.placement.members.some(({ replica }) => replica === id)
  }

  /**
   * Checks whether local replicas that the map omits were removed from their groups. The query goes
   * to all nodes, because this node may not know the groups' current members.
   */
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

  /**
   * Tells `peer` which of its replicas are no longer members. Uses the applied configuration, which
   * is committed but may be outdated.
   */
  #answerRemovalQueries(peer: NodeId, queries: readonly RemovalQuery[]): void {
    const confirmations: RemovalReply[] = []
    for (const { group, replica } of queries) {
      const { state, damage } = this.#host.get(group) ?? {}
      if (state === undefined || state.applied.index === 0 || damage !== undefined) continue
      const { members } = decodeConfiguration(state.configuration)
      if (members.some((member) => member.replica === replica)) continue
      confirmations.push({ group, replica, ...state.applied })
    }
    if (confirmations.length > 0) this.#deps.send(peer, encodeRemovalReplies(confirmations))
  }

  /** Handles a peer's report of a committed configuration that lacks the local replica. */
  #onRemovalConfirmed({ group, replica: id, ...confirmedAt }: RemovalReply): void {
    const replica = this.#host.get(group)
    if (replica === undefined || replica.id !== id || this.#isInMap(replica)) return
    const { configuration, configurationIndex: index } = replica.raft
    const known = { configuration, index, term: replica.raft.term(index) ?? 0 }
    if (!mayRemoveReplica(id, known, confirmedAt)) {
      probe('server: ignores a removal based on an older configuration')
      return
    }
    if (!replica.installing && this.#deps.services.snapshots.forget(group)) this.#remove(replica)
  }

  /**
   * Records the removal in the log before deleting the state, so that a crash in between cannot
   * look like data loss.
   */
  #remove(replica: Replica): void {
    const { log, host, cache } = this.#deps.services
    const { group, id } = replica
    probe('server: removes a replica')
    host.retire(replica)
    log.tombstone(group, id + 1)
    this.#release(group, (done) => cache.drop(group, done))
  }

  /** Opens a damaged replica again, from its log and the snapshot that it has received. */
  #reopen(replica: Replica): void {
    probe('server: reopens a repaired replica')
    this.#host.close(replica)
    this.#release(replica.group, (done) => done(undefined))
  }

  /**
   * Syncs the log of a stopped replica and runs `cleanUp`. Then opens the replica that this node
   * should have of `group`, if any.
   */
  #release(group: GroupId, cleanUp: (done: (fault: DiskFault | undefined) => void) => void): void {
    const { services, fatal } = this.#deps
    const { log, host, flusher, damaged } = services
    this.#closing.add(group)
    const onCleanedUp = (fault: DiskFault | undefined): void => {
      if (fault !== undefined) {
        fatal(fault)
        return
      }
      this.#closing.delete(group)
      damaged.unmark(group)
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
      cleanUp(onCleanedUp)
    })
  }
}

function requireBootstrapMap(maps: MapManager): ClusterMap {
  const { bootstrapMap } = maps
  if (bootstrapMap === undefined)
    throw new UnusableData(
      'log/founding-map is missing from the data directory. Restore it, or start with an empty ' +
        'directory'
    )
  return bootstrapMap
}
