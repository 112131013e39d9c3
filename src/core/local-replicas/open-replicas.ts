import { probe } from '../../base/platform/code-probe.ts'
import { type Coroutine, inParallel } from '../../base/platform/coroutine.ts'
import { awaitDisk } from '../../base/platform/disk.ts'
import { isError } from '../../base/platform/errors.ts'
import type { ClusterMap, Placement } from '../../base/protocol/cluster/map.ts'
import {
  type GroupId,
  groupName,
  type LogId,
  type NodeId,
  type ReplicaId
} from '../../base/protocol/ids.ts'
import type { DamagedReplicas } from '../integrity/damaged-replicas.ts'
import type { Losses } from '../integrity/lost-records/losses.ts'
import type { StateVerifier } from '../integrity/state-verifier.ts'
import { decodeConfiguration } from '../raft/codec.ts'
import { Raft } from '../raft/raft.ts'
import type {
  HardState,
  Index,
  RaftOptions,
  RaftStart,
  SnapshotMetadata,
  StableLog,
  Term
} from '../raft/types.ts'
import { LogReplica } from '../replication/log/log-replica.ts'
import { isPreferred } from '../replication/log/replica-locations.ts'
import type { ReplicaStorage } from '../replication/maintenance/flusher.ts'
import {
  emptyState,
  INITIAL_POSITION,
  initialGuests,
  initializeStates,
  type Opening,
  type OpenPartition,
  openEach,
  openGuests,
  openState
} from '../replication/stored-states.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import type { LogLayout } from '../state/log/log-layout.ts'
import { LogState } from '../state/log-state.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { KEEP_DIRECTORY } from '../storage/errors.ts'
import { coverHoles } from '../storage/log/holes.ts'
import type { NodeLog, RecoveredGroup } from '../storage/log/log.ts'
import { NO_HARD_STATE, NO_SNAPSHOT } from '../storage/log/log-records.ts'

/** How many logs are opened at once. Each holds up to 1 MiB of its state in memory. */
const CONCURRENT_OPENS_MAX = 8
const INITIAL_HARD_STATE: HardState = { term: 1, vote: 0 }

export interface OpenDeps
  extends ReplicaStorage,
    Pick<NodeDeps, 'random' | 'limits' | 'stateLimits'> {
  readonly log: NodeLog
  readonly verifier: StateVerifier
  readonly damaged: DamagedReplicas
  readonly losses: Losses
  readonly bootstrapMap: () => ClusterMap
  readonly isOnlyNode: boolean
  readonly needsAllVotes: () => boolean
  readonly mayBeOutdated: () => boolean
}

interface ReplicaParts {
  readonly placement: Placement
  readonly id: ReplicaId
  readonly start: RaftStart
  readonly states: LogState
  readonly parent?: LogReplica
}

export type ReplicaSpec = {
  readonly placement: Placement
  readonly id: ReplicaId
} & (
  | { readonly origin: 'log'; readonly known: RecoveredGroup }
  /** An initial member of the group, created from the bootstrap map. */
  | { readonly origin: 'bootstrap' }
  /** A new member of an existing group; it is empty until the leader sends a snapshot. */
  | { readonly origin: 'joining' }
)

interface ReplicaSources {
  readonly self: NodeId
  readonly groups: readonly RecoveredGroup[]
  readonly bootstrapMap: ClusterMap | undefined
}

/**
 * Recovers or creates the replicas and adds them to NodeReplicas, which must not have them yet.
 * Throws UnusableData or DiskFault.
 */
export function* openReplicas(deps: OpenDeps, specs: readonly ReplicaSpec[]): Coroutine {
  const add = (spec: ReplicaSpec) => addReplica(deps, spec)
  const fault = yield* inParallel(specs, CONCURRENT_OPENS_MAX, add, (fault) => fault)
  if (fault !== undefined) throw fault
}

/** Returns the error that must end the node, if there is one. */
function* addReplica(deps: OpenDeps, spec: ReplicaSpec): Coroutine<UnusableData | undefined> {
  const { nodeReplicas, damaged, log } = deps
  const { group } = spec.placement
  // The log and the store must not be accessed after a fault or a stop.
  if (nodeReplicas.isStopped) return undefined
  if (spec.origin === 'log' && damaged.isMarked(group)) {
    nodeReplicas.add(replicaWithoutState(deps, spec))
    return void damaged.restoreMark(group)
  }
  const states = yield* openVerified(deps, spec)
  if (nodeReplicas.isStopped) return undefined
  if (states instanceof StateDamaged) {
    if (spec.origin !== 'log')
      return new UnusableData(`${states.message}, and its log is missing. ${KEEP_DIRECTORY}`)
    nodeReplicas.add(replicaWithoutState(deps, spec))
    return void damaged.onFault(states, group)
  }
  if (states instanceof UnusableData) return states
  const replica = openReplica(deps, spec, states)
  const refusal = deps.losses.refusalOf(replica)
  if (refusal !== undefined) return refusal
  // Raft takes the log with which it starts for durable, and acknowledges it without a sync.
  if (spec.origin === 'log' && needsReset(spec.known.start, states))
    yield* awaitDisk((done) => log.commit(done))
  if (!nodeReplicas.isStopped) nodeReplicas.add(replica)
  return undefined
}

