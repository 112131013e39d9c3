import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { COUNTER } from '../../../../../src/base/protocol/keys/attributes.ts'
import { runTransaction } from '../../../../../src/client/operations/transactions/transaction.ts'
import type {
  TransactionOutcome,
  TransactionRequest
} from '../../../../../src/client/operations/transactions/transaction-steps.ts'
import type { RequestOptions } from '../../../../../src/client/routing/calls/types.ts'
import { ModelStore } from '../../model-store.ts'

const put = (key: string, value: string) =>
  ({ type: 'put', key: utf8(key), value: utf8(value) }) as const
const get = (key: string) => ({ type: 'get', key: utf8(key) }) as const
const add = (key: string, by: number) => ({ type: 'increment', key: utf8(key), by }) as const
const remove = (key: string) => ({ type: 'delete', key: utf8(key) }) as const
const exists = (key: string, exists: boolean) =>
  ({ type: 'exists', key: utf8(key), exists }) as const

interface Running {
  outcome?: TransactionOutcome
  endedAt?: number
  cancel: () => void
}

function start(
  store: ModelStore,
  request: Partial<TransactionRequest>,
  options: Partial<RequestOptions> = {}
): Running {
  const running: Running = { cancel: () => {} }
  const whole = { if: [], steps: [], otherwise: [], ...request }
  const allOptions = { timeoutMs: 1_000, ...options }
  running.cancel = runTransaction(store.context, whole, allOptions, (outcome) => {
    expect(running.outcome).toBeUndefined()
    running.outcome = outcome
    running.endedAt = store.sim.now
  })
  return running
}

function run(store: ModelStore, request: Partial<TransactionRequest>, timeoutMs = 1_000) {
  const running = start(store, request, { timeoutMs })
  store.run(timeoutMs + 100)
  if (running.outcome === undefined) throw new Error('the transaction did not complete')
  return running.outcome
}

test('conditions, writes and gets of written keys take one round trip', () => {
  const store = new ModelStore('one')
  const outcome = run(store, {
    if: [exists('a', false)],
    steps: [put('a', '1'), get('a'), add('a', 4), get('a'), remove('a'), get('a')]
  })
  expect(store.operations).toMatchObject([{ kind: 'transact', checks: [{ type: 'exists' }] }])
  expect(outcome).toEqual({
    ok: true,
    id: { session: 'a'.repeat(32), seq: 1, anchor: 1 },
    committed: true,
    failed: [],
    results: [
      { type: 'written', revision: 1 },
      { type: 'got', record: { value: utf8('1'), revision: 1 } },
      { type: 'counted', value: 5, revision: 2 },
      { type: 'got', record: { value: utf8('5'), revision: 2, attributes: COUNTER } },
      { type: 'deleted', revision: 3 },
      { type: 'got', record: undefined }
    ],
    groups: [{ group: 1, applied: 2 }]
  })
})

test('all failed conditions are reported, and the else branch runs', () => {
  const store = new ModelStore('otherwise')
  store.write(put('a', '1'))
  const outcome = run(store, {
    if: [
      exists('a', false),
      exists('b', false),
      { type: 'value', key: utf8('a'), value: utf8('2') }
    ],
    steps: [put('b', 'x')],
    otherwise: [get('a'), put('c', 'y')]
  })
  expect(outcome).toMatchObject({
    committed: false,
    failed: [0, 2],
    results: [{ record: { revision: 1 } }, { type: 'written' }]
  })
  expect(store.text('b')).toBeUndefined()
  expect(store.text('c')).toBe('y')
  // The commit validates every read that chose the branch.
  expect(store.transactions.at(-1)?.checks).toMatchObject([
    { type: 'revision', revision: 1 },
    { type: 'revision', revision: 0 }
  ])
})

test('a read-only transaction leaves no record', () => {
  const store = new ModelStore('reads')
  store.write(put('a', '1'))
  expect(run(store, { if: [exists('a', true)], steps: [get('a'), get('b')] })).toMatchObject({
    ok: true,
    id: undefined,
    committed: true,
    results: [{ record: { revision: 1 } }, { record: undefined }]
  })
  expect(run(store, { if: [exists('a', false)] })).toMatchObject({ committed: false, failed: [0] })
  expect(run(store, {})).toMatchObject({ ok: true, committed: true, results: [], groups: [] })
  expect(store.transactions).toEqual([])
})

test('every attempt is anchored at the busy key', () => {
  const store = new ModelStore('anchor')
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  run(store, { steps: [put('a', '1'), add('total', 1)] })
  const anchors = store.transactions.slice(0, 3).map(({ busyKey }) => busyKey)
  expect(anchors).toEqual(Array(3).fill(utf8('total')))
})

