import type { Clock } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import { type Command, encodeCommand, operationBytes } from '../../base/protocol/command.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { FORGET_BATCH_MAX, transferMsMax } from '../../base/protocol/limits.ts'
import type { RangeCheck } from '../../base/protocol/range-check.ts'
import type { AbortReason, FailedMember, Result, Vote } from '../../base/protocol/result.ts'
import {
  isRangeCheck,
  type Part,
  type TransactionId,
  type TransactionOperation,
  type Work
} from '../../base/protocol/transaction.ts'
import { TransactionMap } from '../state/two-phase-commit/transaction-map.ts'
import type { TransactionRecord } from '../state/two-phase-commit/transaction-records.ts'
import { TransactionCounts } from './counts.ts'

/*
 * Two-phase commit with presumed abort, for transactions whose partitions are in several logs. One
 * of the partitions is the anchor, and its leader coordinates.
 *
 * An active transaction is in one of three phases:
 * - preparing: the other partitions get PREPARE. Each checks its conditions, stores its writes as
 *   intents, and votes. One that finds a key held refuses instead of waiting, so none can deadlock.
 * - deciding: the outcome is proposed in the anchor's log. Usually one DECIDE also runs the
 *   anchor's own part. With an idempotency key, a scanned range or ordered PREPAREs, the anchor has
 *   prepared first, with CREATE, and the command is COMMIT. A missing vote leads to DECLINE or
 *   ABORT.
 * - resolving: the client has its answer, and RESOLVE applies or discards the intents. Later,
 *   FORGET deletes the anchor's record.
 *
 * Invariants:
 * 1. Only the anchor's log decides. The coordinator acts on the result of its command, which may
 *    differ from what it proposed, because a participant or another attempt can have been first.
 * 2. A missing record counts as aborted. So the record of a commit is deleted only after every
 *    participant has confirmed RESOLVE, while an abort needs no confirmation.
 *
 * Nothing in this class has to survive. The anchor's next leader aborts the pending records that it
 * finds, and resolves the decided ones. Participants find the transactions that have neither a
 * record nor a coordinator (orphan-checks.ts). So no key stays blocked because one node has died.
 *
 * test/model/commit.ts checks the protocol. Change the model first.
 */

/** While this many transactions are active, the coordinator takes over no orphaned ones. */
const RUNNING_MAX = 4_096
/**
 * Once an anchor has this many records of resolved transactions, it deletes them with a FORGET in
 * the same log entry as its next DECIDE.
 */
const FORGET_BATCH_MIN = 8
const WRONG_ANCHOR: CommandOutcome = {
  type: 'refused',
  code: 'invalid_argument',
  message: 'a transaction must be sent to the partition of its first part',
  waitMs: 0
}

