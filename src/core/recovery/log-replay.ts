import { Malformed } from '../../base/protocol/bytes.ts'
import { decodeCommand, operationTypeOf } from '../../base/protocol/commands/command.ts'
import { groupsOf } from '../../base/protocol/commands/operations.ts'
import { type GroupId, groupName, type LogId } from '../../base/protocol/ids.ts'
import { termAt } from '../local-replicas/open-replicas.ts'
import { encodeConfiguration } from '../raft/codec.ts'
import type { Entry, Index } from '../raft/types.ts'
import { emptyState, initializeStates } from '../replication/stored-states.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import { clusterVersionIn, commandsByGroup } from '../state/log/log-entry.ts'
import { LogState } from '../state/log-state.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { RecoveredGroup } from '../storage/log/log.ts'
import { Decisions, type SurvivingGroups } from '../two-phase-commit/recovery.ts'
import { bootstrapMapOn, type StoredReplica } from './recovery-source.ts'

const SPANS_PARTITIONS = new Set<unknown>(['transact', 'prepare-round', 'decide-round'])

const READ_BYTES = 1024 * 1024

export interface SurvivingPartition extends StoredReplica {
  readonly state: StateMachine
}

interface OpenLog {
  readonly states: LogState
  readonly entries: Iterator<Entry>
  readonly own: ReadonlySet<GroupId>
  /** Whether it could not adopt a log, whose partitions then miss the later entries. */
  hasMissedMerge: boolean
}

/**
 * Applies the rest of the logs of the surviving disks, for `recoverCluster`. A command is skipped
 * if one of its partitions is lost, or was taken from another disk. A batch of single writes skips
 * only the writes of that partition.
 */
export class LogReplay {
  readonly states: SurvivingGroups
  readonly decisions = new Decisions()
  /** The highest version found in the logs; the map on disk may predate an upgrade. */
  clusterVersion = 1
  /** The transactions that were skipped for a lost partition, but also concern a surviving one. */
  skippedTransactions = 0
  /** The partitions that may lack entries which this disk had stored. */
  readonly outdated = new Set<GroupId>()
  readonly #logs = new Map<LogId, LogState>()
  readonly #open: OpenLog[] = []

  /**
   * Collects the transaction decisions of all logs before applying entries. A decision in one log
   * can prove that the last entries of another were never committed.
   */
  constructor(survivors: readonly SurvivingPartition[]) {
    this.states = new Map(survivors.map(({ group, state }) => [group, state]))
    for (const [log, own] of Map.groupBy(survivors, (one) => one.log)) {
      const listed = log ? partitionsOf(log.group, own) : []
      const states = log && statesOf(log, own)
      for (const { group, layout } of own) {
        const isNew = log === undefined && layout !== undefined
        if (!isNew && states?.get(group) === undefined) this.outdated.add(group)
      }
      if (log === undefined || states === undefined) continue
      const { start } = log
      const { index: committed, term } = states.applied
      for (const group of listed) if (!states.writes(group)) states.absent.add(group)
      for (const { index, kind, data } of entriesAfter(start, start.snapshot.index)) {
        if (kind !== 'command') continue
        this.decisions.add(log.group, data, index <= committed)
        this.clusterVersion = Math.max(this.clusterVersion, clusterVersionIn(data))
      }
      for (const { group, chunks } of states.partitions)
        if (chunks.pending) this.decisions.oldCommits.onChunksPending(group)
      this.#logs.set(log.group, states)
      // A log whose term does not match the state is left over from before a snapshot.
      if (termAt(start, committed) !== term) continue
      const entries = entriesAfter(start, committed)
      this.#open.push({ states, entries, own: new Set(states.groups), hasMissedMerge: false })
    }
  }

