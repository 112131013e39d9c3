import { expect, test } from 'vitest'
import { KeyMeshError, LockedError } from '../../../../src/base/protocol/errors.ts'
import { lockAll } from '../../../../src/client/locks/locks.ts'
import type { LockOutcome } from '../../../../src/client/operations/locks/lock-renewal.ts'
import type { CallOperation } from '../../../../src/client/routing/calls/types.ts'
import { type Fixture, open } from '../open-model.ts'

/** Returns the types of the lock commands applied so far. */
function types({ store }: Fixture): string[] {
  return store.locks.applied.map(({ type }) => type)
}

function isOf(type: string): (operation: CallOperation) => boolean {
  return (operation) => operation.kind === 'mutate-lock' && operation.operation.type === type
}

async function disposed(lock: AsyncDisposable): Promise<void> {
  await lock[Symbol.asyncDispose]()
}

test('a lock is renewed while it is held, and is free after release', async () => {
  const fixture = open()
  const { store, kv, settle } = fixture
  const lock = await settle(kv.lock('job', { ttl: 3_000, owner: 'a' }))
  expect(lock.key).toBe('job')
  expect(lock.token).toBe(store.locks.tokens[0])
  store.run(60_000)
  expect(lock.signal.aborted).toBe(false)
  const held = { key: Buffer.from('job'), isInternal: false }
  expect(store.locks.view(held)).toMatchObject({ holders: 1, held: { owner: 'a' } })
  const renewals = types(fixture).filter((type) => type === 'renew').length
  expect(renewals).toBeGreaterThan(55)
  expect(renewals).toBeLessThan(65)
  await settle(lock.release())
  expect(store.locks.view(held)).toMatchObject({ holders: 0, token: lock.token })
  await settle(lock.release())
  store.run(10_000)
  expect(types(fixture).filter((type) => type === 'renew')).toHaveLength(renewals)
  expect(types(fixture).filter((type) => type === 'release')).toHaveLength(1)
})

test('`await using` releases the lock', async () => {
  const { store, kv, settle } = open()
  const block = async (): Promise<number> => {
    await using lock = await kv.lock('job')
    return lock.token
  }
  const token = await settle(block())
  expect(store.locks.view({ key: Buffer.from('job'), isInternal: false })).toEqual({
    token,
    waiters: 0,
    holders: 0
  })
})

test('granted and refused lock requests both report the applied index', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job'))
  const request = {
    key: Buffer.from('job'),
    isInternal: false,
    shared: false,
    ttlMs: 1_000,
    owner: ''
  }
  const outcomes: LockOutcome[] = []
  for (const waitMs of [0, 60_000]) {
    const done = (outcome: LockOutcome): void => void outcomes.push(outcome)
    store.context.locks.acquire({ ...request, waitMs }, { timeoutMs: 1_000 }, done)
  }
  store.run(1_000)
  await settle(lock.release())
  store.run(100)
  expect(outcomes.map(({ ok }) => ok)).toEqual([false, true])
  const [refused = 0, granted = 0] = outcomes.map(({ groups }) => groups?.[0]?.applied)
  expect(refused).toBeGreaterThan(0)
  expect(granted).toBeGreaterThan(refused + 1)
})

test('waiters get the lock in order, as soon as it is released', async () => {
  const { store, kv, settle } = open()
  const first = await settle(kv.lock('job'))
  const got: number[] = []
  const others = [1, 2, 3].map(async (number) => {
    const waiting = kv.lock('job', { wait: 60_000 })
    store.run(100)
    const lock = await waiting
    got.push(number)
    await lock.release()
  })
  store.run(20_000)
  for (let turns = 0; turns < 20; turns++) await Promise.resolve()
  expect(got).toEqual([])
  const began = store.sim.now
  await settle(first.release())
  await settle(Promise.all(others))
  // Each handover takes a few messages, so no waiter depends on its next renewal.
  expect(store.sim.now - began).toBeLessThan(200)
  expect(got).toEqual([1, 2, 3])
})

