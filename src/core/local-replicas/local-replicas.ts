import { probe } from '../../base/platform/code-probe.ts'
import { type Coroutine, runCoroutine } from '../../base/platform/coroutine.ts'
import { awaitDisk } from '../../base/platform/disk.ts'
import type { ClusterMap, Placement } from '../../base/protocol/cluster/map.ts'
import type { GroupId, NodeId, ReplicaId } from '../../base/protocol/ids.ts'
import {
  REMOVAL_QUERIES,
  REMOVAL_REPLIES,
  REMOVALS_PER_FRAME_MAX,
  type RemovalQuery,
  type RemovalReply
} from '../../base/protocol/links/node-messages.ts'
import { CHECK_MS } from '../../base/protocol/timing.ts'
import { isOnlyVoter } from '../integrity/damaged-replicas.ts'
import type { Identity } from '../mesh/identity/identity.ts'
import type { MapManager } from '../mesh/membership/map-manager.ts'
import { mayConfirmRemoval, mayRemoveReplica } from '../placement/moves/membership-change.ts'
import { decodeConfiguration } from '../raft/codec.ts'
import type { Index } from '../raft/types.ts'
import type { LogReplica } from '../replication/log/log-replica.ts'
import type { LogListener, NodeReplicas } from '../replication/node-replicas.ts'
import type { PartitionOwners } from '../replication/snapshots/incoming-snapshots.ts'
import { storedMeta } from '../replication/stored-states.ts'
import { limitsPerGroup } from '../runtime/limits.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import type { LogState } from '../state/log-state.ts'
import { LogHandover } from './log-handover.ts'
import { type OpenDeps, openReplicas, type ReplicaSpec, replicasToOpen } from './open-replicas.ts'
import type { ReplicaServices } from './replica-services.ts'

interface LocalReplicasDeps extends Omit<OpenDeps, 'bootstrapMap' | 'isOnlyNode'> {
  readonly self: NodeId
  readonly services: ReplicaServices
  readonly maps: MapManager
  readonly identity: () => Identity
  readonly send: (node: NodeId, parts: readonly Uint8Array[]) => void
  /** Called when a release has been flushed. */
  readonly onReleased: () => void
}

/**
 * Opens the replicas that the cluster map assigns to this node, and removes the others. A replica
 * is removed only once its group has committed the removal, because until then it may be needed for
 * a quorum.
 */
export class LocalReplicas implements LogListener, PartitionOwners {
  readonly #deps: LocalReplicasDeps
  readonly #nodeReplicas: NodeReplicas
  #map: ClusterMap | undefined
  #isOpening = false
  readonly #closing = new Set<GroupId>()
  readonly #handover: LogHandover
  readonly #confirmedRemovals = new WeakSet<LogReplica>()
  /** Whether the store may have partitions that no log holds. */
  #mayHaveOrphans = true
  /** Whether a joining replica could not be opened yet. */
  #hasPostponed = false
  #queryAt = 0

  constructor(deps: LocalReplicasDeps) {
    this.#deps = deps
    this.#nodeReplicas = deps.nodeReplicas
    const onChanged = (): void => this.#nodeReplicas.afterTurn(() => this.#openMore())
    this.#handover = new LogHandover({ ...deps, factory: () => this.#openDeps(), onChanged })
  }

  get isBusy(): boolean {
    return this.#isOpening || this.#closing.size > 0
  }

