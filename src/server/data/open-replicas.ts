import { sometimes } from '../../platform/code-probe.ts'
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
  SnapshotMark,
  StableLog,
  Term
} from '../../raft/types.ts'
import type { Flusher } from '../../replication/flusher.ts'
import { isPreferred, Replica } from '../../replication/replica.ts'
import type { ReplicaHost } from '../../replication/replica-host.ts'
import { TableCheck } from '../../state/integrity-check.ts'
import { loadSaved, type StoredRows } from '../../state/meta.ts'
import { LOCK_PREFIX, META_KEY, SESSION_PREFIX, TRANSACTION_PREFIX } from '../../state/row-keys.ts'
import type { Row } from '../../state/rows.ts'
import {
  type StateLimits,
  StateMachine,
  type StateMachineOptions
} from '../../state/state-machine.ts'
import type { NodeLog, RecoveredGroup } from '../../storage/log.ts'
import { NO_HARD_STATE, NO_MARK } from '../../storage/log-records.ts'
import type { Overlay, StateEntry } from '../../storage/write-back-cache.ts'
import type { NodeLimits } from '../limits.ts'
import { UnusableData } from './identity.ts'

export interface OpenShell {
  readonly host: ReplicaHost
  readonly log: NodeLog
  readonly overlay: Overlay
  readonly flusher: Flusher
  readonly random: Random
  readonly limits: NodeLimits
  readonly stateLimits: Partial<StateLimits> | undefined
  readonly fatal: (fault: Error) => void
  /** The map the cluster was formed with: what the system group's state begins as. */
  readonly founding: () => ClusterMap
  readonly isOnlyNode: boolean
}

/** Every group begins here on all its first members, so that their logs agree from the start. */
export const FIRST_MARK = { index: 1, term: 1 } as const
/** States that are read at once: each holds a page of up to a megabyte. */
const OPENED_AT_ONCE_MAX = 8
const FIRST_HARD_STATE: HardState = { term: 1, vote: 0 }

/**
 * Makes these replicas, from what log and store remember or new; `done` when all are in the host.
 * Requires: none of their groups is there.
 */
export function openReplicas(
  shell: OpenShell,
  openings: readonly Opening[],
  done: () => void
): void {
  let left = openings.length
  let begun = 0
  let failed = false
  const fatal = (fault: Error): void => {
    if (!failed) shell.fatal(fault)
    failed = true
  }
  if (left === 0) {
    done()
    return
  }
  // After a fault, or when the node stops, nothing more may be asked of log and store.
  const ended = (): boolean => failed || shell.host.isStopped
  const openNext = (): void => {
    const opening = openings[begun++]
    if (opening === undefined || ended()) return
    const open = (state: StateMachine): void => {
      try {
        shell.host.add(openReplica(shell, opening, state))
      } catch (error) {
        if (!(error instanceof UnusableData)) throw error
        fatal(error)
        return
      }
      left--
      if (left === 0) done()
      else openNext()
    }
    const { group } = opening.placement
    const { overlay, stateLimits } = shell
    const verified = (): void => {
      if (!ended()) openState({ overlay, stateLimits, fatal, ended }, group, open)
    }
    verifyState(overlay, group, verified, fatal)
  }
  for (let i = 0; i < OPENED_AT_ONCE_MAX; i++) openNext()
}

