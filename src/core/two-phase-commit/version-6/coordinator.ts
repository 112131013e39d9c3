import type { Clock } from '../../../base/platform/clock.ts'
import { type Command, encodeCommand, operationBytes } from '../../../base/protocol/command.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { transferMsMax } from '../../../base/protocol/limits.ts'
import type { AbortReason, Result, Vote } from '../../../base/protocol/result.ts'
import {
  isRangeCheck,
  type Part,
  type TransactionId,
  type TransactionOperation,
  type Work
} from '../../../base/protocol/transaction.ts'
import { TransactionMap } from '../../state/two-phase-commit/transaction-map.ts'
import type { TransactionCounts } from '../counts.ts'
import type { RecordFinisher } from '../record-finisher.ts'
import {
  type Anchor,
  abortReasonOf,
  type CommandOutcome,
  clientOutcome,
  decisionCommand,
  decisionOf,
  type OutcomeCallback,
  type StepDeps
} from '../steps.ts'

/*
 * Two-phase commit for a cluster that is not yet upgraded to version 7, which has rounds instead.
 * This folder can go once no cluster of version 6 is served. Each transaction has commands of its
 * own, under its own id.
 *
 * - preparing: the other partitions get PREPARE. One that finds a key held refuses.
 * - deciding: usually one DECIDE also runs the anchor's own part. With an idempotency key, a
 *   scanned range or ordered PREPAREs, the anchor has prepared first, with CREATE, and the command
 *   is COMMIT. A missing vote leads to DECLINE or ABORT.
 * - resolving: the client has its answer, and RESOLVE applies or discards the intents.
 *
 * Only the anchor's log decides. The coordinator acts on the result of its command, which may
 * differ from what it proposed, because a participant or another attempt can have been first.
 *
 * test/model/commit.ts checks the protocol.
 */

interface Transact extends Command {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

interface ActiveTransaction {
  readonly id: TransactionId
  readonly anchor: Anchor
  readonly term: number
  /** Copied from the client's command. */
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
}

interface CoordinatorDeps extends StepDeps {
  readonly clock: Clock
  readonly counts: TransactionCounts
  readonly finisher: Pick<RecordFinisher, 'onResolved' | 'onDeciding'>
}

/** Coordinates the transactions whose anchors this node leads. */
export class Coordinator {
  readonly #deps: CoordinatorDeps
  readonly #running = new TransactionMap<ActiveTransaction>(({ id }) => id)

  constructor(deps: CoordinatorDeps) {
    this.#deps = deps
  }

  get running(): number {
    return this.#running.size
  }

  isRunning(id: TransactionId): boolean {
    return this.#running.get(id) !== undefined
  }

  /** Starts a multi-group transaction. `anchor` must be leader and have no stored result for it. */
  begin(anchor: Anchor, command: Transact, onOutcome: OutcomeCallback): void {
    const known = this.#running.get(command)
    if (known !== undefined) {
      // Reply `unknown` if the transaction is already decided: `begin` is called only if the anchor
      // has no stored result to return.
      if (known.phase === 'resolving') onOutcome({ type: 'unknown' })
      else known.callbacks.push(onOutcome)
      return
    }
    const { session, seq, operation } = command
    const [own, ...others] = operation.parts as [Part, ...Part[]]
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
      phaseStartedAt: this.#deps.clock.monotonic(),
      sent: 0,
      created: false,
      phase: 'preparing',
      unresolved: others.length,
      anchorOutcome: undefined
    }
    this.#running.set(running)
    this.#deps.counts.started++
    this.#deps.counts.twoPhase++
    if (!running.isAnchorLast) this.#create(running, command, own)
    // Send no PREPARE here if the parts are prepared in order, or if CREATE was already rejected.
    if (operation.inOrder || !this.#isCurrent(running, 'preparing')) return
    while (running.sent < others.length) this.#prepareNext(running, command)
  }

  /** The transaction, if this node coordinates it in `group` and has no decision yet. */
  awaitingDecision(group: GroupId, id: TransactionId): Pick<Command, 'knownApplied'> | undefined {
    const running = this.#running.get(id)
    const isUndecided = running !== undefined && running.phase !== 'resolving'
    return isUndecided && running.anchor.group === group ? running : undefined
  }

  /** Abandons the transactions anchored in `group`. The group's next leader finishes them. */
  onLeadershipChanged(group: GroupId): void {
    for (const running of this.#running.values()) {
      if (running.anchor.group !== group) continue
      this.#running.delete(running.id)
      notify(running, { type: 'unknown' })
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
    const sender = part.priority ? this.#deps.unthrottled : this.#deps
    sender.send(group, bytes, this.#deps.stepMs() + running.transferMs, (outcome) => {
      if (!this.#isCurrent(running, 'preparing')) return
      const vote =
        outcome.type === 'result' && outcome.result.type === 'prepared' && outcome.result.vote
      if (vote) {
        running.votes[index] = vote
        this.#advance(running, command)
      } else if (running.isAnchorLast) {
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
    this.#deps.counts.preparedMs.observe(this.#endPhase(running))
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
      this.#deps.verifyRanges(ranges, (why) => {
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

  /** Has the anchor decide without preparing its own part, which saves an entry and its intents. */
  #decide(running: ActiveTransaction, command: Transact, operation: TransactionOperation): void {
    const { anchor } = running
    running.phase = 'deciding'
    anchor.propose(encodeCommand({ ...command, operation }), (outcome) => {
      if (!this.#isCurrent(running, 'deciding')) return
      running.anchorOutcome = outcome
      const isDecided = outcome.type === 'result' && decisionOf(outcome.result) !== undefined
      // Without a decision, send ABORT to get one: even after a refusal, another copy of the
      // request may have committed.
      if (isDecided) this.#onDecided(running, outcome)
      else this.#abort(running, abortReasonOf(outcome))
    })
    this.#deps.finisher.onDeciding(anchor)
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
    if (decision === 'committed') this.#deps.counts.decidedMs.observe(decideMs)
    this.#deps.counts.recordDecision((outcome as { result: Result }).result)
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
    this.#deps.send(group, bytes, this.#deps.stepMs(), (outcome) => {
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
    this.#deps.counts.resolvedMs.observe(this.#endPhase(running))
    this.#running.delete(running.id)
    this.#deps.finisher.onResolved(running.anchor, running.id)
  }

  /** Returns the duration of the phase in ms and starts timing the next one. */
  #endPhase(running: ActiveTransaction): number {
    const { phaseStartedAt } = running
    running.phaseStartedAt = this.#deps.clock.monotonic()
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

function workOf({ checks, writes, priority }: Part): Work {
  return { checks, writes, priority }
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

function notify(running: ActiveTransaction, outcome: CommandOutcome): void {
  for (const onOutcome of running.callbacks.splice(0)) onOutcome(outcome)
}
