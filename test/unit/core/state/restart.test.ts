import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../src/base/protocol/commands/command.ts'
import { encodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { IntegrityCheck } from '../../../../src/core/state/saved-state/integrity-check.ts'
import { StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Runner, SESSION } from '../../../support/state/fixture.ts'

// Tests StateMachine.restart, which starts a new group from an existing state.

const START = { applied: { index: 5_000, term: 3 }, counter: 5_000, configuration: utf8('alone') }
const JOB = { isInternal: false, key: utf8('job') } as const

function restarted(runner: Runner): StateMachine {
  runner.machine.restart(START)
  runner.machine.prepareFlush()
  const check = new IntegrityCheck()
  for (const [key, value] of runner.table.records.values()) check.add(key, value)
  expect(check.finish()).toMatchObject({ index: 5_000, counter: 5_000, sessions: 0 })
  return new StateMachine({ group: 1, table: runner.table }, runner.table.saved())
}

function run(state: StateMachine, operation: Operation, knownApplied: number, seq = 1): unknown {
  const command = { session: SESSION, seq, ackedUpTo: 0, knownApplied, operation }
  const { index } = state.applied
  const [answer] = state.apply(index + 1, 4, encodeBody(1_000_000, [encodeCommand(command)]))
  return answer?.type === 'result' ? answer.result : answer
}

test('keys are kept, and new revisions are above all old ones', () => {
  const runner = new Runner()
  runner.put('key', 'value')
  const state = restarted(runner)
  const record = state.read(utf8('key'))
  expect([record?.revision, utf8Text(record?.value ?? utf8(''))]).toEqual([1, 'value'])
  const put = { type: 'put', key: utf8('key'), value: utf8('new') } as const
  expect(run(state, put, 5_000)).toEqual({ type: 'written', revision: 5_001 })
})

test('a command of an old session does not run, whether it had run or not', () => {
  const runner = new Runner()
  runner.increment('count', 1)
  const state = restarted(runner)
  const increment = { type: 'increment', key: utf8('count'), by: 1 } as const
  for (const [seq, knownApplied] of [
    [1, 0],
    [2, 1],
    [3, 4_999]
  ] as const) {
    expect(run(state, increment, knownApplied, seq)).toMatchObject({ code: 'session_expired' })
  }
  expect(utf8Text(state.read(utf8('count'))?.value ?? utf8(''))).toBe('1')
})

test('all holders and waiters of locks are dropped', () => {
  const runner = new Runner()
  const acquire = { type: 'acquire', ...JOB, shared: false, wait: true, ttlMs: 60_000 } as const
  runner.run({ ...acquire, owner: 'first' })
  runner.run({ ...acquire, owner: 'second' })
  const state = restarted(runner)
  expect(state.locks.counts).toEqual({ holders: 0, waiters: 0 })
  expect(state.locks.isHeld(JOB, 2)).toBe(false)
  expect(run(state, { ...acquire, owner: 'new' }, 5_000)).toMatchObject({ token: 5_002 })
})

test('a request that ran under an idempotency key is answered, and not run again', () => {
  const runner = new Runner()
  const idempotency = {
    key: utf8('pay'),
    digest: new Uint8Array(32),
    notAfter: runner.time + 60_000
  }
  const add = { type: 'increment', key: utf8('paid'), by: 5 } as const
  const operation = { type: 'once', idempotency, operation: add } as const
  const before = runner.run(operation)
  const state = restarted(runner)
  expect(run(state, operation, 5_000)).toEqual('result' in before ? before.result : 'nothing')
  expect(utf8Text(state.read(utf8('paid'))?.value ?? utf8(''))).toBe('5')
})
