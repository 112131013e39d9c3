import { initialPlacement } from '../../placement/planner.ts'
import { assert } from '../../platform/assert.ts'
import type { Disk, DiskFault } from '../../platform/disk.ts'
import type { Random } from '../../platform/random.ts'
import type { StateStore, StateWrite } from '../../platform/state-store.ts'
import { Malformed } from '../../protocol/bytes.ts'
import type { ClusterMap, NodeRecord } from '../../protocol/cluster-map.ts'
import {
  type ClusterId,
  type GroupId,
  hex,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../protocol/limits.ts'
import { encodeConfiguration } from '../../raft/codec.ts'
import type { Entry, Index, Term } from '../../raft/types.ts'
import { isIntactRow } from '../../state/keys.ts'
import { clusterVersionIn } from '../../state/log-entry.ts'
import type { StateLimits, StateMachine } from '../../state/state-machine.ts'
import { openLog, type RecoveredGroup } from '../../storage/log.ts'
import { readOnlyDisk } from '../../storage/log-recovery.ts'
import { WriteBackCache } from '../../storage/write-back-cache.ts'
import { Decisions, type ResolutionCounts, resolveAll } from '../../two-phase-commit/recovery.ts'
import { FaultGuard } from '../fault-guard.ts'
import { NODE_LIMITS } from '../limits.ts'
import {
  type Identity,
  readBootstrapMap,
  readIdentity,
  readMap,
  saveIdentity,
  saveMap,
  UnusableData
} from './identity.ts'
import { incarnationKey, LOG_END_KEY, recordWrite } from './node-records.ts'
import {
  INITIAL_POSITION,
  initializeState,
  openState,
  termAt,
  verifyState
} from './open-replicas.ts'
import { openVerifiedLog } from './replica-services.ts'

/** What is left of a cluster, and where the new one begins. */
export interface RecoveryPorts {
  /** Log, identity and maps of the surviving node. Nothing of it is changed. */
  readonly disk: Disk
  /** A copy of its state: becomes the state of the new cluster. */
  readonly store: StateStore
  /** Takes log, identity and map of the new cluster. Requires: it is empty. */
  readonly target: Disk
  readonly random: Random
  readonly stateLimits?: Partial<StateLimits> | undefined
}

/** What the new cluster has of one partition. */
export interface RecoveredPartition {
  readonly partition: number
  /** Why it begins empty; undefined: it has what this disk had of it. */
  readonly lost: string | undefined
  /** It was found to differ from the other replicas. */
  readonly differed: boolean
  readonly keys: number
  /** The last entry that the disk knows to be committed. */
  readonly committed: Index
  /** The last entry that was applied. */
  readonly applied: Index
  /** When that was proposed, ms since 1970; 0: there is none. */
  readonly time: number
}

export interface Recovery {
  readonly before: ClusterId
  /** The map that the new cluster begins with. */
  readonly map: ClusterMap
  readonly partitions: readonly RecoveredPartition[]
  readonly transactions: ResolutionCounts
}

/**
 * The numbers of a new cluster begin at the next multiple of this: above all that the old one can
 * have given out after the last entry of the disk (revisions, tokens of locks, positions of
 * watches, indexes of the log).
 */
export const NUMBERS_PER_CLUSTER: number = 2 ** 40

/** What is written and not flushed yet. */
const UNFLUSHED_BYTES_MAX = 32 * 1024 * 1024
const READ_BYTES = 1024 * 1024

const NO_REPLICA = 'this disk has no replica of it'
const NO_STATE = 'its replica on this disk had not received its state yet'
const STATE_TOO_OLD = 'its state on this disk is older than its log'

/** A group of which the disk has a state. */
interface Survivor {
  readonly state: StateMachine
  readonly start: RecoveredGroup['start']
  /** The last entry that the disk knows to be committed. */
  readonly committed: Index
}

type Done = (result: Recovery | Error) => void

/**
 * Makes a cluster of one node from the data of one that lost its majority for good. `done` when all
 * of it is durable, or with what makes that impossible: UnusableData, LogCorrupt or DiskFault.
 * Throws StoreNewer.
 *
 * The whole log of the disk is applied: a write that was acknowledged by a majority with this node
 * may stand behind the last entry that it knows to be committed.
 */
export function recoverCluster(ports: RecoveryPorts, done: Done): void {
  const guard = new FaultGuard(done)
  const fatal = (fault: Error): void => {
    guard.run(() => {
      throw fault
    })
  }
  const store = guard.store(ports.store)
  const target = guard.disk(ports.target)
  guard.run(() => new ClusterRecovery({ ...ports, store, target }, fatal).run(done))
}

class ClusterRecovery {
  readonly #ports: RecoveryPorts
  readonly #fatal: (fault: Error) => void
  readonly #identity: Identity
  readonly #cache: WriteBackCache
  readonly #logs: ReadonlyMap<GroupId, RecoveredGroup>
  #map: ClusterMap
  readonly #survivors = new Map<GroupId, Survivor>()
  /** States of the others: they begin empty. */
  readonly #empty = new Map<GroupId, StateMachine>()
  readonly #partitions: RecoveredPartition[] = []
  readonly #decisions = new Decisions()
  /** As the logs prove it: the map on this disk may be from before an upgrade. */
  #clusterVersion = 1

  constructor(ports: RecoveryPorts, fatal: (fault: Error) => void) {
    const { disk, store } = ports
    this.#ports = ports
    this.#fatal = fatal
    this.#identity = readMemberIdentity(disk)
    const map = readMap(disk)
    if (map === undefined) throw new UnusableData('the cluster map is gone')
    this.#map = map
    const log = openVerifiedLog(
      { disk: readOnlyDisk(disk), store, limits: NODE_LIMITS },
      this.#identity
    )
    this.#logs = new Map(log.groups().map((known) => [known.group, known]))
    this.#cache = new WriteBackCache(store, { onFault: fatal, isIntact: isIntactRow })
  }

  run(done: Done): void {
    const groups = this.#map.placements.map(({ group }) => group)
    this.#cache.storedGroups((fault, stored) => {
      if (fault !== undefined) this.#fatal(fault)
      else this.#openAll(groups, new Set(stored), () => this.#collectDecisions(done))
    })
  }

  #openAll(groups: readonly GroupId[], stored: ReadonlySet<GroupId>, done: () => void): void {
    const [group, ...rest] = groups
    if (group === undefined) {
      done()
      return
    }
    const next = (): void => this.#openAll(rest, stored, done)
    const known = this.#logs.get(group)
    const onLost = (reason: string): void =>
      this.#resetGroup(group, reason, stored.has(group), next)
    if (known === undefined || known.replica === 0) onLost(NO_REPLICA)
    else this.#open(known, onLost, next)
  }

  #open(
    { group, start }: RecoveredGroup,
    onLost: (reason: string) => void,
    done: () => void
  ): void {
    // A state that is not what was written is lost; a disk that cannot be read ends all of it.
    const onFault = (fault: Error): void => {
      if (fault instanceof UnusableData) onLost(reasonOf(fault))
      else this.#fatal(fault)
    }
    const onOpened = (state: StateMachine): void => {
      const { index } = state.applied
      if (index === 0 && start.snapshot.index === 0) onLost(NO_STATE)
      else if (index === 0 && start.snapshot.index === INITIAL_POSITION.index) {
        initializeState({ bootstrapMap: () => this.#bootstrapMap() }, group, state, start.snapshot)
        this.#survivors.set(group, { state, start, committed: INITIAL_POSITION.index })
        done()
      } else if (index < start.snapshot.index) onLost(STATE_TOO_OLD)
      else {
        this.#survivors.set(group, { state, start, committed: index })
        done()
      }
    }
    verifyState(this.#cache, group, () => this.#openState(group, onOpened, onFault), onFault)
  }

  #openState(group: GroupId, onOpened: (state: StateMachine) => void, fatal = this.#fatal): void {
    const { stateLimits } = this.#ports
    openState({ cache: this.#cache, stateLimits, fatal, isClosed: () => false }, group, onOpened)
  }

  #bootstrapMap(): ClusterMap {
    const map = readBootstrapMap(this.#ports.disk)
    if (map === undefined) throw new UnusableData('the founding map is gone')
    return map
  }

  /** The group begins empty. */
  #resetGroup(group: GroupId, reason: string, isStored: boolean, done: () => void): void {
    const open = (): void => {
      this.#openState(group, (state) => {
        this.#empty.set(group, state)
        this.#addResult(group, { lost: reason, keys: 0, committed: 0, applied: 0, time: 0 })
        done()
      })
    }
    if (!isStored) open()
    else this.#cache.drop(group, (fault) => (fault === undefined ? open() : this.#fatal(fault)))
  }

  #addResult(group: GroupId, result: Omit<RecoveredPartition, 'partition' | 'differed'>): void {
    if (group === SYSTEM_GROUP) return
    const differed = result.lost === undefined && this.#identity.damaged.includes(group)
    this.#partitions.push({ partition: partitionOfGroup(group), differed, ...result })
  }

  /** All logs are looked through before any is applied: one may disprove the end of another. */
  #collectDecisions(done: Done): void {
    for (const { start, committed } of this.#survivors.values()) {
      for (const { index, kind, data } of entriesAfter(start, start.snapshot.index)) {
        if (kind !== 'command') continue
        this.#decisions.add(data, index <= committed)
        this.#clusterVersion = Math.max(this.#clusterVersion, clusterVersionIn(data))
      }
    }
    this.#apply([...this.#survivors], () => this.#resolve(done))
  }

  #apply(groups: (readonly [GroupId, Survivor])[], done: () => void): void {
    for (let next = groups.shift(); next !== undefined; next = groups.shift()) {
      const [group, { state, start, committed }] = next
      // A snapshot whose mark had not reached the log: what stands there is of before.
      if (termAt(start, committed) === state.applied.term) this.#applyLog(group, state, start)
      const { keyCount: keys, time, applied } = state
      this.#addResult(group, { lost: undefined, keys, committed, applied: applied.index, time })
      if (this.#cache.dirtyBytes > UNFLUSHED_BYTES_MAX) {
        this.#flush(() => this.#apply(groups, done))
        return
      }
    }
    done()
  }

  #applyLog(group: GroupId, state: StateMachine, start: Survivor['start']): void {
    const states = this.#states()
    for (const { index, term, kind, data } of entriesAfter(start, state.applied.index)) {
      try {
        if (kind !== 'command') state.skip(index, term)
        else if (this.#decisions.contradicts(data, state, states)) return
        else state.apply(index, term, data)
      } catch (cause) {
        if (!(cause instanceof Malformed)) throw cause
        const message = `entry ${index} of group ${group} cannot be read (${cause.message})`
        throw new UnusableData(message, { cause })
      }
    }
  }

  #states(): ReadonlyMap<GroupId, StateMachine> {
    return new Map([...this.#survivors].map(([group, { state }]) => [group, state]))
  }

  #resolve(done: Done): void {
    const transactions = resolveAll(this.#states(), this.#decisions)
    const known = this.#survivors.get(SYSTEM_GROUP)?.state.clusterMap()
    if (known !== undefined && known.epoch > this.#map.epoch) this.#map = known
    const before = this.#identity.clusterId
    const node = this.#newNode()
    // Without a time in it: members of the old cluster give way to this one, see `isYounger`.
    const clusterVersion = Math.max(this.#map.clusterVersion, this.#clusterVersion)
    const latest = { ...this.#map, clusterVersion }
    const map = singleNodeMap(latest, node, hex(this.#ports.random.bytes(16)))
    this.#partitions.sort((a, b) => a.partition - b.partition)
    this.#restart(map, node, () =>
      done({ before, map, partitions: this.#partitions, transactions })
    )
  }

  /** The same node on another disk: copies of the old one are none of it. */
  #newNode(): NodeRecord {
    const { nodeId: id } = this.#identity
    const known = this.#map.nodes.find((node) => node.id === id)
    const { addresses = [], http = '', zone = '' } = known ?? {}
    const storeId = hex(this.#ports.random.bytes(16))
    return { id, storeId, addresses, http, zone, state: 'up' }
  }

  /** Where all groups begin. */
  #startPosition(): { readonly index: Index; readonly term: Term } {
    let [index, term] = [0, 0]
    for (const { state } of this.#survivors.values()) {
      index = Math.max(index, state.counter, state.applied.index)
    }
    for (const { start } of this.#logs.values()) {
      index = Math.max(index, start.lastIndex)
      term = Math.max(term, start.hardState.term)
    }
    const next = (Math.floor(index / NUMBERS_PER_CLUSTER) + 1) * NUMBERS_PER_CLUSTER
    if (next >= LOG_NUMBER_MAX) {
      throw new UnusableData('it was recovered so often that no numbers are left for a new cluster')
    }
    return { index: next, term: term + 1 }
  }

  /** The log first: a state without a log would look like a lost log. */
  #restart(map: ClusterMap, { id: nodeId, storeId }: NodeRecord, done: () => void): void {
    const { target } = this.#ports
    const log = openLog(target)
    const start = this.#startPosition()
    for (const { group, members } of map.placements) {
      const state = this.#survivors.get(group)?.state ?? this.#empty.get(group)
      const [member] = members
      assert(state !== undefined && member !== undefined, `group ${group} was not opened`)
      const configuration = encodeConfiguration({ members })
      const system = group === SYSTEM_GROUP ? { map } : {}
      state.restart({ applied: start, counter: start.index, configuration, ...system })
      const mark = { ...start, configuration: { members } }
      // Its new numbers have to be written also if no row of it changed.
      this.#cache.table(group).touch()
      log.create(group, member.replica, mark, { term: start.term, vote: 0 })
    }
    const { clusterId } = map
    const identity = { nodeId, storeId, clusterId, bootCount: 0, logBorn: true, damaged: [] }
    const onFlushed = (): void => {
      saveMap(target, map)
      saveIdentity(target, identity)
      log.close(() => this.#cache.close(done))
    }
    log.commit((fault) => {
      if (fault === undefined) this.#flush(onFlushed, this.#nodeRecords(log.durableSequence))
      else this.#fatal(fault)
    })
  }

  /** What the state remembers of the log, and of the disks of other nodes. */
  #nodeRecords(logEnd: number): readonly StateWrite[] {
    const incarnations = this.#map.nodes.map(({ storeId }) => ({
      key: incarnationKey(storeId),
      value: undefined
    }))
    return [recordWrite(LOG_END_KEY, [logEnd]), ...incarnations]
  }

  #flush(done: () => void, records: readonly StateWrite[] = []): void {
    const prepare = (group: GroupId): void => {
      const state = this.#survivors.get(group)?.state ?? this.#empty.get(group)
      state?.prepareFlush()
    }
    const onWritten = (fault: DiskFault | undefined): void => {
      if (fault === undefined) done()
      else this.#fatal(fault)
    }
    this.#cache.flush(prepare, onWritten, records)
  }
}

