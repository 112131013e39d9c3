import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { type Failure, failure } from '../../../../../src/base/protocol/errors.ts'
import { createCallContext } from '../../../../../src/client/operations/call-context.ts'
import { TransactionRetries } from '../../../../../src/client/operations/transactions/transaction-retries.ts'
import type { CallOperation, CallOutcome } from '../../../../../src/client/routing/types.ts'
import { ModelStore } from '../../model-store.ts'

const GET: CallOperation = { kind: 'get', key: utf8('a'), consistency: 'strong' }
const OVERLOADED: Failure = { ...failure('overloaded', 'full'), retryAfterMs: 100 }

interface Fixture {
  readonly store: ModelStore
  readonly loop: TransactionRetries
  /** The time of each call. */
  readonly calls: number[]
  readonly outcomes: CallOutcome[]
  readonly send: () => () => void
}

/** `respond` returns the failure of the nth call, or undefined to pass it to the store. */
function setUp(respond: (call: number) => Failure | undefined, timeoutMs = 1_000): Fixture {
  const store = new ModelStore('desk')
  const { clock, timers, random } = store
  const calls: number[] = []
  const outcomes: CallOutcome[] = []
  const call: ModelStore['call'] = (operation, options, done) => {
    const failed = respond(calls.length)
    calls.push(store.sim.now)
    if (failed === undefined) return store.call(operation, options, done)
    done({ ok: false, failure: failed })
    return () => {}
  }
  const loop = new TransactionRetries(createCallContext({ call, clock, timers, random }), {
    timeoutMs
  })
  const send = () => loop.call(GET, (outcome) => void outcomes.push(outcome))
  return { store, loop, calls, outcomes, send }
}

test('an overloaded call is retried after the requested time', () => {
  const { store, calls, outcomes, send } = setUp((call) => (call < 3 ? OVERLOADED : undefined))
  send()
  store.run(1_000)
  expect(outcomes).toMatchObject([{ ok: true, kind: 'get' }])
  const waits = calls.slice(1).map((time, i) => time - (calls[i] as number))
  expect(waits).toHaveLength(3)
  for (const wait of waits) expect(wait).toBeGreaterThan(100)
})

test('retries stop at the deadline, and never follow an unknown outcome', () => {
  const { store, calls, outcomes, send } = setUp(() => OVERLOADED)
  send()
  store.run(2_000)
  expect(outcomes).toEqual([{ ok: false, failure: OVERLOADED }])
  expect(calls.length).toBeGreaterThan(2)
  expect(store.sim.now).toBeGreaterThan(0)
  const unknown = failure('overloaded', 'one copy got no reply', 'unknown')
  const inDoubt = setUp(() => unknown)
  inDoubt.send()
  inDoubt.store.run(2_000)
  expect(inDoubt.outcomes).toEqual([{ ok: false, failure: unknown }])
  expect(inDoubt.calls).toHaveLength(1)
})

test('an overloaded call is not retried too late for a reply', () => {
  const rejection = { ...OVERLOADED, retryAfterMs: 950 }
  const { store, calls, outcomes, send } = setUp(() => rejection)
  send()
  store.run(2_000)
  expect([calls.length, outcomes]).toEqual([1, [{ ok: false, failure: rejection }]])
})

test('a call is not retried after cancellation or the end of its loop', () => {
  const cancelled = setUp(() => OVERLOADED)
  const cancel = cancelled.send()
  cancel()
  cancel()
  expect(cancelled.outcomes).toMatchObject([{ ok: false, failure: { code: 'timeout' } }])
  const ended = setUp(() => OVERLOADED)
  ended.send()
  ended.loop.end()
  ended.store.run(2_000)
  cancelled.store.run(2_000)
  expect(ended.outcomes).toEqual([{ ok: false, failure: OVERLOADED }])
  expect([cancelled.calls, ended.calls].map(({ length }) => length)).toEqual([1, 1])
})

test('a call waits for a slot, and fails as overloaded at its deadline', () => {
  const store = new ModelStore('line')

  const context = createCallContext(store, 2)
  const loop = new TransactionRetries(context, { timeoutMs: 100 })
  const outcomes: CallOutcome[] = []
  const send = () => loop.call(GET, (outcome) => void outcomes.push(outcome))
  store.silent = true
  const first = send()
  send()
  const third = send()
  send()
  expect(store.operations).toHaveLength(2)
  third()
  first()
  expect(store.operations).toHaveLength(3)
  send()
  store.run(200)
  expect(context.limiter.waiting).toBe(0)
  expect(outcomes).toHaveLength(5)
  expect(outcomes.at(-1)).toMatchObject({ ok: false, failure: { outcome: 'not_applied' } })
  const codes = outcomes.map((outcome) => (outcome.ok ? 'ok' : outcome.failure.code))
  expect(codes.filter((code) => code === 'overloaded')).toHaveLength(1)
})