test('a wait that times out reports the owner and leaves the queue', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { owner: 'the first' }))
  store.run(500)
  const began = store.sim.now
  const failed = await settle(kv.lock('job', { wait: 2_000 }).catch((error: unknown) => error))
  expect(store.sim.now - began).toBeGreaterThanOrEqual(2_000)
  expect(store.sim.now - began).toBeLessThan(2_100)
  expect(failed).toBeInstanceOf(LockedError)
  expect(failed).toMatchObject({ code: 'locked', owner: 'the first', outcome: 'not_applied' })
  const wall = store.clock.wall()
  expect((failed as LockedError).since).toBeGreaterThan(wall - 3_000)
  expect((failed as LockedError).since).toBeLessThan(wall - 2_000)
  const view = store.locks.view({ key: Buffer.from('job'), isInternal: false })
  expect(view).toMatchObject({ waiters: 0, holders: 1 })
  const at = store.sim.now
  await expect(settle(kv.lock('job', { wait: 0 }))).rejects.toMatchObject({ code: 'locked' })
  expect(store.sim.now - at).toBeLessThan(20)
  await settle(lock.release())
})

test('an abort ends the wait immediately and leaks no queue entry or lock', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job'))
  const controller = new AbortController()
  const waiting = kv.lock('job', { signal: controller.signal, wait: 60_000 })
  waiting.catch(() => {})
  store.run(1_000)
  const reason = new Error('enough')
  controller.abort(reason)
  await expect(waiting).rejects.toBe(reason)
  store.run(100)
  const name = { key: Buffer.from('job'), isInternal: false }
  expect(store.locks.view(name)).toMatchObject({ waiters: 0 })
  await settle(lock.release())
  // If the request was already sent, the lock is released when the grant arrives.
  const early = new AbortController()
  const acquiring = kv.lock('job', { signal: early.signal })
  acquiring.catch(() => {})
  early.abort(reason)
  await expect(acquiring).rejects.toBe(reason)
  store.run(100)
  expect(store.locks.view(name)).toMatchObject({ holders: 0, waiters: 0 })
})

test('a grant that races with the end of the wait goes to the caller', async () => {
  const fixture = open()
  const { store, kv, settle } = fixture
  const first = await settle(kv.lock('job'))
  // The client learns of the grant only from the reply to `leave`.
  store.isLost = (operation) => operation.kind === 'await-grant'
  const second = kv.lock('job', { wait: 1_000 })
  store.run(998)
  await settle(first.release())
  const lock = await settle(second)
  expect(lock.token).toBe(store.locks.tokens[1])
  expect(types(fixture)).toContain('leave')
  store.run(30_000)
  expect(lock.signal.aborted).toBe(false)
  await settle(lock.release())
})

test('the next renewal discovers a grant whose notification was lost', async () => {
  const { store, kv, settle } = open()
  const first = await settle(kv.lock('job'))
  store.isLost = (operation) => operation.kind === 'await-grant'
  const second = kv.lock('job', { wait: 60_000, ttl: 3_000 })
  store.run(500)
  await settle(first.release())
  const began = store.sim.now
  const lock = await settle(second)
  expect(store.sim.now - began).toBeLessThan(1_100)
  await settle(lock.release())
})

test('without replies, the signal is aborted before the lock expires', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { ttl: 3_000 }))
  let abortedAt = Number.POSITIVE_INFINITY
  lock.signal.addEventListener('abort', () => {
    abortedAt = store.sim.now
  })
  store.silent = true
  const key = { key: Buffer.from('job'), isInternal: false }
  while (store.locks.view(key).holders > 0) store.run(1)
  expect(abortedAt).toBeLessThan(store.sim.now)
  expect(abortedAt).toBeGreaterThan(store.sim.now - 1_000)
  const { reason } = lock.signal
  expect(reason).toBeInstanceOf(KeyMeshError)
  expect(reason).toMatchObject({ code: 'lock_lost', outcome: 'not_applied', retryable: false })
  store.silent = false
  await expect(settle(lock.release())).rejects.toMatchObject({ code: 'lock_lost' })
  await settle(disposed(lock))
})

test.each([1_100, 1_500])('a lock of 3 s is kept while each renewal takes %i ms', async (ms) => {
  const fixture = open()
  const { store, kv, settle } = fixture
  const lock = await settle(kv.lock('job', { ttl: 3_000 }))
  store.queueMs = ms
  store.run(60_000)
  expect(lock.signal.aborted).toBe(false)
  expect(store.locks.view({ key: Buffer.from('job'), isInternal: false }).holders).toBe(1)
  expect(types(fixture).length).toBeLessThan(65)
})

