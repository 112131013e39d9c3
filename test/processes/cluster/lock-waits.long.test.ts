import { once } from 'node:events'
import { request } from 'node:http'
import { expect, test } from 'vitest'
import type { ProcessCluster } from '../../../cluster/process-cluster.ts'
import type * as ClientModule from '../../../src/client/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const dist = new URL('../../../dist/client/index.js', import.meta.url).href
const { connect, hold } = (await import(dist)) as typeof ClientModule

const WAITS = 10_000
const CHUNK = 500
const TEST_MS_MAX = 300_000
/** So long that only a poll can report a grant during the test. */
const TTL_MS = 3_600_000
const AT_ONCE_MS = 500

async function metric(urls: readonly string[], name: string): Promise<number> {
  const texts = await Promise.all(urls.map(async (url) => (await fetch(`${url}/metrics`)).text()))
  const lines = texts.flatMap((text) => text.split('\n'))
  const values = lines.filter((line) => line.split(/[ {]/)[0] === name)
  return values.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
}

async function untilPolling(urls: readonly string[], count: number): Promise<void> {
  const polls = () => metric(urls, 'keymesh_lock_waiting')
  await expect.poll(polls, { timeout: 30_000, interval: 100 }).toBe(count)
}

interface Waiter extends AsyncDisposable {
  /** Resolves with whether the lock was granted. */
  wait(key: string): Promise<boolean>
  read(): Promise<unknown>
}

async function clientOn(seeds: string): Promise<Waiter> {
  const kv = await connect({ seeds, timeout: 30_000 })
  return {
    wait: (key) => kv.lock(key, { ttl: TTL_MS, wait: TEST_MS_MAX }).then(Boolean, () => false),
    read: () => kv.get('other'),
    [Symbol.asyncDispose]: () => kv.close()
  }
}

function httpOn(url: string): Waiter {
  const sent: { destroy(): void }[] = []
  return {
    wait: (key) =>
      new Promise((resolve) => {
        const options = { method: 'POST', agent: false }
        const post = request(`${url}/v1/locks/${key}`, options, ({ statusCode }) =>
          resolve(statusCode === 200)
        )
        post.on('error', () => resolve(false))
        sent.push(post.end(JSON.stringify({ ttl: TTL_MS, wait: TEST_MS_MAX })))
      }),
    read: async () => expect((await fetch(`${url}/v1/kv/other`)).status).toBe(404),
    [Symbol.asyncDispose]() {
      for (const post of sent) post.destroy()
      return Promise.resolve()
    }
  }
}

const seedOf = ({ nodes }: ProcessCluster, i = 0): Promise<string> =>
  nodes[i]?.listening() as Promise<string>

const WAITERS = {
  libp2p: async (cluster: ProcessCluster, i: number) => clientOn(await seedOf(cluster, i)),
  WebSocket: ({ urls }: ProcessCluster, i: number) =>
    clientOn(String(urls[i]).replace('http', 'ws')),
  HTTP: async ({ urls }: ProcessCluster, i: number) => httpOn(String(urls[i]))
}

test.each(Object.keys(WAITERS) as (keyof typeof WAITERS)[])(
  'a grant arrives at once beside 10,000 waits over %s, also after a failover',
  { timeout: TEST_MS_MAX },
  async (way) => {
    await using sandbox = new NodeSandbox()
    const cluster = await sandbox.cluster({ partitions: 8 }).start()
    await cluster.waitUntilBalanced(0)
    await using holder = await connect({ seeds: await seedOf(cluster), timeout: 30_000 })
    // The waiter's own node must survive the failover.
    const entry = (await cluster.ledBy(0)).length > 0 ? 1 : 0
    await using waiter = await WAITERS[way](cluster, entry)
    const locks: ClientModule.Lock[] = []
    const waits: Promise<boolean>[] = []
    while (locks.length < WAITS) {
      const keys = Array.from({ length: CHUNK }, (_, i) => `shard${locks.length + i}`)
      locks.push(...(await Promise.all(keys.map((key) => holder.lock(key, { ttl: TTL_MS })))))
      waits.push(...keys.map(waiter.wait))
      await untilPolling(cluster.urls, waits.length)
    }
    const medianHandOverMs = async (): Promise<number> => {
      const times: number[] = []
      while (times.length < 21) {
        await waiter.read()
        const start = performance.now()
        const [, isGranted] = await Promise.all([locks.pop()?.release(), waits.pop()])
        expect(isGranted).toBe(true)
        times.push(performance.now() - start)
      }
      return times.sort((a, b) => a - b)[10] as number
    }
    const before = await medianHandOverMs()
    const led = await Promise.all([0, 1, 2].map((i) => cluster.ledBy(i)))
    const victim = led.findIndex((partitions, i) => i !== entry && partitions.length > 0)
    expect(victim).not.toBe(-1)
    await cluster.kill(victim)
    await untilPolling(cluster.urls.toSpliced(victim, 1), waits.length)
    const after = await medianHandOverMs()
    expect(Math.max(before, after)).toBeLessThan(AT_ONCE_MS)
  }
)

test('the next leader starts only after a closing one has stopped', async () => {
  await using sandbox = new NodeSandbox()
  const seeds = await seedOf(await sandbox.cluster({ partitions: 2 }).start())
  await using next = await connect({ seeds })
  const old = await connect({ seeds })
  const events: string[] = []
  const leads = Promise.withResolvers<void>()
  const first = hold(old, 'leader', { ttl: 60_000 }, async (lock) => {
    leads.resolve()
    await once(lock.signal, 'abort')
    for (let i = 0; i < 50; i++) await next.put('progress', i, { fence: lock })
    events.push('stopped')
  })
  await leads.promise
  const second = hold(next, 'leader', {}, () => events.push('started'))
  await expect.poll(() => next.lockStatus('leader')).toMatchObject({ waiters: 1 })
  await Promise.all([old.close(), first, second])
  expect(events).toEqual(['stopped', 'started'])
}, 50_000)
