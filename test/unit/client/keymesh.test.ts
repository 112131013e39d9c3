import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Codec } from '../../../src/client/api/key-api.ts'
import { bytes, json, text } from '../../../src/client/codecs/codecs.ts'
import { backendOf, openKeyMesh } from '../../../src/client/keymesh.ts'
import { OneNode } from './one-node.ts'

interface Fixture {
  readonly node: OneNode
  readonly kv: KeyMesh
  /** Advances virtual time by 100 ms and returns `call`. */
  readonly settle: <T>(call: Promise<T>) => Promise<T>
}

function open(retryOverloaded?: boolean): Fixture {
  const node = new OneNode()
  node.driver.start(() => {})
  node.run(50)
  const kv = openKeyMesh(backendOf(node.driver), {
    timeoutMs: 1_000,
    consistency: 'strong',
    retryOverloaded
  })
  const settle = <T>(call: Promise<T>): Promise<T> => {
    node.run(100)
    return call
  }
  return { node, kv, settle }
}

test('get returns the value after put, and undefined after delete', async () => {
  const { kv, settle } = open()
  expect(await settle(kv.put('user:1', { name: 'Ada' }))).toEqual({ revision: 1 })
  expect(await settle(kv.get('user:1'))).toEqual({ name: 'Ada' })
  expect(await settle(kv.has('user:1'))).toBe(true)
  expect(await settle(kv.delete('user:1'))).toEqual({ existed: true, revision: 2 })
  expect(await settle(kv.delete('user:1'))).toEqual({ existed: false })
  expect(await settle(kv.get('user:1'))).toBeUndefined()
  expect(await settle(kv.getEntry('user:1'))).toBeUndefined()
  expect(await settle(kv.has('user:1'))).toBe(false)
})

test('a stored null differs from a missing key', async () => {
  const { kv, settle } = open()
  await settle(kv.put('n', null))
  expect(await settle(kv.get('n'))).toBeNull()
  expect(await settle(kv.getEntry('n'))).toMatchObject({ value: null, revision: 1 })
})

test('an entry has the key, its exact bytes and the remaining TTL', async () => {
  const { kv, settle } = open()
  const raw = Uint8Array.of(0xff, 0x61)
  await settle(kv.put(raw, 1, { ttl: 60_000 }))
  const entry = await settle(kv.getEntry(raw))
  expect(entry).toMatchObject({ key: '\udaffa', keyBytes: raw, value: 1, revision: 1 })
  expect(entry?.expiresIn).toBeGreaterThan(59_000)
  expect(await settle(kv.getEntry(raw))).not.toBe(raw)
  await settle(kv.put('plain', 1))
  expect(await settle(kv.getEntry('plain'))).not.toHaveProperty('expiresIn')
})

test('a failed condition throws ConflictError with the current revision', async () => {
  const { kv, settle } = open()
  await settle(kv.put('a', 1, { ifRevision: 0 }))
  const conflict = { name: 'ConflictError', code: 'conflict', revision: 1, outcome: 'not_applied' }
  await expect(settle(kv.put('a', 2, { ifRevision: 0 }))).rejects.toMatchObject(conflict)
  await expect(settle(kv.delete('a', { ifRevision: 7 }))).rejects.toMatchObject(conflict)
  await expect(settle(kv.delete('b', { ifRevision: 7 }))).rejects.toMatchObject({ revision: 0 })
  expect(await settle(kv.put('a', 2, { ifRevision: 1 }))).toEqual({ revision: 2 })
})

test('increment adds to a counter and rejects other values', async () => {
  const { kv, settle } = open()
  expect(await settle(kv.increment('n'))).toEqual({ value: 1, revision: 1 })
  expect(await settle(kv.increment('n', -5))).toEqual({ value: -4, revision: 2 })
  await settle(kv.put('t', 'text'))
  const failed = { code: 'not_a_number', outcome: 'not_applied', retryable: false }
  await expect(settle(kv.increment('t'))).rejects.toMatchObject(failed)
})

test('touch changes the TTL and keeps the value', async () => {
  const { kv, settle } = open()
  await expect(settle(kv.touch('a', 500))).rejects.toMatchObject({
    code: 'not_found',
    outcome: 'not_applied',
    retryable: false
  })
  const { revision } = await settle(kv.put('a', 'v'))
  expect(await settle(kv.touch('a', 60_000))).toEqual({ revision: revision + 1 })
  expect((await settle(kv.getEntry('a')))?.expiresIn).toBeGreaterThan(59_000)
  const moved = { code: 'conflict', revision: revision + 1 }
  await expect(settle(kv.touch('a', 1, { ifRevision: revision }))).rejects.toMatchObject(moved)
  const last = await settle(kv.touch('a', null, { ifRevision: revision + 1 }))
  const keyBytes = new TextEncoder().encode('a')
  expect(await settle(kv.getEntry('a'))).toEqual({ key: 'a', keyBytes, value: 'v', ...last })
})

