import { expect, test } from 'vitest'
import { ConflictError } from '../../../../src/base/protocol/errors.ts'
import type { Lock } from '../../../../src/client/api/api.ts'
import { hold } from '../../../../src/client/locks/hold.ts'
import { type Fixture, open } from '../open-model.ts'

/** Returns a client with a held lock, and an earlier, released grant of the same lock. */
async function withLocks(): Promise<Fixture & { readonly lock: Lock; readonly old: Lock }> {
  const fixture = open()
  const { kv, settle } = fixture
  const old = await settle(kv.lock('job'))
  await settle(old.release())
  const lock = await settle(kv.lock('job'))
  return { ...fixture, lock, old }
}

const FENCED = { code: 'fenced', outcome: 'not_applied', retryable: false }

test('writes with a valid fence behave like unfenced writes', async () => {
  const { kv, settle, lock } = await withLocks()
  const { revision } = await settle(kv.put('a', 1, { fence: lock }))
  expect(await settle(kv.get('a'))).toBe(1)
  expect(await settle(kv.increment('a', 2, { fence: lock }))).toMatchObject({ value: 3 })
  const put = kv.put('a', 2, { fence: lock, ifRevision: revision })
  await expect(settle(put)).rejects.toMatchObject({ code: 'conflict', revision: revision + 1 })
  await expect(settle(put.catch((error) => error))).resolves.toBeInstanceOf(ConflictError)
  await settle(kv.put('a', 2, { fence: lock, ifRevision: revision + 1 }))
  expect(await settle(kv.touch('a', 100, { fence: lock }))).toEqual({ revision: revision + 3 })
  expect(await settle(kv.delete('a', { fence: lock }))).toMatchObject({ existed: true })
  expect(await settle(kv.delete('a', { fence: lock }))).toEqual({ existed: false })
  await settle(kv.put('t', 'text', { fence: lock }))
  const counting = kv.increment('t', 1, { fence: lock })
  await expect(settle(counting)).rejects.toMatchObject({ code: 'not_a_number' })
})

test('writes with a stale token are rejected', async () => {
  const { store, kv, settle, old } = await withLocks()
  await settle(kv.batch([{ put: 'a', value: 1 }]))
  const changes: (() => Promise<unknown>)[] = [
    () => kv.put('a', 2, { fence: old }),
    () => kv.put('a', 2, { fence: { key: 'job', token: old.token } }),
    () => kv.increment('a', 1, { fence: old }),
    () => kv.delete('a', { fence: old }),
    () => kv.put('a', 2, { fence: old, ifRevision: 77 }),
    () => kv.touch('a', 100, { fence: old })
  ]
  for (const change of changes) {
    await expect(settle(change())).rejects.toMatchObject(FENCED)
  }
  expect(store.text('a')).toBe('1')
})

test('fenced takes precedence over other failures, in any order of checks', async () => {
  const { store, kv, settle, lock, old } = await withLocks()
  const { revision } = await settle(kv.put('a', 1, { fence: lock }))
  await settle(kv.put('text', 'no number', { fence: lock }))
  for (const checksLocksLast of [false, true]) {
    store.checksLocksLast = checksLocksLast
    const both = kv.put('a', 2, { fence: old, ifRevision: revision + 7 })
    await expect(settle(both)).rejects.toMatchObject(FENCED)
    const moved = kv.put('a', 2, { fence: lock, ifRevision: revision + 7 })
    await expect(settle(moved)).rejects.toMatchObject({ code: 'conflict', revision })
    const count = (fence: Lock): Promise<unknown> => settle(kv.increment('text', 1, { fence }))
    await expect(count(old)).rejects.toMatchObject(FENCED)
    await expect(count(lock)).rejects.toMatchObject({ code: 'not_a_number' })
    await expect(settle(kv.touch('none', 100, { fence: old }))).rejects.toMatchObject(FENCED)
    const absent = kv.touch('none', 100, { fence: lock })
    await expect(settle(absent)).rejects.toMatchObject({ code: 'not_found' })
  }
  expect(store.text('a')).toBe('1')
})

test('a stale token is reported even if the key cannot be read', async () => {
  const { store, kv, settle, old } = await withLocks()
  store.isLost = (operation) => operation.kind === 'get'
  const put = kv.put('a', 1, { fence: old, ifRevision: 0, timeout: 500 })
  await expect(settle(put)).rejects.toMatchObject(FENCED)
})

test('a failed condition is reported even if the key keeps changing', async () => {
  const { store, kv, settle, lock } = await withLocks()
  await settle(kv.put('a', 1, { fence: lock }))
  const checked: string[][] = []
  store.onEffect = (operation) => {
    if (operation.kind === 'transact') checked.push(operation.checks.map(({ type }) => type))
  }
  const put = kv.put('a', 2, { fence: lock, ifRevision: 99 })
  await expect(settle(put)).rejects.toMatchObject({ code: 'conflict' })
  expect(checked).toEqual([['lock', 'revision'], ['lock']])
})

