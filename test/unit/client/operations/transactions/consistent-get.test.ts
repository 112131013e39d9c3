import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import { createCallContext } from '../../../../../src/client/operations/call-context.ts'
import {
  readSnapshot,
  type SnapshotOutcome
} from '../../../../../src/client/operations/transactions/consistent-get.ts'
import { ModelStore } from '../../model-store.ts'

const put = (key: string, value: string) =>
  ({ type: 'put', key: utf8(key), value: utf8(value) }) as const
const remove = (key: string) => ({ type: 'delete', key: utf8(key) }) as const

interface PendingRead {
  outcome?: SnapshotOutcome
  cancel: () => void
}

function read(store: ModelStore, keys: readonly string[], timeoutMs = 1_000): PendingRead {
  const pending: PendingRead = { cancel: () => {} }
  pending.cancel = readSnapshot(store.context, keys.map(utf8), { timeoutMs }, (outcome) => {
    expect(pending.outcome).toBeUndefined()
    pending.outcome = outcome
  })
  return pending
}

function textsOf({ outcome }: PendingRead): readonly (string | undefined)[] {
  if (!outcome?.ok) throw new Error(outcome?.failure.message ?? 'no outcome')
  return outcome.records.map((record) => record && new TextDecoder().decode(record.value))
}

test('a single key is read once, several keys twice; duplicates are merged', () => {
  const store = new ModelStore('counts')
  store.write(put('a', '1'), put('b', '2'))
  const one = read(store, ['a', 'a'])
  store.run(50)
  expect(textsOf(one)).toEqual(['1', '1'])
  expect(store.operations).toHaveLength(1)
  const three = read(store, ['b', 'none', 'a', 'b'])
  store.run(50)
  expect(textsOf(three)).toEqual(['2', undefined, '1', '2'])
  expect(store.operations).toHaveLength(1 + 6)
  const none = read(store, [])
  expect(none.outcome).toEqual({ ok: true, records: [], groups: [] })
})

test('a snapshot is consistent when a key is created and deleted meanwhile', () => {
  const store = new ModelStore('absent')
  store.write(put('b', 'old'))
  // Between the reads of `a`, and before `b` is read for the first time.
  const effects: string[] = []
  store.onEffect = (operation) => {
    if (operation.kind !== 'get') return
    const key = new TextDecoder().decode(operation.key)
    effects.push(key)
    if (effects.length === 1 && key === 'b') store.write(put('a', '1'), put('b', 'new'))
    if (effects.length === 2 && key === 'a') store.write(remove('a'))
  }
  const pending = read(store, ['b', 'a'])
  store.run(100)
  expect(effects.slice(0, 2)).toEqual(['b', 'a'])
  expect(textsOf(pending)).toEqual(['new', undefined])
})

test('a key created and deleted between two rounds causes another attempt', () => {
  const store = new ModelStore('made and deleted')
  let reads = 0
  store.onEffect = () => {
    // After the first round, before the second.
    if (++reads === 3) store.write(put('a', '1'))
    if (reads === 3) store.write(remove('a'))
  }
  const pending = read(store, ['a', 'b'])
  store.run(100)
  expect(textsOf(pending)).toEqual([undefined, undefined])
  expect(store.operations).toHaveLength(8)
})

test('without absentSince, a transaction validates absent keys', () => {
  const store = new ModelStore('untold')
  store.reportsQuietSince = false
  const pending = read(store, ['a', 'b'])
  store.run(200)
  expect(textsOf(pending)).toEqual([undefined, undefined])
  const [transaction, ...more] = store.transactions
  expect(more).toEqual([])
  expect(transaction).toMatchObject({ writes: [], checks: [{ revision: 0 }, { revision: 0 }] })
})

