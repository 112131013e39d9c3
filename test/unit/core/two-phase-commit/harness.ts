import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import {
  type Command,
  encodeCommand,
  type Operation
} from '../../../../src/base/protocol/commands/command.ts'
import { DIGEST_BYTES } from '../../../../src/base/protocol/commands/idempotency.ts'
import type {
  Check,
  Part,
  TransactionId,
  TransactionRef
} from '../../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import { PROTOCOL_VERSION } from '../../../../src/base/protocol/links/handshake.ts'
import { lookupResult, type Transact } from '../../../../src/core/replication/replies.ts'
import { encodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { LogState } from '../../../../src/core/state/log-state.ts'
import { loadSavedState, NO_ROWS } from '../../../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { CommitRounds } from '../../../../src/core/two-phase-commit/commit-rounds.ts'
import { TransactionCounts } from '../../../../src/core/two-phase-commit/counts.ts'
import { RecordFinisher } from '../../../../src/core/two-phase-commit/record-finisher.ts'
import { Resolver } from '../../../../src/core/two-phase-commit/resolver.ts'
import {
  type Anchor,
  type CommandOutcome,
  type OutcomeCallback,
  replyFor,
  type StepDeps
} from '../../../../src/core/two-phase-commit/steps.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { MapTable } from '../../../support/state/fixture.ts'

export const SESSION = 'a'.repeat(32)
/** A transaction that finds a key held is repeated for this long. */
export const REPEAT_MS = 500
export const PUSH_AFTER_MS = 8_000
const LOST: CommandOutcome = { type: 'unknown' }

/** A command in flight. The test decides whether it is delivered, lost or rejected. */
export class SentCommand {
  readonly group: GroupId
  readonly command: Command
  /** Whether the anchor's leader proposed the command to its own group. */
  readonly isOwn: boolean
  readonly #onOutcome: OutcomeCallback
  readonly #harness: Harness

  constructor(
    harness: Harness,
    to: { group: GroupId; isOwn: boolean },
    command: Command,
    onOutcome: OutcomeCallback
  ) {
    this.#harness = harness
    this.group = to.group
    this.isOwn = to.isOwn
    this.command = command
    this.#onOutcome = onOutcome
  }

  get type(): Operation['type'] {
    return this.command.operation.type
  }

  deliver(): void {
    this.#answer(this.#harness.apply(this.group, this.command))
  }

  loseReply(): void {
    this.#harness.apply(this.group, this.command)
    this.#answer(LOST)
  }

  lose(): void {
    this.#answer(LOST)
  }

  refuse(code = 'overloaded'): void {
    this.#answer(refused(code))
  }

  #answer(outcome: CommandOutcome): void {
    this.#onOutcome(outcome)
    this.#harness.pass(0)
  }
}

export const refused = (code: string): CommandOutcome => ({
  type: 'refused',
  code,
  message: '',
  waitMs: 100,
  applied: 0
})

/** A coordinator, a finisher and a resolver, without Raft. Each partition has a real log. */
export class Harness {
  readonly groups = new Map<GroupId, StateMachine>()
  sent: SentCommand[] = []
  /** Outcome queries, in the order in which they were sent. */
  readonly queries: { readonly ref: TransactionRef; readonly onOutcome: OutcomeCallback }[] = []
  /** Lets a test answer a command synchronously. */
  immediateOutcome: ((command: Command) => CommandOutcome | undefined) | undefined
  readonly resolver: Resolver
  readonly #sim = new Simulator('rounds')
  readonly #process = this.#sim.spawn('node')
  readonly #logs = new Map<GroupId, LogState>()
  readonly #sender: StepDeps
  #term = 1
  #leader: Leader

