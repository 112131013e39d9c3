import { describe, expect, test } from 'vitest'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { scaled } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'

// Goal: a transaction gets its turn although the keys that it reads keep expiring, and nobody sees
// one of them expired before the commit. Method: keys expire faster than a callback runs.

const WORK_MS = 100
const RUNS_MAX = 5

type Read = (tx: Tx<unknown>, keys: readonly string[], prefix: string) => Promise<unknown[]>

const present = (values: readonly unknown[]): unknown[] => values.filter((it) => it !== undefined)
const scan: Read = (tx, _, prefix) => toArray(tx.scan({ prefix, keysOnly: true }))
const READS: Record<string, Read> = {
  scan,
  get: async (tx, keys) => present(await Promise.all(keys.map((key) => tx.get(key)))),
  getMany: async (tx, keys) => present(await tx.getMany(keys)),
  'scan twice': async (tx, ...rest) => {
    const first = await scan(tx, ...rest)
    await tx.get('other')
    return first.slice(0, (await scan(tx, ...rest)).length)
  }
}

/** Writes keys that expire one by one, from now on. */
async function putExpiring(kv: KeyMesh, prefix: string, count: number, everyMs: number) {
  const keys = Array.from({ length: count }, (_, i) => `${prefix}${String(i).padStart(5, '0')}`)
  const puts = keys.map((put, i) => ({ put, value: 1, ttl: (i + 1) * everyMs }))
  for (let to = count; to > 0; to -= 1_000) await kv.batch(puts.slice(Math.max(0, to - 1_000), to))
  return keys
}

/** Runs a transaction whose first three attempts conflict, so that the fourth has locks. */
function withLocks<R>(
  { clients: [kv, other] }: Program,
  run: (tx: Tx<unknown>, isLocked: boolean) => Promise<R>
): Promise<R> {
  return kv.transaction(async (tx) => {
    await tx.get('conflict')
    if (tx.attempt <= 3) await other.increment('conflict')
    tx.put('attempt', tx.attempt)
    return await run(tx, tx.attempt === 4)
  })
}

