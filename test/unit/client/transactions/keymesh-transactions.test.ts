import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { UnknownOutcomeError } from '../../../../src/base/protocol/errors.ts'
import type { KeyMesh, Tx } from '../../../../src/client/api/api.ts'
import { bytes, json, text } from '../../../../src/client/codecs/codecs.ts'
import { open } from '../open-model.ts'

const put = (key: string, value: string) =>
  ({ type: 'put', key: utf8(key), value: utf8(value) }) as const

test('batch: is atomic, uses the namespace and returns results in order', async () => {
  const { store, kv, settle } = open()
  const users = kv.namespace('user:', { codec: json<{ name: string }>() })
  const results = await settle(
    users.batch([{ put: '1', value: { name: 'Ada' } }, { delete: '2' }, { increment: 'n', by: 3 }])
  )
  expect(results).toEqual([{ revision: 1 }, { existed: false }, { value: 3, revision: 2 }])
  expect(store.text('user:1')).toBe('{"name":"Ada"}')
  const failing = users.batch([{ put: '2', value: { name: 'B' } }, { increment: '1' }])
  await expect(settle(failing)).rejects.toMatchObject({ code: 'not_a_number' })
  expect(store.text('user:2')).toBeUndefined()
  expect(await settle(kv.batch([]))).toEqual([])
})

test('txn: encodes conditions, returns entries and runs else on failure', async () => {
  const { kv, settle } = open()
  const ns = kv.namespace('p:')
  await settle(ns.batch([{ put: 'a', value: [1] }]))
  const request = {
    if: [
      { key: 'a', value: [1] },
      { key: 'b', exists: false },
      { key: 'a', revision: 1 }
    ],
    ops: [{ put: 'b', value: 'x' }, { get: 'b' }, { get: 'c' }],
    else: [{ get: Uint8Array.of(0x62) }]
  } as const
  expect(await settle(ns.txn(request))).toEqual({
    committed: true,
    results: [
      { revision: 2 },
      { key: 'b', keyBytes: utf8('b'), value: 'x', revision: 2 },
      undefined
    ]
  })
  expect(await settle(ns.txn(request))).toEqual({
    committed: false,
    failed: [1],
    results: [{ key: 'b', keyBytes: utf8('b'), value: 'x', revision: 2 }]
  })
  const bare = await settle(kv.txn({ if: [{ key: 'z', exists: true }], ops: [{ delete: 'z' }] }))
  expect(bare).toEqual({ committed: false, failed: [0], results: [] })
})

test('invalid arguments are rejected before anything is sent', async () => {
  const { store, kv, settle } = open()
  const any = (value: unknown): never => value as never
  const wrong: (() => Promise<unknown>)[] = [
    () => kv.batch(any([{ get: 'a' }])),
    () => kv.batch(any([{ put: 'a', value: 1, delete: 'a' }])),
    () => kv.batch(any([{ put: 'a', value: undefined }])),
    () => kv.batch(any([{ put: 'a', value: 1, ifRevision: 3 }])),
    () => kv.batch(any([{ put: 'a', value: 1, ttl: 0 }])),
    () => kv.batch(any([{ increment: 'a', by: 0.5 }])),
    () => kv.batch(any([null])),
    () => kv.batch(any('a')),
    () => kv.batch([], any({ consistency: 'strong' })),
    () => kv.txn(any({ ops: [{ delete: '' }] })),
    () => kv.txn(any({ ops: [], otherwise: [] })),
    () => kv.txn(any({ ops: [{ get: 'a' }], else: null })),
    () => kv.txn(any({})),
    () => kv.txn(any({ if: [{ key: 'a' }], ops: [] })),
    () => kv.txn(any({ if: [{ key: 'a', revision: undefined }], ops: [] })),
    () => kv.txn(any({ if: [{ key: 'a', revision: 1, exists: true }], ops: [] })),
    () => kv.txn(any({ if: [{ key: 'a', exists: 1 }], ops: [] })),
    () => kv.txn(any({ if: [{ lock: 'a', token: 0 }], ops: [] })),
    () => kv.txn(any({ if: [{ lock: 'a', token: 1, key: 'a' }], ops: [] })),
    () => kv.txn(any(undefined)),
    () => kv.getMany(any('a')),
    () => kv.getMany(['']),
    () => kv.transaction(any(undefined))
  ]
  for (const call of wrong) {
    await expect(settle(call()), String(call)).rejects.toMatchObject({ code: 'invalid_argument' })
  }
  expect(store.operations).toEqual([])
})

