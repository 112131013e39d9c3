import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import {
  type Command,
  decodeCommand,
  type Operation
} from '../../../../src/base/protocol/command.ts'
import { DIGEST_BYTES } from '../../../../src/base/protocol/idempotency.ts'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type {
  Check,
  Part,
  TransactionId,
  TransactionRef
} from '../../../../src/base/protocol/transaction.ts'
import { lookupResult, type Transact } from '../../../../src/core/replication/replies.ts'
import { encodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { loadSavedState, NO_ROWS } from '../../../../src/core/state/saved-state/meta.ts'
import { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { TransactionCounts } from '../../../../src/core/two-phase-commit/counts.ts'
import { RecordFinisher } from '../../../../src/core/two-phase-commit/record-finisher.ts'
import { Resolver } from '../../../../src/core/two-phase-commit/resolver.ts'
import type {
  Anchor,
  CommandOutcome,
  OutcomeCallback,
  StepDeps
} from '../../../../src/core/two-phase-commit/steps.ts'
import { Coordinator } from '../../../../src/core/two-phase-commit/version-6/coordinator.ts'
import { MapTable } from '../../../support/state/fixture.ts'

export const SESSION = 'a'.repeat(32)
const LOST: CommandOutcome = { type: 'unknown' }

/** A command in flight. The test decides whether it is delivered, lost or rejected. */
export class SentCommand {
  readonly group: GroupId
  readonly bytes: Uint8Array
  readonly command: Command
  /** Whether the anchor's leader proposed the command to its own group. */
  readonly isOwn: boolean
  readonly #onOutcome: OutcomeCallback
  readonly #harness: Harness

  constructor(
    harness: Harness,
    to: { group: GroupId; isOwn: boolean },
    bytes: Uint8Array,
    onOutcome: OutcomeCallback
  ) {
    this.#harness = harness
    this.group = to.group
    this.isOwn = to.isOwn
    this.bytes = bytes
    this.command = decodeCommand(bytes)
    this.#onOutcome = onOutcome
  }

  get type(): Operation['type'] {
    return this.command.operation.type
  }

  deliver(): void {
    this.#onOutcome(this.#harness.apply(this.group, this.bytes))
  }

  loseReply(): void {
    this.#harness.apply(this.group, this.bytes)
    this.#onOutcome(LOST)
  }

  lose(): void {
    this.#onOutcome(LOST)
  }

  refuse(code = 'overloaded'): void {
    this.#onOutcome(refused(code))
  }
}

export const refused = (code: string): CommandOutcome => ({
  type: 'refused',
  code,
  message: '',
  waitMs: 100
})

/** A coordinator of version 6, a finisher and a resolver on real state machines, without Raft. */
export class Harness {
  now = 0
  /** All anchors share this term. */
  term = 1
  readonly groups: ReadonlyMap<GroupId, StateMachine>
  readonly tables = new Map<GroupId, MapTable>()
  sent: SentCommand[] = []
  /** Outcome queries, in the order in which they were sent. */
  readonly queries: { readonly ref: TransactionRef; readonly onOutcome: OutcomeCallback }[] = []
  /** Lets a test answer a command synchronously. */
  immediateOutcome: ((command: Command) => CommandOutcome | undefined) | undefined
  coordinator: Coordinator
  finisher!: RecordFinisher
  counts = new TransactionCounts()
  readonly resolver: Resolver
  readonly #sender: StepDeps
  #isChangingLeader = false

  constructor(groups = 3) {
    const ids = Array.from({ length: groups }, (_, i) => i + 1)
    this.groups = new Map(ids.map((group) => [group, this.#open(group)]))
    const send: StepDeps['send'] = (group, bytes, _, onOutcome) =>
      this.#send({ group, isOwn: false }, bytes, onOutcome)
    this.#sender = {
      stepMs: () => 4_000,
      verifyRanges: (_, done) => done('ended'),
      send,
      unthrottled: { send }
    }
    this.coordinator = this.#newCoordinator()
    this.resolver = new Resolver(this.#sender, {
      outcome: (ref, onOutcome) => void this.queries.push({ ref, onOutcome })
    })
  }

  group(group: GroupId): StateMachine {
    return this.groups.get(group) as StateMachine
  }

  value(group: GroupId, key = 'n'): string | undefined {
    const record = this.group(group).read(utf8(key))
    return record === undefined ? undefined : utf8Text(record.value)
  }

  anchor(group: GroupId): Anchor {
    const state = this.group(group)
    const term = (): number => this.term
    return {
      group,
      get term() {
        return term()
      },
      record: (id) => state.transactions.record(id),
      records: () => state.transactions.records(),
      propose: (bytes, onOutcome) => {
        const known = lookupResult(state, decodeCommand(bytes))
        if (this.#isChangingLeader) onOutcome(refused('not_leader'))
        else if (known === undefined) this.#send({ group, isOwn: true }, bytes, onOutcome)
        else onOutcome(outcomeOf(state, known))
      }
    }
  }

  /** Starts a transaction. The returned array collects its outcomes as they are reported. */
  begin(command: Transact): CommandOutcome[] {
    const outcome: CommandOutcome[] = []
    const [{ group } = { group: 0 }] = command.operation.parts
    const known = lookupResult(this.group(group), command)
    if (known !== undefined) return [outcomeOf(this.group(group), known)]
    this.coordinator.begin(this.anchor(group), command, (one) => outcome.push(one))
    return outcome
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

  tick(ms: number): void {
    this.now += ms
    const led = [...this.groups.keys()].map((group) => this.anchor(group))
    this.finisher.tick(led)
  }

  /** Moves all anchors to a new leader. The old leader's proposals get an unknown outcome. */
  changeLeader(): void {
    const before = this.coordinator
    this.term++
    this.coordinator = this.#newCoordinator()
    const lost = this.sent.filter((one) => one.isOwn)
    this.sent = this.sent.filter((one) => !one.isOwn)
    this.#isChangingLeader = true
    for (const one of lost) one.lose()
    this.#isChangingLeader = false
    for (const group of this.groups.keys()) before.onLeadershipChanged(group)
  }

  apply(group: GroupId, bytes: Uint8Array): CommandOutcome {
    const state = this.group(group)
    const index = state.applied.index + 1
    const [answer] = state.apply(index, this.term, encodeBody(1_000 + this.now, [bytes]))
    if (answer === undefined || answer.type === 'blocked' || answer.type === 'skipped') return LOST
    return outcomeOf(state, answer)
  }

  #send(
    to: { group: GroupId; isOwn: boolean },
    bytes: Uint8Array,
    onOutcome: OutcomeCallback
  ): void {
    const outcome = this.immediateOutcome?.(decodeCommand(bytes))
    if (outcome === undefined) this.sent.push(new SentCommand(this, to, bytes, onOutcome))
    else onOutcome(outcome)
  }

  #newCoordinator(): Coordinator {
    const clock = { monotonic: () => this.now, wall: () => this.now }
    this.counts = new TransactionCounts()
    const deps = { ...this.#sender, clock, counts: this.counts }
    const isCoordinated = (id: TransactionId): boolean => coordinator.isRunning(id)
    this.finisher = new RecordFinisher({ ...deps, forgetMs: 1_000, isCoordinated })
    const coordinator = new Coordinator({ ...deps, finisher: this.finisher })
    return coordinator
  }

  #open(group: GroupId): StateMachine {
    const table = new MapTable()
    this.tables.set(group, table)
    return new StateMachine({ group, table }, loadSavedState(undefined, NO_ROWS))
  }
}

function outcomeOf(
  state: StateMachine,
  answer: ReturnType<StateMachine['lookup']> & object
): CommandOutcome {
  if (answer.type === 'rejected') return refused(answer.code)
  return { type: 'result', result: answer.result, applied: state.applied.index }
}

/** A transaction that increments `n` in each of `groups`. */
export function transfer(
  seq: number,
  groups: readonly GroupId[],
  options: { by?: number; inOrder?: boolean; checks?: readonly Check[]; ackedUpTo?: number } = {}
): Transact {
  const { by = 1, inOrder = false, checks = [], ackedUpTo = seq - 1 } = options
  const writes = [{ type: 'increment', key: utf8('n'), by } as const]
  const parts = groups.map((group): Part => ({ group, knownApplied: 0, checks, writes }))
  const numbers = { session: SESSION, seq, ackedUpTo, knownApplied: 0 }
  return { ...numbers, operation: { type: 'transact', inOrder, parts } }
}

/** Like `transfer`, with an idempotency key. The anchor then uses CREATE and COMMIT, not DECIDE. */
export function idempotentTransfer(...args: Parameters<typeof transfer>): Transact {
  const command = transfer(...args)
  const key = utf8(`request ${command.seq}`)
  const idempotency = { key, digest: new Uint8Array(DIGEST_BYTES), notAfter: 60_000 }
  const idempotent = { idempotency, responseData: new Uint8Array(0) }
  return { ...command, operation: { ...command.operation, idempotent } }
}