test('a fenced write is retried after an abort', async () => {
  const { store, kv, settle, lock } = await withLocks()
  store.faultRates = { abort: 60, unknown: 0, fail: 0 }
  for (let i = 0; i < 20; i++) await settle(kv.put('a', i, { fence: lock, timeout: 10_000 }))
  expect(store.text('a')).toBe('19')
})

test('a transaction that requires a lock commits only while it is held', async () => {
  const { store, kv, settle, lock, old } = await withLocks()
  await settle(
    kv.transaction(async (tx) => {
      tx.require(lock)
      tx.put('n', ((await tx.get<number>('n')) ?? 0) + 1)
    })
  )
  expect(store.text('n')).toBe('1')
  let runs = 0
  const late = kv.transaction(async (tx) => {
    runs++
    tx.require(old)
    tx.put('n', 6 + ((await tx.get<number>('n')) ?? 0))
  })
  await expect(settle(late)).rejects.toMatchObject(FENCED)
  expect(runs).toBe(1)
  // A read-only transaction is fenced too.
  const reading = kv.transaction(async (tx) => {
    tx.require(old)
    return await tx.get('n')
  })
  await expect(settle(reading)).rejects.toMatchObject(FENCED)
  const seen = kv.transaction(async (tx) => {
    tx.require(lock)
    return await tx.get('n')
  })
  expect(await settle(seen)).toBe(1)
  const invalid = kv.transaction(async (tx) => tx.require({ key: 'job', token: 0 }))
  await expect(settle(invalid)).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('txn accepts conditions on locks and keys, and reports which failed', async () => {
  const { kv, settle, lock, old } = await withLocks()
  const held = { lock: 'job', token: lock.token }
  const gone = { lock: 'job', token: old.token }
  const ops = [{ put: 'a', value: 1 }] as const
  expect(await settle(kv.txn({ if: [held], ops }))).toMatchObject({ committed: true })
  const failed = await settle(kv.txn({ if: [held, gone], ops, else: [{ get: 'a' }] }))
  expect(failed).toMatchObject({ committed: false, failed: [1], results: [{ value: 1 }] })
  const both = await settle(
    kv.txn({
      if: [{ key: 'a', exists: false }, gone, held],
      ops,
      else: [{ put: 'b', value: 2 }, { get: 'a' }]
    })
  )
  expect(both).toMatchObject({ committed: false, failed: [0, 1] })
  expect(await settle(kv.get('b'))).toBe(2)
  const onlyReads = await settle(kv.txn({ if: [held], ops: [{ get: 'a' }] }))
  expect(onlyReads).toMatchObject({ committed: true, results: [{ value: 1 }] })
  const none = await settle(kv.txn({ if: [gone], ops: [] }))
  expect(none).toEqual({ committed: false, failed: [0], results: [] })
})

test('a lock lost between the check and the commit fails the condition', async () => {
  const { store, kv, settle, lock } = await withLocks()
  let transacts = 0
  store.onEffect = (operation) => {
    // The first transaction checks the lock, and the second commits.
    if (operation.kind !== 'transact' || ++transacts !== 2) return
    const { token } = lock
    store.locks.apply({ type: 'release', key: Buffer.from('job'), isInternal: false, token })
  }
  const outcome = await settle(
    kv.txn({
      if: [{ lock: 'job', token: lock.token }],
      ops: [{ get: 'a' }, { put: 'a', value: 1 }]
    })
  )
  expect(outcome).toMatchObject({ committed: false, failed: [0] })
  expect(store.text('a')).toBeUndefined()
})

test('the outcome is not_applied if no write was sent', async () => {
  const { store, kv, settle, lock } = await withLocks()
  await settle(kv.batch([{ put: 'a', value: 1 }]))
  // Drop the replies to lock checks, which are the only transactions without writes.
  store.isLost = (one) => one.kind === 'transact' && one.writes.length === 0
  const condition = { lock: 'job', token: lock.token }
  const request = { if: [condition], ops: [{ get: 'a' }, { put: 'b', value: 1 }] } as const
  const notApplied = { outcome: 'not_applied' }
  await expect(settle(kv.txn(request, { timeout: 500 }))).rejects.toMatchObject(notApplied)
  const moved = kv.put('a', 2, { fence: lock, ifRevision: 99, timeout: 500 })
  await expect(settle(moved)).rejects.toMatchObject(notApplied)
})

test('hold outlasts contention for its key', async () => {
  const { store, kv, settle } = open()
  store.faultRates = { abort: 100, unknown: 0, fail: 0 }
  store.timers.after(1_500, () => {
    store.faultRates = { abort: 0, unknown: 0, fail: 0 }
  })
  await settle(hold(kv, 'a', { value: 1 }, () => {}))
  expect(store.text('a')).toBe('1')
})
