import type { Clock } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { Histogram } from '../platform/metrics.ts'
import { type Command, encodeCommand } from '../protocol/command.ts'
import type { GroupId } from '../protocol/ids.ts'
import { FORGET_BATCH_MAX } from '../protocol/limits.ts'
import { ABORT_REASONS, type AbortReason, type Result, type Vote } from '../protocol/result.ts'
import type { Part, TransactionId, TransactionOperation } from '../protocol/transaction.ts'
import { transactionName } from '../state/row-keys.ts'
import type { TransactionRecord } from '../state/transaction-records.ts'

/** A participant that does not answer within this time makes the transaction abort. */
const PREPARE_MS = 4_000
const RESOLVE_MS = 4_000
/** What earlier leaders left is taken over as far as there is room. */
const RUNNING_MAX = 4_096
const WRONG_ANCHOR: CommandOutcome = {
  type: 'refused',
  code: 'invalid_argument',
  message: 'the first part of a transaction is that of the group which is asked',
  waitMs: 0
}

export interface Transact extends Command {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

interface ActiveTransaction {
  readonly name: string
  readonly id: TransactionId
  readonly anchor: Anchor
  readonly term: number
  /** Of the client's command; 0: its record was found. */
  readonly knownApplied: number
  readonly others: readonly Part[]
  readonly votes: (Vote | undefined)[]
  readonly callbacks: OutcomeCallback[]
  /** When its phase began. */
  phaseStartedAt: number
  /** Of the others, how many were sent their part. */
  sent: number
  created: boolean
  /** The decision was handed to the anchor, or came from there. */
  phase: 'preparing' | 'deciding' | 'resolving'
  unresolved: number
}

/**
 * Coordinates the transactions whose anchors this node leads (docs/transactions.md): first phase,
 * decision, second phase, and the records that earlier leaders left. Decides by the anchor's log
 * alone; what it knows itself is only what is under way, and may be lost at any moment.
 */
export class Coordinator {
  readonly counts = new TransactionCounts()
  readonly #sender: CommandSender
  readonly #clock: Clock
  readonly #running = new Map<string, ActiveTransaction>()
  /** Decided, and resolved everywhere. */
  readonly #forgettable = new Map<GroupId, Map<string, TransactionId>>()
  readonly #forgetMs: number
  #forgetAt = 0

  /** `forgetMs`: decided records are dropped together, so often. */
  constructor(sender: CommandSender, clock: Clock, forgetMs: number) {
    this.#sender = sender
    this.#clock = clock
    this.#forgetMs = forgetMs
  }

  /** Transactions under way here. */
  get running(): number {
    return this.#running.size
  }

  /** Whether this name is under way here. */
  isRunning(id: TransactionId): boolean {
    return this.#running.has(transactionName(id))
  }