export interface Transact extends Command {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

interface ActiveTransaction {
  readonly id: TransactionId
  readonly anchor: Anchor
  readonly term: number
  /** Copied from the client's command, or 0 if the transaction was taken over by `#adopt`. */
  readonly knownApplied: number
  readonly others: readonly Part[]
  /** The additional time for each PREPARE, which may wait behind all the others. */
  readonly transferMs: number
  /** Whether the anchor's part runs last, in DECIDE, instead of first, in CREATE. */
  readonly isAnchorLast: boolean
  readonly votes: (Vote | undefined)[]
  readonly callbacks: OutcomeCallback[]
  phaseStartedAt: number
  /** How many of `others` were sent their PREPARE. */
  sent: number
  created: boolean
  phase: 'preparing' | 'deciding' | 'resolving'
  unresolved: number
  /** The anchor's answer to this attempt's CREATE, DECIDE or DECLINE. */
  anchorOutcome: CommandOutcome | undefined
  inTurn?: InTurn | undefined
  /** Only for a round: its members that have failed, and the answers that it still awaits. */
  readonly round?: { readonly failed: FailedMember[]; unanswered: number } | undefined
}

export type CommandOutcome =
  | { readonly type: 'result'; readonly result: Result; readonly applied: number }
  /** The command had no effect and never will. `waitMs` is the retry delay after overload. */
  | {
      readonly type: 'refused'
      readonly code: string
      readonly message: string
      readonly waitMs: number
      /**
       * The group's applied index. If set, `overloaded` makes the client throttle only this group,
       * not the whole node.
       */
      readonly applied?: number
    }
  | { readonly type: 'unknown' }

/** Calls `decide` when the DECIDE or DECLINE of a transaction may be proposed. */
type InTurn = (decide: () => void) => void

/** Called exactly once. */
export type OutcomeCallback = (outcome: CommandOutcome) => void

/** The local leader of the group that holds a transaction's record. */
export interface Anchor {
  readonly group: GroupId
  /** The current term if the replica leads, otherwise 0. */
  readonly term: number
  record(id: TransactionRecord['id']): TransactionRecord | undefined
  records(): Iterable<TransactionRecord>
  propose(command: Uint8Array, onOutcome: OutcomeCallback): void
}

/** Sends a command to a group's leader, with retries, keeping the command's `session` and `seq`. */
export interface CommandSender {
  send(group: GroupId, command: Uint8Array, timeoutMs: number, onOutcome: OutcomeCallback): void
}

export interface StepSender extends CommandSender {
  /** The timeout of one step. A transaction aborts if a participant does not vote within it. */
  stepMs(): number
}

export interface CoordinatorDeps extends StepSender {
  /**
   * Sends the PREPAREs of transactions that hold pessimistic locks. They must not be throttled,
   * because the requests that cause the overload may be waiting for their commit.
   */
  readonly unthrottled?: CommandSender
  /** Scans the ranges. Calls `done` with a reason unless all of them satisfy their checks. */
  verifyRanges(checks: readonly RangeCheck[], done: (why?: AbortReason) => void): void
}

/** Coordinates the transactions whose anchors this node leads. */
export class Coordinator {
  readonly counts = new TransactionCounts()
  readonly #sender: CoordinatorDeps
  readonly #clock: Clock
  readonly #running = new TransactionMap<ActiveTransaction>(({ id }) => id)
  /** Resolved transactions whose records can be deleted, by anchor. */
  readonly #forgettable = new Map<GroupId, TransactionMap<TransactionId>>()
  readonly #forgetMs: number
  /** The anchors that have a FORGET in flight. */
  readonly #forgetting = new Set<GroupId>()
  #forgetAt = 0

  /** `forgetMs` is the interval at which resolved records are deleted. */
  constructor(sender: CoordinatorDeps, clock: Clock, forgetMs: number) {
    this.#sender = sender
    this.#clock = clock
    this.#forgetMs = forgetMs
  }

  get running(): number {
    return this.#running.size
  }

  isRunning(id: TransactionId): boolean {
    return this.#running.get(id) !== undefined
  }

  /** Starts a multi-group transaction. `anchor` must be leader and have no stored result for it. */
  begin(anchor: Anchor, command: Transact, onOutcome: OutcomeCallback, inTurn?: InTurn): void {
    const running = this.#add(anchor, command, onOutcome)
    if (running === undefined) return
    running.inTurn = inTurn
    if (!running.isAnchorLast) this.#create(running, command, command.operation.parts[0] as Part)
    // Send no PREPARE here if the parts are prepared in order, or if CREATE was already rejected.
    if (command.operation.inOrder || !this.#isCurrent(running, 'preparing')) return
    while (running.sent < running.others.length) this.#prepareNext(running, command)
  }

  /** Like `begin`, for a transaction that is known to fail. */
  decline(anchor: Anchor, command: Transact, why: AbortReason, onOutcome: OutcomeCallback): void {
    const running = this.#add(anchor, command, onOutcome)
    if (running !== undefined) this.#decide(running, command, { type: 'decline', why })
  }

  #add(
    anchor: Anchor,
    command: Transact,
    onOutcome: OutcomeCallback
  ): ActiveTransaction | undefined {
    const known = this.#running.get(command)
    if (known !== undefined) {
      probe('two-phase-commit: a retry arrives while the transaction is active')
      // Reply `unknown` if the transaction is already decided: `begin` is called only if the anchor
      // has no stored result to return.
      if (known.phase === 'resolving') onOutcome({ type: 'unknown' })
      else known.callbacks.push(onOutcome)
      return undefined
    }
    const { session, seq, operation } = command
    const [own, ...others] = operation.parts
    if (own?.group !== anchor.group) {
      onOutcome(WRONG_ANCHOR)
      return undefined
    }
    const hasRanges = operation.parts.some(({ checks }) => checks.some(isRangeCheck))
    const running: ActiveTransaction = {
      id: { session, seq },
      anchor,
      term: anchor.term,
      knownApplied: command.knownApplied,
      others,
      transferMs: transferMsMax(writtenBytes(others)),
      isAnchorLast: !operation.inOrder && operation.idempotent === undefined && !hasRanges,
      votes: others.map(() => undefined),
      callbacks: [onOutcome],
      phaseStartedAt: this.#clock.monotonic(),
      sent: 0,
      created: false,
      phase: 'preparing',
      unresolved: others.length,
      anchorOutcome: undefined,
      inTurn: undefined,
      round: own.members && { failed: [], unanswered: others.length }
    }
    this.#running.set(running)
    if (running.round) return running
    this.counts.started++
    this.counts.twoPhase++
    return running
  }