test('aborts are retried with back-off', () => {
  const store = new ModelStore('aborted')
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  const at: number[] = []
  store.onEffect = () => void at.push(store.sim.now)
  const outcome = run(store, { steps: [put('a', '1')] }, 3_000)
  expect(outcome).toMatchObject({
    ok: false,
    failure: { code: 'contention', outcome: 'not_applied' },
    id: undefined
  })
  expect(store.transactions.length).toBeGreaterThan(6)
  expect(store.transactions.length).toBeLessThan(40)
  const gaps = at.slice(1).map((time, i) => time - (at[i] as number))
  expect(Math.max(...gaps)).toBeLessThan(520)
  expect(store.timeouts.every((timeout) => timeout > 0 && timeout <= 3_000)).toBe(true)
})

test('an unknown outcome is reported with its id and is not retried', () => {
  const store = new ModelStore('unknown')
  store.faultRates = { abort: 0, unknown: 100, fail: 0 }
  const outcome = run(store, { steps: [add('n', 1)] })
  expect(outcome).toMatchObject({
    ok: false,
    failure: { code: 'unknown_outcome', outcome: 'unknown' },
    id: { seq: 1 }
  })
  expect(store.operations).toHaveLength(1)
})

test('cancellation ends a transaction immediately in every phase', () => {
  const store = new ModelStore('given up')
  store.latencyMs = 20
  const request = { if: [exists('a', false)], steps: [put('a', '1')] }
  const sent = start(store, request)
  store.run(0.01)
  sent.cancel()
  expect(sent.outcome).toMatchObject({ failure: { outcome: 'not_applied', code: 'unavailable' } })
  store.silent = true
  const reading = start(store, { if: [exists('a', true)], steps: [get('b'), put('a', '1')] })
  reading.cancel()
  expect(reading.outcome).toMatchObject({
    failure: { outcome: 'not_applied', code: 'unavailable' }
  })
  store.silent = false
  store.latencyMs = 1
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  const waiting = start(store, { steps: [put('b', '1')] })
  store.run(3)
  waiting.cancel()
  waiting.cancel()
  expect(waiting.outcome).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(waiting.endedAt).toBe(store.sim.now)
  const sentBefore = store.operations.length
  store.run(2_000)
  expect(store.operations).toHaveLength(sentBefore)
})

test('incrementing text fails with not_a_number, unless a condition fails', () => {
  const store = new ModelStore('number')
  store.write(put('t', 'text'))
  const failed = { ok: false, failure: { code: 'not_a_number', outcome: 'not_applied' } }
  expect(run(store, { steps: [put('a', '1'), add('t', 1)] })).toMatchObject(failed)
  expect(store.text('a')).toBeUndefined()
  const both = { if: [exists('t', true)], steps: [add('t', 1)] }
  expect(run(store, both)).toMatchObject(failed)
  expect(run(store, { ...both, if: [exists('t', false)] })).toMatchObject({ committed: false })
})

test('an oversized transaction fails before anything is sent', () => {
  const store = new ModelStore('large')
  const refused = { ok: false, failure: { code: 'too_large', outcome: 'not_applied' } }
  const many = (count: number) => Array.from({ length: count }, (_, i) => add(`k${i}`, 1))
  expect(run(store, { steps: many(1_025) })).toMatchObject(refused)
  expect(run(store, { otherwise: many(1_025), if: [exists('a', true)] })).toMatchObject(refused)
  expect(run(store, { if: new Array(1_025).fill(exists('a', true)) })).toMatchObject(refused)
  const whole = { type: 'put', key: utf8('a'), value: new Uint8Array(1_048_576) } as const
  expect(run(store, { steps: new Array(9).fill(whole) })).toMatchObject(refused)
  expect(store.operations).toEqual([])
  const conditions = many(1_024).map(({ key }) => ({ type: 'exists', key, exists: false }) as const)
  expect(run(store, { if: conditions, steps: many(1_024) })).toMatchObject({ committed: true })
  expect(run(store, { steps: new Array(8).fill(whole) })).toMatchObject({ committed: true })
})

test('definite failures are passed to the caller', () => {
  const store = new ModelStore('down')
  store.faultRates = { abort: 0, unknown: 0, fail: 100 }
  const failed = { ok: false, failure: { code: 'unavailable', message: 'no leader' } }
  expect(run(store, { steps: [put('a', '1')] })).toMatchObject(failed)
  expect(run(store, { steps: [get('a'), get('b')] })).toMatchObject(failed)
  store.silent = true
  expect(run(store, { steps: [get('a'), put('b', '1')] }, 100)).toMatchObject({
    failure: { code: 'unavailable' }
  })
  expect(run(store, { steps: [get('a')] }, 100)).toMatchObject({ failure: { code: 'timeout' } })
})

test('concurrent transactions on the same keys all commit', () => {
  const store = new ModelStore('many')
  const request = { steps: [get('m'), add('n', 1), add('m', 1)] }
  const all = Array.from({ length: 12 }, () => start(store, request, { timeoutMs: 20_000 }))
  store.run(21_000)
  for (const { outcome } of all) expect(outcome).toMatchObject({ ok: true, committed: true })
  expect(store.text('n')).toBe('12')
})
