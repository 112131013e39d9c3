import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type { KeyMesh } from '../../../src/client/index.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { simulate } from '../../../src/testing/index.ts'
import { longTest } from '../../long-test.ts'
import { addAll, collect, keysOf, SMALL, until } from './queue-fixture.ts'

test('jobs commit with their transaction, run in order, and wait for their delay', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv, other] = sim.clients
    const jobs = queue<string>(kv.namespace('app/'), 'mails')
    const aborted = kv.transaction((tx) => {
      jobs.add(tx, 'never')
      return Promise.reject(new Error('declined'))
    })
    await expect(aborted).rejects.toThrow('declined')
    await kv.transaction(async (tx) => jobs.add(tx, 'late', { delay: 1_000 }))
    const addedAt = sim.monotonic()
    await addAll(kv, jobs, 'a', 'b')
    await kv.put('app/queue/{mails}/pending/by hand', 'c')
    const seen: [string, number][] = []
    const working = queue<string>(other.namespace('app/'), 'mails').work({}, async (job) => {
      seen.push([job.value, Math.floor((sim.monotonic() - addedAt + 20) / 500)])
      if (job.value === 'a') await job.complete((tx) => tx.put('sent', job.id))
    })
    await until(sim, async () => seen.length === 4 && (await keysOf(kv)).length === 1)
    expect(seen.join(' ')).toBe('a,0 b,0 c,0 late,2')
    expect(await keysOf(kv)).toEqual(['app/sent'])
    await other.close()
    await working
  })
})

test('a failing job backs off, becomes a dead letter, and is retried or discarded', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    const [first = '', second = ''] = await addAll(kv, jobs, 1, 2)
    await kv
      .namespace('', { codec: { encode: () => Uint8Array.of(0xff), decode: () => 0 } })
      .put('queue/{q}/pending/z', 0)
    const times: number[] = []
    const stop = new AbortController()
    const options = { attempts: 3, backoff: 400, signal: stop.signal }
    const working = jobs.work(options, async (job) => {
      if (job.id === first && times.push(sim.monotonic()) > 3) return
      if (job.value === 1) throw new RangeError(`attempt ${job.attempt}`)
      // A handler cannot turn a failed completion into a success.
      await job.complete(() => Promise.reject(new Error('no writes'))).catch(() => {})
    })
    await until(sim, async () => (await collect(jobs.deadLetters())).length === 3)
    const letters = await collect(jobs.deadLetters())
    const errors = [
      'RangeError: attempt 3',
      'Error: no writes',
      expect.stringContaining('Undecodable')
    ]
    expect(letters.map(({ error }) => error)).toEqual(errors)
    expect([letters[0]?.id, letters[0]?.value]).toEqual([first, 1])
    const gaps = times.slice(1).map((time, i) => Math.floor((time - (times[i] as number)) / 400))
    expect(gaps).toEqual([1, 2])
    expect([await jobs.discard(second), await jobs.discard('z'), await jobs.retry(second)]).toEqual(
      [true, true, false]
    )
    expect(await jobs.retry(first)).toBe(true)
    await until(sim, async () => (await keysOf(kv)).length === 0)
    stop.abort()
    await working
  })
})

test('a completion that is rolled back fails its attempt', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    await addAll(kv, jobs, 1)
    const stop = new AbortController()
    const options = { attempts: 2, backoff: 400, signal: stop.signal }
    const working = jobs.work(options, async (job) => {
      await job.complete((tx) => tx.rollback())
      if (job.attempt === 1) throw new Error('declined')
    })
    await Promise.race([working, until(sim, async () => (await jobs.counts()).delayed === 1)])
    await Promise.race([working, until(sim, async () => (await jobs.counts()).dead === 1)])
    expect(await jobs.counts()).toEqual({ pending: 0, delayed: 0, dead: 1 })
    expect(await collect(jobs.deadLetters())).toMatchObject([
      { error: expect.stringContaining('rolled back') }
    ])
    stop.abort()
    await working
  })
})

test('a job that crashes its workers becomes a dead letter', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    await addAll(kv, queue(kv, 'q'), 'poison')
    const attempts: number[] = []
    for (let i = 0; i < 3; i++) {
      const worker = await sim.cluster.connect()
      void queue(worker, 'q').work({ attempts: 2, ttl: 200 }, ({ attempt }) => {
        attempts.push(attempt)
        sim.cluster.killClient(worker)
      })
    }
    await until(sim, async () => (await collect(queue(kv, 'q').deadLetters())).length > 0)
    expect(attempts).toEqual([1, 2])
  })
})

test('a worker that has lost the lock of a job cannot complete it', async () => {
  await simulate(SMALL, async (sim) => {
    const [a, b] = sim.clients
    await addAll(a, queue(a, 'q'), 1)
    const results: string[] = []
    for (const kv of [a, b]) {
      void queue(kv, 'q').work({ ttl: 300 }, async (job) => {
        const completion = job.complete(async (tx) => {
          tx.increment('done')
          if (job.attempt > 1) return await kv.runtime.sleep(200)
          const key = `queue/{q}/pending/${job.id}`
          const { token } = await kv.lockStatus(key)
          await releaseByForce(kv, key, token)
        })
        results.push(
          await completion.then(
            () => 'completed',
            (error) => error.code
          )
        )
      })
    }
    await until(sim, () => results.includes('completed'))
    expect([results, await a.get('done')]).toEqual([['fenced', 'completed'], 1])
  })
})