test.each([
  { count: 600, apartMs: 0 },
  { count: 2, apartMs: 550 },
  { count: 50, apartMs: 20 }
])(
  'slow renewals keep $count locks that were taken $apartMs ms apart',
  async ({ count, apartMs }) => {
    const fixture = open()
    const { store, kv, settle } = fixture
    const signals: AbortSignal[] = []
    for (let i = 0; i < count; i++) {
      signals.push((await settle(kv.lock(`job ${i}`, { ttl: 3_000 }))).signal)
      store.run(apartMs)
    }
    const before = types(fixture).length
    store.queueMs = 1_400
    store.run(20_000)
    expect(signals.filter((signal) => signal.aborted).length).toBe(0)
    expect(types(fixture).length - before).toBeLessThan(90)
  }
)

test('a lock is kept although every second renewal gets no reply', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { ttl: 3_000 }))
  let renewals = 0
  store.isLost = () => renewals++ % 2 === 0
  store.run(60_000)
  expect(lock.signal.aborted).toBe(false)
  expect(renewals).toBeLessThan(65)
})

test('an unanswered renewal of a long lock does not delay those of a short one', async () => {
  const { store, kv, settle } = open()
  await settle(kv.lock('long', { ttl: 60_000 }))
  store.silent = true
  store.run(21_000)
  store.silent = false
  const short = await settle(kv.lock('short', { ttl: 3_000 }))
  store.run(10_000)
  expect(short.signal.aborted).toBe(false)
})

test('after a long pause, reading the signal shows that the lock is lost', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { ttl: 1_000 }))
  expect(lock.signal.aborted).toBe(false)
  store.process.pause(3_000)
  store.run(2_999)
  // No timer has fired yet; the `signal` getter checks the deadline itself.
  expect(lock.signal.aborted).toBe(true)
  store.run(100)
  await expect(settle(kv.put('a', 1, { fence: lock }))).rejects.toMatchObject({ code: 'fenced' })
})

test('after a suspension, the signal is aborted within 250 ms', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { ttl: 60_000 }))
  const { signal } = lock
  store.run(1_000)
  // Timers stop during a suspension, so the first renewal is still 19 s away afterwards.
  store.process.suspend(3_600_000)
  store.run(3_600_000)
  let aborts = 0
  signal.addEventListener('abort', () => aborts++)
  store.run(250)
  expect(aborts).toBe(1)
  expect(signal.reason).toMatchObject({ code: 'lock_lost' })
})

test('a jump of the wall clock triggers an immediate renewal', async () => {
  const fixture = open()
  const { store, kv, settle } = fixture
  const lost = await settle(kv.lock('lost', { ttl: 60_000 }))
  const held = await settle(kv.lock('held', { ttl: 60_000 }))
  const { token } = lost
  store.locks.apply({ type: 'release', key: Buffer.from('lost'), isInternal: false, token })
  store.run(1_000)
  expect(types(fixture)).not.toContain('renew')
  store.process.shiftWall(3_600_000)
  store.run(250)
  expect([lost.signal.aborted, held.signal.aborted]).toEqual([true, false])
  store.run(1_000)
  expect(types(fixture).filter((type) => type === 'renew')).toHaveLength(1)
})

test('renewals continue if the one after a jump of the wall clock fails', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { ttl: 60_000 }))
  store.faultRates = { abort: 0, unknown: 0, fail: 100 }
  store.process.shiftWall(3_600_000)
  store.run(250)
  store.faultRates = { abort: 0, unknown: 0, fail: 0 }
  store.run(120_000)
  expect(lock.signal.aborted).toBe(false)
})

test('the signal is aborted when a renewal finds the lock lost', async () => {
  const { store, kv, settle } = open()
  const lock = await settle(kv.lock('job', { ttl: 30_000 }))
  const { token } = lock
  store.locks.apply({ type: 'release', key: Buffer.from('job'), isInternal: false, token })
  store.run(11_000)
  expect(lock.signal.aborted).toBe(true)
  expect(lock.signal.reason).toMatchObject({ code: 'lock_lost' })
})

test('a waiter whose queue entry expired joins the queue again', async () => {
  const fixture = open()
  const { store, kv, settle } = fixture
  const first = await settle(kv.lock('job', { ttl: 60_000 }))
  store.isLost = isOf('renew')
  const waiting = kv.lock('job', { ttl: 1_000, wait: Number.POSITIVE_INFINITY })
  store.run(100)
  store.silent = true
  store.run(2_000)
  store.silent = false
  store.isLost = () => false
  store.run(2_000)
  await settle(first.release())
  const lock = await settle(waiting)
  expect(types(fixture).filter((type) => type === 'acquire')).toHaveLength(3)
  await settle(lock.release())
})