/** The state machine of `group` as the store has it. */
export function openState(
  shell: Pick<OpenShell, 'overlay' | 'stateLimits' | 'fatal'> & { readonly ended: () => boolean },
  group: GroupId,
  done: (state: StateMachine) => void
): void {
  const options = { group, table: shell.overlay.table(group), limits: shell.stateLimits }
  const scan = (prefix: Uint8Array, next: (rows: readonly Row[]) => void): void => {
    shell.overlay.scan(group, prefix, (fault, rows) => {
      if (shell.ended()) return
      if (fault === undefined) next(rows)
      else shell.fatal(fault)
    })
  }
  scan(SESSION_PREFIX, (sessions) => {
    scan(TRANSACTION_PREFIX, (transactions) => {
      scan(LOCK_PREFIX, (locks) => {
        const state = readState(options, { sessions, transactions, locks })
        if (state instanceof Error) shell.fatal(state)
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
    const saved = loadSaved(table.get(META_KEY), rows)
    return new StateMachine({ group, table, limits }, saved)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return damaged(group, error)
  }
}

function openReplica(shell: OpenShell, opening: Opening, state: StateMachine): Replica {
  const { placement, id } = opening
  if (opening.origin === 'log') return recoverReplica(shell, opening, opening.known, state)
  const { group } = placement
  if (state.applied.index > 0) {
    throw new UnusableData(
      `the log of group ${group} is gone and its state is not: a part of the data directory was ` +
        'lost; start with an empty one, the node rejoins and copies its data'
    )
  }
  const isFirst = opening.origin === 'founding'
  const hardState = isFirst ? FIRST_HARD_STATE : NO_HARD_STATE
  const mark = isFirst ? firstMark(shell, group) : NO_MARK
  shell.log.create(group, id, mark, hardState)
  if (isFirst) beginState(shell, group, state, mark)
  const stable = { entries: shell.log.entries.bind(shell.log, group) }
  return makeReplica(shell, { placement, id, start: startAt(mark, hardState, stable), state })
}

/** Written once, when the cluster was formed; wherever the group went since. */
function firstMark({ founding }: OpenShell, group: GroupId): SnapshotMark {
  const placement = founding().placements.find((one) => one.group === group)
  return { ...FIRST_MARK, configuration: { members: placement?.members ?? [] } }
}

function recoverReplica(
  shell: OpenShell,
  { placement, id }: Opening,
  { start }: RecoveredGroup,
  state: StateMachine
): Replica {
  const { applied } = state
  shell.flusher.setDurable(placement.group, applied)
  if (applied.index === 0 && start.mark.index === FIRST_MARK.index) {
    // It was created and stopped before its first flush: all it knew is in the log.
    sometimes('node: a group was never flushed in its first life')
    beginState(shell, placement.group, state, start.mark)
    return makeReplica(shell, { placement, id, start: { ...start, applied: 1 }, state })
  }
  if (applied.index < start.mark.index) {
    throw new UnusableData(
      `the state of group ${placement.group} is older than its log: a part of the data directory ` +
        'was put back or lost; start with an empty one, the node rejoins and copies its data'
    )
  }
  if (termAt(start, applied.index) === applied.term) {
    return makeReplica(shell, { placement, id, start: { ...start, applied: applied.index }, state })
  }
  // A snapshot was switched in and its mark had not reached the log yet: what stands there, shorter
  // or longer than the mark, conflicts with it.
  sometimes('node: a snapshot was put in and the log did not know of it')
  const mark = { ...applied, configuration: decodeConfiguration(state.configuration) }
  shell.log.reset(placement.group, mark)
  const { stable } = start
  let { hardState } = start
  if (hardState.term < mark.term) {
    hardState = { term: mark.term, vote: 0 }
    shell.log.setHardState(placement.group, hardState)
  }
  const reset = startAt(mark, hardState, stable)
  return makeReplica(shell, { placement, id, start: reset, state })
}

/** Nothing in the log behind `mark`, and the state is there. */
function startAt(mark: SnapshotMark, hardState: HardState, stable: StableLog): RaftStart {
  const { index } = mark
  return {
    hardState,
    mark,
    termRuns: [],
    lastIndex: index,
    configurations: [],
    applied: index,
    stable
  }
}

/** The term of the log at `index`; 0 where it has none. */
export function termAt({ mark, termRuns, lastIndex }: RecoveredGroup['start'], index: Index): Term {
  if (index > lastIndex || index < mark.index) return 0
  let { term } = mark
  for (const [first, of] of termRuns) if (first <= index) term = of
  return term
}

export function beginState(
  shell: Pick<OpenShell, 'founding'>,
  group: GroupId,
  state: StateMachine,
  mark: SnapshotMark
): void {
  if (group === SYSTEM_GROUP) state.seedClusterMap(shell.founding())
  state.begin(FIRST_MARK, encodeConfiguration(mark.configuration))
}

interface Making {
  readonly placement: Placement
  readonly id: ReplicaId
  readonly start: RaftStart
  readonly state: StateMachine
}

function makeReplica(shell: OpenShell, { placement, id, start, state }: Making): Replica {
  const { limits, random, host } = shell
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
    isOnlyNode: shell.isOnlyNode
  }
  return new Replica({ placement, id }, new Raft(options, start), state, host)
}

/** How a replica comes to be on this node. */
export type Opening = {
  readonly placement: Placement
  readonly id: ReplicaId
} & (
  | { readonly origin: 'log'; readonly known: RecoveredGroup }
  /** One of the group's first members: they all begin at the same mark, with the founding map. */
  | { readonly origin: 'founding' }
  /**
   * It joins a group that is there already, and knows nothing until a leader sends it the state.
   */
  | { readonly origin: 'joining' }
)

export interface OpeningsShell {
  readonly self: NodeId
  /** What the log remembers. */
  readonly groups: readonly RecoveredGroup[]
  readonly founding: ClusterMap | undefined
}

/**
 * The replicas that this node has to run by `map`. One that the log has stays, whatever the map
 * says: it may be needed until its group has agreed on others.
 */
export function openingsOf(
  map: ClusterMap,
  { self, groups, founding }: OpeningsShell
): readonly Opening[] {
  const recovered = new Map(groups.map((group) => [group.group, group]))
  const first = new Map(founding?.placements.map((placement) => [placement.group, placement]))
  const here = (placement: Placement | undefined): ReplicaId =>
    placement?.members.find((member) => member.node === self)?.replica ?? 0
  return map.placements.flatMap((placement): readonly Opening[] => {
    const known = recovered.get(placement.group)
    if (known !== undefined && known.replica !== 0) {
      return [{ placement, id: known.replica, origin: 'log', known }]
    }
    const firstId = known === undefined ? here(first.get(placement.group)) : 0
    if (firstId !== 0) return [{ placement, id: firstId, origin: 'founding' }]
    const id = here(placement)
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
  overlay: Overlay,
  group: GroupId,
  done: () => void,
  fatal: (fault: Error) => void
): void {
  const check = new TableCheck()
  const view = overlay.snapshot(group)
  let any = false
  const read = (after: Uint8Array | undefined): void => {
    view.page(after, PAGE_ENTRIES, (fault, entries) => {
      const problem = fault ?? added(check, entries, any)
      if (problem !== undefined || entries.length === 0) {
        view.release()
        if (problem === undefined) done()
        else fatal(problem instanceof Malformed ? damaged(group, problem) : problem)
        return
      }
      any = true
      read(entries.at(-1)?.[0])
    })
  }
  read(undefined)
}

/** Counts `entries` in; at the end, which has none, asks whether they were all. */
function added(
  check: TableCheck,
  entries: readonly StateEntry[],
  any: boolean
): Malformed | undefined {
  try {
    for (const [key, value] of entries) check.add(key, value)
    if (entries.length === 0 && any) check.finish()
    return undefined
  } catch (error) {
    if (error instanceof Malformed) return error
    throw error
  }
}

/** What an operator reads when the state of `group` cannot be what was written. */
export function damaged(group: GroupId, cause: Malformed): UnusableData {
  return new UnusableData(
    `the state of group ${group} is damaged (${cause.message}): this node will not start on it. ` +
      'Remove it from the cluster and start it with an empty data directory: it rejoins as a ' +
      'new node',
    { cause }
  )
}