  /** The transaction, if this node coordinates it in `group` and has no decision yet. */
  awaitingDecision(group: GroupId, id: TransactionId): Pick<Command, 'knownApplied'> | undefined {
    const running = this.#running.get(id)
    const isUndecided = running !== undefined && running.phase !== 'resolving'
    return isUndecided && running.anchor.group === group ? running : undefined
  }

  /** Abandons the transactions anchored in `group`. The group's next leader finishes them. */
  onLeadershipChanged(group: GroupId): void {
    this.#forgettable.delete(group)
    for (const running of this.#running.values()) {
      if (running.anchor.group !== group) continue
      probe('two-phase-commit: a coordinator loses leadership')
      this.#running.delete(running.id)
      notify(running, { type: 'unknown' })
    }
  }

  /** Takes over orphaned transactions and deletes resolved records. Call a few times a second. */
  tick(anchors: Iterable<Anchor>): void {
    const now = this.#clock.monotonic()
    const isForgetDue = now >= this.#forgetAt
    if (isForgetDue) this.#forgetAt = now + this.#forgetMs
    for (const anchor of anchors) {
      for (const record of anchor.records()) this.#adopt(anchor, record, now)
      if (isForgetDue) this.#forget(anchor)
    }
  }

  #create(running: ActiveTransaction, command: Transact, own: Part): void {
    const { anchor, others } = running
    const { operation } = command
    const groups = others.map(({ group }) => group)
    const work = workOf(own)
    const idempotency =
      operation.idempotent === undefined ? {} : { idempotent: operation.idempotent }
    const create = { type: 'create', others: groups, work, ...idempotency } as const
    const bytes = encodeCommand({ ...command, operation: create })
    anchor.propose(bytes, (outcome) => this.#onCreated(running, command, outcome))
  }

  #prepareNext(running: ActiveTransaction, command: Transact): void {
    const index = running.sent++
    const part = running.others[index] as Part
    const { group, knownApplied } = part
    const anchor = running.anchor.group
    const work = workOf(part)
    const operation = {
      type: 'prepare',
      anchor,
      anchorKnownApplied: command.knownApplied,
      work
    } as const
    const bytes = encodeCommand({ ...command, knownApplied, operation })
    const sender = (part.priority && this.#sender.unthrottled) ?? this.#sender
    sender.send(group, bytes, this.#sender.stepMs() + running.transferMs, (outcome) => {
      if (!this.#isCurrent(running, 'preparing')) return
      const vote =
        outcome.type === 'result' && outcome.result.type === 'prepared' && outcome.result.vote
      const { round } = running
      if (vote) running.votes[index] = vote
      else round?.failed.push(...failedMembersOf(part, outcome))
      // A round awaits all answers, so that one repetition can omit all members that fail.
      if (round && --round.unanswered > 0) return
      if (vote && !round?.failed.length) this.#advance(running, command)
      else if (running.isAnchorLast) {
        this.#decide(running, command, { type: 'decline', why: abortReasonOf(outcome) })
      } else this.#abort(running, abortReasonOf(outcome))
    })
  }

  #onCreated(running: ActiveTransaction, command: Transact, outcome: CommandOutcome): void {
    if (!this.#isCurrent(running, 'preparing')) return
    running.anchorOutcome = outcome
    if (outcome.type === 'result' && outcome.result.type === 'prepared') {
      running.created = true
      this.#advance(running, command)
    } else if (outcome.type === 'result' && decisionOf(outcome.result) !== undefined) {
      this.#onDecided(running, outcome)
    } else if (outcome.type === 'result') {
      // Abort, because the transaction's record was created in an earlier term. Only the
      // coordinator of that term was allowed to commit it.
      this.#abort(running, 'ended')
    } else if (outcome.type === 'refused' && running.sent === 0) this.#drop(running, outcome)
    // Send ABORT, whose result shows the real outcome. Although this CREATE failed, an earlier
    // attempt may have committed the transaction.
    else this.#abort(running, outcome.type === 'refused' ? abortReasonOf(outcome) : 'ended')
  }

