import { expect, test } from 'vitest'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { type Job, queue, type WorkOptions } from '../../../src/layers/queue/index.ts'
import { type Simulation, simulate } from '../../../src/testing/index.ts'
import { longTest } from '../../long-test.ts'
import { addAll, collect, keysOf, SMALL, until } from './queue-fixture.ts'

const never = (): Promise<never> => new Promise(() => {})

/**
 * Restarts a process with a worker for each queue until no job is pending. The job `poison` crashes
 * it, and `flaky` fails its first attempt. `limits` has the `attempts` of each queue. Returns the
 * dead letters and the number of crashes.
 */
async function survive(sim: Simulation, values: readonly string[][], limits: readonly number[]) {
  const [kv] = sim.clients
  const queues = values.map((_, i) => queue<string>(kv, `q${i}`))
  for (const [i, jobs] of queues.entries()) await addAll(kv, jobs, ...(values[i] ?? []))
  const isDone = async () => !(await keysOf(kv)).some((key) => key.includes('pending/'))
  let crashes = 0
  while (!(await isDone())) {
    const worker = await sim.cluster.connect()
    const before = crashes
    const handler = async ({ value, attempt }: Job<string>): Promise<void> => {
      if (value === 'flaky' && attempt === 1) throw new Error('declined')
      await worker.runtime.sleep(value === 'poison' ? 400 : 600)
      if (value !== 'poison') return
      crashes++
      sim.cluster.killClient(worker)
      await never()
    }
    const all = { concurrency: 4, ttl: 300, backoff: 0 }
    for (const [i, attempts] of limits.entries())
      void queue<string>(worker, `q${i}`).work({ ...all, attempts }, handler)
    await until(sim, async () => crashes > before || (await isDone()))
  }
  expect((await keysOf(kv)).filter((key) => !/dead|error/.test(key))).toEqual([])
  const letters = await Promise.all(queues.map((jobs) => collect(jobs.deadLetters())))
  return { dead: letters.flat().map(({ value }) => value), crashes }
}

test.each([
  ['in its queue', [['a', 'poison', 'b']], [4], ['poison']],
  ['in another queue', [['poison'], ['a']], [2, 2], ['poison']],
  ['in a queue with fewer attempts', [['poison'], ['a']], [4, 2], ['poison']],
  ['unless they have no attempt left', [['poison', 'flaky']], [2], ['poison', 'flaky']],
  ['unless they must not run twice', [['poison', 'a']], [1], ['poison', 'a']]
])('a job that crashes its process spares the jobs %s', async (_, values, attempts, dead) => {
  await simulate(SMALL, async (sim) => {
    expect(await survive(sim, values, attempts)).toEqual({ dead, crashes: attempts[0] })
  })
})

test('a stop costs no attempt, and is not taken for a crash', async () => {
  await simulate(SMALL, async (sim) => {
    await queue(sim.clients[0], 'q').add(1)
    const attempts: number[] = []
    const errors: string[] = []
    const onError = (error: unknown) => errors.push(String(error))
    for (const way of ['grace', 'close', 'signal', 'grace']) {
      const kv = await sim.cluster.connect()
      const stop = new AbortController()
      const started = Promise.withResolvers<Job<unknown>>()
      const grace = way === 'grace' && { grace: 100 }
      const options = { attempts: 2, backoff: 0, signal: stop.signal, onError, ...grace }
      const working = queue(kv, 'q').work(options, (job) => {
        if (attempts.push(job.attempt) === 1) throw new Error('declined')
        started.resolve(job)
        const { signal } = way === 'close' ? job : stop
        return way === 'grace' ? never() : kv.runtime.sleep(60_000, { signal })
      })
      const job = await started.promise
      if (way === 'close') await kv.close()
      else stop.abort()
      expect(job.signal.aborted).toBe(way === 'close')
      await working
      if (way === 'grace') await expect(job.complete(() => {})).rejects.toThrow('has stopped')
    }
    expect([attempts, errors]).toEqual([[1, 2, 2, 2, 2], ['Error: declined']])
  })
})

test('a worker reports timeouts, throws and late throws, and continues', async () => {
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    const jobs = queue<string>(kv, 'q')
    await addAll(kv, jobs, 'late', 'hangs', 'throws')
    const reports: string[] = []
    const onError: WorkOptions['onError'] = (error, job) =>
      reports.push(`${(error as Error).message} ${job?.attempt} ${job?.dead}`)
    void jobs.work({ attempts: 2, backoff: 0, timeout: 200, onError }, async (job) => {
      if (job.value === 'throws') throw new Error('outer', { cause: new RangeError('inner') })
      if (job.value === 'hangs') await never()
      await job.complete(() => {})
      await job.complete(() => {})
    })
    await until(sim, () => reports.length === 5)
    expect(reports.sort()).toEqual([
      expect.stringMatching(/only once.* 1 false$/),
      'outer 1 false',
      'outer 2 true',
      expect.stringMatching(/timeout of 200 ms.* 1 false$/),
      expect.stringMatching(/timeout of 200 ms.* 2 true$/)
    ])
    const [, letter] = await collect(jobs.deadLetters())
    expect(letter?.stack).toMatch(/^Error: outer\n +at .*Caused by: RangeError: inner\n +at /s)
  })
})

test('errors become warnings without a hook, or if the hook throws', async () => {
  const warnings: string[] = []
  await simulate(SMALL, async (sim) => {
    const [kv] = sim.clients
    internalsOf(kv, 'test').context.warn = (message) => void warnings.push(message)
    const fail = () => Promise.reject(new Error('broken'))
    for (const [name, hook] of Object.entries({ a: {}, b: { onError: fail } })) {
      const jobs = queue(kv, name)
      await addAll(kv, jobs, 1, 2)
      void jobs.work({ attempts: 1, ...hook }, fail)
      await until(sim, async () => (await jobs.counts()).dead === 2)
    }
  })
  expect(warnings).toEqual([
    'in the queue a, a job has become a dead letter: Error: broken',
    'in the queue b, onError has thrown: Error: broken'
  ])
})

longTest('a worker beyond the limit of queues says why it gets no jobs', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const { promise, resolve: onError } = Promise.withResolvers()
    for (let i = 0; i <= 288; i++)
      void queue(kv.namespace('{acme}/'), `q${i}`).work({ onError }, () => {})
    expect(String(await promise)).toContain('limit of 288 queues')
  })
})
