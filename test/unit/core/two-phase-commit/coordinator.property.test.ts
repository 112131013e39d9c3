import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { GroupId } from '../../../../src/base/protocol/ids.ts'
import type { Transact } from '../../../../src/core/replication/replies.ts'
import type { CommandOutcome } from '../../../../src/core/two-phase-commit/steps.ts'
import { Harness, idempotentTransfer, SESSION, type SentCommand, transfer } from './harness.ts'

// Under lost, duplicate and late commands, leader changes and retries, a transaction applies once
// in all groups or in none, and its client gets the true outcome. Each transaction adds a distinct
// power of ten, so a duplicate shows in the sum.

const GROUPS: readonly GroupId[] = [1, 2, 3]
const SEQ_MAX = 6
const DELIVERIES_PER_SECOND = 100

type Delivery = 'deliver' | 'lose' | 'loseReply' | 'refuse'
type Action =
  | { readonly do: 'begin' | 'again'; readonly which: number }
  | { readonly do: 'next'; readonly which: number; readonly delivery: Delivery }
  | { readonly do: 'late'; readonly which: number }
  | { readonly do: 'fall' | 'acknowledge' | 'settle' }
  | { readonly do: 'tick'; readonly ms: number }

const which = fc.nat(1_000)
const delivery: fc.Arbitrary<Delivery> = fc.oneof(
  { weight: 8, arbitrary: fc.constant('deliver') },
  { weight: 3, arbitrary: fc.constantFrom('lose', 'loseReply', 'refuse') }
)
const act: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 3,
    arbitrary: fc.record({ do: fc.constantFrom('begin', 'again'), which })
  },
  {
    weight: 14,
    arbitrary: fc.record({
      do: fc.constant('next' as const),
      which: fc.oneof({ weight: 3, arbitrary: fc.constant(0) }, which),
      delivery
    })
  },
  { weight: 3, arbitrary: fc.record({ do: fc.constant('late' as const), which }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constantFrom('fall', 'acknowledge', 'settle') }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('tick' as const), ms: fc.nat(1_500) }) }
)

interface Started {
  readonly command: Transact
  readonly outcomes: CommandOutcome[]
}

class Run {
  readonly harness = new Harness()
  readonly started: Started[] = []
  /** Commands sent over the network, which may deliver them again at any time. */
  readonly copies: SentCommand[] = []
  readonly #recorded = new Set<SentCommand>()
  readonly #commandOf: typeof transfer
  #acked = 0

  constructor(commandOf: typeof transfer) {
    this.#commandOf = commandOf
  }

  act(next: Action): void {
    const { harness } = this
    switch (next.do) {
      case 'begin':
        this.#begin()
        break
      case 'again': {
        const one = this.started[next.which % Math.max(1, this.started.length)]
        if (one !== undefined) this.#submit(one)
        break
      }
      case 'next':
        this.#take(next.which)?.[next.delivery]()
        break
      case 'late': {
        const copy = this.copies[next.which % Math.max(1, this.copies.length)]
        if (copy !== undefined) harness.apply(copy.group, copy.command)
        break
      }
      case 'fall':
        harness.changeLeader()
        break
      case 'acknowledge':
        while (this.started[this.#acked]?.outcomes.some(isDefinite)) this.#acked++
        break
      case 'settle':
        harness.pushParts()
        break
      default:
        harness.tick(next.ms)
    }
    this.#recordCopies()
    for (const one of this.started) this.#check(one)
  }

  finish(): void {
    const { harness } = this
    for (let i = 0; i < 6; i++) {
      // A chain that finds a key held is repeated at once, so time must pass for it to end.
      for (let n = 0; n < DELIVERIES_PER_SECOND; n++) harness.sent.shift()?.deliver()
      harness.tick(1_000)
      harness.pushParts()
    }
    harness.deliverAll()
    const [sum, ...others] = GROUPS.map((group) => harness.value(group) ?? '0')
    expect(others, 'all groups have the same sum').toEqual([sum, sum])
    expect(Number(sum).toString(), 'once').toMatch(/^[01]+$/)
    for (const [group, state] of harness.groups) {
      expect(state.transactions.counts, `group ${group}`).toEqual({ parts: 0, records: 0 })
    }
    for (const { command, outcomes } of this.started) {
      const isIn = [...Number(sum).toString()].at(-command.seq) === '1'
      for (const one of outcomes.filter(isDefinite)) expect(isIn).toBe(isCommitted(one))
    }
  }

  #begin(): void {
    const seq = this.started.length + 1
    if (seq > SEQ_MAX) return
    const by = 10 ** (seq - 1)
    const command = this.#commandOf(seq, GROUPS, { by, ackedUpTo: this.#acked })
    const one: Started = { command, outcomes: [] }
    this.started.push(one)
    this.#submit(one)
  }

  /** A client retries until it gets a definite outcome. */
  #submit({ command, outcomes }: Started): void {
    if (outcomes.some(isDefinite)) return
    this.harness.add(command, (outcome) => outcomes.push(outcome))
    this.harness.pass(0)
  }

  #take(at: number): SentCommand | undefined {
    const { sent } = this.harness
    const first = sent[at % Math.max(1, sent.length)]
    // A leader's own proposals are applied in order.
    const same = first?.isOwn ? sent.find(({ isOwn }) => isOwn) : first
    return same === undefined ? undefined : sent.splice(sent.indexOf(same), 1)[0]
  }

  #recordCopies(): void {
    for (const one of this.harness.sent) {
      if (this.#recorded.has(one)) continue
      this.#recorded.add(one)
      if (!one.isOwn) this.copies.push(one)
    }
  }

  /** After a reported commit, the anchor must answer `committed` or `gone`. */
  #check({ command, outcomes }: Started): void {
    const definite = outcomes.filter(isDefinite)
    assert(new Set(definite.map(isCommitted)).size < 2, 'both committed and aborted')
    if (!definite.some(isCommitted)) return
    const result = this.harness
      .group(1)
      .transactions.outcome({ session: SESSION, seq: command.seq })
    const isGone = result.type === 'gone'
    assert.deepEqual(result, isGone ? { type: 'gone' } : { type: 'ended', committed: true })
  }
}

const isCommitted = (outcomes: CommandOutcome): boolean =>
  outcomes.type === 'result' && outcomes.result.type === 'transacted'

const isDefinite = (outcomes: CommandOutcome): boolean => outcomes.type === 'result'

const KINDS: Readonly<Record<string, typeof transfer>> = {
  'with idempotency keys': idempotentTransfer,
  without: transfer,
  'both in turn': (seq, ...rest) => (seq % 2 === 0 ? transfer : idempotentTransfer)(seq, ...rest)
}

test.each(Object.entries(KINDS))(
  'a transaction applies once or nowhere: %s',
  async (_, commandOf) => {
    let committed = 0
    let aborted = 0
    let unknown = 0
    await fc.assert(
      fc.property(fc.array(act, { minLength: 20, maxLength: 120, size: 'max' }), (actions) => {
        const run = new Run(commandOf)
        for (const next of actions) run.act(next)
        run.finish()
        for (const { outcomes } of run.started) {
          if (outcomes.some(isCommitted)) committed++
          else if (outcomes.some(isDefinite)) aborted++
          else unknown++
        }
      }),
      { numRuns: 350 }
    )
    // Every outcome must occur often enough for the test to mean something.
    expect(committed, 'committed').toBeGreaterThan(100)
    expect(aborted, 'aborted').toBeGreaterThan(100)
    expect(unknown, 'unknown').toBeGreaterThan(20)
  }
)
