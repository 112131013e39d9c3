import { assert } from '../../base/platform/assert.ts'
import {
  type Command,
  decodeCommand,
  encodeCommand,
  type Operation,
  operationTypeOf
} from '../../base/protocol/command.ts'
import type { GroupId, LogId } from '../../base/protocol/ids.ts'
import type { Vote } from '../../base/protocol/result.ts'
import { roundOf } from '../../base/protocol/round.ts'
import type { AnchoredTransaction, TransactionId } from '../../base/protocol/transaction.ts'
import { commandsByGroup, decodeBody, encodeBody } from '../state/log/log-entry.ts'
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

type CommandOf<Type> = Omit<Command, 'operation'> & {
  readonly operation: Extract<Operation, { readonly type: Type }>
}

type Commands = readonly Uint8Array[]

const DECISIONS = ['resolve', 'commit', 'abort'] as const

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
  /** For each group, the transactions of its COMMITs since its last command of a chunked write. */
  readonly #lastCommits = new Map<GroupId, Set<string>>()
  /** The transactions with a committed ABORT. A COMMIT that follows one proves nothing. */
  readonly #aborted = new Set<string>()

  /**
   * Call for each command entry in log order. Set `isCommitted` if Raft is known to have committed
   * the entry. `log` is the id of its log.
   */
  add(log: LogId, body: Uint8Array, isCommitted: boolean): void {
    const { commands } = decodeBody(body)
    this.#addForgotten(commands)
    // A RESOLVE counts even if its entry is uncommitted, because RESOLVE is sent only after the
    // anchor has committed the decision.
    for (const command of commandsIn(commands, ['resolve']))
      this.#record(transactionName(command), command.operation.committed)
    if (isCommitted)
      for (const [group, own] of commandsByGroup(log, body)) this.#addCommits(group, own)
  }

  /** Call where the group has pending chunks, which means that it has skipped its last COMMITs. */
  onChunksPending(group: GroupId): void {
    this.#lastCommits.delete(group)
  }

  #addCommits(group: GroupId, commands: Commands): void {
    for (const command of commandsIn(commands, [
      'commit',
      'abort',
      'store-chunks',
      'apply-chunk'
    ])) {
      const { type } = command.operation
      const name = transactionName(command)
      const last = this.#lastCommits.get(group) ?? new Set<string>()
      if (type === 'abort') this.#aborted.add(name)
      else if (type === 'apply-chunk') this.onChunksPending(group)
      else if (type === 'store-chunks') {
        for (const earlier of last) this.#record(earlier, true)
        last.clear()
      } else if (!this.#aborted.has(name)) this.#lastCommits.set(group, last.add(name))
    }
  }

  /**
   * Infers commits from FORGET commands. DECIDE creates a record only if the transaction commits,
   * so a FORGET of that record proves the commit. DECIDE alone proves nothing, as its checks may
   * fail.
   */
  #addForgotten(commands: Commands): void {
    for (const command of commandsIn(commands, ['create', 'decide', 'forget'])) {
      const { operation } = command
      if (operation.type === 'forget') {
        const names = operation.transactions.map(transactionName)
        const decided = names.filter((name) => this.#createdBy.get(name) === 'decide')
        for (const name of decided) this.#record(name, true)
      } else if (!this.#createdBy.has(transactionName(command))) {
        this.#createdBy.set(transactionName(command), operation.type)
      }
    }
  }

  /**
   * Call before applying an entry. Aborts each transaction that has a DECIDE in the entry but is
   * known to have aborted. Raft may still have committed such an entry, since a DECIDE can fail its
   * checks.
   */
  abortBeforeDecide(commands: Commands, state: StateMachine, groups: SurvivingGroups): void {
    for (const id of commandsIn(commands, ['decide'])) {
      const { operation, knownApplied } = id
      const others = operation.votes.map(({ group }) => group)
      if ((this.isCommitted(id) ?? participantDecision({ id, others }, groups)) !== false) continue
      const position = { index: state.applied.index, time: state.time, number: state.counter }
      state.transactions.abort(id, { why: 'ended', knownApplied }, position)
    }
  }

  isCommitted(id: TransactionId): boolean | undefined {
    const name = transactionName(id)
    return [...this.#lastCommits.values()].some((last) => last.has(name)) || this.#known.get(name)
  }

  /**
   * Whether an entry contradicts a known decision, which proves that it and all later entries were
   * never committed. `commands` are those of `state`, which is just before the entry.
   */
  contradicts(commands: Commands, state: StateMachine, groups: SurvivingGroups): boolean {
    const seen = new Set<string>()
    for (const command of commandsIn(withoutSkipped(commands, state), DECISIONS)) {
      const { type } = command.operation
      const name = transactionName(command)
      const record = state.transactions.record(command)
      if (type === 'resolve' || seen.has(name) || record?.state !== 'pending') continue
      seen.add(name)
      const decided = this.isCommitted(command) ?? participantDecision(record, groups)
      if (decided !== undefined && decided !== (type === 'commit')) return true
    }
    return false
  }

  #record(name: string, committed: boolean): void {
    this.#known.set(name, committed || this.#known.get(name) === true)
  }
}

