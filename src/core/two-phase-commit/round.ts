import { assert } from '../../base/platform/assert.ts'
import type { Clock } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import {
  type Command,
  type Operation,
  operationBytes
} from '../../base/protocol/commands/command.ts'
import {
  type AbortReason,
  type Ballot,
  isYes,
  type Vote
} from '../../base/protocol/commands/result.ts'
import { ROUND_SEQS } from '../../base/protocol/commit/round.ts'
import type {
  Chain,
  DecidedMember,
  Member,
  RoundStepOf
} from '../../base/protocol/commit/round-steps.ts'
import {
  isDigestRange,
  type Part,
  type TransactionId
} from '../../base/protocol/commit/transaction.ts'
import type { GroupId, LogId } from '../../base/protocol/ids.ts'
import { transferMsMax } from '../../base/protocol/limits.ts'
import type { TransactionCounts } from './counts.ts'
import type { RecordFinisher } from './record-finisher.ts'
import type { RoundId } from './round-ids.ts'
import type { Queued } from './round-queue.ts'
import {
  type Anchor,
  abortReasonOf,
  type CommandOutcome,
  type StepDeps,
  submitAt
} from './steps.ts'

/*
 * One round of two-phase commit with presumed abort (docs/contributing/internals.md).
 *
 * 1. PREPARE goes to each other log. It checks the conditions there, stores the writes as intents,
 *    and votes for each chain.
 * 2. DECIDE runs the parts in the coordinator's log, and stores the round's record. Replying once
 *    all parts are prepared would save a round trip. But a new leader would then need every
 *    participant to learn the outcome, so one lost participant could block the others' keys.
 * 3. RESOLVE applies or discards the intents.
 *
 * Only this object can propose the round's DECIDE, so a chain that it leaves out is aborted.
 * Nothing here has to survive: the anchor's next leader resolves a record (record-finisher.ts), and
 * participants find the chains that have neither a record nor a coordinator (orphan-checks.ts).
 *
 * test/model/commit-rounds.ts checks the protocol. Change the model first.
 */

/** One try of a transaction. */
export interface Attempt {
  readonly queued: Queued
  /** The parts that DECIDE runs. */
  readonly local: readonly Part[]
  /** The other parts, by their log. */
  readonly prepared: readonly (readonly [LogId, readonly Part[]])[]
  votes: readonly Vote[]
  /** Set if it is a cause of its chain's abort. */
  why: AbortReason | undefined
}

export interface PlannedChain {
  readonly attempts: readonly Attempt[]
  readonly weight: number
}

export interface RunningChain extends PlannedChain {
  readonly seq: number
  outcome: 'committed' | 'aborted' | 'unknown' | undefined
}

export interface RoundDeps extends StepDeps {
  readonly clock: Clock
  readonly counts: TransactionCounts
  readonly finisher: Pick<RecordFinisher, 'onResolved' | 'onDeciding'>
  /** An index that the partition is known to have applied, or 0. */
  knownAppliedOf(group: GroupId): number
}

export interface RoundListener {
  /** All votes are in, and DECIDE is proposed for these chains. */
  onDeciding(chains: readonly RunningChain[]): void
  /** Every chain has its outcome, and the RESOLVEs are sent. */
  onDecided(): void
  /** The round needs its coordinator no longer. */
  onEnded(): void
}

type Voters = readonly (readonly [RunningChain, Attempt])[]
type Resolution = RoundStepOf<'resolve-round'>['parts']

const NONE = [] as const

export class Round {
  readonly id: TransactionId
  readonly chains: readonly RunningChain[]
  /** The partition that stores the record. */
  readonly anchor: Anchor
  /** An index of the anchor from before the round. */
  readonly knownApplied: number
  readonly startedAt: number
  isDecided = false
  /** A transaction with digests or a barrier is alone in its round, and so is this one. */
  readonly #first: Attempt
  readonly #ackedUpTo: number
  readonly #deps: RoundDeps
  readonly #listener: RoundListener
  /** Whether a participant has not confirmed a commit. */
  #isUnresolved = false
  /** The members in each PREPARE that has no answer yet. */
  readonly #unanswered = new Map<LogId, Voters>()
  #awaited = 1
  #phaseStartedAt: number

  constructor(
    { ackedUpTo, ...id }: RoundId,
    chains: readonly PlannedChain[],
    deps: RoundDeps,
    listener: RoundListener
  ) {
    this.id = id
    this.chains = chains.map(({ attempts, weight }, i) => ({
      attempts,
      weight,
      seq: id.seq + 1 + i,
      outcome: undefined
    }))
    const first = chains[0]?.attempts[0]
    assert(first !== undefined, 'a round has no member')
    this.#first = first
    this.anchor = first.queued.anchor
    this.knownApplied = this.anchor.state.applied.index
    this.#ackedUpTo = ackedUpTo
    this.#deps = deps
    this.#listener = listener
    this.startedAt = this.#phaseStartedAt = deps.clock.monotonic()
  }