test('a job that was claimed ahead of a slow one goes to another worker, uncounted', async () => {
  await simulate(SMALL, async (sim) => {
    const [a, b] = sim.clients
    await addAll(a, queue<number>(a, 'q'), 0, 3_000, 1)
    const started: string[] = []
    const stop = new AbortController()
    const work = (kv: KeyMesh, name: string) =>
      queue<number>(kv, 'q').work({ signal: stop.signal }, async ({ value, attempt }) => {
        started.push(`${name} ${value} ${attempt}`)
        await kv.runtime.sleep(value)
      })
    const first = work(a, 'a')
    await until(
      sim,
      async () => (await keysOf(a)).filter((key) => key.includes('tries')).length === 2
    )
    const second = work(b, 'b')
    await until(sim, () => started.length === 3)
    expect(started).toEqual(['a 0 1', 'a 3000 1', 'b 1 1'])
    stop.abort()
    await Promise.all([first, second])
    expect(await keysOf(a)).toEqual([])
  })
})

test('an idle worker finds the leader again after a restart', async () => {
  await simulate({ ...SMALL, timeLimit: 10_000 }, async (sim) => {
    const [kv, worker] = sim.clients
    const done = Promise.withResolvers()
    void queue(worker, 'q').work({}, done.resolve)
    await sim.sleep(100)
    sim.cluster.nodes[0].restart()
    await addAll(kv, queue(kv, 'q'), 1)
    expect(await done.promise).toMatchObject({ value: 1 })
  })
})

test('wrong arguments reach the caller', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const jobs = queue(kv, 'q')
    expect(() => queue(kv, 'a}b')).toThrow('without braces')
    expect(() => queue(kv.namespace('{}'), 'q')).toThrow('empty tag')
    expect(() => jobs.add(kv as never, 1)).toThrow('kv.transaction')
    await expect(jobs.work({ concurrency: 0 }, () => {})).rejects.toThrow('concurrency must be')
    await expect(jobs.work({ timeout: 0 }, () => {})).rejects.toThrow('timeout must be')
    await expect(jobs.work({ onError: 1 as never }, () => {})).rejects.toThrow('onError must be')
    expect(() => jobs.add({}, { order: 7 } as never)).toThrow('unknown option order')
    await expect(jobs.add(1, { key: '' })).rejects.toThrow('1 to 256 bytes')
    await expect(jobs.add(1n)).rejects.toMatchObject({ code: 'invalid_argument' })
    await expect(jobs.cancel(kv as never, 'k')).rejects.toThrow('kv.transaction')
  })
})

test('a key admits one pending job, and cancels it', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv, other] = sim.clients
    const jobs = queue<number>(kv, 'q')
    const key = 'order 7'
    const twice = kv.transaction((tx) => Promise.all([1, 2].map((n) => jobs.add(tx, n, { key }))))
    const ids = await Promise.all([twice, queue(other, 'q').add(3, { key, delay: 9_000 })])
    expect(new Set(ids.flat()).size).toBe(1)
    expect([await jobs.cancel(key), await jobs.cancel(key)]).toEqual([true, false])
    expect(await keysOf(kv)).toEqual([])
    await kv.transaction(async (tx) => void jobs.add(tx, 4, { key }))
    const errors: unknown[] = []
    void jobs.work({ onError: (error) => errors.push(error) }, async ({ value, complete }) => {
      if (value === 4)
        await kv.transaction((tx) => Promise.all([jobs.cancel(tx, key), jobs.add(tx, 5, { key })]))
      await complete((tx) => tx.put(`done ${value}`, true))
    })
    await until(sim, () => kv.has('done 5'))
    expect([await keysOf(kv), errors]).toMatchObject([['done 5'], [{ code: 'conflict' }]])
  })
})

test('all dead letters are retried, and leave a key to a newer job', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<number>(kv, 'q')
    const old = await jobs.add(0, { key: 'k' })
    await addAll(kv, jobs, ...new Array<number>(33).fill(1))
    let isBroken = true
    void jobs.work({ attempts: 1, concurrency: 34 }, () => {
      if (isBroken) throw new Error('broken')
    })
    await until(sim, async () => (await jobs.counts()).dead === 34)
    expect(await jobs.add(2, { key: 'k', delay: 60_000 })).not.toBe(old)
    isBroken = false
    expect([await jobs.retryAll(), await jobs.retryAll()]).toEqual([34, 0])
    await until(sim, async () => (await jobs.counts()).pending === 1)
    expect([await jobs.cancel('k'), await keysOf(kv)]).toEqual([true, []])
  })
})

/** Releases another holder's lock, as an operator can in the console. */
function releaseByForce(kv: KeyMesh, key: string, token: number): Promise<unknown> {
  const operation = { type: 'release', key: utf8(key), isInternal: false, token } as const
  const { context } = internalsOf(kv, 'releaseByForce')
  return new Promise((resolve) => {
    context.call({ kind: 'mutate-lock', operation }, { timeoutMs: 1_000 }, resolve)
  })
}

longTest('32 workers do at least 80 % of the jobs that they could', async () => {
  const [workers, jobMs, count] = [32, 20, 960]
  await simulate({ seed: 1, nodes: 3, partitions: 2 }, async (sim) => {
    const [kv, other] = sim.clients
    await addAll(kv, queue<number>(kv, 'q'), ...Array.from({ length: count }, (_, i) => i))
    const stop = new AbortController()
    const startedAt = sim.monotonic()
    let done = 0
    const work = (client: KeyMesh) =>
      queue(client, 'q').work({ signal: stop.signal }, async () => {
        await sim.sleep(jobMs)
        if (++done === count) stop.abort()
      })
    await Promise.all(Array.from({ length: workers }, (_, i) => work(i % 2 === 0 ? kv : other)))
    expect((count * jobMs) / workers / (sim.monotonic() - startedAt)).toBeGreaterThan(0.8)
    expect(await kv.count()).toBe(0)
  })
})