  #advance(running: ActiveTransaction, command: Transact): void {
    if (!running.created && !running.isAnchorLast) return
    const { sent, others } = running
    if (sent < others.length) {
      if (!running.votes.every((vote, i) => i >= sent || vote !== undefined)) return
      // Prepare the parts in order, in batches that double in size. If they were sent one by one,
      // the first part could block its keys for so long that its group would abort the transaction.
      const next = Math.min(others.length, Math.max(1, 2 * sent))
      while (running.sent < next && this.#isCurrent(running, 'preparing')) {
        this.#prepareNext(running, command)
      }
      return
    }
    const votes = running.votes.filter((vote) => vote !== undefined)
    if (votes.length < running.others.length) return
    running.phase = 'deciding'
    this.counts.preparedMs.observe(this.#endPhase(running))
    if (running.isAnchorLast) {
      this.#decide(running, command, {
        type: 'decide',
        votes,
        work: command.operation.parts[0] as Part
      })
      return
    }
    const ranges = command.operation.parts.flatMap(({ checks }) => checks.filter(isRangeCheck))
    if (ranges.length === 0) this.#commit(running, votes)
    else {
      // Every range has its intent now, so what a scan finds stays true until the decision.
      this.#sender.verifyRanges(ranges, (why) => {
        if (!this.#isCurrent(running, 'deciding')) return
        if (why === undefined) this.#commit(running, votes)
        else this.#abort(running, why)
      })
    }
  }

  #commit(running: ActiveTransaction, votes: readonly Vote[]): void {
    const commit = decisionCommand(running.id, { type: 'commit', term: running.term, votes })
    running.anchor.propose(commit, (outcome) => this.#onDecided(running, outcome))
  }

  /**
   * Has the anchor decide without preparing its own part, which saves a log entry and its intents
   * (last-agent optimization). The alternative, replying once all parts are prepared, would save a
   * round trip. But a new leader would then need every participant to learn the outcome, so one
   * lost participant could block the others' keys.
   */
  #decide(running: ActiveTransaction, command: Transact, operation: TransactionOperation): void {
    running.phase = 'deciding'
    const decide = (): void => {
      if (this.#isCurrent(running, 'deciding')) this.#propose(running, { ...command, operation })
    }
    if (running.inTurn) running.inTurn(decide)
    else decide()
  }

  #propose(running: ActiveTransaction, decision: Command): void {
    const { anchor } = running
    anchor.propose(encodeCommand(decision), (outcome) => {
      if (!this.#isCurrent(running, 'deciding')) return
      running.anchorOutcome = outcome
      const isDecided = outcome.type === 'result' && decisionOf(outcome.result) !== undefined
      // Without a decision, send ABORT to get one: even after a refusal, another copy of the
      // request may have committed.
      if (isDecided) this.#onDecided(running, outcome)
      else this.#abort(running, abortReasonOf(outcome))
    })
    if ((this.#forgettable.get(anchor.group)?.size ?? 0) >= FORGET_BATCH_MIN) this.#forget(anchor)
  }

  #abort(running: ActiveTransaction, why: AbortReason): void {
    running.phase = 'deciding'
    const abort = decisionCommand(running.id, {
      type: 'abort',
      why,
      knownApplied: running.knownApplied
    })
    running.anchor.propose(abort, (outcome) => {
      // The result of ABORT does not contain the reason, so add it for the client.
      const isAborted = outcome.type === 'result' && decisionOf(outcome.result) === 'aborted'
      const reason: Result = { type: 'aborted', why }
      this.#onDecided(
        running,
        isAborted && outcome.result.type === 'ended' ? { ...outcome, result: reason } : outcome
      )
    })
  }

  /** Replies to the client and starts the second phase, if `outcome` contains a decision. */
  #onDecided(running: ActiveTransaction, outcome: CommandOutcome): void {
    if (!this.#isCurrent(running, 'preparing', 'deciding')) return
    const decision = outcome.type === 'result' ? decisionOf(outcome.result) : undefined
    if (decision === undefined) {
      this.#drop(running, outcome.type === 'result' ? { type: 'unknown' } : outcome)
      return
    }
    running.phase = 'resolving'
    const decideMs = this.#endPhase(running)
    if (decision === 'committed') this.counts.decidedMs.observe(decideMs)
    if (!running.round)
      this.counts.recordDecision(decision, outcome.type === 'result' ? outcome.result : undefined)
    // Send RESOLVE before replying, so that it is ahead of the client's next request for the same
    // keys.
    for (const { group } of running.others) this.#resolve(running, group, decision)
    if (running.others.length === 0) this.#onResolved(running)
    const { anchorOutcome: own } = running
    const isFenced = decision === 'aborted' && own?.type === 'refused' && own.code === 'fenced'
    if (isFenced) notify(running, own)
    else notify(running, expiryOf(running, outcome) ?? clientOutcome(outcome))
  }

  /**
   * Stops coordinating without a decision. A later tick takes over any record that is left, and the
   * participants resolve any remaining intents themselves.
   */
  #drop(running: ActiveTransaction, outcome: CommandOutcome): void {
    this.#running.delete(running.id)
    // Report a rejection only if no group can have prepared the transaction. Otherwise the outcome
    // is unknown.
    const isDefinite = outcome.type === 'refused' && running.sent === 0 && !running.created
    notify(running, isDefinite ? outcome : { type: 'unknown' })
  }

  #resolve(running: ActiveTransaction, group: GroupId, decision: 'committed' | 'aborted'): void {
    const committed = decision === 'committed'
    const stamp = running.anchor.record(running.id)?.stamp
    const bytes = decisionCommand(running.id, { type: 'resolve', committed, stamp })
    this.#sender.send(group, bytes, this.#sender.stepMs(), (outcome) => {
      if (!this.#isCurrent(running, 'resolving')) return
      if (outcome.type !== 'result' && committed) {
        // Give up for now. The next tick finds the transaction's record and sends RESOLVE again.
        this.#running.delete(running.id)
        return
      }
      // Count an abort as delivered even if sending failed: a missing transaction record means
      // aborted (presumed abort). Otherwise one unavailable group would make records pile up at all
      // anchors.
      running.unresolved--
      if (running.unresolved > 0) return
      this.#onResolved(running)
    })
  }

  #onResolved(running: ActiveTransaction): void {
    this.counts.resolvedMs.observe(this.#endPhase(running))
    this.#running.delete(running.id)
    // Send no FORGET for a transaction without a record: recovery from a single disk would take a
    // FORGET after its DECIDE as proof that it committed.
    if (running.anchor.record(running.id) === undefined) return
    const ids = this.#forgettable.get(running.anchor.group) ?? new TransactionMap((id) => id)
    ids.set(running.id)
    this.#forgettable.set(running.anchor.group, ids)
  }

  /** Finishes a transaction that has a record but no active coordinator. */
  #adopt(anchor: Anchor, record: TransactionRecord, now: number): void {
    const { id, state } = record
    if (this.#running.get(id) || this.#forgettable.get(anchor.group)?.get(id)) return
    if (this.#running.size >= RUNNING_MAX) return
    probe('two-phase-commit: an orphaned record is adopted')
    this.counts.recovered++
    const others = record.others.map((group) => ({
      group,
      knownApplied: 0,
      checks: [],
      writes: []
    }))
    const running: ActiveTransaction = {
      id,
      anchor,
      term: record.term,
      knownApplied: 0,
      others,
      transferMs: 0,
      isAnchorLast: false,
      votes: [],
      callbacks: [],
      phaseStartedAt: now,
      sent: others.length,
      created: true,
      phase: 'preparing',
      unresolved: others.length,
      anchorOutcome: undefined
    }
    this.#running.set(running)
    if (state === 'pending') this.#abort(running, 'ended')
    else {
      running.phase = 'resolving'
      for (const { group } of others) this.#resolve(running, group, state)
      if (others.length === 0) this.#onResolved(running)
    }
  }

  #forget(anchor: Anchor): void {
    if (this.#forgetting.has(anchor.group)) return
    const ids = this.#forgettable.get(anchor.group)
    const transactions = (ids?.values() ?? []).slice(0, FORGET_BATCH_MAX)
    const [first] = transactions
    if (ids === undefined || first === undefined) return
    const command = decisionCommand(first, { type: 'forget', transactions })
    this.#forgetting.add(anchor.group)
    // If FORGET is lost, a later tick finds the records and resolves them again.
    anchor.propose(command, () => {
      this.#forgetting.delete(anchor.group)
      for (const id of transactions) ids.delete(id)
      if (ids.size >= FORGET_BATCH_MAX) this.#forget(anchor)
    })
  }

  /** Returns the duration of the phase in ms and starts timing the next one. */
  #endPhase(running: ActiveTransaction): number {
    const { phaseStartedAt } = running
    running.phaseStartedAt = this.#clock.monotonic()
    return running.phaseStartedAt - phaseStartedAt
  }

  #isCurrent(
    running: ActiveTransaction,
    ...phases: readonly ActiveTransaction['phase'][]
  ): boolean {
    return this.#running.get(running.id) === running && phases.includes(running.phase)
  }
}