  get lateLogs(): readonly LogId[] {
    return [...this.#unanswered.keys()]
  }

  /** Counts the missing votes as failures. */
  giveUp(why: AbortReason): void {
    probe('two-phase-commit: a round gives up a slow participant')
    for (const log of this.lateLogs) this.#onAnswer(log, () => why)
  }

  /** `logs` are those in which the chains have prepared parts. */
  start(logs: readonly LogId[]): void {
    this.#awaited += logs.length
    let bytes = 0
    const prepares = logs.map((log) => this.#prepareOf(log))
    for (const { operation } of prepares) bytes += operationBytes(operation)
    // Each PREPARE may wait behind all the others.
    const timeoutMs = this.#deps.stepMs() + transferMsMax(bytes)
    for (const { log, operation } of prepares) {
      const first = operation.chains[0]?.members[0]?.parts[0]
      assert(first !== undefined, 'a PREPARE has no part')
      const { group, knownApplied } = first
      const known = Math.max(knownApplied, this.#deps.knownAppliedOf(group))
      const command = this.#command(this.id.seq + ROUND_SEQS - 1, known, operation)
      this.#deps.send(group, command, timeoutMs, (outcome) =>
        this.#onAnswer(log, this.#ballotsIn(outcome))
      )
    }
    this.#onVoted()
  }

  #onAnswer(log: LogId, ballotAt: (index: number) => Ballot): void {
    const voters = this.#unanswered.get(log)
    if (voters === undefined) return
    this.#unanswered.delete(log)
    count(voters, ballotAt)
    this.#onVoted()
  }

  #prepareOf(log: LogId) {
    const chains: Chain[] = []
    const voters: [RunningChain, Attempt][] = []
    for (const chain of this.chains) {
      const members: Member[] = []
      for (const attempt of chain.attempts) {
        const parts = attempt.prepared.find(([other]) => other === log)?.[1]
        if (parts === undefined) continue
        const { session, seq, predecessors: all } = attempt.queued.command
        const predecessors = all?.filter(({ group }) => hasPartIn(parts, group)) ?? NONE
        members.push({ session, seq, parts, predecessors, refusal: undefined })
        voters.push([chain, attempt])
      }
      if (members.length > 0) chains.push({ seq: chain.seq, members })
    }
    const { anchor, knownApplied: anchorKnownApplied } = this
    const type = 'prepare-round'
    const operation = { type, anchor: anchor.group, anchorKnownApplied, chains } as const
    this.#unanswered.set(log, voters)
    return { log, operation }
  }

  #command(seq: number, knownApplied: number, operation: Operation): Command {
    const { barrier } = this.#first.queued.command
    const { session } = this.id
    return { session, seq, ackedUpTo: this.#ackedUpTo, knownApplied, operation, barrier }
  }

  #ballotsIn(outcome: CommandOutcome): (index: number) => Ballot {
    const result = outcome.type === 'result' ? outcome.result : undefined
    return (i) => (result?.type === 'voted' ? result.ballots[i] : this.#reasonFor(outcome))
  }

