import { assert } from '../../../../base/platform/assert.ts'
import type { Disk, DiskFault } from '../../../../base/platform/disk.ts'
import type { Random } from '../../../../base/platform/random.ts'
import type { StateWrite } from '../../../../base/platform/state-store.ts'
import type { ClusterMap, NodeRecord } from '../../../../base/protocol/cluster-map.ts'
import {
  type ClusterId,
  type GroupId,
  groupName,
  hex,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX, NUMBERS_PER_CLUSTER } from '../../../../base/protocol/limits.ts'
import { initialPlacement } from '../../../placement/target.ts'
import { encodeConfiguration } from '../../../raft/codec.ts'
import type { Index, Term } from '../../../raft/types.ts'
import { StateDamaged } from '../../../state/damage.ts'
import type { StateLimits, StateMachine } from '../../../state/state-machine.ts'
import type { WriteBackCache } from '../../../storage/cache/write-back-cache.ts'
import { openLog } from '../../../storage/log/log.ts'
import { type ResolutionCounts, resolveAll } from '../../../two-phase-commit/recovery.ts'
import { FaultGuard } from '../../fault-guard.ts'
import {
  type Identity,
  markClusterVersion,
  saveIdentity,
  saveMap,
  UnusableData
} from '../identity/identity.ts'
import { verifyState } from '../integrity/state-verifier.ts'
import { incarnationKey, LOG_END_KEY, recordWrite } from '../records/node-records.ts'
import { INITIAL_POSITION, openState } from '../replicas/stored-states.ts'
import { LogReplay } from './log-replay.ts'
import {
  copyRows,
  openSource,
  type RecoverySource,
  replicasOf,
  type StoredReplica,
  type SurvivingNode
} from './recovery-source.ts'

/** The new cluster reuses the surviving node's store. */
interface RecoveryDeps extends SurvivingNode {
  /** The other nodes of the same cluster that `--processes` ran on this machine. */
  readonly siblings?: readonly SurvivingNode[]
  /** An empty disk that receives the log, identity and map of the new cluster. */
  readonly target: Disk
  readonly random: Random
  readonly stateLimits?: Partial<StateLimits> | undefined
}

export interface RecoveredPartition {
  readonly partition: number
  /** Why the partition starts empty; undefined if its data was recovered. */
  readonly lost: string | undefined
  /** A consistency check had found that this replica differs from the others. */
  readonly differed: boolean
  /** Its log could not be applied, so it may lack the writes since its last flush. */
  readonly isOutdated: boolean
  readonly keys: number
  /** The last entry known to be committed. */
  readonly committed: Index
  readonly applied: Index
  /** When the last applied entry was proposed, in Unix ms; 0 if there is none. */
  readonly time: number
}

export interface Recovery {
  readonly before: ClusterId
  readonly map: ClusterMap
  readonly partitions: readonly RecoveredPartition[]
  readonly transactions: ResolutionCounts
}

const UNFLUSHED_BYTES_MAX = 32 * 1024 * 1024

const NO_REPLICA = 'this disk has no replica of the partition'
const NO_STATE = 'its replica on this disk had not received its state yet'
const STATE_TOO_OLD = 'its state on this disk is older than its log'

interface Survivor extends StoredReplica {
  readonly state: StateMachine
  readonly committed: Index
}

type Done = (result: Recovery | Error) => void

/**
 * Builds a single-node cluster from one machine of a cluster that has permanently lost its
 * majority. Calls `done` once the result is durable, or with UnusableData, LogCorrupt or DiskFault.
 * Throws StoreNewer.
 *
 * The whole log is applied, because an acknowledged write may come after the last entry that this
 * node knows to be committed.
 */
export function recoverCluster(deps: RecoveryDeps, done: Done): void {
  const guard = new FaultGuard(done)
  const fatal = (fault: Error): void => {
    guard.run(() => {
      throw fault
    })
  }
  const guarded = ({ disk, store, valueDisk }: SurvivingNode): SurvivingNode => ({
    disk,
    store: guard.store(store),
    valueDisk: guard.disk(valueDisk)
  })
  const target = guard.disk(deps.target)
  const siblings = (deps.siblings ?? []).map(guarded)
  guard.run(() =>
    new ClusterRecovery({ ...deps, ...guarded(deps), siblings, target }, fatal).run(done)
  )
}

