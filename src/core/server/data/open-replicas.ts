import { panic } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { isError } from '../../../base/platform/errors.ts'
import type { Random } from '../../../base/platform/random.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import type { ClusterMap, Placement } from '../../../base/protocol/cluster-map.ts'
import {
  type GroupId,
  groupName,
  type NodeId,
  type ReplicaId,
  SYSTEM_GROUP
} from '../../../base/protocol/ids.ts'
import { decodeConfiguration, encodeConfiguration } from '../../raft/codec.ts'
import { Raft } from '../../raft/raft.ts'
import type {
  HardState,
  Index,
  RaftOptions,
  RaftStart,
  SnapshotMetadata,
  StableLog,
  Term
} from '../../raft/types.ts'
import type { Flusher } from '../../replication/flusher.ts'
import { Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import { isPreferred } from '../../replication/replica-locations.ts'
import { StateDamaged } from '../../state/damage.ts'
import { loadSavedState, type StoredRows } from '../../state/meta.ts'
import { LOCK_PREFIX, META_KEY, SESSION_PREFIX, TRANSACTION_PREFIX } from '../../state/row-keys.ts'
import type { Row, Table } from '../../state/rows.ts'
import {
  type StateLimits,
  StateMachine,
  type StateMachineOptions
} from '../../state/state-machine.ts'
import type { WriteBackCache } from '../../storage/cache/write-back-cache.ts'
import { REPLACE_NODE } from '../../storage/errors.ts'
import type { NodeLog, RecoveredGroup } from '../../storage/log/log.ts'
import { NO_HARD_STATE, NO_SNAPSHOT } from '../../storage/log/log-records.ts'
import type { NodeLimits } from '../limits.ts'
import type { DamagedReplicas } from './damaged-replicas.ts'
import { UnusableData } from './identity.ts'
import type { StateVerifier } from './state-verifier.ts'

/** All initial members start a group at this position, so their logs match from the start. */
export const INITIAL_POSITION = { index: 1, term: 1 } as const
/** How many replicas are opened at once. Each holds up to 1 MiB of its state in memory. */
const CONCURRENT_OPENS_MAX = 8
const INITIAL_HARD_STATE: HardState = { term: 1, vote: 0 }
const NO_ROWS: Table = {
  get: () => undefined,
  set: () => panic('a damaged replica must not write')
}

export interface OpenDeps {
  readonly host: ReplicaHost
  readonly log: NodeLog
  readonly cache: WriteBackCache
  readonly flusher: Flusher
  readonly verifier: StateVerifier
  readonly damaged: DamagedReplicas
  readonly random: Random
  readonly limits: NodeLimits
  readonly stateLimits: Partial<StateLimits> | undefined
  readonly fatal: (fault: Error) => void
  readonly bootstrapMap: () => ClusterMap
  readonly isOnlyNode: boolean
}

interface ReplicaParts {
  readonly placement: Placement
  readonly id: ReplicaId
  readonly start: RaftStart
  readonly state: StateMachine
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

/** Recovers or creates the replicas and adds them to the host, which must not have them yet. */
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
  const isClosed = (): boolean => failed || deps.host.isStopped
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
  const { host, damaged, fatal, isClosed } = deps
  const { group } = spec.placement
  const open = (state: StateMachine): void => {
    try {
      host.add(openReplica(deps, spec, state))
    } catch (error) {
      if (!(error instanceof UnusableData)) throw error
      fatal(error)
      return
    }
    done()
  }
  const openDamaged = (known: RecoveredGroup, reason: string): void => {
    host.add(replicaWithoutState(deps, spec, known))
    damaged.mark(group, reason)
    if (!isClosed()) done()
  }
  const onFault = (fault: Error): void => {
    if (!(fault instanceof StateDamaged)) fatal(fault)
    else if (spec.origin === 'log') openDamaged(spec.known, fault.message)
    else fatal(new UnusableData(`${fault.message}, and its log is missing. ${REPLACE_NODE}`))
  }
  const onVerified = (damage: StateDamaged | undefined): void => {
    if (isClosed()) return
    if (damage !== undefined) onFault(damage)
    else openState({ ...deps, fatal: onFault }, group, open)
  }
  if (spec.origin === 'log' && damaged.isMarked(group)) {
    openDamaged(spec.known, `the replica of ${groupName(group)} on this node is marked as damaged`)
  } else deps.verifier.beforeOpen(group, onVerified, fatal)
}

/** A damaged replica needs only its log. Its state stays empty, since it applies no entries. */
function replicaWithoutState(
  deps: OpenDeps,
  { placement, id }: ReplicaSpec,
  { start }: RecoveredGroup
): Replica {
  probe('server: opens a damaged replica')
  const options = { group: placement.group, table: NO_ROWS, limits: deps.stateLimits }
  const saved = loadSavedState(undefined, { sessions: [], transactions: [], locks: [] })
  const state = new StateMachine(options, saved)
  const applied = start.snapshot.index
  return createReplica(deps, { placement, id, start: { ...start, applied }, state })
}

export function openState(
  deps: Pick<OpenDeps, 'cache' | 'stateLimits' | 'fatal'> & { readonly isClosed: () => boolean },
  group: GroupId,
  done: (state: StateMachine) => void
): void {
  const options = { group, table: deps.cache.table(group), limits: deps.stateLimits }
  const scan = (prefix: Uint8Array, next: (rows: readonly Row[]) => void): void => {
    deps.cache.scan(group, prefix, (fault, rows) => {
      if (deps.isClosed()) return
      if (fault === undefined) next(rows)
      else deps.fatal(fault)
    })
  }
  scan(SESSION_PREFIX, (sessions) => {
    scan(TRANSACTION_PREFIX, (transactions) => {
      scan(LOCK_PREFIX, (locks) => {
        const state = readState(options, { sessions, transactions, locks })
        if (isError(state)) deps.fatal(state)
        else done(state)
      })
    })
  })
}

function readState(
  { group, table, limits }: StateMachineOptions,
  rows: StoredRows
): StateMachine | StateDamaged {
  try {
    const saved = loadSavedState(table.get(META_KEY), rows)
    return new StateMachine({ group, table, limits }, saved)
  } catch (error) {
    if (error instanceof StateDamaged) return error
    if (!(error instanceof Malformed)) throw error
    return new StateDamaged(group, error.message)
  }
}

function openReplica(deps: OpenDeps, spec: ReplicaSpec, state: StateMachine): Replica {
  const { placement, id } = spec
  if (spec.origin === 'log') return recoverReplica(deps, spec, spec.known, state)
  const { group } = placement
  if (state.applied.index > 0) {
    throw new UnusableData(
      `the log of ${groupName(group)} is missing but its state exists, so part of the data ` +
        'directory was lost. Start with an empty data directory to rejoin'
    )
  }
  const isInitialMember = spec.origin === 'bootstrap'
  const hardState = isInitialMember ? INITIAL_HARD_STATE : NO_HARD_STATE
  const snapshot = isInitialMember ? initialSnapshot(deps, group) : NO_SNAPSHOT
  deps.log.create(group, id, snapshot, hardState)
  if (isInitialMember) initializeState(deps, group, state, snapshot)
  const stable = { entries: deps.log.entries.bind(deps.log, group) }
  return createReplica(deps, { placement, id, start: startAt(snapshot, hardState, stable), state })
}

/**
 * The point from which a new group starts. Its members come from the cluster's first map, even if a
 * newer map is known.
 */
function initialSnapshot({ bootstrapMap }: OpenDeps, group: GroupId): SnapshotMetadata {
  const placement = bootstrapMap().placements.find((candidate) => candidate.group === group)
  return { ...INITIAL_POSITION, configuration: { members: placement?.members ?? [] } }
}

function recoverReplica(
  deps: OpenDeps,
  { placement, id }: ReplicaSpec,
  { start }: RecoveredGroup,
  state: StateMachine
): Replica {
  const { applied } = state
  deps.flusher.setDurable(placement.group, applied)
  if (applied.index === 0 && start.snapshot.index === INITIAL_POSITION.index) {
    // The node stopped before the group's first flush, so the log still has every entry.
    probe('server: recovers a group that was never flushed')
    initializeState(deps, placement.group, state, start.snapshot)
    return createReplica(deps, { placement, id, start: { ...start, applied: 1 }, state })
  }
  if (applied.index < start.snapshot.index) {
    throw new UnusableData(
      `the state of ${groupName(placement.group)} is older than its log, so part of the data ` +
        'directory was lost or restored from a copy. Start with an empty data directory to rejoin'
    )
  }
  if (termAt(start, applied.index) === applied.term) {
    return createReplica(deps, {
      placement,
      id,
      start: { ...start, applied: applied.index },
      state
    })
  }
  // The node crashed after installing a snapshot but before resetting the log. The log's entries do
  // not match the snapshot and are discarded.
  probe('server: recovers a snapshot that the log does not record')
  const snapshot = { ...applied, configuration: decodeConfiguration(state.configuration) }
  deps.log.reset(placement.group, snapshot)
  const { stable } = start
  let { hardState } = start
  if (hardState.term < snapshot.term) {
    hardState = { term: snapshot.term, vote: 0 }
    deps.log.setHardState(placement.group, hardState)
  }
  const reset = startAt(snapshot, hardState, stable)
  return createReplica(deps, { placement, id, start: reset, state })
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

export function initializeState(
  deps: Pick<OpenDeps, 'bootstrapMap'>,
  group: GroupId,
  state: StateMachine,
  snapshot: SnapshotMetadata
): void {
  if (group === SYSTEM_GROUP) state.seedClusterMap(deps.bootstrapMap())
  state.begin(INITIAL_POSITION, encodeConfiguration(snapshot.configuration))
}

function createReplica(deps: OpenDeps, { placement, id, start, state }: ReplicaParts): Replica {
  const { limits, random, host } = deps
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
    isOnlyNode: deps.isOnlyNode
  }
  return new Replica({ placement, id }, new Raft(options, start), state, host)
}

/**
 * The replicas that this node must run. One found in the log is included even if `map` omits it,
 * because its group may still need it for a quorum.
 */
export function replicasToOpen(
  map: ClusterMap,
  { self, groups, bootstrapMap }: ReplicaSources
): readonly ReplicaSpec[] {
  const recovered = new Map(groups.map((group) => [group.group, group]))
  const first = new Map(bootstrapMap?.placements.map((placement) => [placement.group, placement]))
  const localReplicaId = (placement: Placement | undefined): ReplicaId =>
    placement?.members.find((member) => member.node === self)?.replica ?? 0
  return map.placements.flatMap((placement): readonly ReplicaSpec[] => {
    const known = recovered.get(placement.group)
    if (known !== undefined && known.replica !== 0) {
      return [{ placement, id: known.replica, origin: 'log', known }]
    }
    const firstId = known === undefined ? localReplicaId(first.get(placement.group)) : 0
    if (firstId !== 0) return [{ placement, id: firstId, origin: 'bootstrap' }]
    const id = localReplicaId(placement)
    // An id below `minReplica` comes from an outdated map: that replica was already removed.
    if (id === 0 || id < (known?.minReplica ?? 0)) return []
    return [{ placement, id, origin: 'joining' }]
  })
}
