import { assert } from '../platform/assert.ts'
import { type Command, decodeCommand, operationTypeOf } from '../protocol/command.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { Vote } from '../protocol/result.ts'
import type { AnchoredTransaction, TransactionId } from '../protocol/transaction.ts'
import type { PreparedPart } from '../state/intents.ts'
import { decodeBody, encodeBody } from '../state/log-entry.ts'
import { transactionName } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { TransactionRecord } from '../state/transaction-records.ts'
import { decisionCommand, decisionOf } from './coordinator.ts'

/** The groups that one disk has, each with its state. */
export type SurvivingGroups = ReadonlyMap<GroupId, StateMachine>

/** How the transactions ended that were undecided, or not resolved everywhere. */
export interface ResolutionCounts {
  readonly committed: number
  readonly aborted: number
  /** Committed ones of which a part is in no group of this disk: these writes are lost. */
  readonly incomplete: number
}

/**
 * What the logs of one disk prove about transactions. The logs of its groups end at different
 * moments, so one of them can know a decision that another one lacks; and where the disk was cut
 * off from the majority, a log can end with entries that were never committed.
 */
export class Decisions {
  /** By name; whether it was committed. */
  readonly #known = new Map<string, boolean>()

  /**
   * Requires: each command entry that is in the log of a group, in their order. `isCommitted`:
   * whether the entry is known to be.
   */
  add(body: Uint8Array, isCommitted: boolean): void {
    const aborted = new Set<string>()
    for (const command of decisionsIn(body)) {
      const name = transactionName(command)
      const { operation } = command
      // Sent only once the decision is committed at the anchor: it proves it wherever it stands.
      if (operation.type === 'resolve') this.#record(name, operation.committed)
      else if (isCommitted && operation.type === 'abort') aborted.add(name)
      else if (isCommitted && operation.type === 'commit' && !aborted.has(name)) {
        this.#record(name, true)
      }
    }
  }

  isCommitted(id: TransactionId): boolean | undefined {
    return this.#known.get(transactionName(id))
  }

  /**
   * Whether an entry decides a transaction otherwise than it was decided: then it was never
   * committed, nor was any entry behind it. `state`: that of its group, right before it.
   */
  contradicts(body: Uint8Array, state: StateMachine, groups: SurvivingGroups): boolean {
    const seen = new Set<string>()
    for (const command of decisionsIn(body)) {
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

function* decisionsIn(body: Uint8Array): Iterable<Command> {
  for (const bytes of decodeBody(body).commands) {
    const type = operationTypeOf(bytes)
    if (type === 'resolve' || type === 'commit' || type === 'abort') yield decodeCommand(bytes)
  }
}

/** The decision that another participant has applied. */
function participantDecision(
  { id, others }: TransactionRecord,
  groups: SurvivingGroups
): boolean | undefined {
  for (const group of others) {
    const memo = groups.get(group)?.lookup(id.session, id.seq)
    if (memo?.type === 'result' && memo.result.type === 'ended') return memo.result.committed
  }
  return undefined
}

/** A transaction that left something in the groups of the disk. */
interface UnresolvedTransaction {
  readonly id: TransactionId
  readonly anchor: GroupId
  record: TransactionRecord | undefined
  readonly parts: Map<GroupId, PreparedPart>
}

/**
 * Ends every transaction of these groups: as it was decided where any of them knows that, and else
 * it is aborted, as the next leader of its anchor would do. Applies what a coordinator would have
 * proposed. Afterwards nothing holds a key.
 */
export function resolveAll(groups: SurvivingGroups, decisions: Decisions): ResolutionCounts {
  let [committed, aborted, incomplete] = [0, 0, 0]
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
      entryFor({ ...record.id, anchor: group }).record = record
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

/** Whether a participant has neither its part nor a memo of having resolved it. */
function isIncomplete(
  { id, anchor, record, parts }: UnresolvedTransaction,
  groups: SurvivingGroups
): boolean {
  const participants = record === undefined ? [anchor] : record.others
  return participants.some((group) => {
    return !parts.has(group) && groups.get(group)?.lookup(id.session, id.seq) === undefined
  })
}

function resolve(
  { id, anchor, record, parts }: UnresolvedTransaction,
  groups: SurvivingGroups,
  committed: boolean
): void {
  for (const group of parts.keys()) {
    if (group !== anchor) applyDecision(groups.get(group), id, { type: 'resolve', committed })
  }
  if (record?.state === 'pending') {
    const { term, others } = record
    // A vote whose part is resolved already is not known any more.
    const votes = others.map((group): Vote => {
      return parts.get(group)?.vote ?? { group, applied: 0, results: [] }
    })
    const operation = committed
      ? ({ type: 'commit', term, votes } as const)
      : ({ type: 'abort', why: 'ended', knownApplied: 0 } as const)
    applyDecision(groups.get(anchor), id, operation)
  }
}

/** As the next entry of its group. */
function applyDecision(
  state: StateMachine | undefined,
  id: TransactionId,
  operation: Parameters<typeof decisionCommand>[1]
): void {
  assert(state !== undefined, 'a transaction of a group that is not there')
  const { index, term } = state.applied
  state.apply(index + 1, term, encodeBody(state.time, [decisionCommand(id, operation)]))
}