  /** Requires: `anchor` leads, and knows no result of it. Several parts, the anchor's first. */
  begin(anchor: Anchor, command: Transact, onOutcome: OutcomeCallback): void {
    const name = transactionName(command)
    const known = this.#running.get(name)
    if (known !== undefined) {
      probe('transaction: is asked for again while it runs')
      // Decided, and the state has no answer: those who could be told have been.
      if (known.phase === 'resolving') onOutcome({ type: 'unknown' })
      else known.callbacks.push(onOutcome)
      return
    }
    const { session, seq, operation } = command
    const [own, ...others] = operation.parts
    if (own?.group !== anchor.group) {
      onOutcome(WRONG_ANCHOR)
      return
    }
    const running: ActiveTransaction = {
      name,
      id: { session, seq },
      anchor,
      term: anchor.term,
      knownApplied: command.knownApplied,
      others,
      votes: others.map(() => undefined),
      callbacks: [onOutcome],
      phaseStartedAt: this.#clock.monotonic(),
      sent: 0,
      created: false,
      phase: 'preparing',
      unresolved: others.length
    }
    this.#running.set(name, running)
    this.counts.started++
    const groups = others.map(({ group }) => group)
    const work = { checks: own.checks, writes: own.writes }
    const idempotency =
      operation.idempotent === undefined ? {} : { idempotent: operation.idempotent }
    const create = { type: 'create', others: groups, work, ...idempotency } as const
    const bytes = encodeCommand({ ...command, operation: create })
    anchor.propose(bytes, (outcome) => this.#onCreated(running, command, outcome))
    // It may have been answered already: nobody else is to hear of it then.
    if (operation.inOrder || !this.#isCurrent(running, 'preparing')) return
    while (running.sent < others.length) this.#prepareNext(running, command)
  }

  /** `group` is not led here any more, or in another term: whoever leads it goes on. */
  onLeadershipChanged(group: GroupId): void {
    this.#forgettable.delete(group)
    for (const running of this.#running.values()) {
      if (running.anchor.group !== group) continue
      probe('transaction: its coordinator falls')
      this.#running.delete(running.name)
      notify(running, { type: 'unknown' })
    }
  }

  /** Takes over what earlier leaders left, forgets what is done. Call it a few times a second. */
  tick(anchors: Iterable<Anchor>): void {
    const now = this.#clock.monotonic()
    const isForgetDue = now >= this.#forgetAt
    if (isForgetDue) this.#forgetAt = now + this.#forgetMs
    for (const anchor of anchors) {
      for (const record of anchor.records()) this.#adopt(anchor, record, now)
      if (isForgetDue) this.#forget(anchor)
    }
  }

  #prepareNext(running: ActiveTransaction, command: Transact): void {
    const index = running.sent++
    const { group, knownApplied, checks, writes } = running.others[index] as Part
    const anchor = running.anchor.group
    const work = { checks, writes }
    const operation = {
      type: 'prepare',
      anchor,
      anchorKnownApplied: command.knownApplied,
      work
    } as const
    const bytes = encodeCommand({ ...command, knownApplied, operation })
    this.#sender.send(group, bytes, PREPARE_MS, (outcome) => {
      if (!this.#isCurrent(running, 'preparing')) return
      const vote =
        outcome.type === 'result' && outcome.result.type === 'prepared' && outcome.result.vote
      if (vote) {
        running.votes[index] = vote
        this.#advance(running, command)
      } else this.#abort(running, abortReasonOf(outcome))
    })
  }

  #onCreated(running: ActiveTransaction, command: Transact, outcome: CommandOutcome): void {
    if (!this.#isCurrent(running, 'preparing')) return
    if (outcome.type === 'result' && outcome.result.type === 'prepared') {
      running.created = true
      this.#advance(running, command)
    } else if (outcome.type === 'result' && decisionOf(outcome.result) !== undefined) {
      this.#onDecided(running, outcome)
    } else if (outcome.type === 'result') {
      // A record of an earlier term: nobody but its coordinator could commit it.
      this.#abort(running, 'ended')
    } else if (outcome.type === 'refused' && running.sent === 0) this.#drop(running, outcome)
    // It stands in no log, or nobody knows: only the anchor's next leader can tell.
    else this.#abort(running, outcome.type === 'refused' ? abortReasonOf(outcome) : 'ended')
  }

  #advance(running: ActiveTransaction, command: Transact): void {
    if (!running.created) return
    const { sent, others } = running
    if (sent < others.length) {
      if (!running.votes.every((vote, i) => i >= sent || vote !== undefined)) return
      // In order, and twice as many each time: one by one the first of many parts would get so old
      // that its group asks whether anybody still thinks of it.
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
    const commit = decisionCommand(running.id, { type: 'commit', term: running.term, votes })
    running.anchor.propose(commit, (outcome) => this.#onDecided(running, outcome))
  }

  #abort(running: ActiveTransaction, why: AbortReason): void {
    running.phase = 'deciding'
    const abort = decisionCommand(running.id, {
      type: 'abort',
      why,
      knownApplied: running.knownApplied
    })
    running.anchor.propose(abort, (outcome) => {
      // Those who asked are told why, which the command itself does not answer.
      const isAborted = outcome.type === 'result' && decisionOf(outcome.result) === 'aborted'
      const reason: Result = { type: 'aborted', why }
      this.#onDecided(
        running,
        isAborted && outcome.result.type === 'ended' ? { ...outcome, result: reason } : outcome
      )
    })
  }

