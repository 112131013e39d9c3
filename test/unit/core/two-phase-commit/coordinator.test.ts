import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { CommandOutcome } from '../../../../src/core/two-phase-commit/steps.ts'
import { Harness, idempotentTransfer, refused, SESSION, transfer } from './harness.ts'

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
  expect(harness.coordinator.running + harness.finisher.size).toBe(0)
}

/** Ticks until nothing more happens. */
function settle(harness: Harness): void {
  for (let i = 0; i < 4; i++) {
    harness.tick(1_000)
    harness.deliverAll()
  }
}

test('a transaction is prepared, committed, resolved and forgotten', () => {
  const harness = new Harness()
  const outcomes = harness.begin(idempotentTransfer(1, [1, 2, 3]))
  expect(harness.inFlight).toEqual(['create@1', 'prepare@2', 'prepare@3'])
  harness.take('prepare', 3).deliver()
  harness.take('create').deliver()
  expect(harness.inFlight).toEqual(['prepare@2'])
  harness.take('prepare', 2).deliver()
  expect(harness.inFlight).toEqual(['commit@1'])
  expect(outcomes).toEqual([])
  harness.take('commit').deliver()
  const votes = [1, 2, 3].map((group) => {
    return { group, applied: 1, results: [{ type: 'counted', value: 1, revision: 1 }] }
  })
  expect(results(outcomes)).toEqual([{ type: 'transacted', votes }])
  expect(harness.inFlight).toEqual(['resolve@2', 'resolve@3'])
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

test('a failed part aborts the transaction, and the reason is reported once', () => {
  for (const first of ['create', 'prepare', 'no create'] as const) {
    const harness = new Harness()
    const command = (first === 'no create' ? transfer : idempotentTransfer)(1, [1, 2, 3])
    const [own, second, third] = command.operation.parts
    if (own === undefined || second === undefined || third === undefined) throw new Error('parts')
    const parts = [own, { ...second, checks: ABSENT }, third]
    const outcomes = harness.begin({ ...command, operation: { ...command.operation, parts } })
    if (first === 'create') harness.take('create').deliver()
    harness.take('prepare', 2).deliver()
    expect(outcomes).toEqual([])
    harness.deliverAll()
    expect(results(outcomes)).toEqual([{ type: 'aborted', why: 'moved' }])
    settle(harness)
    expectSettled(harness, undefined)
    const { aborted } = harness.counts
    expect([...aborted].filter(([, count]) => count > 0)).toEqual([['moved', 1]])
    expect(harness.begin(command)).toMatchObject([{ result: { type: 'aborted', why: 'moved' } }])
  }
})

test("if the anchor's part fails, the prepared parts are released", () => {
  const harness = new Harness(2)
  const command = transfer(1, [1, 2])
  const [own, other] = command.operation.parts
  if (own === undefined || other === undefined) throw new Error('parts')
  const parts = [{ ...own, checks: ABSENT }, other]
  const outcomes = harness.begin({ ...command, operation: { ...command.operation, parts } })
  harness.take('prepare').deliver()
  harness.take('decide').deliver()
  expect(results(outcomes)).toEqual([{ type: 'aborted', why: 'moved' }])
  settle(harness)
  expectSettled(harness, undefined)
})

test('inOrder: a group is prepared only after the previous one has voted', () => {
  const harness = new Harness()
  const outcomes = harness.begin(transfer(1, [1, 2, 3], { inOrder: true }))
  for (const step of ['create@1', 'prepare@2', 'prepare@3', 'commit@1']) {
    expect(harness.inFlight).toEqual([step])
    harness.sent.shift()?.deliver()
  }
  expect(results(outcomes)).toMatchObject([{ type: 'transacted' }])
  settle(harness)
  expectSettled(harness, '1')
  const second = harness.begin(transfer(2, [1, 2, 3], { inOrder: true }))
  harness.take('create').deliver()
  harness.take('prepare', 2).refuse()
  harness.deliverAll()
  expect(results(second)).toEqual([{ type: 'aborted', why: 'overloaded' }])
  settle(harness)
  expectSettled(harness, '1')
})

test('inOrder: the number of prepared groups doubles with each step', () => {
  const harness = new Harness(64)
  const groups = Array.from({ length: 64 }, (_, i) => i + 1)
  const outcomes = harness.begin(transfer(1, groups, { inOrder: true }))
  const steps: number[] = []
  while (outcomes.length === 0) {
    steps.push(harness.sent.length)
    for (const sent of harness.sent.splice(0)) sent.deliver()
  }
  // CREATE, then the PREPARE batches, then COMMIT.
  expect(steps).toEqual([1, ...[1, 1, 2, 4, 8, 16, 31], 1])
  expect(results(outcomes)).toMatchObject([{ type: 'transacted' }])
})

test('a rejection before any PREPARE is passed on to the client', () => {
  const harness = new Harness(2)
  const outcomes = harness.begin(transfer(1, [1, 2], { inOrder: true }))
  harness.take('create').refuse('not_leader')
  expect(outcomes).toEqual([refused('not_leader')])
  expect(harness.inFlight).toEqual([])
  expectSettled(harness, undefined)
})

test('no PREPARE is sent after a synchronous rejection', () => {
  const harness = new Harness()
  harness.immediateOutcome = ({ operation }) => {
    return operation.type === 'create' ? refused('overloaded') : undefined
  }
  const outcomes = harness.begin(idempotentTransfer(1, [1, 2, 3]))
  harness.immediateOutcome = undefined
  expect(outcomes).toEqual([refused('overloaded')])
  expect(harness.inFlight).toEqual([])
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
  expect(harness.begin(command)).toEqual([{ ...first[0], applied: expect.any(Number) }])
  settle(harness)
  expectSettled(harness, '1')
})

test.each([
  ...(['prepare', 'decide', 'decline', 'resolve', 'forget'] as const).map((type) => ({
    type,
    protocol: 'DECIDE',
    commandOf: transfer
  })),
  ...(['create', 'prepare', 'commit', 'resolve', 'forget', 'abort'] as const).map((type) => ({
    type,
    protocol: 'COMMIT',
    commandOf: idempotentTransfer
  }))
])(
  'with $protocol, a transaction recovers from a lost $type or a lost reply to it',
  ({ type, commandOf }) => {
    for (const how of ['lose', 'loseReply', 'refuse'] as const) {
      const harness = new Harness()
      const command = commandOf(1, [1, 2, 3])
      // To lose an ABORT or a DECLINE, the test must first cause one.
      const outcomes = harness.begin(command)
      if (type === 'abort' || type === 'decline') harness.take('prepare', 3).refuse()
      let lost = 0
      for (let i = 0; i < 40; i++) {
        const next = harness.sent.shift()
        if (next === undefined) harness.tick(500)
        else if (next.type === type && lost++ === 0) next[how]()
        else next.deliver()
      }
      expect(lost, how).toBeGreaterThan(0)
      expect(outcomes.length, how).toBe(1)
      const isCommitted = harness.value(1) !== undefined
      // Participants push the parts that are left over.
      for (const [group, state] of harness.groups) {
        for (const { ref } of state.transactions.parts()) harness.resolver.push(ref, group)
      }
      harness.deliverAll()
      settle(harness)
      expectSettled(harness, isCommitted ? '1' : undefined)
      const [one] = outcomes
      if (one?.type === 'result') {
        expect(one.result.type, how).toBe(isCommitted ? 'transacted' : 'aborted')
      } else expect(one, how).toEqual({ type: 'unknown' })
    }
  }
)

test('a deposed leader reports unknown, and the next leader aborts', () => {
  const harness = new Harness(2)
  const outcomes = harness.begin(idempotentTransfer(1, [1, 2]))
  harness.take('create').deliver()
  harness.take('prepare').deliver()
  const { sent } = harness
  harness.sent = []
  harness.changeLeader()
  expect(outcomes).toEqual([{ type: 'unknown' }])
  harness.tick(1)
  expect(harness.inFlight).toEqual(['abort@1'])
  // The old leader's COMMIT arrives after the ABORT and has no effect.
  harness.deliverAll()
  for (const late of sent) late.deliver()
  settle(harness)
  expectSettled(harness, undefined)
  expect(harness.counts.recovered).toBe(1)
})

test('the next leader finishes a committed transaction and answers a retry', () => {
  const harness = new Harness(2)
  const command = transfer(1, [1, 2])
  harness.begin(command)
  harness.take('prepare').deliver()
  harness.take('decide').loseReply()
  harness.changeLeader()
  expect(harness.begin(command)).toMatchObject([{ result: { type: 'transacted' } }])
  settle(harness)
  expectSettled(harness, '1')
})

test('a retry that finds a pending record of an earlier term is aborted', () => {
  const harness = new Harness(2)
  const command = idempotentTransfer(1, [1, 2])
  harness.begin(command)
  harness.take('create').deliver()
  harness.take('prepare').deliver()
  harness.take('commit')
  harness.changeLeader()
  const again = harness.begin(command)
  harness.deliverAll()
  expect(results(again)).toEqual([{ type: 'aborted', why: 'ended' }])
  settle(harness)
  expectSettled(harness, undefined)
})

test('a retry of an acknowledged transaction is rejected as stale', () => {
  const harness = new Harness(2)
  const command = transfer(1, [1, 2])
  harness.begin(command)
  harness.deliverAll()
  settle(harness)
  harness.begin(transfer(2, [1, 2]))
  harness.deliverAll()
  expect(harness.begin(command)).toEqual([refused('stale_request')])
  settle(harness)
  expectSettled(harness, '2')
})

test.each([
  ['session_expired', refused('session_expired')],
  ['overloaded', { type: 'unknown' }]
])('a retry gets unknown while a forgotten transaction is resolved after %s', (code, outcome) => {
  const harness = new Harness(2)
  const command = idempotentTransfer(1, [1, 2])
  const first = harness.begin(command)
  harness.immediateOutcome = ({ operation: { type } }) =>
    type === 'abort' ? { type: 'result', result: { type: 'gone' }, applied: 9 } : undefined
  harness.take('create').refuse(code)
  expect(harness.inFlight).toEqual(['prepare@2', 'resolve@2'])
  const again = harness.begin(command)
  expect([first, again]).toEqual([[outcome], [{ type: 'unknown' }]])
})

test('an abort is forgotten even if a participant is unreachable', () => {
  const harness = new Harness()
  const outcomes = harness.begin(idempotentTransfer(1, [1, 2, 3]))
  for (const type of ['create', 'prepare'] as const) harness.take(type).deliver()
  harness.take('prepare', 3).loseReply()
  harness.take('abort').deliver()
  expect(results(outcomes)).toMatchObject([{ type: 'aborted' }])
  harness.take('resolve', 2).deliver()
  harness.take('resolve', 3).lose()
  harness.tick(1_000)
  harness.take('forget').deliver()
  expect(harness.group(1).transactions.counts).toEqual({ parts: 0, records: 0 })
  expect(harness.group(3).transactions.counts.parts).toBe(1)
  for (const { ref } of harness.group(3).transactions.parts()) harness.resolver.push(ref, 3)
  harness.deliverAll()
  expectSettled(harness, undefined)
})

test('records are forgotten as fast as transactions end', () => {
  const harness = new Harness(2)
  for (let seq = 1; seq <= 3_000; seq++) {
    harness.begin(transfer(seq, [1, 2]))
    harness.deliverAll()
  }
  harness.tick(1_000)
  harness.deliverAll()
  expect(harness.group(1).transactions.counts.records).toBeLessThan(1_024)
})

test('only resolved records are forgotten, in batches', () => {
  const harness = new Harness(2)
  for (let seq = 1; seq <= 3; seq++) {
    harness.begin(transfer(seq, [1, 2], { ackedUpTo: 0 }))
    for (const type of ['prepare', 'decide'] as const) harness.take(type).deliver()
    if (seq < 3) harness.take('resolve').deliver()
  }
  harness.tick(1_000)
  const forget = harness.take('forget')
  expect(forget.command.operation).toEqual({
    type: 'forget',
    transactions: [1, 2].map((seq) => ({ session: SESSION, seq }))
  })
  // The unanswered FORGET is proposed again, and both are delivered.
  harness.tick(1_000)
  forget.deliver()
  harness.deliverAll()
  settle(harness)
  expectSettled(harness, '3')
})

test('DECIDE waits for all votes, and its record lets the next leader finish', () => {
  const harness = new Harness()
  const outcomes = harness.begin(transfer(1, [1, 2, 3]))
  harness.take('prepare', 2).deliver()
  expect(harness.inFlight).toEqual(['prepare@3'])
  harness.take('prepare', 3).deliver()
  harness.take('decide').deliver()
  expect(outcomes).toMatchObject([{ result: { type: 'transacted' } }])
  for (const group of [2, 3]) harness.take('resolve', group).lose()
  harness.changeLeader()
  harness.tick(100)
  harness.deliverAll()
  expect([1, 2, 3].map((group) => harness.value(group))).toEqual(['1', '1', '1'])
})

test('DECIDE does not commit a transaction that a participant has pushed', () => {
  const harness = new Harness()
  const command = transfer(1, [1, 2])
  const outcomes = harness.begin(command)
  harness.take('prepare').deliver()
  harness.resolver.push({ ...command, anchor: 1 }, 2)
  harness.take('abort').deliver()
  harness.deliverAll()
  expect(outcomes).toMatchObject([{ result: { type: 'aborted' } }])
  expect([harness.value(1), harness.value(2)]).toEqual([undefined, undefined])
})