test('getMany: strong reads form a snapshot, and others are independent', async () => {
  const { store, kv, settle } = open()
  store.write(put('a', '1'), put('b', '2'))
  expect(await settle(kv.getMany(['b', 'c', 'a', 'b']))).toEqual([2, undefined, 1, 2])
  expect(store.operations).toHaveLength(6)
  const eventual = kv.getMany<number>(['a', 'c', 'a'], { consistency: 'eventual' })
  expect(await settle(eventual)).toEqual([1, undefined, 1])
  expect(store.operations.slice(6)).toMatchObject([
    { consistency: 'eventual' },
    { consistency: 'eventual' }
  ])
  expect(await settle(kv.getMany([]))).toEqual([])
})

const account = async (tx: Tx, key: string): Promise<number> => (await tx.get<number>(key)) ?? 0

async function transfer(kv: KeyMesh, amount: number): Promise<number> {
  return await kv.transaction(async (tx) => {
    const from = await account(tx, 'from')
    tx.put('from', from - amount)
    tx.put('to', (await account(tx, 'to')) + amount)
    return tx.attempt
  })
}

test('transaction: concurrent transfers are each applied exactly once', async () => {
  const { store, kv, settle } = open()
  store.write(put('from', '100'))
  const all = Array.from({ length: 10 }, (_, i) => transfer(kv, i))
  const attempts = await settle(Promise.all(all))
  expect(store.text('from')).toBe('55')
  expect(store.text('to')).toBe('45')
  expect(Math.max(...attempts)).toBeGreaterThan(1)
})

test('transaction: reads are repeatable and see the buffered writes', async () => {
  const { store, kv, settle } = open()
  store.write(put('a', '1'), put('n', '5'), put('t', '"text"'))
  const ended = kv.transaction(async (tx) => {
    const first = await tx.getEntry('a')
    if (tx.attempt === 1) store.write(put('a', '2'))
    expect(await tx.getEntry('a')).toEqual(first)
    tx.put('a', 'mine', { ttl: 500 })
    const mine = { key: 'a', keyBytes: utf8('a'), value: 'mine', revision: 0, expiresIn: 500 }
    expect(await tx.getEntry('a')).toEqual(mine)
    tx.delete('a')
    expect(await tx.get('a')).toBeUndefined()
    tx.increment('a', 4)
    expect(await tx.get('a')).toBe(4)
    tx.increment('n', 2)
    tx.increment('n')
    const ns = tx.namespace('sp:', { codec: text })
    ns.put('x', 'y')
    expect(await tx.getMany(['n', 'none'])).toEqual([8, undefined])
    expect(await ns.getMany(['x', 'z'])).toEqual(['y', undefined])
    tx.increment('t')
    await expect(tx.get('t')).rejects.toMatchObject({ code: 'not_a_number' })
    tx.put('t', 'none')
    expect(() => tx.increment('t')).toThrow(/safe integer/)
    expect(store.transactions).toHaveLength(tx.attempt - 1)
    return first?.revision
  })
  expect(await settle(ended)).toBe(4)
  expect([store.text('a'), store.text('n'), store.text('sp:x')]).toEqual(['4', '8', 'y'])
  const { checks = [], writes = [] } = store.transactions.at(-1) ?? {}
  expect(checks.map((check) => 'key' in check && new TextDecoder().decode(check.key))).toEqual([
    'a',
    'n',
    'none',
    'sp:z',
    't'
  ])
  expect(writes.map(({ type, key }) => [type, new TextDecoder().decode(key)])).toEqual([
    ['delete', 'a'],
    // The increment stays a separate step, so that it creates a counter.
    ['increment', 'a'],
    ['increment', 'n'],
    ['put', 'sp:x'],
    ['put', 't']
  ])
})