/** Throws UnusableData unless `disk` is that of a node which is a member of a cluster. */
function readMemberIdentity(disk: Disk): Identity {
  const identity = readIdentity(disk)
  if (identity === undefined) throw new UnusableData('no node has its log there')
  if (identity.clusterId === '') {
    throw new UnusableData('the node belongs to no cluster: there is nothing to recover')
  }
  return identity
}

/** The map of a cluster of `node` alone, with the partitions and settings of `before`. */
function singleNodeMap(before: ClusterMap, node: NodeRecord, clusterId: ClusterId): ClusterMap {
  const { settings, epoch } = before
  const { placements, nextReplica } = initialPlacement([node], settings, before.nextReplica)
  const replicas = { firstReplicas: nextReplica - 1, nextReplica }
  return { ...before, clusterId, epoch: epoch + 1, nodes: [node], placements, ...replicas }
}

/** All entries of the log behind `index`. */
function* entriesAfter({ stable, lastIndex }: Survivor['start'], index: Index): Iterable<Entry> {
  for (let next = index + 1; next <= lastIndex; ) {
    const entries = stable.entries(next, lastIndex + 1, READ_BYTES)
    yield* entries
    next += entries.length
  }
}

/** Without the advice for a node whose cluster lives on. */
function reasonOf({ message, cause }: UnusableData): string {
  return cause instanceof Malformed
    ? `its state on this disk is damaged (${cause.message})`
    : message
}