  constructor(groups = 3) {
    for (let group = 1; group <= groups; group++) {
      const saved = loadSavedState(undefined, NO_ROWS)
      const state = new StateMachine({ group, table: new MapTable() }, saved)
      this.groups.set(group, state)
      this.#logs.set(group, new LogState(state))
    }
    const send: StepDeps['send'] = (group, command, _, onOutcome) =>
      this.#send({ group, isOwn: false }, command, onOutcome)
    const verifyRanges: StepDeps['verifyRanges'] = (_, done) => done('ended')
    this.#sender = { stepMs: () => 4_000, verifyRanges, send }
    this.#leader = this.#newLeader()
    this.resolver = new Resolver(this.#sender, {
      outcome: (ref, onOutcome) => void this.queries.push({ ref, onOutcome })
    })
  }

  get counts(): TransactionCounts {
    return this.#leader.counts
  }

  /** The number of transactions that are coordinated or finished. */
  get running(): number {
    return this.#leader.rounds.size + this.#leader.finisher.size
  }

  group(group: GroupId): StateMachine {
    return this.groups.get(group) as StateMachine
  }

  value(group: GroupId, key = 'n'): string | undefined {
    const record = this.group(group).read(utf8(key))
    return record === undefined ? undefined : utf8Text(record.value)
  }

  /** Starts transactions in one turn. The returned array collects their outcomes. */
  begin(...commands: readonly Transact[]): CommandOutcome[] {
    const outcomes: CommandOutcome[] = []
    for (const command of commands) this.add(command, (one) => outcomes.push(one))
    this.pass(0)
    return outcomes
  }

  add(command: Transact, done: OutcomeCallback): void {
    const { rounds, anchors } = this.#leader
    const anchor = anchors.find(
      ({ group }) => group === command.operation.parts[0]?.group
    ) as Anchor
    const known = lookupResult(anchor.state, command)
    if (known !== undefined) return done(outcomeOf(anchor.state, known))
    const repeatsUntil = this.#process.clock.monotonic() + REPEAT_MS
    const arrival = { anchor, command, repeatsUntil, deadline: Infinity, hasLocks: false }
    rounds.add(arrival, done)
  }

  /** Removes and returns the first matching command in flight. */
  take(type: Operation['type'], group?: GroupId): SentCommand {
    const at = this.sent.findIndex((one) => {
      return one.type === type && (group === undefined || one.group === group)
    })
    if (at < 0) throw new Error(`no ${type} is in flight to ${group ?? 'any group'}`)
    return this.sent.splice(at, 1)[0] as SentCommand
  }

  /** The commands in flight, as `type@group`. */
  get inFlight(): readonly string[] {
    return this.sent.map(({ type, group }) => `${type}@${group}`)
  }

  deliverAll(): void {
    for (let next = this.sent.shift(); next !== undefined; next = this.sent.shift()) next.deliver()
  }

  pass(ms: number): void {
    this.#sim.runUntil(this.#sim.now + ms)
  }

  tick(ms: number): void {
    const { rounds, finisher, anchors } = this.#leader
    this.pass(ms)
    rounds.tick()
    finisher.tick(anchors)
    this.pass(0)
  }

  /** Lets each participant end its prepared parts, as if they had waited too long. */
  pushParts(): void {
    for (const [group, { transactions }] of this.groups)
      for (const { ref } of transactions.parts()) this.resolver.push(ref, group)
  }

  /** Moves all anchors to a new leader. The old leader's proposals get an unknown outcome. */
  changeLeader(): void {
    const { rounds, anchors } = this.#leader
    const { own = [], others = [] } = Object.groupBy(this.sent, ({ isOwn }) =>
      isOwn ? 'own' : 'others'
    )
    this.#term++
    this.#leader = this.#newLeader()
    this.sent = others
    for (const anchor of anchors) rounds.onLeadershipChanged(anchor)
    for (const one of own) one.lose()
  }

  /** Tells the coordinator that a split or merge has moved the anchor to another log. */
  moveAnchor(group: GroupId, log: GroupId): void {
    const { rounds, anchors } = this.#leader
    const anchor = anchors.find((one) => one.group === group) as Anchor
    Object.assign(anchor.log, { group: log })
    rounds.onLeadershipChanged(anchor)
  }

  apply(group: GroupId, command: Command): CommandOutcome {
    const log = this.#logs.get(group) as LogState
    const time = 1_000 + Math.floor(this.#sim.now)
    const data = encodeBody(time, [encodeCommand(command)], PROTOCOL_VERSION)
    const entry = { index: log.applied.index + 1, term: this.#term, kind: 'command', data } as const
    const [answer] = log.apply(entry, () => undefined).results
    if (answer === undefined || answer.type === 'blocked' || answer.type === 'skipped') return LOST
    return outcomeOf(log.host, answer)
  }

  #send(
    to: { group: GroupId; isOwn: boolean },
    command: Command,
    onOutcome: OutcomeCallback
  ): void {
    const outcome = this.immediateOutcome?.(command)
    if (outcome === undefined) this.sent.push(new SentCommand(this, to, command, onOutcome))
    else onOutcome(outcome)
  }

  #newLeader(): Leader {
    const { clock, timers, random } = this.#process
    const counts = new TransactionCounts()
    const deps = { ...this.#sender, clock, timers, random, counts }
    const isCoordinated = (id: TransactionId): boolean => rounds.isRunning(id)
    const finisher = new RecordFinisher({ ...deps, forgetMs: 1_000, isCoordinated })
    const rounds = new CommitRounds({
      ...deps,
      finisher,
      map: () => undefined,
      knownAppliedOf: () => 0,
      pushAfterMs: () => PUSH_AFTER_MS
    })
    const anchors = [...this.#logs.values()].map((log) => this.#anchorOf(log))
    return { rounds, finisher, counts, anchors }
  }

  /** The anchor leads until the term changes. */
  #anchorOf(states: LogState): Anchor {
    const { group, host: state } = states
    const term = this.#term
    return {
      group,
      state,
      log: { group, states, commitMs: 0, clock: { peek: () => 1_000 + Math.floor(this.#sim.now) } },
      submitterOf:
        () =>
        ({ command, responder }) => {
          const onOutcome: OutcomeCallback = (outcome) => responder.respond(replyFor(outcome))
          const known = lookupResult(state, command)
          if (term !== this.#term) onOutcome(refused('not_leader'))
          else if (known === undefined) this.#send({ group, isOwn: true }, command, onOutcome)
          else onOutcome(outcomeOf(state, known))
        }
    }
  }
}

interface Leader {
  readonly rounds: CommitRounds
  readonly finisher: RecordFinisher
  readonly counts: TransactionCounts
  readonly anchors: readonly Anchor[]
}

function outcomeOf(
  state: StateMachine,
  answer: ReturnType<StateMachine['lookup']> & object
): CommandOutcome {
  if (answer.type === 'rejected') return refused(answer.code)
  return { type: 'result', result: answer.result, applied: state.applied.index }
}

/** A transaction that increments a key in each of `groups`. */
export function transfer(
  seq: number,
  groups: readonly GroupId[],
  options: { by?: number; key?: string; checks?: readonly Check[]; ackedUpTo?: number } = {}
): Transact {
  const { by = 1, key = 'n', checks = [], ackedUpTo = seq - 1 } = options
  const writes = [{ type: 'increment', key: utf8(key), by } as const]
  const parts = groups.map((group): Part => ({ group, knownApplied: 0, checks, writes }))
  const numbers = { session: SESSION, seq, ackedUpTo, knownApplied: 0 }
  return { ...numbers, operation: { type: 'transact', parts } }
}

/** Like `transfer`, with an idempotency key. */
export function idempotentTransfer(...args: Parameters<typeof transfer>): Transact {
  const command = transfer(...args)
  const key = utf8(`request ${command.seq}`)
  const idempotency = { key, digest: new Uint8Array(DIGEST_BYTES), notAfter: 60_000 }
  const idempotent = { idempotency, responseData: new Uint8Array(0) }
  return { ...command, operation: { ...command.operation, idempotent } }
}