test('transaction: a read-only attempt is validated, and retried after a change', async () => {
  const { store, kv, settle } = open()
  store.write(put('a', '1'), put('b', '1'))
  const sum = kv.transaction(async (tx) => {
    const a = await account(tx, 'a')
    if (tx.attempt === 1) store.write(put('a', '2'), put('b', '0'))
    return a + (await account(tx, 'b'))
  })
  expect(await settle(sum)).toBe(2)
  expect(store.transactions).toEqual([])
  store.reportsQuietSince = false
  expect(await settle(kv.transaction((tx) => tx.getMany(['x', 'y'])))).toEqual([
    undefined,
    undefined
  ])
  expect(store.transactions).toMatchObject([{ writes: [], checks: [{}, {}] }])
  const { length } = store.operations
  expect(await settle(kv.transaction((tx) => tx.get('a')))).toBe(2)
  expect(store.operations).toHaveLength(length + 1)
})

test('transaction: an exception from the callback aborts it and closes tx', async () => {
  const { store, kv, settle } = open()
  const fault = new Error('mine')
  let leaked: Tx | undefined
  const failing = kv.transaction(async (tx) => {
    leaked = tx
    tx.put('a', 1)
    await tx.get('b')
    throw fault
  })
  await expect(settle(failing)).rejects.toBe(fault)
  expect(store.transactions).toEqual([])
  const tx = leaked as unknown as Tx
  expect(() => tx.put('a', 1)).toThrow(expect.objectContaining({ code: 'closed' }))
  expect(() => tx.namespace('x').delete('a')).toThrow(expect.objectContaining({ code: 'closed' }))
  await expect(tx.get('a')).rejects.toMatchObject({ code: 'closed' })
  const careless = kv.transaction(() => {
    throw fault
  })
  await expect(settle(careless)).rejects.toBe(fault)
})

test('transaction: an abort rejects with its reason, or as unknown once sent', async () => {
  const { store, kv, settle } = open()
  const controller = new AbortController()
  const reason = new Error('left')
  let abortReason: unknown
  const waiting = kv.transaction(
    async (tx) => {
      tx.signal.addEventListener('abort', () => {
        abortReason = tx.signal.reason
      })
      await new Promise(() => {})
    },
    { signal: controller.signal }
  )
  await settle(kv.runtime.sleep(10))
  controller.abort(reason)
  await expect(settle(waiting)).rejects.toBe(reason)
  expect(abortReason).toBe(reason)
  const early = kv.transaction(() => Promise.resolve(1), { signal: controller.signal })
  await expect(settle(early)).rejects.toBe(reason)
  const late = new AbortController()
  store.latencyMs = 50
  store.onEffect = () => late.abort(reason)
  const sent = kv.transaction(
    (tx) => {
      tx.put('a', 1)
      return Promise.resolve()
    },
    { signal: late.signal }
  )
  const error = await settle(sent).catch((caught: unknown) => caught)
  expect(error).toBeInstanceOf(UnknownOutcomeError)
  expect(error).toMatchObject({ code: 'unknown_outcome', cause: reason })
})

test('transaction: the timeout covers all attempts and reports the outcome', async () => {
  const { store, kv, settle } = open()
  const slow = kv.transaction(() => new Promise<never>(() => {}), { timeout: 100 })
  await expect(settle(slow)).rejects.toMatchObject({ code: 'timeout', outcome: 'not_applied' })
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  const began = store.sim.now
  const blocked = transfer(kv, 1)
  await expect(settle(blocked)).rejects.toMatchObject({
    code: 'contention',
    outcome: 'not_applied',
    retryable: true
  })
  expect(store.sim.now - began).toBeGreaterThan(29_000)
  expect(store.sim.now - began).toBeLessThan(30_100)
  store.faultRates = { abort: 0, unknown: 100, fail: 0 }
  const unknown = settle(transfer(kv, 1))
  await expect(unknown).rejects.toMatchObject({ code: 'unknown_outcome', retryable: false })
  store.reportsQuietSince = false
  const reading = kv.transaction((tx) => tx.getMany(['x', 'y']), { timeout: 500 })
  await expect(settle(reading)).rejects.toMatchObject({ outcome: 'not_applied' })
})