describe.each(LOG_COUNTS)('with %i logs', (logs) => {
  const cases = Object.keys(READS).flatMap((read) => [
    { read, prefix: '{a}visit/', writes: logs === 1 },
    { read, prefix: 'visit/', writes: logs !== 1 },
    { read, prefix: 'visit/', writes: logs === 1 }
  ])
  test.each(cases)('$read of $prefix gets its turn, writes: $writes', async (one) => {
    await runProgram('expiring', { logs }, async ({ clients: [kv, other], runtime }) => {
      const keys = await putExpiring(other, one.prefix, 300, 20)
      let isDone = false
      const observe = async (): Promise<void> => {
        while (!isDone) await Promise.all([other.count({ prefix: one.prefix }), runtime.sleep(30)])
      }
      const work = kv.transaction(async (tx) => {
        const { length } = await (READS[one.read] as Read)(tx, keys, one.prefix)
        await runtime.sleep(WORK_MS)
        if (one.writes) tx.put('online', length)
        return { length, runs: tx.attempt }
      })
      const done = work.finally(() => {
        isDone = true
      })
      const [{ length, runs }] = await Promise.all([done, observe()])
      expect(runs).toBeLessThanOrEqual(RUNS_MAX)
      expect(length).toBeGreaterThan(200)
    })
  })

  test('getMany and txn get their turn', async () => {
    await runProgram('many', { logs }, async ({ clients: [kv, other] }) => {
      const keys = await putExpiring(other, 'visit/', 1_000, 1)
      const gets = keys.map((get) => ({ get }))
      expect(present(await kv.getMany(keys)).length).toBeGreaterThan(100)
      await putExpiring(other, 'visit/', 1_000, 1)
      const { results } = await kv.txn({ ops: [...gets, { put: 'seen', value: 1 }] })
      expect(results.filter((one) => one && 'value' in one).length).toBeGreaterThan(100)
    })
  })

  test('overlapping transactions all get their turn, and so does a scan beside them', async () => {
    await runProgram('overlap', { logs }, async ({ clients: [kv], connect, runtime }) => {
      const keys = await putExpiring(kv, 'visit/', 1_000, 10)
      const report = async (i: number): Promise<void> => {
        const own = await connect(`reporter${i}`)
        for (let round = 0; round < 2; round++) {
          const length = await own.transaction(async (tx) => {
            await runtime.sleep(20 * i)
            const seen = await scan(tx, keys, 'visit/')
            await runtime.sleep(WORK_MS)
            tx.put(`online${i}`, seen.length)
            return seen.length
          })
          expect(length).toBeGreaterThan(100)
        }
      }
      const count = async (): Promise<void> => {
        await runtime.sleep(1_000)
        await kv.count({ prefix: 'visit/', timeout: 1_500 })
      }
      await Promise.all([...[0, 1, 2, 3].map(report), count()])
    })
  })

  test('a transaction scans more keys with a TTL than it may have operations', async () => {
    await runProgram('large', { logs, nodes: 1, replicas: 1 }, async ({ clients, runtime }) => {
      const count = scaled(2_000, 10_000)
      const keys = await putExpiring(clients[1], 'visit/', count, 20)
      const length = await clients[0].transaction(async (tx) => {
        const seen = await scan(tx, keys, 'visit/')
        await runtime.sleep(WORK_MS)
        tx.put('online', seen.length)
        return seen.length
      })
      expect(length).toBeGreaterThan(count - 200)
    })
  })

  test('a transaction gets its turn while leased keys end', async () => {
    await runProgram('leases', { logs }, async ({ clients: [kv, other], runtime }) => {
      const releases: Promise<unknown>[] = []
      for (let i = 0; i < 100; i++) {
        const key = `service/${i}`
        const lock = await other.lock(key, { ttl: 60_000 })
        await other.put(key, i, { lease: lock })
        releases.push(runtime.sleep(2_000 + 30 * i).then(() => lock.release()))
      }
      await releases[0]
      const { length, runs } = await kv.transaction(async (tx) => {
        const seen = await scan(tx, [], 'service/')
        await runtime.sleep(2 * WORK_MS)
        tx.put('services', seen.length)
        return { length: seen.length, runs: tx.attempt }
      })
      expect(runs).toBeLessThanOrEqual(RUNS_MAX)
      expect(length).toBeGreaterThan(20)
      await Promise.all(releases)
      expect(await kv.count({ prefix: 'service/' })).toBe(0)
    })
  })

  const OBSERVERS: Record<string, (kv: KeyMesh, key: string) => Promise<boolean>> = {
    get: async (kv, key) => (await kv.get(key)) === undefined,
    getMany: async (kv, key) => (await kv.getMany([key, `${key}2`]))[0] === undefined,
    scan: async (kv, key) => (await kv.count({ prefix: key })) === 0,
    touch: (kv, key) =>
      kv.touch(key, 1_000).then(
        () => false,
        ({ code }) => code === 'not_found'
      ),
    check: async (kv, key) => {
      const ops = [{ put: 'checked', value: 1 }]
      return (await kv.txn({ if: [{ key, exists: false }], ops })).committed
    }
  }

  test.each(Object.entries(OBSERVERS))(
    '%s sees an expiry only after the commit',
    async (_, isGone) => {
      await runProgram('observers', { logs }, async (program) => {
        const { clients, runtime } = program
        const [key, result] = [keyIn(1, 'ticket'), keyIn(2, 'result')]
        await clients[1].put(key, 5, { ttl: 1_000 })
        let observed: Promise<unknown> | undefined
        const observe = async () => [await isGone(clients[1], key), await clients[1].get(result)]
        await withLocks(program, async (tx, isLocked) => {
          await tx.get(key)
          if (!isLocked) return
          await runtime.sleep(1_200)
          observed = observe()
          await runtime.sleep(300)
          tx.increment(key)
          tx.put(result, await toArray(tx.scan({ prefix: key })).then(([one]) => one?.value))
        })
        expect(await observed).toEqual([true, 6])
      })
    }
  )

  test('the expiry of a lock waits only if its leased keys are locked', async () => {
    await runProgram('dead holder', { logs, clients: 3 }, async (program) => {
      const { clients, cluster, runtime } = program
      const dying = clients[2] as KeyMesh
      const names = ['{a}service', '{a}unread']
      const locks = await Promise.all(names.map((name) => dying.lock(name, { ttl: 600 })))
      for (const [i, lease] of locks.entries()) await dying.put(names[i] as string, 1, { lease })
      const seen = await withLocks(program, async (tx, isLocked) => {
        await tx.get('{a}service')
        if (!isLocked) return undefined
        cluster.clients[2]?.restart()
        await runtime.sleep(1_200)
        return await clients[1].getMany(names)
      })
      expect(seen).toEqual([1, undefined])
      await runtime.sleep(100)
      expect(await clients[1].get('{a}service')).toBeUndefined()
    })
  })

  test('a read that times out at the leader does not blame a follower', async () => {
    await runProgram('slow leader', { logs }, async (program) => {
      const { clients, runtime } = program
      await clients[1].put('ticket', 5, { ttl: 400 })
      let failed: unknown
      await withLocks(program, async (tx, isLocked) => {
        await tx.get('ticket')
        if (!isLocked) return
        await runtime.sleep(400)
        failed = await errorOf(clients[1].get('ticket', { timeout: 1_400 }))
      })
      expect(failed).toMatchObject({
        code: 'timeout',
        message: expect.not.stringContaining('lead')
      })
    })
  })

  test('a key that has expired before it is locked stays expired', async () => {
    await runProgram('late lock', { logs }, async (program) => {
      const { clients, runtime } = program
      const [first, late] = ['{a}first', '{a}late']
      await clients[1].put(first, 1, { ttl: 1_000 })
      const runs = await withLocks(program, async (tx, isLocked) => {
        await tx.get(first)
        if (!isLocked) return tx.attempt
        await runtime.sleep(1_200)
        await clients[1].put(late, 5, { ttl: 1 })
        await runtime.sleep(2)
        tx.increment(late)
        return tx.attempt
      })
      expect([runs, await clients[1].get(late)]).toEqual([4, 1])
    })
  })

  test('a transaction that has lost its locks does not commit with an expired key', async () => {
    await runProgram('lost locks', { logs }, async (program) => {
      const { clients, runtime } = program
      await clients[1].put('ticket', 5, { ttl: 1_000 })
      const seen = await withLocks(program, async (tx, isLocked) => {
        const value = await tx.get('ticket')
        if (!isLocked) return value
        await runtime.sleep(1_200)
        expect(await clients[1].get('ticket')).toBeUndefined()
        return value
      })
      expect(seen).toBeUndefined()
    })
  })
})
