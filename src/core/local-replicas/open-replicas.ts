import { panic } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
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
import type { StateDeps } from '../replication/stored-states.ts'
import {
  INITIAL_POSITION,
  initialGuests,
  initializeStates,
  openEach,
  openGuests,
  openState
} from '../replication/stored-states.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import type { LogLayout } from '../state/log/log-layout.ts'
import { LogState } from '../state/log-state.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import type { Table } from '../state/rows/rows.ts'
import { loadSavedState } from '../state/saved-state/meta.ts'
import type { StateLimits } from '../state/state-limits.ts'
import { StateMachine } from '../state/state-machine.ts'
import { KEEP_DIRECTORY } from '../storage/errors.ts'
import { coverHoles } from '../storage/log/holes.ts'
import type { NodeLog, RecoveredGroup } from '../storage/log/log.ts'
import { NO_HARD_STATE, NO_SNAPSHOT } from '../storage/log/log-records.ts'

/** How many logs are opened at once. Each holds up to 1 MiB of its state in memory. */
const CONCURRENT_OPENS_MAX = 8
const INITIAL_HARD_STATE: HardState = { term: 1, vote: 0 }
const NO_ROWS: Table = {
  get: () => undefined,
  set: () => panic('a damaged replica must not write')
}

export interface OpenDeps extends ReplicaStorage, Pick<NodeDeps, 'random' | 'limits'> {
  readonly log: NodeLog
  readonly verifier: StateVerifier
  readonly damaged: DamagedReplicas
  readonly losses: Losses
  readonly stateLimits: Partial<StateLimits> | undefined
  readonly fatal: (fault: Error) => void
  readonly bootstrapMap: () => ClusterMap
  readonly isOnlyNode: boolean
  readonly needsAllVotes: () => boolean
  readonly mayBeOutdated: () => boolean
}

export type ReplicaFactoryDeps = Pick<
  OpenDeps,
  | 'nodeReplicas'
  | 'log'
  | 'losses'
  | 'random'
  | 'limits'
  | 'isOnlyNode'
  | 'needsAllVotes'
  | 'mayBeOutdated'
>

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

/** Recovers or creates the replicas and adds them to NodeReplicas, which must not have them yet. */
export function openReplicas(
  deps: OpenDeps,
  specs: readonly ReplicaSpec[],
  done: () => void
): void {
  let remaining = specs.length
  let nextIndex = 0
  let failed = false
  const fatal = (fault: Error): void => {
    if (!failed) deps.fatal(fault)
    failed = true
  }
  if (remaining === 0) {
    done()
    return
  }
  // The log and the store must not be accessed after a fault or a stop.
  const isClosed = (): boolean => failed || deps.nodeReplicas.isStopped
  const openNext = (): void => {
    const spec = specs[nextIndex++]
    if (spec === undefined || isClosed()) return
    addReplica({ ...deps, fatal, isClosed }, spec, () => {
      remaining--
      if (remaining === 0) done()
      else openNext()
    })
  }
  for (let i = 0; i < CONCURRENT_OPENS_MAX; i++) openNext()
}

/** Calls `done` unless the node has failed or stopped. */
function addReplica(
  deps: OpenDeps & { readonly isClosed: () => boolean },
  spec: ReplicaSpec,
  done: () => void
): void {
  const { nodeReplicas, damaged, fatal, isClosed } = deps
  const { group } = spec.placement
  const add = (states: LogState): void => {
    // The loss of a table can remove a whole flush, or uncover an earlier one.
    if (spec.origin === 'log' && states.applied.index < spec.known.start.snapshot.index)
      return openDamaged(spec.known, new StateDamaged(group, 'it is older than its log'))
    const replica = openReplica(deps, spec, states)
    const refusal = deps.losses.refusalOf(replica)
    if (refusal !== undefined) return fatal(refusal)
    const serve = (fault?: Error): void => {
      if (fault !== undefined) fatal(fault)
      if (isClosed()) return
      nodeReplicas.add(replica)
      done()
    }
    // Raft takes the log with which it starts for durable, and acknowledges it without a sync.
    if (spec.origin === 'log' && needsReset(spec.known.start, states)) deps.log.commit(serve)
    else serve()
  }
  const openDamaged = (known: RecoveredGroup, damage?: StateDamaged): void => {
    nodeReplicas.add(replicaWithoutState(deps, spec, known))
    if (damage === undefined) damaged.restoreMark(group)
    else damaged.onFault(damage, group)
    if (!isClosed()) done()
  }
  let hasFailed = false
  const onFault = (fault: Error): void => {
    if (hasFailed) return
    hasFailed = true
    if (!(fault instanceof StateDamaged)) fatal(fault)
    else if (spec.origin === 'log') openDamaged(spec.known, fault)
    else fatal(new UnusableData(`${fault.message}, and its log is missing. ${KEEP_DIRECTORY}`))
  }
  if (spec.origin === 'log' && damaged.isMarked(group)) openDamaged(spec.known)
  else openVerified({ ...deps, fatal: onFault, isClosed: () => hasFailed || isClosed() }, spec, add)
}

function openVerified(
  deps: OpenDeps & StateDeps,
  spec: ReplicaSpec,
  done: (states: LogState) => void
): void {
  const { verifier, fatal, isClosed } = deps
  const open = (group: GroupId, opened: (state: StateMachine) => void): void => {
    const onVerified = (damage: StateDamaged | undefined): void => {
      if (isClosed()) return
      if (damage !== undefined) fatal(damage)
      else openState(deps, group, opened)
    }
    verifier.beforeOpen(group, onVerified, fatal)
  }
  open(spec.placement.group, (host) => {
    const isNew = host.applied.index === 0
    if (!isNew && spec.origin !== 'log') return fatal(missingLog(host.group))
    const isInitial =
      spec.origin === 'log'
        ? spec.known.start.snapshot.index === INITIAL_POSITION.index
        : spec.origin === 'bootstrap'
    if (!isNew || !isInitial) return openGuests(host, open, fatal, done)
    // The log still has every entry, if the node stopped before its first flush.
    if (spec.origin === 'log') probe('local-replicas: recovers a group that was never flushed')
    const map = deps.bootstrapMap()
    openEach(initialGuests(map, host.group), open, (guests) => {
      const used = guests.find(({ applied }) => applied.index > 0)
      if (used === undefined) done(initializeStates(map, host, guests))
      else if (spec.origin === 'log') fatal(new StateDamaged(host.group, 'its rows are missing'))
      else fatal(missingLog(used.group))
    })
  })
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
  { placement, id }: ReplicaSpec,
  { start }: RecoveredGroup
): LogReplica {
  probe('local-replicas: opens a damaged replica')
  const options = { group: placement.group, table: NO_ROWS, limits: deps.stateLimits }
  const saved = loadSavedState(undefined, { sessions: [], transactions: [], locks: [] })
  const states = new LogState(new StateMachine(options, saved))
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
  deps: ReplicaFactoryDeps,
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

function createReplica(deps: ReplicaFactoryDeps, { start, ...parts }: ReplicaParts): LogReplica {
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