  /** The anchor's log has said what becomes of it, or will not say it here. */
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
    this.counts.recordDecision(decision, outcome)
    notify(running, clientOutcome(outcome))
    for (const { group } of running.others) this.#resolve(running, group, decision)
  }

  /** What it left behind, if anything, is found by its record or by those who meet its intents. */
  #drop(running: ActiveTransaction, outcome: CommandOutcome): void {
    this.#running.delete(running.name)
    // A refused decision says nothing about the transaction.
    const isDefinite = outcome.type === 'refused' && running.sent === 0 && !running.created
    notify(running, isDefinite ? outcome : { type: 'unknown' })
  }

  #resolve(running: ActiveTransaction, group: GroupId, decision: 'committed' | 'aborted'): void {
    const committed = decision === 'committed'
    const bytes = decisionCommand(running.id, { type: 'resolve', committed })
    this.#sender.send(group, bytes, RESOLVE_MS, (outcome) => {
      if (!this.#isCurrent(running, 'resolving')) return
      if (outcome.type !== 'result' && committed) {
        // Its record brings it back at the next tick.
        this.#running.delete(running.name)
        return
      }
      // Who did not hear of an abort asks, and what is not known any more was aborted. A group that
      // is lost would else fill its anchors with records, and close them to everybody.
      running.unresolved--
      if (running.unresolved > 0) return
      this.counts.resolvedMs.observe(this.#endPhase(running))
      this.#running.delete(running.name)
      const ids = this.#forgettable.get(running.anchor.group) ?? new Map()
      ids.set(running.name, running.id)
      this.#forgettable.set(running.anchor.group, ids)
    })
  }

  /** A record that nobody here works on: its coordinator is gone, or lost its way. */
  #adopt(anchor: Anchor, record: TransactionRecord, now: number): void {
    const { id, name, state } = record
    if (this.#running.has(name) || this.#forgettable.get(anchor.group)?.has(name)) return
    if (this.#running.size >= RUNNING_MAX) return
    probe('transaction: a record is taken over')
    this.counts.recovered++
    const others = record.others.map((group) => ({
      group,
      knownApplied: 0,
      checks: [],
      writes: []
    }))
    const running: ActiveTransaction = {
      name,
      id,
      anchor,
      term: record.term,
      knownApplied: 0,
      others,
      votes: [],
      callbacks: [],
      phaseStartedAt: now,
      sent: others.length,
      created: true,
      phase: 'preparing',
      unresolved: others.length
    }
    this.#running.set(name, running)
    if (state === 'pending') this.#abort(running, 'ended')
    else {
      running.phase = 'resolving'
      for (const { group } of others) this.#resolve(running, group, state)
    }
  }

  #forget(anchor: Anchor): void {
    const ids = this.#forgettable.get(anchor.group)
    const transactions = [...(ids?.values() ?? [])].slice(0, FORGET_BATCH_MAX)
    const [first] = transactions
    if (ids === undefined || first === undefined) return
    const command = decisionCommand(first, { type: 'forget', transactions })
    // One whose FORGET was lost is adopted again, resolved again, and forgotten then.
    anchor.propose(command, () => {
      for (const id of transactions) ids.delete(transactionName(id))
      if (ids.size >= FORGET_BATCH_MAX) this.#forget(anchor)
    })
  }

  /** How long the phase took that ends now; the next one begins. */
  #endPhase(running: ActiveTransaction): number {
    const { phaseStartedAt } = running
    running.phaseStartedAt = this.#clock.monotonic()
    return running.phaseStartedAt - phaseStartedAt
  }

  #isCurrent(
    running: ActiveTransaction,
    ...phases: readonly ActiveTransaction['phase'][]
  ): boolean {
    return this.#running.get(running.name) === running && phases.includes(running.phase)
  }
}

