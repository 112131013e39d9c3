import { probe } from '../../platform/code-probe.ts'
import type { Random } from '../../platform/random.ts'
import { Malformed } from '../../protocol/bytes.ts'
import type { ClusterMap, Placement } from '../../protocol/cluster-map.ts'
import { type GroupId, type NodeId, type ReplicaId, SYSTEM_GROUP } from '../../protocol/ids.ts'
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
import { isPreferred, Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import { IntegrityCheck } from '../../state/integrity-check.ts'
import { loadSavedState, type StoredRows } from '../../state/meta.ts'
import { LOCK_PREFIX, META_KEY, SESSION_PREFIX, TRANSACTION_PREFIX } from '../../state/row-keys.ts'
import type { Row } from '../../state/rows.ts'
import {
  type StateLimits,
  StateMachine,
  type StateMachineOptions
} from '../../state/state-machine.ts'
import type { NodeLog, RecoveredGroup } from '../../storage/log.ts'
import { NO_HARD_STATE, NO_SNAPSHOT } from '../../storage/log-records.ts'
import type { StateEntry, WriteBackCache } from '../../storage/write-back-cache.ts'
import type { NodeLimits } from '../limits.ts'
import { UnusableData } from './identity.ts'

export interface OpenDeps {
  readonly host: ReplicaHost
  readonly log: NodeLog
  readonly cache: WriteBackCache
  readonly flusher: Flusher
  readonly random: Random
  readonly limits: NodeLimits
  readonly stateLimits: Partial<StateLimits> | undefined
  readonly fatal: (fault: Error) => void
  /** The map the cluster was formed with: what the system group's state begins as. */
  readonly bootstrapMap: () => ClusterMap
  readonly isOnlyNode: boolean
}

/** Every group begins here on all its first members, so that their logs agree from the start. */
export const INITIAL_POSITION = { index: 1, term: 1 } as const
/** States that are read at once: each holds a page of up to a megabyte. */
const CONCURRENT_OPENS_MAX = 8
const INITIAL_HARD_STATE: HardState = { term: 1, vote: 0 }

/**
 * Makes these replicas, from what log and store remember or new; `done` when all are in the host.
 * Requires: none of their groups is there.
 */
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
  // After a fault, or when the node stops, nothing more may be asked of log and store.
  const isClosed = (): boolean => failed || deps.host.isStopped
  const openNext = (): void => {
    const spec = specs[nextIndex++]
    if (spec === undefined || isClosed()) return
    const open = (state: StateMachine): void => {
      try {
        deps.host.add(openReplica(deps, spec, state))
      } catch (error) {
        if (!(error instanceof UnusableData)) throw error
        fatal(error)
        return
      }
      remaining--
      if (remaining === 0) done()
      else openNext()
    }
    const { group } = spec.placement
    const { cache, stateLimits } = deps
    const onVerified = (): void => {
      if (!isClosed()) openState({ cache, stateLimits, fatal, isClosed }, group, open)
    }
    verifyState(cache, group, onVerified, fatal)
  }
  for (let i = 0; i < CONCURRENT_OPENS_MAX; i++) openNext()
}

/** The state machine of `group` as the store has it. */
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
        if (state instanceof Error) deps.fatal(state)
        else done(state)
      })
    })
  })
}

function readState(
  { group, table, limits }: StateMachineOptions,
  rows: StoredRows
): StateMachine | UnusableData {
  try {
    const saved = loadSavedState(table.get(META_KEY), rows)
    return new StateMachine({ group, table, limits }, saved)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return damagedStateError(group, error)
  }
}

function openReplica(deps: OpenDeps, spec: ReplicaSpec, state: StateMachine): Replica {
  const { placement, id } = spec
  if (spec.origin === 'log') return recoverReplica(deps, spec, spec.known, state)
  const { group } = placement
  if (state.applied.index > 0) {
    throw new UnusableData(
      `the log of group ${group} is gone and its state is not: a part of the data directory was ` +
        'lost; start with an empty one, the node rejoins and copies its data'
    )
  }
  const isInitialMember = spec.origin === 'bootstrap'
  const hardState = isInitialMember ? INITIAL_HARD_STATE : NO_HARD_STATE
  const mark = isInitialMember ? initialSnapshot(deps, group) : NO_SNAPSHOT
  deps.log.create(group, id, mark, hardState)
  if (isInitialMember) initializeState(deps, group, state, mark)
  const stable = { entries: deps.log.entries.bind(deps.log, group) }
  return createReplica(deps, { placement, id, start: startAt(mark, hardState, stable), state })
}