  onSplit(log: LogReplica, states: LogState): void {
    this.#handover.onSplit(log, states)
    // A node that applies a split late may already have the map in which the new log has ended.
    if ((this.#map?.epoch ?? 0) > states.epoch) this.#updatePlacements()
  }

  onReleased(): void {
    this.#nodeReplicas.afterTurn(() => this.#deps.flusher.flush(this.#deps.onReleased))
  }

  onAdopted(log: LogReplica, source: LogReplica, index?: Index): void {
    this.#handover.onAdopted(log, source, index)
  }

  removeIfEnded(log: LogReplica): void {
    if (this.#isMerged(log) || this.#confirmedRemovals.has(log)) this.#remove(log)
  }

  settle(): void {
    this.#handover.settle()
  }

  /** Calls `done` when all replicas that `map` assigns to this node are open and durable. */
  open(map: ClusterMap, done: () => void): void {
    this.#map = map
    this.#isOpening = true
    this.#run(this.#openAll(done))
  }

  *#openAll(done: () => void): Coroutine {
    const { verifier, savedChanges } = this.#deps.services
    this.#handover.reconcile(yield* this.#storedGroups(), this.#deps.maps.bootstrapMap)
    this.#forgetRemoved()
    yield* this.#openMissing()
    const damaged = () =>
      [...this.#nodeReplicas.logs()].filter(({ damage }) => damage !== undefined)
    verifier.onAllOpen(damaged().length > 0, () => damaged().some(isOnlyVoter))
    if (this.#nodeReplicas.isStopped) return
    savedChanges.restore()
    done()
  }

  /** The log and the store must not be accessed after a fault or a stop. */
  #run(coroutine: Coroutine): void {
    runCoroutine(coroutine, () => this.#nodeReplicas.isStopped)
  }

  #storedGroups(): Coroutine<readonly GroupId[]> {
    return awaitDisk((done) => this.#deps.cache.storedGroups(done))
  }

  #drop(groups: readonly GroupId[]): Coroutine {
    return awaitDisk((done) => this.#deps.cache.drop(groups, done))
  }

  #forgetRemoved(): void {
    const { log, cache, damaged } = this.#deps.services
    for (const { group, replica } of log.groups()) {
      if (replica !== 0) continue
      damaged.unmark(group)
      cache.compactions.onMeasured(group, 0)
    }
  }

  /** Must not be called before `open`. */
  applyMap(map: ClusterMap): void {
    this.#map = map
    this.#updatePlacements()
    this.#openMore()
  }

  #updatePlacements(): void {
    for (const placement of this.#map?.placements ?? []) {
      const replica = this.#nodeReplicas.getLog(placement.group)
      if (replica === undefined || replica.locations.placement === placement) continue
      replica.locations.setPlacement(placement, replica.id)
    }
  }

  tick(now: number): void {
    const { incoming, repairs, entryExchange } = this.#deps.services
    for (const log of [...incoming.takeRepaired(), ...repairs.takeRepaired()]) this.#reopen(log)
    for (const log of entryExchange.takeFilled()) this.#reopen(log)
    this.settle()
    if (now < this.#queryAt) return
    this.#queryAt = now + CHECK_MS
    for (const log of [...this.#nodeReplicas.logs()])
      if (this.#isMerged(log)) this.#removeUnlessNeeded(log)
    if (this.#hasPostponed) this.#openMore()
    this.#sendRemovalQueries()
  }

  #openMore(): void {
    if (this.#isOpening) return
    this.#isOpening = true
    this.#run(this.#openMissing())
  }

  /** Opens the missing replicas, then checks again, because the map can change in the meantime. */
  *#openMissing(): Coroutine {
    const { log, cache } = this.#deps
    for (;;) {
      const missing = this.#missing()
      const leftovers = missing
        .filter(({ origin }) => origin === 'joining')
        .map(({ placement }) => placement.group)
      const orphans = this.#orphansAmong(leftovers.filter((group) => cache.isStored(group)))
      if (orphans.length > 0) yield* this.#drop(orphans)
      else if (missing.length > 0) {
        yield* openReplicas(this.#openDeps(), missing)
        if (this.#nodeReplicas.isStopped) return
        yield* awaitDisk((done) => log.commit(done))
        this.#onOpened()
      } else if (this.#mayHaveOrphans && this.#knowsAllPartitions) yield* this.#dropOrphans()
      else break
    }
    this.#isOpening = false
  }

  #openDeps(): OpenDeps {
    return {
      ...this.#deps,
      limits: limitsPerGroup(this.#map?.settings.partitions ?? 1, this.#deps.limits),
      isOnlyNode: this.#map?.nodes.length === 1,
      bootstrapMap: () => requireBootstrapMap(this.#deps.maps)
    }
  }

  /** Joining replicas come last, because one of the other logs may still hold their partition. */
  #missing(): readonly ReplicaSpec[] {
    const { services, self, maps } = this.#deps
    if (this.#map === undefined) return []
    const known = { self, groups: services.log.groups(), bootstrapMap: maps.bootstrapMap }
    const missing = replicasToOpen(this.#map, known).filter(({ placement: { group } }) => {
      return (
        this.#nodeReplicas.getLog(group) === undefined &&
        !this.#closing.has(group) &&
        !this.#handover.isMerged(group)
      )
    })
    const stored = missing.filter(({ origin }) => origin !== 'joining')
    if (stored.length > 0) return stored
    const arriving = services.incoming.groups
    const joining = missing.filter(
      ({ placement }) => !arriving.has(placement.group) && this.#mayJoin(placement)
    )
    this.#hasPostponed = joining.length < missing.length
    return joining
  }

  /**
   * A split gives the new log its data. Only a node that has passed the split by a snapshot needs
   * an empty replica.
   */
  #mayJoin({ group, change }: Placement): boolean {
    if (this.#nodeReplicas.get(group) !== undefined || this.#closing.size > 0) return false
    return (
      change?.type !== 'split' ||
      (this.#nodeReplicas.getLog(change.log)?.states.epoch ?? 0) >= change.epoch
    )
  }

  #onOpened(): void {
    const { maps, identity, services } = this.#deps
    // The replicas were opened with the placements of a map that may be outdated by now.
    this.#updatePlacements()
    const { logBorn } = identity()
    if (!logBorn && services.log.groups().length > 0) maps.updateIdentity({ logBorn: true })
  }

  /** False while a log is closed, or is damaged and may not have read its layout. */
  get #knowsAllPartitions(): boolean {
    return (
      this.#closing.size === 0 &&
      [...this.#nodeReplicas.logs()].every(({ damage }) => damage === undefined)
    )
  }

  /** A crash during a removal leaves orphans behind, and so does the repair of a log. */
  *#dropOrphans(): Coroutine {
    const stored = yield* this.#storedGroups()
    if (!this.#knowsAllPartitions) return
    this.#mayHaveOrphans = false
    const orphans = this.#orphansAmong(stored)
    if (orphans.length === 0) return
    probe('local-replicas: drops the state of a replica removed before the restart')
    yield* this.#drop(orphans)
  }

  /** The host of a log that the node's log has never known is no orphan: it proves a loss. */
  #orphansAmong(stored: readonly GroupId[]): readonly GroupId[] {
    const { log, cache, incoming } = this.#deps.services
    const unheld = stored.filter((group) => this.#nodeReplicas.get(group) === undefined)
    if (unheld.length === 0) return unheld
    const replicas = new Map(log.groups().map(({ group, replica }) => [group, replica]))
    const arriving = incoming.groups
    return unheld.filter((group) => {
      if (arriving.has(group)) return false
      return replicas.has(group)
        ? replicas.get(group) === 0
        : storedMeta(cache, group)?.role === 'guest'
    })
  }

  /** Whether a map that knows the replica's id omits it. */
  #mayBeRemoved({ locations }: LogReplica, id: ReplicaId): boolean {
    const isKnown = id < (this.#map?.nextReplica ?? 0)
    return isKnown && !locations.placement.members.some(({ replica }) => replica === id)
  }

  /** Whether the map shows that the log has ended. A log that is newer than the map has not. */
  #isMerged({ id, locations }: LogReplica): boolean {
    return locations.placement.log !== undefined && id < (this.#map?.nextReplica ?? 0)
  }

  /**
   * Checks whether replicas that the map omits were removed from their groups: local ones, and
   * those whose term a local one waits for. The query goes to all nodes, because this node may not
   * know the groups' current members.
   */
  #sendRemovalQueries(): void {
    const queries: RemovalQuery[] = []
    for (const replica of this.#nodeReplicas.logs()) {
      for (const id of [replica.id, ...replica.raft.awaitedMembers]) {
        if (!this.#mayBeRemoved(replica, id) || queries.length === REMOVALS_PER_FRAME_MAX) continue
        queries.push({ group: replica.group, replica: id })
      }
    }
    if (queries.length === 0) return
    const frame = REMOVAL_QUERIES.encode(queries)
    for (const { id } of this.#map?.nodes ?? []) {
      if (id !== this.#deps.self) this.#deps.send(id, frame)
    }
  }

  /**
   * Tells `peer` which of its replicas are no longer members. Uses the applied configuration, which
   * is committed but may be outdated.
   */
  onRemovalQueries(peer: NodeId, queries: readonly RemovalQuery[]): void {
    const confirmations: RemovalReply[] = []
    for (const { group, replica } of queries) {
      const { id = 0, states, damage } = this.#nodeReplicas.getLog(group) ?? {}
      if (states === undefined || states.applied.index === 0 || damage !== undefined) continue
      // A released log may have ended, and a split may have given its id to a new one.
      if (states.release !== undefined) continue
      if (this.#map === undefined || !mayConfirmRemoval(id, { group, replica }, this.#map)) continue
      const { members } = decodeConfiguration(states.host.configuration)
      if (members.some((member) => member.replica === replica)) continue
      confirmations.push({ group, replica, ...states.applied })
    }
    if (confirmations.length > 0) this.#deps.send(peer, REMOVAL_REPLIES.encode(confirmations))
  }

  /** Handles a peer's report of a committed configuration that lacks the replica. */
  onRemovalConfirmed({ group, replica: id, ...confirmedAt }: RemovalReply): void {
    const replica = this.#nodeReplicas.getLog(group)
    if (replica === undefined || !this.#mayBeRemoved(replica, id)) return
    const { configuration, configurationIndex: index } = replica.raft
    const known = { configuration, index, term: replica.raft.term(index) ?? 0 }
    if (!mayRemoveReplica(id, known, confirmedAt)) {
      probe('local-replicas: ignores a removal based on an older configuration')
      return
    }
    if (id !== replica.id) return replica.raft.step({ type: 'member-removed', replica: id })
    this.#confirmedRemovals.add(replica)
    this.#removeUnlessNeeded(replica)
  }

  #removeUnlessNeeded(log: LogReplica): void {
    if (this.awaitsAdoption(log)) return
    this.#deps.services.incoming.restartWaitingFor(log.states.groups)
    this.#remove(log)
  }

  awaitsAdoption(log: LogReplica): boolean {
    const { release, epoch } = log.states
    const target = release && this.#nodeReplicas.getLog(release.target)
    const isIntact =
      target !== undefined && target.damage === undefined && target.states.applied.index > 0
    const hasDecided =
      isIntact &&
      (target.states.epoch > epoch ||
        (target.states.epoch === epoch && target.states.layout?.refused.includes(log.group)))
    return isIntact && !hasDecided
  }

  /**
   * Records the removal in the log before deleting the state, so that a crash in between cannot
   * look like data loss.
   */
  #remove(replica: LogReplica): void {
    const { log, nodeReplicas, cache, incoming } = this.#deps.services
    const { group, id } = replica
    if (replica.installing || replica.isDormant || !incoming.forget(group)) return
    const { groups } = replica.states
    // A snapshot that is to replace the partitions has already claimed them.
    const arriving = incoming.groups
    if (groups.some((one) => arriving.has(one))) return
    probe('local-replicas: removes a replica')
    nodeReplicas.observer?.onEvent(replica, this.#isMerged(replica) ? 'merge' : 'leave')
    for (const one of groups) cache.abandon(one)
    this.#close(replica, 'the replica was removed from its partition')
    log.tombstone(group, id + 1)
    this.#run(this.#release(group, groups))
  }

  /** Opens a replica again, after its state or its log was repaired. */
  #reopen(replica: LogReplica): void {
    probe('local-replicas: reopens a repaired replica')
    this.#close(replica, 'the replica was repaired')
    this.#run(this.#release(replica.group, []))
  }

  #close(replica: LogReplica, reason: string): void {
    this.#mayHaveOrphans ||= replica.damage !== undefined
    this.#nodeReplicas.close(replica, reason)
    this.settle()
  }

  /**
   * Syncs the log of a stopped replica and deletes the states of `dropped`. Then opens the replica
   * that this node should have of `group`, if any.
   */
  *#release(group: GroupId, dropped: readonly GroupId[]): Coroutine {
    const { log, damaged } = this.#deps
    this.#closing.add(group)
    yield* awaitDisk((done) => log.commit(done))
    if (dropped.length > 0) yield* this.#drop(dropped)
    this.#closing.delete(group)
    damaged.unmark(group)
    this.#openMore()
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