function writtenBytes(parts: readonly Part[]): number {
  let bytes = 0
  for (const { writes } of parts) for (const write of writes) bytes += operationBytes(write)
  return bytes
}

function workOf({ checks, writes, priority, members }: Part): Work {
  return { checks, writes, priority, members }
}

/** If the participant has named none of its members, they have all failed. */
function failedMembersOf({ members = [] }: Part, outcome: CommandOutcome): readonly FailedMember[] {
  const named =
    outcome.type === 'result' && outcome.result.type === 'aborted' && outcome.result.failed
  return named || members.map(({ session, seq }) => ({ session, seq, why: abortReasonOf(outcome) }))
}

function abortReasonOf(outcome: CommandOutcome): AbortReason {
  if (outcome.type === 'result')
    return outcome.result.type === 'aborted' ? outcome.result.why : 'ended'
  return outcome.type === 'refused' && outcome.code === 'overloaded' ? 'overloaded' : 'ended'
}

/**
 * The refusal of an attempt whose session has expired, unless the anchor still knows an outcome.
 * This attempt can never commit. As with a single write, the client repeats the transaction in a
 * new session only if all its other attempts were rejected too.
 */
function expiryOf(
  { anchorOutcome: own }: ActiveTransaction,
  decision: CommandOutcome
): CommandOutcome | undefined {
  const isGone = decision.type === 'result' && decision.result.type === 'gone'
  return isGone && own?.type === 'refused' && own.code === 'session_expired' ? own : undefined
}

