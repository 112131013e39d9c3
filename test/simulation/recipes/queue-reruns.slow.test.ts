import { expect, test } from 'vitest'
import { isTemporary } from '../../../src/client/calls/promises.ts'
import { PermanentError, queue } from '../../../src/layers/queue/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { scaled, seeds } from '../../scale.ts'
import { collect, keysOf, SMALL, until } from './queue-fixture.ts'

const RERUN = { key: 'doc', rerun: true }
const SEEDS = seeds(scaled(1, 12))
const onError = () => {}

test.each([
  ['returns', 11_000],
  ['completes', 100],
  ['fails for good', 100]
])('adds during a run give one more run, as soon as it %s', async (end, runMs) => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    const first = await jobs.add(1, RERUN)
    expect(await jobs.add(2, RERUN)).toBe(first)
    const values: number[] = []
    const gate = Promise.withResolvers<void>()
    void jobs.work({ concurrency: 4, onError }, async (job) => {
      if (values.push(job.value) > 1) return await sim.sleep(500)
      await gate.promise
      if (end === 'completes') await job.complete(() => {})
      if (end === 'fails for good') throw new PermanentError('declined')
    })
    await until(sim, () => values.length > 0)
    const second = await jobs.add(3, RERUN)
    expect([await jobs.add(4, RERUN), await jobs.add(5, { key: 'doc' })]).toEqual([second, second])
    await sim.sleep(runMs)
    expect(await collect(jobs.pendingJobs())).toEqual([
      { id: first, value: 2, state: 'running', attempts: 1 },
      { id: second, value: 4, state: 'blocked', attempts: 0 }
    ])
    gate.resolve()
    await sim.sleep(300)
    expect([values, await jobs.add(6, { key: 'doc' })]).toEqual([[2, 4], second])
    await sim.sleep(1_000)
    expect([await jobs.discard(first), await keysOf(kv)]).toEqual([end === 'fails for good', []])
  })
})

test('a rerun keeps its delay, and is cancelled with its predecessor', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    await expect(jobs.add(0, { rerun: true })).rejects.toThrow('rerun needs the key')
    await jobs.add(1, RERUN)
    void jobs.work({ backoff: 60_000 }, async ({ value }) => {
      await jobs.add(value + 1, { ...RERUN, delay: 2_000 })
      if (value === 2) throw new Error('declined')
    })
    await sim.sleep(1_000)
    expect(await collect(jobs.pendingJobs())).toMatchObject([{ value: 2, state: 'delayed' }])
    await sim.sleep(4_500)
    expect(await collect(jobs.pendingJobs())).toMatchObject([
      { value: 2, state: 'delayed', attempts: 1, error: 'Error: declined' },
      { value: 3, state: 'blocked' }
    ])
    expect([await jobs.cancel('doc'), await keysOf(kv)]).toEqual([true, []])
  })
})

test('a retried dead letter keeps its value, which a handler has seen with its id', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    const first = await jobs.add(1, RERUN)
    const stop = new AbortController()
    await jobs.work({ signal: stop.signal, onError: () => stop.abort() }, () => {
      throw new PermanentError('declined')
    })
    await jobs.retry(first)
    const second = await jobs.add(2, RERUN)
    const runs: string[] = []
    void jobs.work({}, ({ id, value, attempt }) => runs.push(`${id} ${value} ${attempt}`))
    await until(sim, async () => (await keysOf(kv)).length === 0)
    expect(runs).toEqual([`${first} 1 1`, `${second} 2 1`])
  })
})

test('one transaction cancels 128 waiting jobs', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const jobs = queue<number>(kv, 'q')
    const keys = Array.from({ length: 128 }, (_, i) => String(i))
    await kv.transaction((tx) => Promise.all(keys.map((key) => jobs.add(tx, 0, { key }))))
    await kv.transaction((tx) => Promise.all(keys.map((key) => jobs.cancel(tx, key))))
    expect(await keysOf(kv)).toEqual([])
  })
})

test('an add is not lost at any moment of a claim', async () => {
  await simulate(SMALL, async (sim) => {
    const jobs = queue<number>(sim.clients[0], 'q')
    let indexed = 0
    void queue<number>(sim.clients[1], 'q').work({}, ({ value }) => {
      indexed = value
    })
    for (let version = 1; version <= 40; version++) {
      await jobs.add(0, RERUN)
      await sim.sleep(version / 2)
      await jobs.add(version, RERUN)
      await until(sim, async () => (await jobs.counts()).pending === 0)
      expect(indexed).toBe(version)
    }
  })
})

test.each(SEEDS)('versions complete in order, up to the last, under faults: %i', async (seed) => {
  await simulate({ seed, partitions: 2, faults: 'all', faultDuration: 8_000 }, async (sim) => {
    const [kv] = sim.clients
    const stop = new AbortController()
    const options = { concurrency: 2, attempts: 99, ttl: 1_000, signal: stop.signal, onError }
    const workers = [1, 2].map(() =>
      sim.cluster.spawn((own) =>
        queue<number>(own, 'q').work(options, async ({ value, complete }) => {
          await own.runtime.sleep(600 * own.runtime.random())
          await complete(async (tx) =>
            tx.put('log', [...((await tx.get<number[]>('log')) ?? []), value])
          )
        })
      )
    )
    const jobs = queue<number>(kv, 'q')
    for (let version = 0; version < 30; await sim.sleep(400 * sim.random())) {
      try {
        await kv.transaction(async (tx) => {
          version = ((await tx.get<number>('doc')) ?? 0) + 1
          tx.put('doc', version)
          await jobs.add(tx, version, RERUN)
        })
      } catch (error) {
        if (!isTemporary(error)) throw error
      }
    }
    await sim.cluster.heal()
    await until(sim, async () => (await jobs.counts()).pending === 0)
    stop.abort()
    await Promise.all(workers)
    const log = (await kv.get<number[]>('log')) ?? []
    expect(log).toEqual([...new Set(log)].sort((a, b) => a - b))
    expect([log.at(-1), await keysOf(kv)]).toEqual([await kv.get('doc'), ['doc', 'log']])
  })
})
