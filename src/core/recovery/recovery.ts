import { assert } from '../../base/platform/assert.ts'
import { type Coroutine, spawn, suspend } from '../../base/platform/coroutine.ts'
import { awaitDisk, type Disk } from '../../base/platform/disk.ts'
import { errorMessage, isError } from '../../base/platform/errors.ts'
import type { Random } from '../../base/platform/random.ts'
import type { StateWrite } from '../../base/platform/state-store.ts'
import { POLICY, policyOf } from '../../base/protocol/access/policy.ts'
import { successorCounter } from '../../base/protocol/backup/successor-counter.ts'
import type { ClusterMap, NodeRecord } from '../../base/protocol/cluster/map.ts'
import { dateOf } from '../../base/protocol/history/dates.ts'
import {
  type ClusterId,
  type GroupId,
  groupName,
  hex,
  type NodeId,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../base/protocol/ids.ts'
import { verifyState } from '../integrity/state-verifier.ts'
import {
  type Identity,
  markClusterVersion,
  saveIdentity,
  saveMap
} from '../mesh/identity/identity.ts'
import { initialPlacement } from '../placement/target.ts'
import { encodeConfiguration } from '../raft/codec.ts'
import type { Index, Term } from '../raft/types.ts'
import { INITIAL_POSITION, openState } from '../replication/stored-states.ts'
import { FaultGuard } from '../runtime/fault-guard.ts'
import { LOG_END_KEY, recordWrite } from '../runtime/node-records.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import type { StateLimits } from '../state/state-limits.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { openLog } from '../storage/log/log.ts'
import type { WriteBackCache } from '../storage/write-back-cache.ts'
import { type ResolutionCounts, resolveAll } from '../two-phase-commit/recovery.ts'
import { type AbsentNode, absentNodes } from './absent-nodes.ts'
import { LogReplay } from './log-replay.ts'
import {
  continuesInLog,
  copyRows,
  isBehind,
  openOtherSources,
  openSource,
  type RecoverySource,
  repairFrom,
  replicasOf,
  type StoredReplica,
  type SurvivingNode
} from './recovery-source.ts'
import { type DroppedKeys, dropDamagedRows } from './row-salvage.ts'
import { unifySeals } from './seals.ts'

/** The new cluster reuses the surviving node's store. */
interface RecoveryDeps extends SurvivingNode {
  /** The other surviving nodes. Of equally good replicas, that of the earlier node is taken. */
  readonly siblings?: readonly SurvivingNode[]
  /** An empty disk that receives the log, identity and map of the new cluster. */
  readonly target: Disk
  readonly random: Random
  /** The date in Unix ms. */
  readonly now: number
  /** The id of the new node, if it does not keep the key of the old one. */
  readonly nodeId?: NodeId | undefined
  readonly stateLimits?: Partial<StateLimits> | undefined
}

export interface RecoveredPartition {
  readonly partition: number
  /** Why the partition starts empty; undefined if its data was recovered. */
  readonly lost: string | undefined
  /** A consistency check had found that this replica differs from the others. */
  readonly differed: boolean
  /** Entries that the disks have for it could not be applied, so it may lack their writes. */
  readonly isOutdated: boolean
  /** Set if damaged rows had to be deleted. */
  readonly dropped?: DroppedKeys
  readonly keys: number
  /** The last entry known to be committed. */
  readonly committed: Index
  readonly applied: Index
  /** When the last applied entry was proposed, in Unix ms; 0 if there is none. */
  readonly time: number
}

export interface GivenDisk {
  readonly data: string
  readonly node: NodeId
  /** Whether the result has anything from it, which may be just the users and settings. */
  readonly isNeeded: boolean
  /** The partitions that were taken from it, or repaired with its rows. */
  readonly partitions: readonly number[]
}

export interface Recovery {
  readonly disks: readonly GivenDisk[]
  readonly absent: readonly AbsentNode[]
  readonly before: ClusterId
  readonly map: ClusterMap
  readonly partitions: readonly RecoveredPartition[]
  readonly transactions: ResolutionCounts
}

const UNFLUSHED_BYTES_MAX = 32 * 1024 * 1024

const NO_REPLICA = 'this disk has no replica of the partition'
const NO_REPLICAS = 'these disks have no replica of the partition'
const NO_STATE = 'its replica on this disk had not received its state yet'
const STATE_TOO_OLD = 'its state on this disk is older than its log'

interface Survivor extends StoredReplica {
  readonly dropped: DroppedKeys | undefined
  readonly state: StateMachine
  readonly committed: Index
  /** Whether an unusable replica has later entries, or a damaged log had them. */
  readonly isBehind: boolean
  /** The names of the disks that it needs. */
  readonly origins: readonly string[]
}

/**
 * Builds a single-node cluster from the surviving disks of a cluster that has permanently lost its
 * majority. Calls `done` once the result is durable, or with UnusableData, LogCorrupt or DiskFault.
 * Throws StoreNewer.
 *
 * The whole log is applied, because an acknowledged write may come after the last entry that this
 * node knows to be committed.
 */
export function recoverCluster(deps: RecoveryDeps, done: (result: Recovery | Error) => void): void {
  const guard = new FaultGuard(done)
  const fatal = (fault: Error): void => {
    guard.run(() => {
      throw fault
    })
  }
  const guarded = ({ name, disk, store, valueDisk }: SurvivingNode): SurvivingNode => ({
    name,
    disk,
    store: guard.store(store),
    valueDisk: guard.disk(valueDisk)
  })
  const target = guard.disk(deps.target)
  const siblings = (deps.siblings ?? []).map(guarded)
  guard.run(() => {
    const recovery = new ClusterRecovery({ ...deps, ...guarded(deps), siblings, target }, fatal)
    spawn(recovery.run(), done)
  })
}

class ClusterRecovery {
  readonly #deps: RecoveryDeps
  readonly #identity: Identity
  readonly #cache: WriteBackCache
  readonly #sources: readonly RecoverySource[]
  #map: ClusterMap
  readonly #survivors = new Map<GroupId, Survivor>()
  readonly #empty = new Map<GroupId, StateMachine>()
  readonly #partitions: RecoveredPartition[] = []
  readonly #replicas: ReadonlyMap<GroupId, readonly StoredReplica[]>

  constructor(deps: RecoveryDeps, fatal: (fault: Error) => void) {
    const own = openSource(deps, fatal)
    this.#deps = deps
    this.#identity = own.identity
    this.#cache = own.cache
    this.#sources = [own, ...openOtherSources(own, deps.siblings ?? [], fatal)]
    this.#map = this.#sources.map(({ map }) => map).reduce((a, b) => (b.epoch > a.epoch ? b : a))
    this.#replicas = replicasOf(this.#map, this.#sources)
  }

  *run(): Coroutine<Recovery> {
    for (const { group } of this.#map.placements) {
      const lost = yield* this.#takeBestReplica(group)
      if (lost !== undefined) yield* this.#resetGroup(group, lost)
    }
    const replay = new LogReplay([...this.#survivors.values()])
    while (replay.step()) if (this.#cache.dirtyBytes > UNFLUSHED_BYTES_MAX) yield* this.#flush()
    return yield* this.#resolve(replay)
  }

  /** Returns the reason if no replica of the group is usable. */
  *#takeBestReplica(group: GroupId): Coroutine<string | undefined> {
    const replicas = this.#replicas.get(group) ?? []
    let reason = this.#sources.length === 1 ? NO_REPLICA : NO_REPLICAS
    // Damaged rows are dropped only if no replica can be made intact.
    for (const [i, stored] of [...replicas, ...replicas].entries()) {
      const mayDrop = i >= replicas.length && group !== SYSTEM_GROUP
      const rows = stored.cache.flushedRows(group)
      // Without its position in the log, or the entries after it, a state is kept as it was
      // flushed.
      const replica =
        mayDrop && !continuesInLog(stored)
          ? { ...stored, log: undefined, layout: undefined }
          : stored
      const dropped = mayDrop ? yield* dropDamagedRows(rows) : undefined
      if (i >= replicas.length && dropped === undefined) continue
      if (dropped !== undefined) replica.cache.revert([group])
      const others = replicas.filter(({ cache }) => cache !== replica.cache)
      let state = yield* this.#open(replica)
      const donors = typeof state === 'string' ? yield* repairFrom(replica, others) : undefined
      if (donors !== undefined) state = yield* this.#open(replica)
      if (typeof state === 'string') {
        reason = state
        continue
      }
      if (replica.cache !== this.#cache) state = yield* this.#copy(replica)
      this.#survivors.set(group, {
        ...replica,
        cache: this.#cache,
        state,
        dropped,
        committed: Math.max(1, state.applied.index),
        isBehind: isBehind(replica, replicas),
        origins: [replica, ...(donors ?? [])].map(({ name }) => name)
      })
      return undefined
    }
    return reason
  }

  /** Copies the replica of another node into the new store. */
  *#copy(replica: StoredReplica): Coroutine<StateMachine> {
    const cache = this.#cache
    yield* copyRows(replica, cache)
    const state = yield* this.#open({ ...replica, cache })
    if (typeof state !== 'string') return state
    throw new UnusableData(`cannot copy ${groupName(replica.group)}: ${state}`)
  }

  /** Returns the reason if the replica is unusable. A read error aborts the whole recovery. */
  *#open({ group, log, cache }: StoredReplica): Coroutine<StateMachine | string> {
    const state =
      (yield* verifyState(cache, group)) ?? (yield* openState({ ...this.#deps, cache }, group))
    if (state instanceof StateDamaged) return `its state on this disk is damaged (${state.reason})`
    const { index } = state.applied
    const from = log?.start.snapshot.index ?? 0
    const position = typeof state.role === 'object' ? state.role.applied.index : index
    if (index === 0 && from === 0) return NO_STATE
    if (index === 0 && from === INITIAL_POSITION.index) return state
    return state.role !== 'guest' && position < from ? STATE_TOO_OLD : state
  }

  *#resetGroup(group: GroupId, lost: string): Coroutine {
    const cache = this.#cache
    if (cache.isStored(group)) yield* awaitDisk((done) => cache.drop([group], done))
    const state = yield* openState({ ...this.#deps, cache }, group)
    if (isError(state)) throw state
    this.#empty.set(group, state)
    this.#addResult(group, { lost, isOutdated: false, keys: 0, committed: 0, applied: 0, time: 0 })
  }

  #addResult(group: GroupId, result: Omit<RecoveredPartition, 'partition' | 'differed'>): void {
    if (group === SYSTEM_GROUP) return
    const { differed = false, dropped } = this.#survivors.get(group) ?? {}
    const partition = partitionOfGroup(group)
    this.#partitions.push({ partition, differed, ...(dropped && { dropped }), ...result })
  }

  *#resolve(replay: LogReplay): Coroutine<Recovery> {
    for (const [group, survivor] of this.#survivors) {
      const { state, committed } = survivor
      // The keys of a chunked write must be counted.
      state.completeChunks()
      const { keyCount: keys, time, applied } = state
      const isOutdated = survivor.isBehind || replay.outdated.has(group)
      this.#addResult(group, {
        lost: undefined,
        isOutdated,
        keys,
        committed,
        applied: applied.index,
        time
      })
    }
    const counts = resolveAll(replay.states, replay.decisions)
    const transactions = { ...counts, incomplete: counts.incomplete + replay.skippedTransactions }
    const known = this.#survivors.get(SYSTEM_GROUP)?.state.clusterMap()
    if (known !== undefined && known.epoch > this.#map.epoch) this.#map = known
    const before = this.#identity.clusterId
    const node = this.#newNode()
    // The new map gets the highest version seen and a purely random cluster id. Without a timestamp
    // in its id, the cluster is never mistaken for a newer duplicate of another; see `isYounger`.
    const clusterVersion = Math.max(this.#map.clusterVersion, replay.clusterVersion)
    const latest = { ...this.#map, clusterVersion }
    const map = singleNodeMap(latest, node, hex(this.#deps.random.bytes(16)))
    this.#partitions.sort((a, b) => a.partition - b.partition)
    yield* this.#restart(map, node)
    return { ...this.#describeDisks(), before, map, partitions: this.#partitions, transactions }
  }

  #describeDisks(): Pick<Recovery, 'disks' | 'absent'> {
    const disks = this.#sources.map(({ name, identity }, i): GivenDisk => {
      const groups = [...this.#survivors.values()]
        .filter(({ origins }) => origins.includes(name))
        .map(({ group }) => group)
      const partitions = groups.filter((group) => group !== SYSTEM_GROUP).map(partitionOfGroup)
      const isNeeded = i === 0 || groups.length > 0
      return { data: name, node: identity.nodeId, isNeeded, partitions }
    })
    const results = this.#partitions.map(({ partition, lost, differed, isOutdated, dropped }) => {
      return { partition, isIntact: lost === undefined && !dropped && !differed && !isOutdated }
    })
    const given = disks.map(({ node }) => node)
    return { disks, absent: absentNodes(this.#map, given, results) }
  }

  /** Returns this node's record with a new store id, so that copies of the old disk are refused. */
  #newNode(): NodeRecord {
    const id = this.#deps.nodeId ?? this.#identity.nodeId
    const known = this.#map.nodes.find((node) => node.id === this.#identity.nodeId)
    const { addresses = [], http = '', zone = '' } = known ?? {}
    const storeId = hex(this.#deps.random.bytes(16))
    return { id, storeId, addresses, http, zone, state: 'up' }
  }

  #startPosition(): { readonly index: Index; readonly term: Term } {
    let [index, term] = [0, 0]
    for (const { state } of this.#survivors.values()) {
      index = Math.max(index, state.counter, state.applied.index)
    }
    for (const { start } of this.#sources.flatMap(({ log }) => log.groups())) {
      index = Math.max(index, start.lastIndex)
      term = Math.max(term, start.hardState.term)
    }
    for (const { state } of this.#survivors.values()) term = Math.max(term, state.applied.term)
    const { now } = this.#deps
    // The lost nodes may have gone on counting since these disks were last written.
    const latest = Math.max(0, ...Array.from(this.#survivors.values(), ({ state }) => state.time))
    const time = latest === 0 ? now : dateOf(this.#map, latest)
    try {
      return { index: successorCounter({ counter: index, time }, now), term: term + 1 }
    } catch (error) {
      throw new UnusableData(`cannot recover the cluster: ${errorMessage(error)}`)
    }
  }

  /**
   * Writes the new cluster to disk. The log comes before the state, because a state without a log
   * looks like data loss.
   */
  *#restart(map: ClusterMap, { id: nodeId, storeId }: NodeRecord): Coroutine {
    const { target } = this.#deps
    const log = openLog(target)
    const start = this.#startPosition()
    const survivors = Array.from(this.#survivors.values(), ({ state }) => state)
    unifySeals([...survivors, ...this.#empty.values()], start.index)
    for (const { group, members } of map.placements) {
      const state = this.#survivors.get(group)?.state ?? this.#empty.get(group)
      const [member] = members
      assert(state !== undefined && member !== undefined, `group ${group} was not opened`)
      const configuration = encodeConfiguration({ members })
      const system = group === SYSTEM_GROUP ? { map } : {}
      state.restart({ applied: start, counter: start.index, configuration, ...system })
      const snapshot = { ...start, configuration: { members } }
      log.create(group, member.replica, snapshot, { term: start.term, vote: 0 })
    }
    const { clusterId } = map
    const identity = { nodeId, storeId, clusterId, bootCount: 0, logBorn: true, damaged: [] }
    yield* awaitDisk((done) => log.commit(done))
    yield* this.#flush([recordWrite(LOG_END_KEY, [log.durableSequence])])
    saveMap(target, map)
    saveIdentity(target, identity)
    markClusterVersion(target, map)
    yield* suspend((done) => log.close(done))
    for (const { cache } of this.#sources) yield* suspend((done) => cache.close(done))
  }

  #flush(records: readonly StateWrite[] = []): Coroutine {
    for (const { state } of this.#survivors.values()) state.prepareFlush()
    for (const state of this.#empty.values()) state.prepareFlush()
    return awaitDisk((done) => this.#cache.flush(done, records))
  }
}

function singleNodeMap(before: ClusterMap, node: NodeRecord, clusterId: ClusterId): ClusterMap {
  const { settings, epoch } = before
  const { placements, nextReplica } = initialPlacement([node], settings, before.nextReplica)
  const replicas = { firstReplicas: nextReplica - 1, nextReplica }
  const { destinations: _, ...kept } = withoutAdmissions(before)
  return { ...kept, clusterId, epoch: epoch + 1, nodes: [node], placements, ...replicas }
}

/** The new map forgets which nodes were removed, so their old admissions must not let them in. */
function withoutAdmissions(map: ClusterMap): ClusterMap {
  const policy = policyOf(map)
  if (policy.admitted === undefined) return map
  return { ...map, policy: POLICY.encode({ ...policy, admitted: [] }) }
}