test('one command renews all locks and queue entries of a client', async () => {
  const { store, kv, settle } = open()
  const blocker = await settle(kv.lock('w'))
  const locks = await settle(Promise.all(['a', 'b', 'c'].map((key) => kv.lock(key))))
  const waiting = kv.lock('w', { wait: 60_000 })
  store.run(30_000)
  const renewals = store.locks.applied.filter(({ type }) => type === 'renew')
  const entryCounts = renewals.map((one) => (one.type === 'renew' ? one.entries.length : 0))
  expect(Math.max(...entryCounts)).toBe(5)
  expect(renewals.length).toBeLessThan(12)
  await settle(blocker.release())
  const last = await settle(waiting)
  await settle(Promise.all([...locks, last].map((lock) => lock.release())))
})

test('all locks are renewed even if they need several commands', async () => {
  const { store, kv, settle } = open()
  const keys = Array.from({ length: 600 }, (_, i) => `key${i}`)
  const locks = await settle(Promise.all(keys.map((key) => kv.lock(key, { ttl: 2_000 }))))
  store.run(20_000)
  expect(locks.filter((lock) => lock.signal.aborted)).toEqual([])
  await settle(kv.close())
  expect(store.locks.nextEnd).toBe(Number.POSITIVE_INFINITY)
})

test('shared locks are held together, and an exclusive lock waits for all', async () => {
  const { store, kv, settle } = open()
  const readers = await settle(
    Promise.all([1, 2, 3].map(() => kv.lock('doc', { shared: true, wait: 0 })))
  )
  const writer = kv.lock('doc', { wait: 60_000 })
  store.run(100)
  const late = kv.lock('doc', { shared: true, wait: 60_000 })
  const later = kv.lock('doc', { shared: true, wait: 60_000 })
  store.run(100)
  for (const reader of readers) await settle(reader.release())
  const sole = await settle(writer)
  expect(store.locks.view({ key: Buffer.from('doc'), isInternal: false })).toMatchObject({
    holders: 1,
    waiters: 2
  })
  await settle(sole.release())
  const began = store.sim.now
  const [one, two] = await settle(Promise.all([late, later]))
  expect(store.sim.now - began).toBeLessThan(100)
  expect(one?.token).toBeLessThan(two?.token ?? 0)
  await settle(kv.close())
})

test('within re-enters a lock, which is released with its last handle', async () => {
  const fixture = open()
  const { store, kv, settle } = fixture
  const outer = await settle(kv.lock('job'))
  const inner = await settle(kv.lock('job', { within: outer }))
  expect(inner.token).toBe(outer.token)
  await settle(outer.release())
  expect(types(fixture)).not.toContain('release')
  await expect(settle(kv.lock('job', { within: outer }))).rejects.toMatchObject({
    code: 'lock_lost'
  })
  const third = await settle(kv.lock('job', { within: inner }))
  await settle(inner.release())
  await settle(third.release())
  expect(store.locks.view({ key: Buffer.from('job'), isInternal: false }).holders).toBe(0)
  const other = await settle(kv.lock('other'))
  const invalid = { code: 'invalid_argument' }
  await expect(settle(kv.lock('job', { within: other }))).rejects.toMatchObject(invalid)
  await expect(settle(kv.lock('other', { within: other, ttl: 500 }))).rejects.toMatchObject(invalid)
})

test('the signal of lockAll aborts with the reason of its locks', async () => {
  const { kv, settle } = open()
  const { signal } = await settle(lockAll(kv, ['a', 'b']))
  await settle(kv.close())
  expect(signal.reason).toMatchObject({ code: 'closed' })
})

test('lockAll locks in key order, and releases all locks on failure', async () => {
  const { store, kv, settle } = open()
  const pairs = Array.from({ length: 20 }, async (_, i) => {
    const keys = i % 2 === 0 ? ['a', 'b', 'c'] : ['c', 'b', 'a']
    await using locks = await lockAll(kv, keys, { wait: 60_000 })
    expect(locks.all.map(({ key }) => new TextDecoder().decode(key as Uint8Array))).toEqual([
      'a',
      'b',
      'c'
    ])
    expect(locks.signal.aborted).toBe(false)
  })
  await settle(Promise.all(pairs))
  const lock = await settle(kv.lock('b'))
  await expect(settle(lockAll(kv, ['c', 'b', 'a'], { wait: 0 }))).rejects.toMatchObject({
    code: 'locked'
  })
  expect(store.locks.view({ key: Buffer.from('a'), isInternal: false }).holders).toBe(0)
  await settle(lock.release())
})

