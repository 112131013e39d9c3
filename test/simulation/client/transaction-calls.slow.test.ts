import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { msgpack } from '../../../src/client/codecs/msgpack.ts'
import { errorOf, LOG_COUNTS, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

const HOUR = 3_600_000
const keysOf = (length: number): string[] => Array.from({ length }, (_, i) => `k/${i}`)
const fill = (kv: KeyMesh, count: number) =>
  kv.batch(keysOf(count).map((put) => ({ put, value: 1 })))

test('has, count and clear see the writes of their transaction', async () => {
  await runProgram('own', ONE_NODE, async ({ clients: [kv, other] }) => {
    await fill(kv, 3)
    const seen = await kv.transaction(async (tx) => {
      tx.delete('k/0')
      tx.put('k/new', 1)
      const before = [await tx.has('k/0'), await tx.has('k/new'), await tx.count({ prefix: 'k/' })]
      const cleared = tx.namespace('k/').clear({})
      tx.put('k/1', 'later')
      await cleared
      if (tx.attempt === 1) await other.put('k/phantom', 1)
      return [...before, await cleared, await tx.count()]
    })
    expect(seen).toEqual([false, true, 4, { deleted: 3 }, 1])
    expect([await kv.count(), await kv.get('k/1')]).toEqual([1, 'later'])
    for (const range of [{}, { prefix: undefined }, { prefix: 'k/', limit: 1 }]) {
      const refused = kv.transaction((tx) => tx.clear(range as never))
      expect(await errorOf(refused)).toMatchObject({ code: 'invalid_argument' })
    }
  })
})

test('a clear that is not awaited leaves nothing of the old records', async () => {
  await runProgram('unawaited', ONE_NODE, async ({ clients: [kv] }) => {
    await fill(kv, 3)
    const updates: readonly ((tx: Tx) => unknown)[] = [
      (tx) => tx.increment('k/0'),
      (tx) => tx.touch('k/0', HOUR),
      (tx) => tx.put('k/0', 2, { keepTtl: true }),
      () => kv.transaction(async (inner) => inner.increment('k/0'))
    ]
    for (const update of updates) {
      const refused = kv.transaction((tx) => Promise.all([tx.clear({ prefix: 'k/' }), update(tx)]))
      expect(await errorOf(refused), String(update)).toMatchObject({ code: 'invalid_argument' })
    }
    await kv.transaction(async (tx) => {
      await tx.clear({ prefix: 'k/0' })
      tx.increment('k/0', 5)
      void tx.clear({ start: 'k/1', end: 'l' })
      tx.increment('other')
    })
    expect(await kv.getMany([...keysOf(3), 'other'])).toEqual([5, undefined, undefined, 1])
  })
})

test('a nested transaction that throws drops its clear and its touch', async () => {
  await runProgram('nested', ONE_NODE, async ({ clients: [kv] }) => {
    await fill(kv, 2)
    await kv.transaction(async (tx) => {
      const failing = kv.transaction(async () => {
        tx.touch('k/0', HOUR)
        await tx.clear({ prefix: 'k/' })
        throw new Error('undo')
      })
      await expect(failing).rejects.toThrow('undo')
      await kv.transaction(async (inner) => inner.touch('k/1', HOUR))
    })
    const entries = [await kv.getEntry('k/0'), await kv.getEntry('k/1')]
    expect(entries.map((entry) => entry && 'expiresIn' in entry)).toEqual([false, true])
  })
})

const WRITES: readonly ((store: Pick<Tx, 'put' | 'delete' | 'increment' | 'touch'>) => unknown)[] =
  [
    (store) => store.touch('k', HOUR),
    (store) => store.touch('k', null),
    (store) => store.put('k', 7, { ttl: 2 * HOUR }),
    (store) => store.put('k', 8, { keepTtl: true }),
    (store) => store.increment('k', 1, { ttl: 3 * HOUR }),
    (store) => store.delete('k')
  ]

test.each(LOG_COUNTS)('touches mix with other writes as on the client: %i logs', async (logs) => {
  const sequences = fc.array(fc.constantFrom(...WRITES), { minLength: 1, maxLength: 5 })
  await runProgram('mixed', { ...ONE_NODE, logs }, async ({ clients: [root] }) => {
    const stateIn = async (store: Pick<Tx, 'getEntry'>) => {
      const entry = await store.getEntry('k')
      return entry && [entry.value, Math.round((entry.expiresIn ?? 0) / HOUR)]
    }
    const samples = await fc.sample(sequences, { seed: logs, numRuns: 150 })
    for (const [i, writes] of samples.entries()) {
      const [alone, together] = [root.namespace(`a${i}/`), root.namespace(`b${i}/`)]
      if (i % 3 > 0) for (const kv of [alone, together]) await kv.put('k', 1, { ttl: 4 * HOUR })
      let isRefused = false
      for (const write of writes)
        isRefused ||= (await errorOf(write(alone) as Promise<unknown>)) instanceof Error
      const seen = together.transaction((tx) => {
        tx.put('other', 1)
        for (const write of writes) write(tx)
        return stateIn(tx)
      })
      if (isRefused)
        expect(await errorOf(seen), String(writes)).toMatchObject({ code: 'not_found' })
      else {
        const expected = await stateIn(alone)
        expect([await seen, await stateIn(together)], String(writes)).toEqual([expected, expected])
      }
    }
  })
})

test('a touch keeps a lease and a counter, and counts as the largest value', async () => {
  await runProgram('touch', ONE_NODE, async ({ clients: [root] }) => {
    const kv = root.namespace('', { codec: msgpack() })
    const lease = await kv.lock('leased')
    await kv.put('leased', 1, { lease })
    await kv.increment('counter', 5)
    const seen = await kv.transaction((tx) => {
      for (const key of ['leased', 'counter']) tx.touch(key, HOUR)
      return tx.get('counter')
    })
    await lease.release()
    expect([seen, ...(await kv.getMany(['counter', 'leased']))]).toEqual([5, 5, undefined])
    await fill(kv, 9)
    const touch = (count: number) =>
      kv.transaction(async (tx) => keysOf(count).map((key) => tx.touch(key, HOUR)))
    await touch(8)
    await expect(touch(9)).rejects.toThrow('1 MiB for each of its 9 touches')
  })
})

const CLUSTERS = [{ logs: 1 }, { logs: 4 }, { logs: 4, version: 7 }]

test.each(CLUSTERS)('a fenced transaction updates 1,024 keys: %o', async (cluster) => {
  await runProgram('limit', { ...ONE_NODE, ...cluster }, async ({ clients: [kv] }) => {
    await using fence = await kv.lock('job')
    const update = (keys: string[], alsoRead: string[] = []) =>
      kv.transaction(
        async (tx) => {
          const values = await tx.getMany<number>([...keys, ...alsoRead])
          for (const [i, key] of keys.entries()) tx.put(key, (values[i] ?? 0) + 1)
        },
        { fence }
      )
    await fill(kv, 1_024)
    await update(keysOf(1_024))
    expect(await errorOf(update(keysOf(1_024), ['more']))).toMatchObject({ code: 'too_large' })
    expect(new Set(await kv.getMany(keysOf(1_024)))).toEqual(new Set([2]))
    expect(await kv.clear({ prefix: 'k/', fence })).toEqual({ deleted: 1_024 })
  })
})

test('transaction, batch and clear write nothing once their lock is lost', async () => {
  await runProgram('fence', { ...ONE_NODE, logs: 4 }, async ({ clients: [root] }) => {
    const kv = root.namespace('app/')
    const fence = await kv.lock('job')
    await kv.batch([{ put: 'a', value: 1 }], { fence })
    await fence.release()
    const deleting = () => kv.transaction(async (tx) => tx.delete('a'), { fence })
    const calls = [
      deleting,
      () => kv.transaction(deleting),
      () => kv.batch([{ delete: 'a' }], { fence }),
      () => kv.clear({ fence }),
      () => kv.clear({ prefix: 'none/', fence })
    ]
    const fenced = { code: 'fenced', key: 'job', outcome: 'not_applied' }
    for (const call of calls) expect(await errorOf(call()), String(call)).toMatchObject(fenced)
    expect(await kv.get('a')).toBe(1)
  })
})

test('a long clear stops when its lock is lost', async () => {
  await runProgram('midway', { ...ONE_NODE, logs: 4 }, async ({ clients: [kv, other] }) => {
    await fill(kv, 1_024)
    const fence = await kv.lock('job')
    const changes = other.watch({ prefix: 'k/' })
    await changes.next()
    const clearing = errorOf(kv.clear({ prefix: 'k/', fence }))
    for await (const { type } of changes) if (type === 'delete') break
    await fence.release()
    const left = await other.count()
    expect(await clearing).toMatchObject({ code: 'fenced', key: 'job', outcome: 'unknown' })
    expect([left > 0, await other.count()]).toEqual([true, left])
  })
})