test('changing keys are validated by a transaction, or end in contention', () => {
  const store = new ModelStore('restless')
  store.write(put('a', '0'), put('b', '0'))
  let writes = 0
  store.onEffect = ({ kind }) => {
    const value = `${++writes}`
    const isChanging = kind === 'get' && store.transactions.length === 0
    if (isChanging) store.write(put('a', value), put('b', value))
  }
  const pending = read(store, ['a', 'b'])
  store.run(1_000)
  const [a, b] = textsOf(pending)
  expect(a).toBe(b)
  expect(store.transactions).toMatchObject([{ priority: expect.anything() }])
  store.onEffect = () => store.write(put('a', `${++writes}`), put('b', `${writes}`))
  const contended = read(store, ['a', 'b'], 300)
  store.run(400)
  expect(contended.outcome).toMatchObject({
    ok: false,
    failure: { code: 'contention', outcome: 'not_applied' }
  })
  expect(store.transactions.at(-1)).toMatchObject({ priority: expect.anything() })
})

test('rereading succeeds even if every validating transaction aborts', () => {
  const store = new ModelStore('always held')
  store.write(put('a', '0'), put('b', '0'))
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  let writes = 0
  store.onEffect = () => {
    const value = `${++writes}`
    if (store.transactions.length < 2) store.write(put('a', value), put('b', value))
  }
  const pending = read(store, ['a', 'b'])
  store.run(1_000)
  const [a, b] = textsOf(pending)
  expect(a).toBe(b)
  expect(store.transactions).toHaveLength(2)
})

test('a snapshot never has an unknown outcome', () => {
  const store = new ModelStore('unknown')
  store.reportsQuietSince = false
  store.faultRates = { abort: 0, unknown: 100, fail: 0 }
  const pending = read(store, ['a', 'b'])
  store.run(200)
  expect(pending.outcome).toMatchObject({ failure: { code: 'timeout', outcome: 'not_applied' } })
})

test('too many keys fail before sending, too many bytes while reading', () => {
  const store = new ModelStore('large')
  const many = Array.from({ length: 1_025 }, (_, i) => `k${i}`)
  const refused = { ok: false, failure: { code: 'too_large', outcome: 'not_applied' } }
  expect(read(store, many).outcome).toMatchObject(refused)
  expect(store.operations).toEqual([])
  const all = read(store, many.slice(1))
  store.run(500)
  expect(all.outcome).toMatchObject({ ok: true })
  const value = new Uint8Array(1_048_576)
  const keys = Array.from({ length: 9 }, (_, i) => `large${i}`)
  store.write(...keys.map((key) => ({ type: 'put', key: utf8(key), value }) as const))
  const large = read(store, keys)
  store.run(100)
  expect(large.outcome).toMatchObject(refused)
  expect(read(store, keys.slice(1)).outcome).toBeUndefined()
})

test('at most 64 reads are in flight', () => {
  const store = new ModelStore('window')
  store.silent = true
  const pending = read(
    store,
    Array.from({ length: 1_000 }, (_, i) => `k${i}`)
  )
  expect(store.operations).toHaveLength(64)
  pending.cancel()
  expect(pending.outcome).toMatchObject({ failure: { code: 'timeout' } })
  pending.cancel()
  store.run(2_000)
  expect(store.operations).toHaveLength(64)
})

test('the first failure cancels the reads in flight', () => {
  const store = new ModelStore('failing')
  const cancelled: number[] = []
  const call: ModelStore['call'] = (operation, options, done) => {
    const number = store.operations.length
    const cancel = store.call(operation, options, done)
    if (number === 2) done({ ok: false, failure: failure('unavailable', 'no leader') })
    return () => {
      cancelled.push(number)
      cancel()
    }
  }
  const outcomes: SnapshotOutcome[] = []
  // The third read fails synchronously: the first two are cancelled, the fourth never starts.
  const { clock, timers, random } = store
  readSnapshot(
    createCallContext({ call, clock, timers, random }),
    ['a', 'b', 'c', 'd'].map(utf8),
    { timeoutMs: 100 },
    (o) => outcomes.push(o)
  )
  store.run(200)
  expect(outcomes).toMatchObject([{ ok: false, failure: { code: 'unavailable' } }])
  expect(cancelled).toEqual([0, 1])
})
