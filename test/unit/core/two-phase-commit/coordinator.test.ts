import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { Transact } from '../../../../src/core/replication/replies.ts'
import type { CommandOutcome } from '../../../../src/core/two-phase-commit/steps.ts'
import {
  Harness,
  idempotentTransfer,
  PUSH_AFTER_MS,
  REPEAT_MS,
  refused,
  transfer
} from './harness.ts'

// A coordinator decides once, reports only decided outcomes and cleans up, even if commands are
// lost, rejected or delayed. The tests deliver each command to real state machines by hand.

const ABSENT = [{ type: 'exists', key: utf8('gone'), exists: true }] as const
const results = (outcomes: readonly CommandOutcome[]) =>
  outcomes.map((one) => (one.type === 'result' ? one.result : one))

/** Asserts that no transaction state is left and that `n` has `value` in every group. */
function expectSettled(harness: Harness, value: string | undefined): void {
  for (const [group, state] of harness.groups) {
    expect(state.transactions.counts, `group ${group}`).toEqual({ parts: 0, records: 0 })
    expect(harness.value(group), `group ${group}`).toBe(value)
  }
  expect(harness.running).toBe(0)
}

/** Ticks until nothing more happens. */
function settle(harness: Harness): void {
  for (let i = 0; i < 4; i++) {
    harness.tick(1_000)
    harness.deliverAll()
  }
}

/** Makes the part of `command` in `group` fail its check. */
function failingIn(group: number, command: Transact): Transact {
  const parts = command.operation.parts.map((part) =>
    part.group === group ? { ...part, checks: ABSENT } : part
  )
  return { ...command, operation: { ...command.operation, parts } }
}

test('a transaction is prepared, decided, resolved and forgotten', () => {
  const harness = new Harness()
  const outcomes = harness.begin(transfer(1, [1, 2, 3]))
  expect(harness.inFlight).toEqual(['prepare-round@2', 'prepare-round@3'])
  harness.take('prepare-round', 3).deliver()
  expect(harness.inFlight).toEqual(['prepare-round@2'])
  harness.take('prepare-round', 2).deliver()
  expect([harness.inFlight, outcomes]).toEqual([['decide-round@1'], []])
  harness.take('decide-round').deliver()
  const counted = [{ type: 'counted', value: 1 }]
  const votes = [1, 2, 3].map((group) => ({ group, applied: 1, results: counted }))
  expect(results(outcomes)).toMatchObject([{ type: 'transacted', votes }])
  expect(harness.inFlight).toEqual(['resolve-round@2', 'resolve-round@3'])
  expect([harness.value(1), harness.value(2)]).toEqual(['1', undefined])
  harness.deliverAll()
  expect(harness.group(1).transactions.counts).toEqual({ parts: 0, records: 1 })
  harness.tick(1_000)
  expect(harness.inFlight).toEqual(['forget@1'])
  harness.deliverAll()
  expectSettled(harness, '1')
  const { counts } = harness
  expect([counts.started, counts.committed, counts.recovered]).toEqual([1, 1, 0])
})

test.each([1, 2])('a failed check in partition %i aborts, and is reported once', (group) => {
  const harness = new Harness()
  const command = failingIn(group, transfer(1, [1, 2, 3]))
  const outcomes = harness.begin(command)
  harness.take('prepare-round', 2).deliver()
  expect(outcomes).toEqual([])
  harness.deliverAll()
  expect(results(outcomes)).toEqual([{ type: 'aborted', why: 'moved' }])
  settle(harness)
  expectSettled(harness, undefined)
  expect([...harness.counts.aborted].filter(([, count]) => count > 0)).toEqual([['moved', 1]])
  expect(results(harness.begin(command))).toEqual(results(outcomes))
})

test.each([
  ['the same key', 'nnn'],
  ['different keys', 'lmn']
])('transactions on %s share a round, and one that fails spares the others', (_, keys) => {
  const harness = new Harness(2)
  const [first, second, third] = [1, 2, 3].map((seq) =>
    transfer(seq, [1, 2], { ackedUpTo: 0, key: keys.charAt(seq - 1) })
  ) as [Transact, Transact, Transact]
  harness.begin(first, failingIn(2, second), third)
  expect(harness.inFlight).toEqual(['prepare-round@2'])
  settle(harness)
  const types = results(harness.begin(first, second, third)).map(({ type }) => type)
  expect(types).toEqual(['transacted', 'aborted', 'transacted'])
  expectSettled(harness, keys === 'nnn' ? '2' : '1')
})

test.each([
  { heldMs: 0, result: { type: 'transacted' }, value: '2' },
  { heldMs: REPEAT_MS, result: { type: 'aborted', why: 'guarded' }, value: '1' }
])('a key that stays held for $heldMs ms leads to $result.type', ({ heldMs, result, value }) => {
  const harness = new Harness()
  harness.begin(transfer(1, [1, 3]))
  harness.take('prepare-round').deliver()
  const holder = harness.take('decide-round')
  const outcomes = harness.begin(transfer(2, [2, 3], { ackedUpTo: 0 }))
  harness.take('prepare-round').deliver()
  harness.pass(heldMs)
  if (heldMs > 0) harness.deliverAll()
  holder.deliver()
  harness.deliverAll()
  settle(harness)
  expect([results(outcomes), harness.value(3)]).toMatchObject([[result], value])
})

test('a silent participant is given up once another transaction needs the keys', () => {
  const harness = new Harness()
  const first = harness.begin(transfer(1, [1, 2, 3]))
  harness.take('prepare-round', 3)
  harness.deliverAll()
  harness.tick(PUSH_AFTER_MS + 1)
  expect([first, harness.inFlight]).toEqual([[], []])
  const second = harness.begin(transfer(2, [1, 2], { ackedUpTo: 0 }))
  settle(harness)
  expect(results([...first, ...second])).toMatchObject([{ why: 'ended' }, { type: 'transacted' }])
})