test('invalid arguments are rejected before anything is sent', async () => {
  const { node, kv, settle } = open()
  const sent = node.requests.length
  const wrong = <T>(value: unknown): T => value as T
  const calls = [
    kv.put('', 1),
    kv.get('\ud800'),
    kv.get(wrong(5)),
    kv.put('a', undefined),
    kv.put('a', 1, wrong({ ifRevision: undefined })),
    kv.put('a', 1, { ifRevision: -1 }),
    kv.put('a', 1, { ifRevision: 1.5 }),
    kv.put('a', 1, { ttl: 0 }),
    kv.put('a', 1, { ttl: 2 ** 53 }),
    kv.put('a', 1, { ttl: 31_622_400_000_001 }),
    kv.put('a', 1, wrong({ ifRevison: 3 })),
    kv.put('a', 1, wrong({ fence: { key: 'k', token: 0 } })),
    kv.put('a', 1, wrong(null)),
    kv.get('a', { timeout: 0 }),
    kv.get('a', { timeout: Number.NaN }),
    kv.get('a', { timeout: 700_000 }),
    kv.get('a', wrong({ consistency: 'weak' })),
    kv.get('a', wrong({ signal: {} })),
    kv.get('a', wrong({ ttl: 5 })),
    kv.increment('a', 0.5),
    ...[{ ttl: 0 }, { max: 0.5 }, { min: 2, max: 1 }].map((it) => kv.increment('a', 1, it)),
    kv.increment('a', 1, wrong({ ifRevision: undefined })),
    kv.delete('a', wrong({ ifRevision: undefined })),
    kv.delete('a', wrong({ ttl: 5 })),
    kv.touch('a', 0),
    kv.touch('a', Number.NaN),
    kv.touch('a', wrong(undefined)),
    kv.touch('a', wrong('5')),
    kv.touch('a', 5, wrong({ ttl: 5 })),
    kv.touch('a', 5, wrong({ ifRevision: undefined })),
    kv.has('a', wrong({ signl: AbortSignal.abort() })),
    kv.getEntry(wrong(null)),
    kv.put('half \ud800', 1),
    kv.put(wrong(new Uint16Array(2)), 1),
    kv.get('a', { timeout: Number.POSITIVE_INFINITY }),
    kv.get('a', wrong({ timeout: '5' })),
    kv.put('a', 1n)
  ]
  for (const [i, call] of calls.entries()) {
    const failed = { code: 'invalid_argument', outcome: 'not_applied', retryable: false }
    await expect(settle(call), `call ${i}`).rejects.toMatchObject(failed)
  }
  expect(node.requests.length).toBe(sent)
})

test('size limits apply to values, and to keys including their prefix', async () => {
  const { kv, settle } = open()
  const raw = kv.namespace('', { codec: bytes })
  await settle(raw.put('k'.repeat(4_096), new Uint8Array(1_048_576)))
  const large = { code: 'too_large', outcome: 'not_applied' }
  await expect(settle(raw.put('k'.repeat(4_097), new Uint8Array(1)))).rejects.toMatchObject(large)
  await expect(settle(raw.put('k', new Uint8Array(1_048_577)))).rejects.toMatchObject(large)
  const long = kv.namespace('p'.repeat(4_000))
  await expect(settle(long.get('k'.repeat(97)))).rejects.toMatchObject(large)
})

test('invalid namespace options are rejected', () => {
  const { kv } = open()
  const wrong = <T>(value: unknown): T => value as T
  const refused = expect.objectContaining({ code: 'invalid_argument' })
  expect(() => kv.namespace('a', wrong({ codek: json() }))).toThrow(refused)
  expect(() => kv.namespace('a', wrong({ codec: {} }))).toThrow(refused)
  expect(() => kv.namespace('a', wrong({ codec: null }))).toThrow(refused)
})

test('namespaces apply a prefix and a codec, and can be nested', async () => {
  const { kv, settle } = open()
  const users = kv.namespace('user:', { codec: text })
  await settle(users.put('1', 'Ada'))
  expect(await settle(kv.namespace('user:1', { codec: text }).getEntry(new Uint8Array(0)))).toEqual(
    {
      key: '',
      keyBytes: new Uint8Array(0),
      value: 'Ada',
      revision: 1
    }
  )
  const nested = users.namespace('x:')
  await settle(nested.put('y', 'text'))
  expect(await settle(users.getEntry('x:y'))).toMatchObject({ key: 'x:y', value: 'text' })
})

test('UndecodableError has the stored bytes and the cause', async () => {
  const { kv, settle } = open()
  const stored = Uint8Array.of(0xff, 0x00)
  await settle(kv.namespace('', { codec: bytes }).put('a', stored))
  const failed = { name: 'UndecodableError', code: 'undecodable', bytes: stored, revision: 1 }
  await expect(settle(kv.get('a'))).rejects.toMatchObject({ ...failed, cause: expect.anything() })
  expect(await settle(kv.has('a'))).toBe(true)
})

