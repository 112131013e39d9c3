import { expect, test } from 'vitest'
import { realClock, realTimers, systemRandom } from '../../../../src/base/platform/system.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { createCallContext } from '../../../../src/client/operations/call-context.ts'
import { runTransaction } from '../../../../src/client/operations/transactions/transaction.ts'
import type {
  TransactionOutcome,
  TransactionStep
} from '../../../../src/client/operations/transactions/transaction-steps.ts'
import type {
  CallOperation,
  CallOutcome,
  OnOutcome
} from '../../../../src/client/routing/calls/types.ts'

const MIB = 1024 * 1024
const LARGE = new Uint8Array(MIB)

const get = (key: string): TransactionStep => ({ type: 'get', key: utf8(key) })
const many = (count: number, step: TransactionStep): TransactionStep[] =>
  Array.from({ length: count }, () => step)

/** Runs the steps on a stub in which every key holds 1 MiB and every commit succeeds. */
function run(steps: readonly TransactionStep[]): { outcome?: TransactionOutcome; writes: number } {
  const result: { outcome?: TransactionOutcome; writes: number } = { writes: 0 }
  const answer = (operation: CallOperation): CallOutcome => {
    const where = { ok: true, group: 1, applied: 1 } as const
    if (operation.kind === 'get') {
      return { ...where, kind: 'get', record: { value: LARGE, revision: 1 }, stalenessMs: 0 }
    }
    if (operation.kind !== 'transact') throw new TypeError(operation.kind)
    result.writes += operation.writes.length
    const results = operation.writes.map(() => ({ type: 'written', revision: 2 }) as const)
    const id = { session: '0'.repeat(32), seq: 1, anchor: 1 }
    return { ok: true, kind: 'transact', id, decision: { type: 'committed', results }, groups: [] }
  }
  const call = (operation: CallOperation, _: object, onOutcome: (outcome: never) => void) => {
    const done = onOutcome as OnOutcome
    done(answer(operation))
    return () => {}
  }
  const random = systemRandom()
  const context = createCallContext({ call, clock: realClock, timers: realTimers, random })
  const request = { if: [], steps, otherwise: [] }
  runTransaction(context, request, { timeoutMs: 1_000 }, (outcome) => {
    result.outcome = outcome
  })
  return result
}

const put: TransactionStep = { type: 'put', key: utf8('own'), value: LARGE }

test.each([
  ['one value read often', many(9, get('a'))],
  ['its own value', [put, ...many(9, get('own'))]],
  ['both, with a write', [put, get('own'), ...many(8, get('a'))]]
])('results over 8 MiB are rejected before anything is written: %s', (_, steps) => {
  const { outcome, writes } = run(steps)
  expect(outcome).toMatchObject({ ok: false, failure: { code: 'too_large' } })
  expect(writes).toBe(0)
})

test('results of up to 8 MiB are returned', () => {
  expect(run(many(8, get('a'))).outcome).toMatchObject({ ok: true, committed: true })
  const { outcome, writes } = run([put, ...many(4, get('own')), ...many(4, get('a'))])
  expect([outcome?.ok, writes]).toEqual([true, 1])
  const gone: TransactionStep = { type: 'delete', key: utf8('a') }
  expect(run([get('a'), gone, ...many(1_000, get('a'))]).outcome).toMatchObject({ ok: true })
})