  /** Applies one entry. Returns false if none is left. Throws UnusableData. */
  step(): boolean {
    const [log] = this.#open
    if (log === undefined) return false
    const { value: entry } = log.entries.next()
    if (entry === undefined || !this.#apply(log, entry)) this.#open.shift()
    return true
  }

  /** Returns false if the rest of the log cannot be applied. */
  #apply(log: OpenLog, entry: Entry): boolean {
    const { states } = log
    try {
      for (const [group, commands] of entry.kind === 'command'
        ? commandsByGroup(states.group, entry.data)
        : []) {
        this.#countSkipped(commands, states)
        if (!states.writes(group) && !states.absent.has(group))
          this.#markSkippedBatches(commands, states)
        const state = states.get(group)
        if (state === undefined && log.hasMissedMerge && !log.own.has(group))
          this.outdated.add(group)
        if (state === undefined || state !== this.states.get(group)) continue
        if (this.decisions.contradicts(commands, state, this.states)) return false
        this.decisions.abortBeforeDecide(commands, state, this.states)
      }
      states.apply(entry, (group) => this.#logs.get(group))
      return true
    } catch (cause) {
      // The source of a merge is lost.
      if (cause instanceof StateDamaged && cause.group === states.group) {
        log.hasMissedMerge = true
        return true
      }
      if (!(cause instanceof Malformed)) throw cause
      const name = `entry ${entry.index} of ${groupName(states.group)}`
      throw new UnusableData(`${name} cannot be read (${cause.message})`, { cause })
    }
  }

  #countSkipped(commands: readonly Uint8Array[], log: LogState): void {
    for (const bytes of commands.filter((one) => SPANS_PARTITIONS.has(operationTypeOf(one)))) {
      const groups = groupsOf(decodeCommand(bytes).operation)
      const kept = groups.filter((group) => this.states.has(group)).length
      if (kept > 0 && kept < groups.length) this.skippedTransactions++
      else if (groups.some((group) => !log.writes(group))) {
        // The other partitions come from another disk, which may have applied the transaction.
        for (const group of groups) if (log.writes(group)) this.outdated.add(group)
      }
    }
  }

  /** The anchor may have been in the log at that time, through a split or merge that is missed. */
  #markSkippedBatches(commands: readonly Uint8Array[], log: LogState): void {
    for (const bytes of commands.filter((one) => operationTypeOf(one) === 'write-batch')) {
      for (const group of groupsOf(decodeCommand(bytes).operation))
        if (log.writes(group)) this.outdated.add(group)
    }
  }
}

/** The partitions that the log had at its last flush, including those that have not survived. */
function partitionsOf(log: LogId, survivors: readonly SurvivingPartition[]): readonly GroupId[] {
  const role = survivors.find(({ group }) => group === log)?.state.role ?? survivors[0]?.layout
  return [log, ...(typeof role === 'object' ? role.guests.map(({ group }) => group) : [])]
}

/** Returns undefined if the log cannot be applied to `partitions`. */
function statesOf(
  { group: log, start }: RecoveredGroup,
  partitions: readonly SurvivingPartition[]
): LogState | undefined {
  const host = partitions.find(({ group }) => group === log)
  const guests = new Map(
    partitions.flatMap(({ group, state }) => (group === log ? [] : [[group, state]]))
  )
  if (host?.state.applied.index === 0)
    return initializeStates(bootstrapMapOn(host.disk), host.state, [...guests.values()])
  if (host !== undefined) return withGuests(host.state, guests)
  const layout = partitions[0]?.layout
  if (layout === undefined || layout.applied.index < start.snapshot.index) return undefined
  const [, configuration = start.snapshot.configuration] =
    start.configurations.findLast(([index]) => index <= layout.applied.index) ?? []
  const empty = emptyState(log)
  empty.begin(layout.applied, encodeConfiguration(configuration))
  empty.role = layout
  const states = withGuests(empty, guests)
  states.loseHost()
  return states
}

function withGuests(state: StateMachine, guests: ReadonlyMap<GroupId, StateMachine>): LogState {
  if (typeof state.role !== 'object') return new LogState(state)
  const present = state.role.guests.filter(
    ({ group, index }) => guests.get(group)?.applied.index === index
  )
  state.role = { ...state.role, guests: present }
  return new LogState(
    state,
    present.map(({ group }) => guests.get(group) as StateMachine)
  )
}

function* entriesAfter(
  { stable, lastIndex }: RecoveredGroup['start'],
  index: Index
): Generator<Entry, undefined> {
  for (let next = index + 1; next <= lastIndex;) {
    const entries = stable.entries(next, lastIndex + 1, READ_BYTES)
    yield* entries
    next += entries.length
  }
  return undefined
}