test('transaction: no more than 1,024 operations, reads and writes together', async () => {
  const { kv, settle } = open()
  const raw = kv.namespace('', { codec: bytes })
  const large = raw.transaction(async (tx) => {
    await tx.get('read')
    for (let i = 0; i < 1_024; i++) tx.put(`k${i}`, utf8('x'))
  })
  await expect(settle(large)).rejects.toMatchObject({ code: 'too_large', outcome: 'not_applied' })
})

test('txn: a decoding error after a write is not reported as not_applied', async () => {
  const { store, kv: all, settle } = open()
  const kv = all.namespace('', { codec: json() })
  store.write(put('odd', '{'))
  const wrote = kv.txn({ ops: [{ put: 'a', value: 1 }, { get: 'odd' }] })
  await expect(settle(wrote)).rejects.toMatchObject({ code: 'undecodable', outcome: 'unknown' })
  expect(store.text('a')).toBe('1')
  const read = kv.txn({ ops: [{ get: 'odd' }] })
  await expect(settle(read)).rejects.toMatchObject({ code: 'undecodable', outcome: 'not_applied' })
})

test('transaction: a read-only callback succeeds even if all commits abort', async () => {
  const { store, kv, settle } = open()
  store.write(put('a', '1'), put('b', '1'))
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  const sum = kv.transaction(async (tx) => {
    const a = await account(tx, 'a')
    if (tx.attempt < 4) store.write(put('a', `${tx.attempt}`))
    return a + (await account(tx, 'b'))
  })
  expect(await settle(sum)).toBe(4)
  expect(store.transactions).toEqual([])
})

test('close waits for transactions and fenced writes in progress', async () => {
  const { kv, settle } = open()
  await settle(
    kv.batch([
      { put: 'a', value: 1 },
      { put: 'n', value: 1 }
    ])
  )
  const lock = await settle(kv.lock('job'))
  const ongoing = Promise.all([
    kv.getMany(['a', 'n']),
    kv.txn({ ops: [{ get: 'a' }, { increment: 'n' }] }),
    kv.transaction(async (tx) => {
      const a = (await tx.get<number>('a')) ?? 0
      tx.put('b', a + 1)
      return a
    }),
    kv.put('c', 1, { fence: lock })
  ])
  await settle(kv.close())
  expect(await ongoing).toMatchObject([
    [1, expect.toBeOneOf([1, 2])],
    { committed: true },
    1,
    { revision: expect.any(Number) }
  ])
})

test('close releases locks and returns within its grace period', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job'))
  const endless = kv.transaction(() => new Promise<never>(() => {}))
  endless.catch(() => {})
  const began = store.sim.now
  const closing = kv.close()
  for (const late of [kv.get('a'), kv.put('a', 1), kv.delete('a'), kv.increment('n')]) {
    await expect(late).rejects.toMatchObject({ code: 'closed' })
  }
  await settle(closing)
  expect(lock.signal.reason).toMatchObject({ code: 'closed' })
  expect(store.sim.now - began).toBeLessThan(5_100)
  expect(store.locks.view({ key: Buffer.from('job'), isInternal: false }).holders).toBe(0)
})

test('after close, even calls that send no request are rejected', async () => {
  const { kv, settle } = open()
  const ns = kv.namespace('x')
  await settle(kv.close())
  const calls = [
    () => ns.transaction(() => Promise.resolve(1)),
    () => ns.batch([]),
    () => ns.getMany([]),
    () => ns.txn({ ops: [] })
  ]
  for (const call of calls) await expect(call()).rejects.toMatchObject({ code: 'closed' })
})
