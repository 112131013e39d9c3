import { expect, test } from 'vitest'
import { encodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import type { Result } from '../../../../src/base/protocol/commands/result.ts'
import { failure } from '../../../../src/base/protocol/errors.ts'
import type { CallOutcome, OnOutcome } from '../../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../../src/client/routing/request-router.ts'
import type { TransactionStatus } from '../../../../src/core/replication/partition/intent-resolver.ts'
import type { Replica } from '../../../../src/core/replication/replica.ts'
import { NODE_LIMITS } from '../../../../src/core/runtime/limits.ts'
import { TransactionService } from '../../../../src/core/two-phase-commit/transaction-service.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { Harness, transfer } from '../two-phase-commit/harness.ts'

// Goal: a transaction's status is `unknown` unless its anchor gives a definite answer.

const clock = { monotonic: () => 0, wall: () => 0 }
const REF = { session: 'a'.repeat(32), seq: 1, anchor: 2, knownApplied: 0 }

function serviceWith(call: RequestRouter['call']): TransactionService {
  const { timers, random } = new Simulator('transactions').spawn('node')
  return new TransactionService(
    {
      clock,
      timers,
      random,
      call,
      links: { slowdown: 1 },
      map: () => undefined,
      router: () => ({ knownAppliedOf: () => 0 })
    },
    NODE_LIMITS
  )
}

function statusFor(outcome: CallOutcome): TransactionStatus | undefined {
  let status: TransactionStatus | undefined
  const node = serviceWith((operation, _, done) => {
    expect(operation).toMatchObject({ kind: 'outcome', of: REF })
    ;(done as OnOutcome)(outcome)
    return () => {}
  })
  node.queryStatus(REF, (result) => {
    status = result
  })
  return status
}

test.each<[Result, TransactionStatus]>([
  [{ type: 'pending' }, 'pending'],
  [{ type: 'ended', committed: true }, 'committed'],
  [{ type: 'ended', committed: false }, 'aborted'],
  [{ type: 'aborted', why: 'moved' }, 'aborted'],
  [{ type: 'gone' }, 'unknown'],
  [{ type: 'refused', reason: 'no' }, 'unknown']
])('%o means %s', (result, status) => {
  expect(statusFor({ ok: true, kind: 'outcome', group: 2, applied: 9, result })).toBe(status)
})

test('a failed status query means unknown', () => {
  const timeout = failure('timeout', 'late')
  expect(statusFor({ ok: false, failure: timeout })).toBe('unknown')
  expect(statusFor({ ok: false, failure: failure('unknown_outcome', 'lost', 'unknown') })).toBe(
    'unknown'
  )
})

test('a late copy of a forgotten transaction is not reported as pending', () => {
  const harness = new Harness()
  const node = serviceWith(() => () => {})
  const writes = { admits: () => true, commitsInOneEntry: () => false }
  const anchor = {
    group: 1,
    state: harness.group(1),
    log: { group: 1, states: { writes: (group: number) => group === 1 } },
    lockTable: { priorityOf: () => undefined },
    writes
  } as unknown as Replica
  const command = transfer(1, [1, 2])
  expect(node.outcome(anchor, command)).toEqual({ type: 'gone' })
  node.commit(anchor, command, encodeCommand(command), {
    respond: () => {},
    isExpired: () => false
  })
  expect(node.outcome(anchor, command)).toEqual({ type: 'pending' })
  // Another coordinator commits the transaction, and the client acknowledges the result.
  harness.begin(command)
  harness.deliverAll()
  harness.tick(1_000)
  harness.deliverAll()
  harness.apply(1, transfer(2, [1]))
  expect(node.outcome(anchor, command)).toEqual({ type: 'gone' })
})