test('a lock from a namespace fences writes in any namespace', async () => {
  const { store, kv, settle } = open()
  const users = kv.namespace('user:')
  const lock = await settle(users.lock('1'))
  expect(lock.key).toBe('1')
  expect(store.locks.view({ key: Buffer.from('user:1'), isInternal: false }).holders).toBe(1)
  await settle(kv.put('x', 1, { fence: lock }))
  await settle(users.put('x', 1, { fence: lock }))
  const { token } = lock
  await settle(users.put('x', 2, { fence: { key: '1', token } }))
  await settle(kv.put('x', 2, { fence: { key: 'user:1', token } }))
  await expect(settle(kv.put('x', 3, { fence: { key: '1', token } }))).rejects.toMatchObject({
    code: 'fenced'
  })
  await settle(lock.release())
})

test('close releases all locks', async () => {
  const { store, kv, settle } = open()
  const a = await settle(kv.lock('a'))
  const b = await settle(kv.namespace('n').lock('b'))
  const { signal } = a
  const waiting = kv.lock('a', { wait: Number.POSITIVE_INFINITY })
  waiting.catch(() => {})
  store.run(1_000)
  const began = store.sim.now
  const closing = kv.close()
  // The signals are aborted before the locks are released.
  expect(signal.reason).toMatchObject({ code: 'closed' })
  expect(b.signal.reason).toMatchObject({ code: 'closed' })
  await settle(closing)
  expect(store.sim.now - began).toBeLessThan(20)
  await expect(waiting).rejects.toMatchObject({ code: 'closed' })
  expect(store.locks.view({ key: Buffer.from('a'), isInternal: false }).holders).toBe(0)
  expect(store.locks.view({ key: Buffer.from('nb'), isInternal: false }).holders).toBe(0)
  await expect(settle(kv.lock('a'))).rejects.toMatchObject({ code: 'closed' })
})

test('close also releases grants that are still in flight', async () => {
  const { store, kv, settle } = open()
  const lost = [kv.lock('a'), kv.lock('b'), kv.lock('b', { wait: 60_000 })]
  const failed = lost.map((lock) => expect(lock).rejects.toMatchObject({ code: 'closed' }))
  await settle(kv.close())
  await Promise.all(failed)
  store.run(100)
  for (const key of ['a', 'b']) {
    const left = store.locks.view({ key: Buffer.from(key), isInternal: false })
    expect(left).toMatchObject({ holders: 0, waiters: 0 })
  }
})

test('invalid options are rejected before anything is sent', async () => {
  const { store, kv, settle } = open()
  const wrong: unknown[] = [
    { ttl: 99 },
    { ttl: 1.5 },
    { wait: -1 },
    { wait: Number.NaN },
    { shared: 1 },
    { owner: 'x'.repeat(129) },
    { owner: '\ud800' },
    { within: {} },
    { within: undefined },
    { leas: 1 },
    { timeout: 0 }
  ]
  for (const options of wrong) {
    const call = kv.lock('a', options as object)
    await expect(settle(call), JSON.stringify(options)).rejects.toMatchObject({
      code: 'invalid_argument'
    })
  }
  const fences: unknown[] = [undefined, null, 1, { key: 'a' }, { token: 1 }, { key: 'a', token: 0 }]
  for (const fence of fences) {
    const call = kv.put('a', 1, { fence } as object)
    await expect(settle(call), JSON.stringify(fence)).rejects.toMatchObject({
      code: 'invalid_argument'
    })
  }
  expect(store.operations).toEqual([])
})

test('lock keys are copied, so the caller may reuse a Buffer', async () => {
  const { store, kv, settle } = open()
  const [a, b, c] = [Buffer.from('a'), Buffer.from('b'), Buffer.from('c')]
  const locking = lockAll(kv, [a, b])
  const single = kv.lock(c)
  for (const one of [a, b, c]) one.write('x')
  const locks = [...(await settle(locking)).all, await settle(single)]
  const names = locks.map(({ key }) => Buffer.from(key as Uint8Array).toString())
  expect(names).toEqual(['a', 'b', 'c'])
  const sentKeys = store.operations.flatMap((one) => {
    return one.kind === 'mutate-lock' && 'key' in one.operation ? [one.operation.key] : []
  })
  expect(new Set(sentKeys.map((key) => Buffer.from(key).toString()))).toEqual(new Set(names))
})
