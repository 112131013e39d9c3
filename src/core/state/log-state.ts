import { panic, unreachable } from '../../base/platform/assert.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import type { LogChange, NewLog } from '../../base/protocol/cluster/log-change.ts'
import type { Command, Operation } from '../../base/protocol/commands/command.ts'
import type { BatchedResult, Result } from '../../base/protocol/commands/result.ts'
import { attemptInOrder, type BatchedWrite } from '../../base/protocol/commands/write-batch.ts'
import { isRoundStep } from '../../base/protocol/commit/round-steps.ts'
import { isDigestRange, type Part } from '../../base/protocol/commit/transaction.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { GroupId, LogId, NodeId } from '../../base/protocol/ids.ts'
import { groupName, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { type PartitionSet, partitionSetOf } from '../../base/protocol/keys/partition-set.ts'
import { decodeConfiguration, encodeConfiguration } from '../raft/codec.ts'
import type { Entry, Index, Term } from '../raft/types.ts'
import { nodeSetOf } from './cluster-map/cluster-logs.ts'
import { isPostponable, RECORDED_BYTES_MAX } from './history/entry-limit.ts'
import { decodeBody, type EntryBody, takeCommands } from './log/log-entry.ts'
import type { Guest, LogLayout, LogPosition, Release } from './log/log-layout.ts'
import { newLayout } from './log/log-layout.ts'
import type { RecentWrites } from './log/recent-writes.ts'
import { entryStamp } from './log/stamps.ts'
import { commitInOneEntry, SKIPPED } from './one-entry-commit.ts'
import { runRoundStep } from './round-steps.ts'
import { StateDamaged } from './rows/damage.ts'
import type { ApplyResult, StateMachine } from './state-machine.ts'
import type { LogRanges } from './two-phase-commit/intents.ts'

export interface AppliedEntry {
  /** One for each command. */
  readonly results: readonly ApplyResult[]
  /** The partitions whose index has advanced. */
  readonly touched: readonly StateMachine[]
  /** The logs that the entry has split off, and those that it has adopted. */
  readonly created: readonly LogState[]
  readonly adopted: readonly LogState[]
}

/** Returns the intact local replica of a log. */
export type FindLog = (group: LogId) => LogState | undefined

interface Partition {
  readonly state: StateMachine
  readonly termOffset: number
  /** The last log index that concerned the partition. */
  touchedAt: Index
}

/** The entry that is being applied. */
interface Step {
  readonly body: EntryBody
  readonly stamp: Stamp
  readonly touched: StateMachine[]
  /** What its commands have added to the histories so far. */
  recordedBytes: number
}

type Moved = Record<'created' | 'adopted', LogState[]>

const NONE = [] as const
const POSTPONED: ApplyResult = { type: 'skipped', isPostponed: true }
const DONE: ApplyResult = { type: 'result', result: { type: 'done' } }
const REFUSED: ApplyResult = { type: 'result', result: { type: 'ended', committed: false } }
const NO_CONFIGURATION = new Uint8Array(0)

/**
 * The replicated state of one Raft log: its partitions, and the steps by which they leave or enter
 * it (docs/contributing/internals.md). The log has the id of its host, the partition that stores
 * its position and configuration. The protocol is model-checked in test/model/shared-logs.ts.
 */
export class LogState {
  readonly group: LogId
  readonly host: StateMachine
  /** For a recovery: the partitions of the log that are absent. Their batches apply without them. */
  readonly absent = new Set<GroupId>()
  /** A log does not split while it has any, because each is stored in only one partition. */
  readonly rangeIntents: LogRanges = new Map()
  /** Only while the replica leads. Each entry hands it to the partitions that it changes. */
  recentWrites: RecentWrites | undefined
  readonly #partitions = new Map<GroupId, Partition>()
  /** Undefined until they are needed after a change. */
  #states: readonly StateMachine[] | undefined
  #partitionSet: PartitionSet | undefined
  #applied: LogPosition
  /** Its `applied` and `guests` are renewed only for a flush. */
  #layout: LogLayout | undefined
  #time = 0
  #stamp: Stamp = 0
  #isHostLost = false

  /** `guests` must be those of the host's layout. Throws Malformed if they do not match it. */
  constructor(host: StateMachine, guests: readonly StateMachine[] = NONE) {
    const { role } = host
    if (role === 'guest') throw new Malformed('the host of the log is a guest in another')
    this.group = host.group
    this.host = host
    this.#layout = role
    this.#applied = role?.applied ?? host.applied
    this.#add(host, 0)
    for (const [i, { group, index, termOffset }] of (role?.guests ?? NONE).entries()) {
      const state = guests[i]
      if (state?.group !== group || state.role !== 'guest' || state.applied.index !== index)
        throw new Malformed(`${groupName(group)} is not at the index that its log has stored`)
      this.#add(state, termOffset)
    }
  }

  /** Makes a log of partitions that have none, from `layout.applied` on. */
  static create(
    layout: LogLayout,
    host: StateMachine,
    guests: readonly Omit<Partition, 'touchedAt'>[]
  ): LogState {
    for (const { state } of guests) state.role = 'guest'
    host.role = { ...layout, guests: guests.map(guestOf) }
    return new LogState(
      host,
      guests.map(({ state }) => state)
    )
  }

  get applied(): LogPosition {
    return this.#applied
  }

  /** The highest time of any partition. */
  get time(): number {
    return this.#time
  }

  /** The highest stamp of any partition. Every later entry gets a higher one. */
  get stamp(): Stamp {
    return this.#stamp
  }

  /** No change of the partition at or below this stamp can follow, in this log or another. */
  closedStamp(group: GroupId): Stamp {
    return this.get(group)?.stamps.closedAt(this.#stamp) ?? 0
  }

  get size(): number {
    return this.#partitions.size
  }

  /** Undefined if the log has never taken part in a split or a merge, and has only its host. */
  get layout(): Omit<LogLayout, 'applied' | 'guests'> | undefined {
    return this.#layout
  }

  get epoch(): number {
    return this.#layout?.epoch ?? 0
  }

  get release(): Release | undefined {
    return this.#layout?.release
  }

  get groups(): readonly GroupId[] {
    return [...this.#partitions.keys()]
  }

  get partitions(): readonly StateMachine[] {
    this.#states ??= Array.from(this.#partitions.values(), ({ state }) => state)
    return this.#states
  }

  get partitionSet(): PartitionSet {
    this.#partitionSet ??= partitionSetOf(this.groups)
    return this.#partitionSet
  }

  get(group: GroupId): StateMachine | undefined {
    return this.#partitions.get(group)?.state
  }

  /** For a recovery that has only the layout of the host: skips the commands that concern it. */
  loseHost(): void {
    this.#isHostLost = true
  }

  writes(group: GroupId): boolean {
    return this.#partitions.has(group) && !(this.#isHostLost && group === this.group)
  }

  /** The partition's term while the log is in `term`. */
  termOf(group: GroupId, term: Term): Term {
    return term + (this.#partitions.get(group)?.termOffset ?? 0)
  }

  /** Prepares all partitions, which must be flushed in one batch. */
  prepareFlush(): void {
    const layout = this.#layout
    if (layout !== undefined && layout.applied !== this.#applied) {
      const guests = [...this.#partitions.values()].slice(1).map(guestOf)
      this.#layout = { ...layout, applied: this.#applied, guests }
      this.host.role = this.#layout
    }
    const { partitions, group: log, host } = this
    const keeper = partitions.length > 1 ? partitions.at(-1) : undefined
    const copy = typeof host.role === 'object' ? { log, layout: host.role } : undefined
    for (const state of partitions) state.prepareFlush(state === keeper ? copy : undefined)
  }

  /**
   * Throws Malformed if this version cannot decode the entry; the replica must then stop, or it
   * would diverge. Leaders therefore validate commands before proposing them. Throws StateDamaged.
   */
  apply({ index, term, kind, data }: Entry, findLog: FindLog): AppliedEntry {
    if (index !== this.#applied.index + 1)
      panic(`entry ${index} cannot follow ${this.#applied.index}`)
    if (kind === 'command') return this.#applyCommands({ index, term }, data, findLog)
    const { host } = this
    this.#applied = { index, term }
    if (kind === 'configuration') host.setConfiguration(data, index)
    // The index of a released partition must not advance. Members adopt it at different entries of
    // this log, and must all find the same state.
    const touched = this.release === undefined ? [host] : NONE
    for (const state of touched) state.skip(state.applied.index + 1, term)
    return { results: NONE, touched, created: NONE, adopted: NONE }
  }

  #applyCommands(position: LogPosition, data: Uint8Array, findLog: FindLog): AppliedEntry {
    const body = decodeBody(data)
    const { groups } = body
    const commands = takeCommands(data, body)
    this.#applied = position
    const stamp = entryStamp(this.#stamp, body.stamp)
    const step: Step = { body, stamp, touched: [], recordedBytes: 0 }
    if (this.recentWrites) this.recentWrites.entryStamp = stamp
    if (groups === undefined) this.#enter(this.group, step)
    let hasChanges = false
    const results = commands.map((command, i) => {
      if (command?.operation.type !== 'change-log')
        return this.#run(groups?.[i] ?? this.group, command, step)
      hasChanges = true
      return DONE
    })
    const { touched } = step
    for (const state of touched) state.endEntry()
    this.recentWrites?.endEntry()
    if (touched.length > 0) {
      this.#time = Math.max(this.#time, body.time)
      this.#stamp = step.stamp
    }
    if (!hasChanges) return { results, touched, created: NONE, adopted: NONE }
    const moved: Moved = { created: [], adopted: [] }
    for (const [i, command] of commands.entries()) {
      if (command?.operation.type === 'change-log' && (groups?.[i] ?? this.group) === this.group)
        results[i] = this.#change(command.operation, findLog, moved)
    }
    return { results, touched, ...moved }
  }

  /** Returns the partition, advanced to this entry, if the log still writes it. */
  #enter(group: GroupId, { body, stamp, touched }: Step): StateMachine | undefined {
    const partition = this.#partitions.get(group)
    if (partition === undefined || this.release !== undefined) return undefined
    if (this.#isHostLost && group === this.group) return undefined
    const { state, termOffset } = partition
    if (partition.touchedAt === this.#applied.index) return state
    partition.touchedAt = this.#applied.index
    state.recentWrites = this.recentWrites
    state.beginEntry(
      { index: state.applied.index + 1, term: this.#applied.term + termOffset },
      body,
      stamp
    )
    touched.push(state)
    return state
  }

  #run(group: GroupId, command: Command | undefined, step: Step): ApplyResult {
    const state = this.#enter(group, step)
    if (command === undefined) return state === undefined ? SKIPPED : DONE
    const { operation } = command
    if (operation.type === 'write-batch') {
      const run = (): Result => ({
        type: 'batched',
        results: attemptInOrder(operation, (write) => this.#runBatched(command, write, step))
      })
      if (this.absent.has(group)) run()
      return state?.anchorBatch(command, run) ?? SKIPPED
    }
    if (state === undefined) return SKIPPED
    if (!state.history.isRecording) return this.#execute(state, command, step)
    if (step.recordedBytes >= RECORDED_BYTES_MAX && isPostponable(operation)) return POSTPONED
    const before = this.#recordedBytes(state, operation)
    const result = this.#execute(state, command, step)
    step.recordedBytes += this.#recordedBytes(state, operation) - before
    return result
  }

  /** Returns undefined if the write is skipped. */
  #runBatched(command: Command, write: BatchedWrite, step: Step): BatchedResult | undefined {
    const state = this.#enterUnlessChunked(write.group, step)
    if (state === undefined || step.recordedBytes >= RECORDED_BYTES_MAX) return undefined
    const before = state.history.recordedBytes
    const result = state.runBatched(command, write)
    step.recordedBytes += state.history.recordedBytes - before
    return result
  }

  #enterUnlessChunked(group: GroupId, step: Step): StateMachine | undefined {
    return this.get(group)?.chunks.pending ? undefined : this.#enter(group, step)
  }

  /** The bytes that the histories have recorded, in all partitions that the operation may write. */
  #recordedBytes({ history }: StateMachine, operation: Operation): number {
    if (operation.type !== 'transact') return history.recordedBytes
    let bytes = 0
    for (const { group } of operation.parts) bytes += this.get(group)?.history.recordedBytes ?? 0
    return bytes
  }

  #execute(state: StateMachine, command: Command, step: Step): ApplyResult {
    const { operation } = command
    if (isRoundStep(operation)) {
      const enter = (group: GroupId) => this.#enterUnlessChunked(group, step)
      return runRoundStep(command, operation, state, enter)
    }
    const isShared = step.body.groups !== undefined
    if (!isShared || operation.type !== 'transact' || operation.parts.length < 2)
      return state.run(command)
    if (!this.canCommit(state.group, operation.parts)) return SKIPPED
    const states = operation.parts.map((part) => this.#enter(part.group, step) as StateMachine)
    return commitInOneEntry(command, operation, states)
  }

  /** Whether one entry can commit a transaction. Digests are verified between two phases. */
  canCommit(anchor: GroupId, parts: readonly Part[]): boolean {
    const isLocal = ({ group, checks }: Part): boolean =>
      this.writes(group) && !checks.some(isDigestRange)
    return parts[0]?.group === anchor && parts.every(isLocal)
  }

  /**
   * Applies a step of a split or merge. The result of `refuse` tells its sender whether the source
   * may resume.
   */
  #change(change: LogChange, findLog: FindLog, moved: Moved): ApplyResult {
    const before = this.#layout ?? newLayout({ index: 0, term: 0 })
    const { epoch } = change
    if (epoch < before.epoch || this.group === SYSTEM_GROUP) return DONE
    if (before.release !== undefined) {
      if (change.step === 'resume' && epoch === before.epoch)
        this.#layout = { ...before, release: undefined }
      return DONE
    }
    const isNew = epoch > before.epoch
    const layout = isNew ? { ...before, epoch, offers: new Map(), refused: NONE } : before
    switch (change.step) {
      case 'split':
        for (const group of change.logs.flatMap((log) => log.partitions)) this.absent.delete(group)
        if (isNew && this.rangeIntents.size === 0 && this.#maySplit(change.logs)) {
          this.#layout = { ...layout, lastSplit: this.#applied }
          moved.created.push(...change.logs.map((log) => this.#splitOff(log, epoch)))
        }
        return DONE
      case 'release':
        if (isNew)
          this.#layout = { ...layout, release: { ...this.#applied, target: change.target } }
        return DONE
      case 'offer':
        this.#layout = layout
        if (this.#addOffer(layout, change)) moved.adopted.push(this.#adopt(change.source, findLog))
        return DONE
      case 'refuse':
        if (this.#partitions.has(change.source)) return DONE
        this.#layout = {
          ...layout,
          offers: without(layout.offers, change.source),
          refused: [...new Set([...layout.refused, change.source])]
        }
        return REFUSED
      case 'resume':
        return DONE
      default:
        return unreachable(change)
    }
  }

  /**
   * Whether the new logs are on the nodes of this one, all of which must be voters. A split copies
   * no data, so a new voter must already have it.
   */
  #maySplit(logs: readonly NewLog[]): boolean {
    const { members, joint } = decodeConfiguration(this.host.configuration)
    const guests = new Set(this.groups.slice(1))
    const isValid = (log: NewLog): boolean =>
      nodeSetOf(log.members) === nodeSetOf(members) &&
      log.partitions.every((one) => guests.delete(one))
    return joint === undefined && members.every(({ voter }) => voter) && logs.every(isValid)
  }

  #splitOff({ partitions, members }: NewLog, epoch: number): LogState {
    const [host, ...guests] = partitions.map((group) => this.#partitions.get(group)) as [
      Partition,
      ...Partition[]
    ]
    for (const group of partitions) this.#partitions.delete(group)
    this.#states = this.#partitionSet = undefined
    for (const { stamps } of [this.host, host.state]) stamps.inherit(this.#stamp)
    const { index, term } = this.#applied
    const layout = {
      ...newLayout({ index, term: term + host.termOffset }),
      epoch,
      createdAt: index
    }
    host.state.setConfiguration(encodeConfiguration({ members }), index)
    const rebased = guests.map(({ state, termOffset }) => ({
      state,
      termOffset: Math.max(0, termOffset - host.termOffset)
    }))
    return LogState.create(layout, host.state, rebased)
  }

  /** Returns whether every member has now offered the source. */
  #addOffer(layout: LogLayout, { source, node }: Extract<LogChange, { step: 'offer' }>): boolean {
    if (this.#partitions.has(source) || layout.refused.includes(source)) return false
    const nodes = [...new Set([...(layout.offers.get(source) ?? NONE), node])]
    const { members } = decodeConfiguration(this.host.configuration)
    const isComplete = members.every((member) => nodes.includes(member.node))
    const offers = without(layout.offers, source)
    this.#layout = { ...layout, offers: isComplete ? offers : offers.set(source, nodes) }
    return isComplete
  }

  #adopt(group: GroupId, findLog: FindLog): LogState {
    const source = findLog(group)
    if (source?.release?.target !== this.group || source.epoch !== this.epoch)
      throw new StateDamaged(this.group, `${groupName(group)} is missing for a merge`)
    source.host.setConfiguration(NO_CONFIGURATION, 0)
    for (const { state, termOffset } of source.#partitions.values()) {
      if (!source.writes(state.group)) continue
      state.role = 'guest'
      this.#add(state, Math.max(0, source.release.term + termOffset + 1 - this.#applied.term))
    }
    return source
  }

  #add(state: StateMachine, termOffset: number): void {
    this.#partitions.set(state.group, { state, termOffset, touchedAt: 0 })
    this.#time = Math.max(this.#time, state.time)
    this.#stamp = Math.max(this.#stamp, state.stamps.applied)
    this.#states = this.#partitionSet = undefined
    this.recentWrites?.onJoin(state.stamps.applied)
    state.transactions.joinLog(this.rangeIntents)
  }
}

function guestOf({ state, termOffset }: Omit<Partition, 'touchedAt'>): Guest {
  return { group: state.group, termOffset, index: state.applied.index }
}

function without(offers: LogLayout['offers'], source: LogId): Map<LogId, readonly NodeId[]> {
  return new Map([...offers].filter(([group]) => group !== source))
}