function* openVerified(deps: OpenDeps, spec: ReplicaSpec): Opening<LogState | UnusableData> {
  const open: OpenPartition = (group) => openPartition(deps, group)
  const host = yield* open(spec.placement.group)
  if (isError(host)) return host
  const isNew = host.applied.index === 0
  if (!isNew && spec.origin !== 'log') return missingLog(host.group)
  const startIndex = spec.origin === 'log' ? spec.known.start.snapshot.index : 0
  if (!isNew || (startIndex !== INITIAL_POSITION.index && spec.origin !== 'bootstrap')) {
    const states = yield* openGuests(host, open)
    // The loss of a table can remove a whole flush, or uncover an earlier one.
    const isTooOld = !isError(states) && states.applied.index < startIndex
    return isTooOld ? new StateDamaged(host.group, 'it is older than its log') : states
  }
  // The log still has every entry, if the node stopped before its first flush.
  if (spec.origin === 'log') probe('local-replicas: recovers a group that was never flushed')
  const map = deps.bootstrapMap()
  const guests = yield* openEach(initialGuests(map, host.group), open)
  if (isError(guests)) return guests
  const used = guests.find(({ applied }) => applied.index > 0)
  if (used === undefined) return initializeStates(map, host, guests)
  return spec.origin === 'log'
    ? new StateDamaged(host.group, 'its rows are missing')
    : missingLog(used.group)
}

function* openPartition(deps: OpenDeps, group: GroupId): Opening<StateMachine> {
  return (yield* deps.verifier.beforeOpen(group)) ?? (yield* openState(deps, group))
}

function missingLog(group: GroupId): UnusableData {
  return new UnusableData(
    `the log of ${groupName(group)} is missing but its state exists, so part of the data ` +
      'directory was lost. Start with an empty data directory to rejoin'
  )
}

/** A damaged replica needs only its log. Its state stays empty, since it applies no entries. */
function replicaWithoutState(
  deps: OpenDeps,
  { placement, id, known: { start } }: Extract<ReplicaSpec, { origin: 'log' }>
): LogReplica {
  probe('local-replicas: opens a damaged replica')
  const states = new LogState(emptyState(placement.group, deps.stateLimits))
  const applied = start.snapshot.index
  const log = createReplica(deps, { placement, id, start: { ...start, applied }, states })
  log.isDiscarded = deps.damaged.isMarked(log.group) && !deps.cache.isStored(log.group)
  return log
}

function openReplica(deps: OpenDeps, spec: ReplicaSpec, states: LogState): LogReplica {
  const { placement, id } = spec
  const { group } = placement
  if (spec.origin === 'log') {
    const start = recoveredStart(deps, withoutCoveredHoles(deps, states), states)
    const log = createReplica(deps, { placement, id, start, states })
    if (deps.cache.isStored(group)) deps.flusher.setDurable(log, states.applied)
    return log
  }
  const isInitialMember = spec.origin === 'bootstrap'
  const hardState = isInitialMember ? INITIAL_HARD_STATE : NO_HARD_STATE
  const snapshot = isInitialMember ? initialSnapshot(deps, group) : NO_SNAPSHOT
  deps.log.create(group, id, snapshot, hardState)
  const start = startAt(snapshot, hardState, stableLog(deps.log, group))
  return createReplica(deps, { placement, id, start, states })
}

/** Where a log that a split has created begins. */
export function startOfSplit({ applied }: Pick<LogLayout, 'applied'>, configuration: Uint8Array) {
  const snapshot = { ...applied, configuration: decodeConfiguration(configuration) }
  return { snapshot, hardState: { term: applied.term, vote: 0 } }
}

/** Creates the dormant replica `id` of a log that `parent` has split off. */
export function splitReplica(
  deps: OpenDeps,
  parent: LogReplica,
  states: LogState,
  id: ReplicaId
): LogReplica {
  const { group } = states
  const { snapshot, hardState } = startOfSplit(states, states.host.configuration)
  const placement = { group, members: snapshot.configuration.members }
  const start = startAt(snapshot, hardState, stableLog(deps.log, group))
  return createReplica(deps, { placement, id, start, states, parent })
}

const stableLog = (log: NodeLog, group: LogId): StableLog => ({
  entries: log.entries.bind(log, group)
})

/**
 * The point from which a new group starts. Its members come from the cluster's first map, even if a
 * newer map is known.
 */