test('a round outlasts the move of its anchor while a participant is silent', () => {
  const harness = new Harness()
  const outcomes = harness.begin(transfer(1, [1, 2]))
  const prepare = harness.take('prepare-round', 2)
  harness.moveAnchor(1, 9)
  harness.tick(PUSH_AFTER_MS + 1)
  prepare.deliver()
  settle(harness)
  expect([outcomes, harness.value(2)]).toEqual([[{ type: 'unknown' }], undefined])
})

test('a synchronous rejection of PREPARE aborts the transaction', () => {
  const harness = new Harness()
  harness.immediateOutcome = ({ operation }) =>
    operation.type === 'prepare-round' ? refused('overloaded') : undefined
  const outcomes = harness.begin(transfer(1, [1, 2, 3]))
  harness.deliverAll()
  expect(results(outcomes)).toEqual([{ type: 'aborted', why: 'overloaded' }])
  expectSettled(harness, undefined)
})

test('retries of an active transaction get the same outcome', () => {
  const harness = new Harness(2)
  const command = transfer(1, [1, 2])
  const first = harness.begin(command)
  const second = harness.begin(command)
  harness.deliverAll()
  expect(results(first)).toMatchObject([{ type: 'transacted' }])
  expect(second).toEqual(first)
  expect(results(harness.begin(command))).toEqual(results(first))
  settle(harness)
  expectSettled(harness, '1')
})

const STEPS = ['prepare-round', 'decide-round', 'decline', 'resolve-round', 'forget'] as const
const FAULTS = ['lose', 'loseReply', 'refuse'] as const

test.each(STEPS.flatMap((type) => FAULTS.map((how) => ({ type, how }))))(
  'a transaction recovers from $how of $type',
  ({ type, how }) => {
    for (const commandOf of [transfer, idempotentTransfer]) {
      const harness = new Harness()
      const outcomes = harness.begin(commandOf(1, [1, 2, 3]))
      // To lose a DECLINE, the test must first cause one.
      if (type === 'decline') harness.take('prepare-round', 3).refuse()
      let lost = 0
      for (let i = 0; i < 40; i++) {
        const next = harness.sent.shift()
        if (next === undefined) harness.tick(500)
        else if (next.type === type && lost++ === 0) next[how]()
        else next.deliver()
      }
      expect(lost).toBeGreaterThan(0)
      expect(outcomes).toHaveLength(1)
      const isCommitted = harness.value(1) !== undefined
      harness.pushParts()
      settle(harness)
      expectSettled(harness, isCommitted ? '1' : undefined)
      const truthful = isCommitted ? ['transacted', 'unknown'] : ['aborted', 'refused', 'unknown']
      expect(truthful).toContain(results(outcomes)[0]?.type)
    }
  }
)

test('a deposed leader reports unknown, and releases the parts that it has prepared', () => {
  const harness = new Harness(2)
  const outcomes = harness.begin(transfer(1, [1, 2]))
  harness.changeLeader()
  expect(outcomes).toEqual([{ type: 'unknown' }])
  harness.take('prepare-round').deliver()
  expect(harness.inFlight).toEqual(['resolve-round@2'])
  harness.deliverAll()
  expectSettled(harness, undefined)
})

test('the next leader finishes a committed transaction and answers a retry', () => {
  const harness = new Harness(2)
  const command = transfer(1, [1, 2])
  harness.begin(command)
  harness.take('prepare-round').deliver()
  harness.take('decide-round').loseReply()
  harness.changeLeader()
  expect(results(harness.begin(command))).toMatchObject([{ type: 'transacted' }])
  settle(harness)
  expectSettled(harness, '1')
  expect(harness.counts.recovered).toBe(1)
})

test('a retry of an acknowledged transaction is rejected as stale', () => {
  const harness = new Harness(2)
  for (const seq of [1, 2]) {
    harness.begin(transfer(seq, [1, 2]))
    harness.deliverAll()
  }
  expect(harness.begin(transfer(1, [1, 2]))).toEqual([refused('stale_request')])
  settle(harness)
  expectSettled(harness, '2')
})

test('records are forgotten as fast as transactions end', () => {
  const harness = new Harness(2)
  for (let seq = 1; seq <= 100; seq++) {
    harness.begin(transfer(seq, [1, 2]))
    harness.deliverAll()
  }
  expect(harness.value(2)).toBe('100')
  expect(harness.group(1).transactions.counts.records).toBeLessThan(16)
})

test('a record is forgotten only when every participant has confirmed the commit', () => {
  const harness = new Harness()
  harness.begin(transfer(1, [1, 2, 3]))
  harness.immediateOutcome = ({ operation }) =>
    operation.type === 'resolve-round' && operation.parts[0]?.group === 3
      ? { type: 'unknown' }
      : undefined
  settle(harness)
  expect(harness.group(1).transactions.counts.records).toBe(1)
  harness.immediateOutcome = undefined
  settle(harness)
  expectSettled(harness, '1')
})

test('DECIDE does not commit a chain that a participant has pushed', () => {
  const harness = new Harness(2)
  const outcomes = harness.begin(transfer(1, [1, 2]))
  harness.take('prepare-round').deliver()
  harness.pushParts()
  for (const type of ['abort', 'resolve', 'decide-round'] as const) harness.take(type).deliver()
  expect([harness.value(1), harness.value(2)]).toEqual([undefined, undefined])
  settle(harness)
  expect(results(outcomes)).toMatchObject([{ type: 'aborted' }])
  expectSettled(harness, undefined)
})