test('the caller may modify the arrays that it passed or received', async () => {
  const { node, kv, settle } = open()
  const raw = kv.namespace('', { codec: bytes })
  const key = Uint8Array.of(1)
  const value = Uint8Array.of(2)
  const call = raw.put(key, value)
  key[0] = 9
  value[0] = 9
  await settle(call)
  expect([...node.records.keys()]).toEqual(['01'])
  const got = await settle(raw.get(Uint8Array.of(1)))
  expect(got).toEqual(Uint8Array.of(2))
  got?.fill(7)
  expect(await settle(raw.get(Uint8Array.of(1)))).toEqual(Uint8Array.of(2))
})

test('an exception from encode becomes the cause of invalid_argument', async () => {
  const { kv, settle } = open()
  const cause = new Error('no')
  const broken: Codec<number> = {
    encode: () => {
      throw cause
    },
    decode: () => 0
  }
  const failing = kv.namespace('', { codec: broken })
  const failed = { code: 'invalid_argument', cause }
  await expect(settle(failing.put('a', 1))).rejects.toMatchObject(failed)
})

test('an abort rejects with its reason, or as unknown once a write is sent', async () => {
  const { node, kv } = open()
  node.silent = true
  const reason = new Error('enough')
  const controller = new AbortController()
  const { signal } = controller
  const read = kv.get('a', { signal })
  const write = kv.put('a', 1, { signal })
  node.run(20)
  controller.abort(reason)
  await expect(read).rejects.toBe(reason)
  // The write was never sent, because the client was still fetching the applied index.
  await expect(write).rejects.toBe(reason)
  await expect(kv.put('a', 1, { signal })).rejects.toBe(reason)
  node.silent = false
  const warm = kv.put('a', 1)
  node.run(3_000)
  await warm
  node.silent = true
  const second = new AbortController()
  const sent = kv.put('a', 2, { signal: second.signal })
  node.run(20)
  second.abort(reason)
  const failed = { name: 'UnknownOutcomeError', code: 'unknown_outcome', cause: reason }
  await expect(sent).rejects.toMatchObject({ ...failed, outcome: 'unknown', retryable: false })
  expect(node.cancels).toContain(node.requests.at(-1)?.id)
})

test('close waits for calls, is idempotent and rejects later calls', async () => {
  const { node, kv } = open()
  const call = kv.put('a', 1)
  const first = kv.close()
  const again = kv.namespace('x').close()
  await expect(kv.get('a')).rejects.toMatchObject({ code: 'closed', outcome: 'not_applied' })
  node.run(100)
  expect(await call).toEqual({ revision: 1 })
  await first
  await again
  await kv[Symbol.asyncDispose]()
  expect(node.stops).toBe(1)
})

test('the timeout of a call overrides the default', async () => {
  const { node, kv } = open()
  node.silent = true
  const read = kv.get('a', { timeout: 30 })
  const start = node.now
  node.run(31)
  await expect(read).rejects.toMatchObject({ code: 'timeout', retryable: true })
  expect(node.now - start).toBe(31)
})

test('the default codec reads values written by json()', async () => {
  const { kv, settle } = open()
  const typed = kv.namespace('n:', { codec: json<{ id: number }>() })
  await settle(typed.put('a', { id: 1 }))
  expect(await settle(kv.get('n:a'))).toEqual({ id: 1 })
})

test.each([
  [undefined, {}, 'done'],
  [undefined, { retryOverloaded: false }, 'overloaded'],
  [false, {}, 'overloaded'],
  [false, { retryOverloaded: true }, 'done'],
  [true, { retryOverloaded: 'no' as never }, 'invalid_argument']
])('retryOverloaded %s in connect and %o in a call: %s', async (initial, options, expected) => {
  const { node, kv, settle } = open(initial)
  const calls = [
    () => kv.put('k', 1, options),
    () => kv.get('k', options),
    () => kv.increment('k', 1, options),
    () => kv.touch('k', null, options),
    () => kv.delete('k', options)
  ]
  for (const call of calls) {
    node.rejections = 1
    expect(
      await settle(
        call().then(
          () => 'done',
          ({ code }) => code
        )
      )
    ).toBe(expected)
  }
})

test('a transaction whose read is refused every time ends with overloaded', async () => {
  const { node, kv } = open()
  node.rejections = Number.POSITIVE_INFINITY
  const code = kv.transaction((tx) => tx.get('k'), { timeout: 1_000 }).catch((error) => error.code)
  // The callback continues only between the steps of virtual time.
  for (let ms = 0; ms <= 1_000; ms += 10) {
    await setImmediate()
    node.run(10)
  }
  expect(await code).toBe('overloaded')
})