function initialSnapshot({ bootstrapMap }: OpenDeps, group: GroupId): SnapshotMetadata {
  const placement = bootstrapMap().placements.find((candidate) => candidate.group === group)
  return { ...INITIAL_POSITION, configuration: { members: placement?.members ?? [] } }
}

const needsReset = (start: RecoveredGroup['start'], { applied }: LogState): boolean =>
  termAt(start, applied.index) !== applied.term

function withoutCoveredHoles({ log, losses }: OpenDeps, states: LogState): RecoveredGroup {
  const { group, applied, host } = states
  if (applied.index > 0) {
    const state = { ...applied, configuration: decodeConfiguration(host.configuration) }
    coverHoles(log, group, state, losses.saved(group))
  }
  return log.group(group)
}

function recoveredStart(
  { log }: OpenDeps,
  { group, start }: RecoveredGroup,
  states: LogState
): RaftStart {
  const { applied } = states
  if (!needsReset(start, states)) return { ...start, applied: applied.index }
  // A snapshot has repaired the replica, or the node crashed between installing one and resetting
  // the log. The log's entries do not match the snapshot and are discarded.
  probe('local-replicas: recovers a snapshot that the log does not record')
  const snapshot = { ...applied, configuration: decodeConfiguration(states.host.configuration) }
  log.reset(group, snapshot)
  let { hardState } = start
  if (hardState.term < snapshot.term) {
    hardState = { term: snapshot.term, vote: 0 }
    log.setHardState(group, hardState)
  }
  return startAt(snapshot, hardState, start.stable)
}

function startAt(snapshot: SnapshotMetadata, hardState: HardState, stable: StableLog): RaftStart {
  const { index } = snapshot
  return {
    hardState,
    snapshot,
    termRuns: [],
    lastIndex: index,
    configurations: [],
    applied: index,
    stable
  }
}

/** Returns 0 if `index` is outside the log. */
export function termAt(
  { snapshot, termRuns, lastIndex }: RecoveredGroup['start'],
  index: Index
): Term {
  if (index > lastIndex || index < snapshot.index) return 0
  let { term } = snapshot
  for (const [first, runTerm] of termRuns) if (first <= index) term = runTerm
  return term
}

function createReplica(deps: OpenDeps, { start, ...parts }: ReplicaParts): LogReplica {
  const { placement, id } = parts
  const { limits, random, nodeReplicas } = deps
  const options: RaftOptions = {
    group: placement.group,
    self: id,
    random: random.fork(`raft-${placement.group}`),
    electionTicks: limits.electionTicks,
    heartbeatTicks: limits.heartbeatTicks,
    appendBytesMax: limits.appendBytesMax,
    inflightAppendsMax: limits.inflightAppendsMax,
    inflightBytesMax: limits.inflightBytesMax,
    uncommittedBytesMax: limits.uncommittedBytesMax,
    tailBytesMax: limits.tailBytesMax,
    preferred: isPreferred(placement, id),
    isOnlyNode: deps.isOnlyNode,
    needsAllVotes: deps.needsAllVotes,
    mayBeOutdated: deps.mayBeOutdated
  }
  const loss = parts.parent === undefined ? deps.losses.of(placement.group, start) : undefined
  return new LogReplica({ ...parts, raft: new Raft(options, { ...start, loss }) }, nodeReplicas)
}

/**
 * The replicas that this node must run. One found in the log is included even if `map` omits it,
 * because its group may still need it for a quorum. So is an initial member of a log that this node
 * has never opened: unlike later members, it became a voter without the node's help.
 */
export function replicasToOpen(
  map: ClusterMap,
  { self, groups, bootstrapMap }: ReplicaSources
): readonly ReplicaSpec[] {
  const recovered = new Map(groups.map((group) => [group.group, group]))
  const first = new Map(bootstrapMap?.placements.map((placement) => [placement.group, placement]))
  const localReplicaId = (placement: Placement | undefined): ReplicaId =>
    (placement?.log === undefined &&
      placement?.members.find((member) => member.node === self)?.replica) ||
    0
  return map.placements.flatMap((placement): readonly ReplicaSpec[] => {
    const known = recovered.get(placement.group)
    if (known !== undefined && known.replica !== 0) {
      return [{ placement, id: known.replica, origin: 'log', known }]
    }
    const firstId = known === undefined ? localReplicaId(first.get(placement.group)) : 0
    if (firstId !== 0) return [{ placement, id: firstId, origin: 'bootstrap' }]
    if (placement.log !== undefined) return []
    // A replica with an id below `minReplica` was already removed.
    const member = [...(placement.initialMembers ?? []), ...placement.members].find(
      ({ node, replica }) => node === self && replica >= (known?.minReplica ?? 0)
    )
    return member === undefined ? [] : [{ placement, id: member.replica, origin: 'joining' }]
  })
}
