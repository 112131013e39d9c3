import { assert } from '../../base/platform/assert.ts'
import {
  type Command,
  decodeCommand,
  encodeCommand,
  type Operation,
  operationTypeOf
} from '../../base/protocol/commands/command.ts'
import type { Vote } from '../../base/protocol/commands/result.ts'
import { roundOf } from '../../base/protocol/commit/round.ts'
import type { AnchoredTransaction, TransactionId } from '../../base/protocol/commit/transaction.ts'
import type { GroupId, LogId } from '../../base/protocol/ids.ts'
import { commandsByGroup, decodeBody, encodeBody } from '../state/log/log-entry.ts'
import { CommitEvidence, commitOf, recordsEndedBy } from '../state/retired/commit-evidence.ts'
import { transactionName } from '../state/rows/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { PreparedPart } from '../state/two-phase-commit/intents.ts'
import { idsOf, type TransactionRecord } from '../state/two-phase-commit/transaction-records.ts'
import { decisionCommand, decisionOf } from './steps.ts'

/** The state of each group on the disk from which a cluster is recovered. */
export type SurvivingGroups = ReadonlyMap<GroupId, StateMachine>

/** The outcomes of the transactions that were undecided or only partly resolved. */
export interface ResolutionCounts {
  readonly committed: number
  readonly aborted: number
  /**
   * The number of committed transactions that lost writes, because a participant's prepared part is
   * missing from this disk.
   */
  readonly incomplete: number
}

type Commands = readonly Uint8Array[]

type Participation = Pick<TransactionRecord, 'id' | 'others'>

const TELLING_TYPES = new Set<Operation['type'] | undefined>([
  'decide-round',
  'resolve-round',
  'resolve',
  'forget',
  'create',
  'decide'
])

interface UnresolvedTransaction {
  readonly id: TransactionId
  readonly anchor: GroupId
  record: TransactionRecord | undefined
  readonly parts: Map<GroupId, PreparedPart>
}

/**
 * Collects the transaction decisions found in the group logs of one disk. One group's log may hold
 * a decision that another's lacks, and any log may end with uncommitted entries.
 */
export class Decisions {
  /** Maps a transaction name to whether it committed. */
  readonly #known = new Map<string, boolean>()
  /** For each transaction, whether CREATE or DECIDE came first. Either can create its record. */
  readonly #createdBy = new Map<string, 'create' | 'decide'>()
  readonly oldCommits = new CommitEvidence()