class ClusterRecovery {
  readonly #deps: RecoveryDeps
  readonly #fatal: (fault: Error) => void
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
    this.#fatal = fatal
    this.#identity = own.identity
    this.#cache = own.cache
    this.#sources = [own, ...(deps.siblings ?? []).map((node) => openSource(node, fatal))]
    this.#map = this.#sources.map(({ map }) => map).reduce((a, b) => (b.epoch > a.epoch ? b : a))
    this.#replicas = replicasOf(this.#map, this.#sources)
  }

  run(done: Done): void {
    const groups = this.#map.placements.map(({ group }) => group)
    this.#cache.storedGroups((fault, stored) => {
      if (fault !== undefined) this.#fatal(fault)
      else this.#openAll(groups, new Set(stored), () => this.#replay(done))
    })
  }

  #openAll(groups: readonly GroupId[], stored: ReadonlySet<GroupId>, done: () => void): void {
    const [group, ...rest] = groups
    if (group === undefined) {
      done()
      return
    }
    const next = (): void => this.#openAll(rest, stored, done)
    const tryEach = ([replica, ...others]: readonly StoredReplica[], reason: string): void => {
      if (replica === undefined) this.#resetGroup(group, reason, stored.has(group), next)
      else this.#adopt(replica, (problem) => tryEach(others, problem), next)
    }
    tryEach(this.#replicas.get(group) ?? [], NO_REPLICA)
  }

  /**
   * Recovers the group from `replica`, or calls `onLost` if it is unusable. A replica from another
   * node of this machine is first copied into the new store.
   */
  #adopt(replica: StoredReplica, onLost: (reason: string) => void, done: () => void): void {
    const cache = this.#cache
    const onBadCopy = (reason: string): void =>
      this.#fatal(new UnusableData(`cannot copy ${groupName(replica.group)}: ${reason}`))
    this.#open(replica, onLost, (state) => {
      if (replica.cache === cache) {
        this.#survivors.set(replica.group, {
          ...replica,
          state,
          committed: Math.max(1, state.applied.index)
        })
        done()
        return
      }
      copyRows(replica, cache, (fault) => {
        if (fault === undefined) this.#adopt({ ...replica, cache }, onBadCopy, done)
        else this.#fatal(fault)
      })
    })
  }

  #open(
    { group, log, cache }: StoredReplica,
    onLost: (reason: string) => void,
    done: (state: StateMachine) => void
  ): void {
    // If the state is damaged, only this group is lost. A read error aborts the whole recovery.
    const onFault = (fault: Error): void => {
      if (fault instanceof StateDamaged)
        onLost(`its state on this disk is damaged (${fault.reason})`)
      else this.#fatal(fault)
    }
    const onOpened = (state: StateMachine): void => {
      const { index } = state.applied
      const from = log?.start.snapshot.index ?? 0
      const position = typeof state.role === 'object' ? state.role.applied.index : index
      if (index === 0 && from === 0) onLost(NO_STATE)
      else if (index === 0 && from === INITIAL_POSITION.index) done(state)
      else if (state.role !== 'guest' && position < from) onLost(STATE_TOO_OLD)
      else done(state)
    }
    const deps = { cache, fatal: onFault }
    verifyState(deps, group, (damage) =>
      damage === undefined ? this.#openState(group, onOpened, deps) : onFault(damage)
    )
  }

  #openState(
    group: GroupId,
    onOpened: (state: StateMachine) => void,
    deps = { cache: this.#cache, fatal: this.#fatal }
  ): void {
    const { stateLimits } = this.#deps
    openState({ ...deps, stateLimits, isClosed: () => false }, group, onOpened)
  }

  #resetGroup(group: GroupId, reason: string, isStored: boolean, done: () => void): void {
    const open = (): void => {
      this.#openState(group, (state) => {
        this.#empty.set(group, state)
        this.#addResult(group, {
          lost: reason,
          isOutdated: false,
          keys: 0,
          committed: 0,
          applied: 0,
          time: 0
        })
        done()
      })
    }
    if (!isStored) open()
    else this.#cache.drop([group], (fault) => (fault === undefined ? open() : this.#fatal(fault)))
  }

  #addResult(group: GroupId, result: Omit<RecoveredPartition, 'partition' | 'differed'>): void {
    if (group === SYSTEM_GROUP) return
    const differed = this.#survivors.get(group)?.differed ?? false
    this.#partitions.push({ partition: partitionOfGroup(group), differed, ...result })
  }

  #replay(done: Done): void {
    const replay = new LogReplay([...this.#survivors.values()])
    const next = (): void => {
      while (this.#cache.dirtyBytes <= UNFLUSHED_BYTES_MAX) {
        if (!replay.step()) return this.#resolve(replay, done)
      }
      this.#flush(next)
    }
    next()
  }

  #resolve(replay: LogReplay, done: Done): void {
    for (const [group, { state, committed }] of this.#survivors) {
      // The keys of a chunked write must be counted.
      state.completeChunks()
      const { keyCount: keys, time, applied } = state
      const isOutdated = replay.outdated.has(group)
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
    this.#restart(map, node, () =>
      done({ before, map, partitions: this.#partitions, transactions })
    )
  }

  /** Returns this node's record with a new store id, so that copies of the old disk are refused. */
  #newNode(): NodeRecord {
    const { nodeId: id } = this.#identity
    const known = this.#map.nodes.find((node) => node.id === id)
    const { addresses = [], http = '', zone = '' } = known ?? {}
    const storeId = hex(this.#deps.random.bytes(16))
    return { id, storeId, addresses, http, zone, state: 'up' }
  }

  #startPosition(): { readonly index: Index; readonly term: Term } {
    let [index, term] = [0, 0]
    for (const { state } of this.#survivors.values()) {
      index = Math.max(index, state.counter, state.applied.index)
    }
    for (const { start } of this.#sources.flatMap(({ logs }) => [...logs.values()])) {
      index = Math.max(index, start.lastIndex)
      term = Math.max(term, start.hardState.term)
    }
    for (const { state } of this.#survivors.values()) term = Math.max(term, state.applied.term)
    const next = (Math.floor(index / NUMBERS_PER_CLUSTER) + 1) * NUMBERS_PER_CLUSTER
    if (next >= LOG_NUMBER_MAX) {
      throw new UnusableData(
        'cannot recover the cluster again: earlier recoveries have used up its revision numbers'
      )
    }
    return { index: next, term: term + 1 }
  }

  /**
   * Writes the new cluster to disk. The log comes before the state, because a state without a log
   * looks like data loss.
   */
  #restart(map: ClusterMap, { id: nodeId, storeId }: NodeRecord, done: () => void): void {
    const { target } = this.#deps
    const log = openLog(target)
    const start = this.#startPosition()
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
    const onFlushed = (): void => {
      saveMap(target, map)
      saveIdentity(target, identity)
      markClusterVersion(target, map)
      log.close(() => closeAll(this.#sources, done))
    }
    log.commit((fault) => {
      if (fault === undefined) this.#flush(onFlushed, this.#nodeRecords(log.durableSequence))
      else this.#fatal(fault)
    })
  }

  /**
   * The writes that store the end of the new log and delete the old members' rollback-detection
   * records.
   */
  #nodeRecords(logEnd: number): readonly StateWrite[] {
    const incarnations = this.#map.nodes.map(({ storeId }) => ({
      key: incarnationKey(storeId),
      value: undefined
    }))
    return [recordWrite(LOG_END_KEY, [logEnd]), ...incarnations]
  }

  #flush(done: () => void, records: readonly StateWrite[] = []): void {
    for (const { state } of this.#survivors.values()) state.prepareFlush()
    for (const state of this.#empty.values()) state.prepareFlush()
    const onWritten = (fault: DiskFault | undefined): void => {
      if (fault === undefined) done()
      else this.#fatal(fault)
    }
    this.#cache.flush(onWritten, records)
  }
}

function closeAll([source, ...rest]: readonly RecoverySource[], done: () => void): void {
  if (source === undefined) done()
  else source.cache.close(() => closeAll(rest, done))
}

function singleNodeMap(before: ClusterMap, node: NodeRecord, clusterId: ClusterId): ClusterMap {
  const { settings, epoch } = before
  const { placements, nextReplica } = initialPlacement([node], settings, before.nextReplica)
  const replicas = { firstReplicas: nextReplica - 1, nextReplica }
  const { destinations: _, ...kept } = before
  return { ...kept, clusterId, epoch: epoch + 1, nodes: [node], placements, ...replicas }
}