/** The commands of an entry that do not meet pending chunks. `state` is just before the entry. */
function withoutSkipped(commands: Commands, { chunks, applied, counter }: StateMachine): Commands {
  const [first] = commandsIn(commands.slice(0, 1), ['store-chunks'])
  const isStored = first?.operation.index === applied.index && first.operation.counter === counter
  let chunksLeft = chunks.pending?.count ?? (isStored ? first.operation.chunks.length : 0)
  return commands.filter((bytes) => {
    if (operationTypeOf(bytes) === 'apply-chunk') chunksLeft--
    return chunksLeft <= 0
  })
}

function* commandsIn<Type extends Operation['type']>(
  commands: Commands,
  types: readonly Type[]
): Iterable<CommandOf<Type>> {
  for (const bytes of commands) {
    const type = operationTypeOf(bytes)
    const own = type === 'decide-round' ? 'decide' : type === 'resolve-round' ? 'resolve' : type
    if (types.includes(own as Type)) yield* forEachChain(decodeCommand(bytes)) as CommandOf<Type>[]
  }
}

/** A step of a round counts as a DECIDE or RESOLVE for each of its chains. */
function forEachChain(command: Command): readonly Command[] {
  const { operation: step } = command
  if (step.type === 'resolve-round')
    return step.parts.map(({ seq, committed }) => ({
      ...command,
      seq,
      operation: { type: 'resolve', committed }
    }))
  if (step.type !== 'decide-round') return [command]
  return step.chains.map(({ seq, members }) => {
    const votes = members.flatMap((member) => member.votes)
    return {
      ...command,
      seq,
      operation: { type: 'decide', votes, work: { checks: [], writes: [] } }
    }
  })
}

/**
 * Whether the transaction committed, according to a participant that has applied the decision, if
 * any.
 */
function participantDecision(
  { id, others }: Pick<TransactionRecord, 'id' | 'others'>,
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
    const known = all.get(transactionName(id))
    if (known !== undefined) return known
    const transaction = { id, anchor, record: undefined, parts: new Map() }
    all.set(transactionName(id), transaction)
    return transaction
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
  if (record?.state === 'pending') {
    const { term, others } = record
    // Use an empty vote for a participant that has already applied the decision, because its vote
    // is no longer stored.
    const votes = others.map((group): Vote => {
      return parts.get(group)?.vote ?? { group, applied: 0, results: [] }
    })
    const operation = committed
      ? ({ type: 'commit', term, votes } as const)
      : ({ type: 'abort', why: 'ended', knownApplied: 0 } as const)
    applyDecision(groups.get(anchor), id, operation)
  }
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