  /**
   * Call for each command entry in log order. Set `isCommitted` if Raft is known to have committed
   * the entry. `log` is the id of its log.
   */
  add(log: LogId, body: Uint8Array, isCommitted: boolean): void {
    for (const command of stepsIn(decodeBody(body).commands)) {
      const { operation } = command
      if (operation.type === 'create')
        this.#createdBy.getOrInsert(transactionName(command), 'create')
      for (const { id } of decidedBy(command))
        this.#createdBy.getOrInsert(transactionName(id), 'decide')
      // A RESOLVE counts even if its entry is uncommitted, because RESOLVE is sent only after the
      // anchor has committed the decision.
      if (operation.type === 'resolve') this.#record(command, operation.committed)
      for (const { seq, committed } of operation.type === 'resolve-round' ? operation.parts : [])
        this.#record({ session: command.session, seq }, committed)
      // DECIDE alone proves nothing, as its checks may fail. But it creates a record only if the
      // transaction commits, so a FORGET of that record proves the commit.
      for (const id of operation.type === 'forget' ? operation.transactions : [])
        if (this.#createdBy.get(transactionName(id)) === 'decide') this.#record(id, true)
    }
    if (isCommitted)
      for (const [group, own] of commandsByGroup(log, body)) this.oldCommits.add(group, own)
  }

  /**
   * Call before applying an entry. Aborts each transaction that has a DECIDE in the entry but is
   * known to have aborted. Raft may still have committed such an entry, since a DECIDE can fail its
   * checks.
   */
  abortBeforeDecide(commands: Commands, state: StateMachine, groups: SurvivingGroups): void {
    for (const command of stepsIn(commands)) {
      const abort = { why: 'ended', knownApplied: command.knownApplied } as const
      const position = { index: state.applied.index, time: state.time, number: state.counter }
      for (const decided of decidedBy(command))
        if (this.#decisionOn(decided, groups) === false)
          state.transactions.abort(decided.id, abort, position)
    }
  }

  isCommitted(id: TransactionId): boolean | undefined {
    return this.oldCommits.proves(id) || this.#known.get(transactionName(id))
  }

  /**
   * Whether an entry contradicts a known decision, which proves that it and all later entries were
   * never committed. `commands` are those of `state`, which is just before the entry.
   */
  contradicts(commands: Commands, state: StateMachine, groups: SurvivingGroups): boolean {
    return recordsEndedBy(commands, state)
      .entries()
      .some(([record, commits]) => this.#decisionOn(record, groups) === !commits)
  }

  #decisionOn(transaction: Participation, groups: SurvivingGroups): boolean | undefined {
    return this.isCommitted(transaction.id) ?? participantDecision(transaction, groups)
  }

  #record(id: TransactionId, committed: boolean): void {
    const name = transactionName(id)
    this.#known.set(name, committed || this.#known.get(name) === true)
  }
}

const stepsIn = (commands: Commands): readonly Command[] =>
  commands.filter((bytes) => TELLING_TYPES.has(operationTypeOf(bytes))).map(decodeCommand)

/** The transactions for which the command is a DECIDE. In a round, those are its chains. */
function decidedBy({ session, seq, operation }: Command): readonly Participation[] {
  const groupsOf = (votes: readonly Vote[]) => votes.map(({ group }) => group)
  if (operation.type === 'decide')
    return [{ id: { session, seq }, others: groupsOf(operation.votes) }]
  if (operation.type !== 'decide-round') return []
  return operation.chains.map(({ seq, members }) => ({
    id: { session, seq },
    others: groupsOf(members.flatMap(({ votes }) => votes))
  }))
}

/**
 * Whether the transaction committed, according to a participant that has applied the decision, if
 * any.
 */
function participantDecision(
  { id, others }: Participation,
  groups: SurvivingGroups
): boolean | undefined {
  for (const group of others) {
    const memo = groups.get(group)?.lookup(id.session, id.seq)
    if (memo?.type === 'result' && memo.result.type === 'ended') return memo.result.committed
  }
  return undefined
}

/**
 * Resolves every transaction by applying the commands that a coordinator would propose. A
 * transaction without a known decision is aborted. Afterwards no intent or chunk remains.
 */
export function resolveAll(groups: SurvivingGroups, decisions: Decisions): ResolutionCounts {
  let [committed, aborted, incomplete] = [0, 0, 0]
  for (const state of groups.values()) state.completeChunks()
  for (const transaction of findUnresolved(groups)) {
    const isCommitted = outcomeOf(transaction, groups, decisions)
    if (isCommitted && isIncomplete(transaction, groups)) incomplete++
    if (transaction.parts.size === 0 && transaction.record?.state !== 'pending') continue
    if (isCommitted) committed++
    else aborted++
    resolve(transaction, groups, isCommitted)
  }
  return { committed, aborted, incomplete }
}

function findUnresolved(groups: SurvivingGroups): readonly UnresolvedTransaction[] {
  const all = new Map<string, UnresolvedTransaction>()
  const entryFor = ({
    session,
    seq,
    anchor
  }: Omit<AnchoredTransaction, 'knownApplied'>): UnresolvedTransaction => {
    const id = { session, seq }
    return all.getOrInsert(transactionName(id), { id, anchor, record: undefined, parts: new Map() })
  }
  for (const [group, { transactions }] of groups) {
    for (const record of transactions.records())
      for (const id of idsOf(record)) entryFor({ ...id, anchor: group }).record = record
    for (const part of transactions.parts()) entryFor(part.ref).parts.set(group, part)
  }
  return [...all.values()]
}

function outcomeOf(
  { id, record }: UnresolvedTransaction,
  groups: SurvivingGroups,
  decisions: Decisions
): boolean {
  if (record !== undefined && record.state !== 'pending') return record.state === 'committed'
  const proved = decisions.isCommitted(id)
  if (proved !== undefined) return proved
  for (const state of groups.values()) {
    const memo = state.lookup(id.session, id.seq)
    const decision = memo?.type === 'result' ? decisionOf(memo.result) : undefined
    if (decision !== undefined) return decision === 'committed'
  }
  return false
}

/** Whether a participant lost its writes: it has neither a prepared part nor a stored commit. */
function isIncomplete(
  { id, anchor, record, parts }: UnresolvedTransaction,
  groups: SurvivingGroups
): boolean {
  const chain = record?.chains?.find(({ seq }) => seq === id.seq)
  // The participants of a round store no commit, but their votes say how far they had come.
  if (chain !== undefined)
    return chain.votes.some(
      ({ group, applied }) => (groups.get(group)?.applied.index ?? 0) < applied
    )
  if (groups.get(anchor)?.transactions.outcome(roundOf(id)).type === 'voted') return false
  const participants = record === undefined ? [anchor] : record.others
  return participants.some((group) => {
    const memo = groups.get(group)?.lookup(id.session, id.seq)
    const isAborted = memo?.type === 'result' && memo.result.type === 'aborted'
    return !parts.has(group) && (memo === undefined || isAborted)
  })
}

function resolve(
  { id, anchor, record, parts }: UnresolvedTransaction,
  groups: SurvivingGroups,
  committed: boolean
): void {
  for (const [group, { members }] of parts) {
    if (group !== anchor || members)
      applyDecision(groups.get(group), id, { type: 'resolve', committed })
  }
  if (record?.state !== 'pending') return
  const operation = committed
    ? commitOf(record, (group) => parts.get(group)?.vote)
    : ({ type: 'abort', why: 'ended', knownApplied: 0 } as const)
  applyDecision(groups.get(anchor), id, operation)
}

function applyDecision(
  state: StateMachine | undefined,
  id: TransactionId,
  operation: Parameters<typeof decisionCommand>[1]
): void {
  assert(state !== undefined, 'the transaction refers to a missing group')
  const { index, term } = state.applied
  state.apply(
    index + 1,
    term,
    encodeBody(state.time, [encodeCommand(decisionCommand(id, operation))])
  )
}