/** Why a transaction is aborted by what one of its groups said. */
function abortReasonOf(outcome: CommandOutcome): AbortReason {
  if (outcome.type === 'result')
    return outcome.result.type === 'aborted' ? outcome.result.why : 'ended'
  return outcome.type === 'refused' && outcome.code === 'overloaded' ? 'overloaded' : 'ended'
}

/** To the client: a decision, and what it left. */
function clientOutcome(outcome: CommandOutcome): CommandOutcome {
  // What is left of a late copy may go; what became of the first one nobody can say.
  if (outcome.type === 'result' && outcome.result.type === 'gone') return { type: 'unknown' }
  if (outcome.type !== 'result' || outcome.result.type !== 'ended') return outcome
  if (!outcome.result.committed) return { ...outcome, result: { type: 'aborted', why: 'ended' } }
  // Its results are known to nobody any more: the client acknowledged them.
  return { type: 'unknown' }
}

function notify(running: ActiveTransaction, outcome: CommandOutcome): void {
  for (const onOutcome of running.callbacks.splice(0)) onOutcome(outcome)
}

/** What became of a command that was handed to a group. */
export type CommandOutcome =
  | { readonly type: 'result'; readonly result: Result; readonly applied: number }
  /** It surely did nothing and never will; `waitMs`: when to come back, if it was too much. */
  | {
      readonly type: 'refused'
      readonly code: string
      readonly message: string
      readonly waitMs: number
    }
  | { readonly type: 'unknown' }

/** Called exactly once. */
export type OutcomeCallback = (outcome: CommandOutcome) => void

/** The group at whose leader a coordinator lives. */
export interface Anchor {
  readonly group: GroupId
  /** The term its replica here leads in; 0: it does not lead. */
  readonly term: number
  record(id: TransactionRecord['id']): TransactionRecord | undefined
  records(): Iterable<TransactionRecord>
  /** Has it committed and applied. */
  propose(command: Uint8Array, onOutcome: OutcomeCallback): void
}

/** The way to the leaders of all groups, with retries; commands bear their own numbers. */
export interface CommandSender {
  send(group: GroupId, command: Uint8Array, timeoutMs: number, onOutcome: OutcomeCallback): void
}

/** A command that anybody may send, any number of times: only its name counts. */
export function decisionCommand(
  { session, seq }: TransactionId,
  operation: Extract<TransactionOperation, { type: 'commit' | 'abort' | 'resolve' | 'forget' }>
): Uint8Array {
  return encodeCommand({ session, seq, ackedUpTo: 0, knownApplied: 0, operation })
}

/**
 * What an anchor's answer lets the parts of the transaction be resolved to; undefined: nothing yet.
 * `gone`: its client had its answer long ago, so a part that is still there is a late copy.
 * `known`, `not-run`: its idempotency key has another answer, so under this name nothing is run.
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

/** Of one node, since its start. */
export class TransactionCounts {
  started = 0
  committed = 0
  /** By reason. */
  readonly aborted = new Map<string, number>(ABORT_REASONS.map((reason) => [reason, 0]))
  /** Records left by earlier leaders and taken over here. */
  recovered = 0
  /** From the beginning to the last vote, ms. */
  readonly preparedMs = new Histogram()
  /** From there to the decision, ms. */
  readonly decidedMs = new Histogram()
  /** From the decision to the last participant's having heard of it, ms. */
  readonly resolvedMs = new Histogram()

  recordDecision(decision: 'committed' | 'aborted', outcome: CommandOutcome): void {
    if (decision === 'committed') this.committed++
    else {
      const known = outcome.type === 'result' && outcome.result.type === 'aborted'
      const why = known ? outcome.result.why : 'ended'
      this.aborted.set(why, (this.aborted.get(why) ?? 0) + 1)
    }
  }
}