/** Written once, when the cluster was formed; wherever the group went since. */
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
    // It was created and stopped before its first flush: all it knew is in the log.
    probe('node: a group was never flushed in its first life')
    initializeState(deps, placement.group, state, start.snapshot)
    return createReplica(deps, { placement, id, start: { ...start, applied: 1 }, state })
  }
  if (applied.index < start.snapshot.index) {
    throw new UnusableData(
      `the state of group ${placement.group} is older than its log: a part of the data directory ` +
        'was put back or lost; start with an empty one, the node rejoins and copies its data'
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
  // A snapshot was switched in and its mark had not reached the log yet: what stands there, shorter
  // or longer than the mark, conflicts with it.
  probe('node: a snapshot was put in and the log did not know of it')
  const mark = { ...applied, configuration: decodeConfiguration(state.configuration) }
  deps.log.reset(placement.group, mark)
  const { stable } = start
  let { hardState } = start
  if (hardState.term < mark.term) {
    hardState = { term: mark.term, vote: 0 }
    deps.log.setHardState(placement.group, hardState)
  }
  const reset = startAt(mark, hardState, stable)
  return createReplica(deps, { placement, id, start: reset, state })
}

/** Nothing in the log behind `mark`, and the state is there. */
function startAt(mark: SnapshotMetadata, hardState: HardState, stable: StableLog): RaftStart {
  const { index } = mark
  return {
    hardState,
    snapshot: mark,
    termRuns: [],
    lastIndex: index,
    configurations: [],
    applied: index,
    stable
  }
}

/** The term of the log at `index`; 0 where it has none. */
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
  mark: SnapshotMetadata
): void {
  if (group === SYSTEM_GROUP) state.seedClusterMap(deps.bootstrapMap())
  state.begin(INITIAL_POSITION, encodeConfiguration(mark.configuration))
}

interface ReplicaParts {
  readonly placement: Placement
  readonly id: ReplicaId
  readonly start: RaftStart
  readonly state: StateMachine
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

/** How a replica comes to be on this node. */
export type ReplicaSpec = {
  readonly placement: Placement
  readonly id: ReplicaId
} & (
  | { readonly origin: 'log'; readonly known: RecoveredGroup }
  /** One of the group's first members: they all begin at the same mark, with the founding map. */
  | { readonly origin: 'bootstrap' }
  /**
   * It joins a group that is there already, and knows nothing until a leader sends it the state.
   */
  | { readonly origin: 'joining' }
)

export interface ReplicaSources {
  readonly self: NodeId
  /** What the log remembers. */
  readonly groups: readonly RecoveredGroup[]
  readonly bootstrapMap: ClusterMap | undefined
}

/**
 * The replicas that this node has to run by `map`. One that the log has stays, whatever the map
 * says: it may be needed until its group has agreed on others.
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
    // A map of before the last one left.
    if (id === 0 || id < (known?.minReplica ?? 0)) return []
    return [{ placement, id, origin: 'joining' }]
  })
}

const PAGE_ENTRIES = 512

/**
 * Reads the whole durable state of `group` and holds it against the counts and hashes that its last
 * flush left. LevelDB skips damaged blocks of its log without a word (decision 0034): keys would be
 * gone, and nobody would know. About 3 us a record; `done` when it is whole, or there is none.
 */
export function verifyState(
  cache: WriteBackCache,
  group: GroupId,
  done: () => void,
  fatal: (fault: Error) => void
): void {
  const check = new IntegrityCheck()
  const view = cache.snapshot(group)
  let hasEntries = false
  const read = (after: Uint8Array | undefined): void => {
    view.page(after, PAGE_ENTRIES, (fault, entries) => {
      const problem = fault ?? checkPage(check, entries, hasEntries)
      if (problem !== undefined || entries.length === 0) {
        view.release()
        if (problem === undefined) done()
        else fatal(problem instanceof Malformed ? damagedStateError(group, problem) : problem)
        return
      }
      hasEntries = true
      read(entries.at(-1)?.[0])
    })
  }
  read(undefined)
}

/** Counts `entries` in; at the end, which has none, asks whether they were all. */
function checkPage(
  check: IntegrityCheck,
  entries: readonly StateEntry[],
  hasEntries: boolean
): Malformed | undefined {
  try {
    for (const [key, value] of entries) check.add(key, value)
    if (entries.length === 0 && hasEntries) check.finish()
    return undefined
  } catch (error) {
    if (error instanceof Malformed) return error
    throw error
  }
}

/** What an operator reads when the state of `group` cannot be what was written. */
export function damagedStateError(group: GroupId, cause: Malformed): UnusableData {
  return new UnusableData(
    `the state of group ${group} is damaged (${cause.message}): this node will not start on it. ` +
      'Remove it from the cluster and start it with an empty data directory: it rejoins as a ' +
      'new node',
    { cause }
  )
}