function clientOutcome(outcome: CommandOutcome): CommandOutcome {
  // `gone` means that this is a late retry, and the anchor has forgotten the original outcome.
  if (outcome.type === 'result' && outcome.result.type === 'gone') return { type: 'unknown' }
  if (outcome.type !== 'result' || outcome.result.type !== 'ended') return outcome
  if (!outcome.result.committed) return { ...outcome, result: { type: 'aborted', why: 'ended' } }
  // The transaction committed. A retry gets its results, unless the client has acknowledged them.
  return { type: 'unknown' }
}

function notify({ callbacks, round }: ActiveTransaction, outcome: CommandOutcome): void {
  const isExplained = outcome.type === 'result' && round?.failed.length
  const result = { type: 'aborted', why: 'ended', failed: round?.failed } as const
  for (const onOutcome of callbacks.splice(0))
    onOutcome(isExplained ? { ...outcome, result } : outcome)
}

/** Encodes an idempotent command that any node may send. */
export function decisionCommand(
  { session, seq }: TransactionId,
  operation: Extract<TransactionOperation, { type: 'commit' | 'abort' | 'resolve' | 'forget' }>
): Uint8Array {
  return encodeCommand({ session, seq, ackedUpTo: 0, knownApplied: 0, operation })
}

/**
 * The decision implied by an anchor's result, if any. `gone` counts as aborted: the client has
 * already acknowledged the outcome, so any remaining part is a late duplicate. `known` and
 * `not-run` count as aborted because the idempotency key prevented this attempt from running.
 */
export function decisionOf(result: Result): 'committed' | 'aborted' | undefined {
  switch (result.type) {
    case 'transacted':
      return 'committed'
    case 'ended':
      return result.committed ? 'committed' : 'aborted'
    case 'aborted':
    case 'gone':
    case 'known':
    case 'not-run':
      return 'aborted'
    default:
      return undefined
  }
}