  /**
   * A result without ballots says that a first copy has run, or that the partition is busy. A
   * refusal of a shared round may concern only one chain, so each is repeated by itself.
   */
  #reasonFor(outcome: CommandOutcome): AbortReason {
    if (outcome.type === 'unknown') return 'ended'
    if (outcome.type === 'result' || outcome.code === 'session_expired') return 'blocked'
    return this.chains.length > 1 && outcome.code === 'overloaded'
      ? 'blocked'
      : abortReasonOf(outcome)
  }

  #onVoted(): void {
    if (--this.#awaited > 0) return
    assert(this.#unanswered.size === 0, 'a round is decided before all logs have voted')
    this.#deps.counts.preparedMs.observe(this.#endPhase())
    const [chain] = this.chains
    const attempt = this.#first
    const isAlone = chain?.weight === Infinity && chain.outcome === undefined
    const { parts } = attempt.queued.command.operation
    const ranges = isAlone ? parts.flatMap(({ checks }) => checks.filter(isDigestRange)) : NONE
    if (!isAlone || ranges.length === 0) return this.#decide()
    // Every range has its intent now, so what a scan finds stays true until the decision.
    this.#deps.verifyRanges(ranges, (why) => {
      attempt.why = why
      if (why !== undefined) chain.outcome = 'aborted'
      this.#decide()
    })
  }

  #decide(): void {
    for (const chain of this.chains)
      if (chain.attempts.some(({ queued }) => queued.state === 'ended')) chain.outcome = 'aborted'
    const running = this.chains.filter(({ outcome }) => outcome === undefined)
    if (running.length === 0) {
      this.#listener.onDeciding(running)
      return this.#resolve()
    }
    const chains = running.map(({ seq, attempts }) => ({
      seq,
      members: attempts.map(decidedMember)
    }))
    const command = this.#command(this.id.seq, this.knownApplied, { type: 'decide-round', chains })
    let isProposed = false
    const announce = (): void => {
      if (!isProposed) this.#listener.onDeciding(running)
      isProposed = true
    }
    submitAt(this.anchor, command, (outcome) => {
      announce()
      this.#onDecided(running, outcome)
    })
    announce()
    this.#deps.finisher.onDeciding(this.anchor)
  }

  #onDecided(running: readonly RunningChain[], outcome: CommandOutcome): void {
    const voters = running.flatMap((chain) => chain.attempts.map((one) => [chain, one] as const))
    for (const [, attempt] of voters) attempt.votes = NONE
    if (outcome.type !== 'unknown') count(voters, this.#ballotsIn(outcome))
    for (const chain of running)
      chain.outcome ??= outcome.type === 'unknown' ? 'unknown' : 'committed'
    this.#deps.counts.decidedMs.observe(this.#endPhase())
    this.#resolve()
  }

  /** Sends RESOLVE before any reply, so that it is ahead of a next request for the same keys. */
  #resolve(): void {
    assert(!this.isDecided, 'a round is decided twice')
    this.isDecided = true
    const record = this.anchor.state.transactions.record(this.id)
    const byLog = new Map<LogId, Resolution[number][]>()
    for (const { seq, attempts, outcome } of this.chains) {
      assert(outcome !== undefined, 'a chain is resolved before it has an outcome')
      if (outcome === 'unknown') continue
      const committed = outcome === 'committed'
      // DECIDE has resolved the parts that its record does not list.
      const open = committed
        ? (record?.chains?.find((one) => one.seq === seq)?.votes ?? NONE)
        : undefined
      const seen = new Set<GroupId>()
      for (const [log, parts] of attempts.flatMap(({ prepared }) => prepared)) {
        for (const { group } of parts) {
          if (seen.has(group) || (open && !hasPartIn(open, group))) continue
          seen.add(group)
          byLog.getOrInsertComputed(log, () => []).push({ group, seq, committed })
        }
      }
    }
    this.#awaited = 1
    for (const parts of byLog.values()) this.#sendResolve(parts, record?.stamp ?? 0)
    this.#listener.onDecided()
    this.#onResolved()
  }

  #sendResolve(parts: Resolution, stamp: number): void {
    this.#awaited++
    const group = parts[0]?.group
    assert(group !== undefined, 'a RESOLVE has no part')
    const command = this.#command(this.id.seq, 0, { type: 'resolve-round', stamp, parts })
    this.#deps.send(group, command, this.#deps.stepMs(), (outcome) => {
      const isDone = outcome.type === 'result' && outcome.result.type === 'done'
      const byGroup = isDone ? undefined : Map.groupBy(parts, (part) => part.group)
      // The partitions may no longer share a log, or one of them is busy.
      if (outcome.type === 'result' && byGroup && byGroup.size > 1)
        for (const own of byGroup.values()) this.#sendResolve(own, stamp)
      // An abort needs no confirmation, because a chain without a record counts as aborted.
      else if (!isDone && parts.some(({ committed }) => committed)) this.#isUnresolved = true
      this.#onResolved()
    })
  }

  #onResolved(): void {
    if (--this.#awaited > 0) return
    this.#deps.counts.resolvedMs.observe(this.#endPhase())
    const isKnown = this.chains.every(({ outcome }) => outcome !== 'unknown')
    // Otherwise the finisher finds the record, and sends RESOLVE again.
    if (isKnown && !this.#isUnresolved) this.#deps.finisher.onResolved(this.anchor, this.id)
    this.#listener.onEnded()
  }

  /** Returns the duration of the phase in ms, and starts timing the next one. */
  #endPhase(): number {
    const startedAt = this.#phaseStartedAt
    this.#phaseStartedAt = this.#deps.clock.monotonic()
    return this.#phaseStartedAt - startedAt
  }
}

/** Notes the ballots in the answer to a PREPARE or DECIDE. */
function count(voters: Voters, ballotAt: (index: number) => Ballot): void {
  for (const [i, [chain, attempt]] of voters.entries()) {
    const ballot = ballotAt(i)
    if (isYes(ballot)) attempt.votes = attempt.votes.length ? attempt.votes.concat(ballot) : ballot
    else chain.outcome = 'aborted'
    // Prefer a reason that a repetition cannot remove.
    if (ballot && !isYes(ballot) && (attempt.why ?? 'blocked') === 'blocked') attempt.why = ballot
  }
}

const hasPartIn = (parts: readonly { readonly group: GroupId }[], group: GroupId): boolean =>
  parts.some((part) => part.group === group)

function decidedMember({ queued, local: parts, votes }: Attempt): DecidedMember {
  const { session, seq, ackedUpTo, knownApplied, operation, predecessors } = queued.command
  return {
    session,
    seq,
    parts,
    predecessors: predecessors?.filter(({ group }) => hasPartIn(parts, group)) ?? NONE,
    refusal: undefined,
    anchor: queued.anchor.group,
    ackedUpTo,
    knownApplied,
    idempotent: operation.idempotent,
    isSingleWrite: false,
    votes
  }
}
