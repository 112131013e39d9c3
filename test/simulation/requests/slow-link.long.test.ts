import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { IS_LONG } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type Environment, runProgram } from '../links/fixture.ts'

// Goal: only the caller's timeout limits how slow the link of a client may be.

const KEYS = ['a', 'b', 'c', 'd']

function setRoundTrip({ network, nodes }: SimulatedCluster, ms: number, slowed = nodes): void {
  for (const { name } of slowed) {
    network.slow('client1', name, ms / 2)
    network.slow(name, 'client1', ms / 2)
  }
}

async function run(
  roundTripMs: number,
  program: (kv: KeyMesh, cluster: SimulatedCluster, environment: Environment) => Promise<void>
): Promise<void> {
  const knobs = { latencyMs: [1, 1], dialTimeoutMs: 30_000 } as const
  const options = { clients: 0, partitions: 4, knobs, checksInvariants: false }
  const cluster = startCluster('slow link', 3, 0, options)
  setRoundTrip(cluster, roundTripMs)
  await runProgram(cluster, (kv, environment) => program(kv, cluster, environment))
}

test.for([1_100, 6_000])('every kind of call works over a round trip of %i ms', async (ms) => {
  await run(ms, async (kv) => {
    const watch = kv.watch({ prefix: '' })[Symbol.asyncIterator]()
    await watch.next()
    await Promise.all(KEYS.map((key) => kv.put(key, 1)))
    await kv.transaction(
      async (tx) => {
        tx.put('b', ((await tx.get<number>('a')) ?? 0) + 1)
        tx.put('c', 3)
      },
      { timeout: 60_000 }
    )
    expect(await kv.get('b', { consistency: 'session' })).toBe(2)
    expect(await toArray(kv.scan({ prefix: '' }))).toHaveLength(KEYS.length)
    const lock = await kv.lock('lock', { ttl: 60_000 })
    await kv.put('d', 4, { fence: lock })
    await lock.release()
    for (let changes = 0; changes < KEYS.length + 3;) {
      if ((await watch.next()).value.type === 'put') changes++
    }
    await watch.return?.()
  })
})

test('calls go on after a fast link has become slow', async () => {
  await run(2, async (kv, cluster) => {
    for (const key of KEYS) await kv.put(key, 1)
    setRoundTrip(cluster, 5_000)
    for (const key of KEYS) expect(await kv.increment(key)).toMatchObject({ value: 2 })
  })
})

/** Runs `work` while a nearby client writes the keys. No write may exceed the default timeout. */
async function besideWriter(
  { connect, sleep, now }: Environment,
  keys: readonly string[],
  work: () => Promise<unknown>
): Promise<void> {
  const writer = await connect()
  let isDone = false
  const write = async (): Promise<void> => {
    for (let i = 0; !isDone; i += 101) {
      const startedAt = now()
      await writer.increment(keys[i % keys.length] as string)
      expect(now() - startedAt).toBeLessThan(5_000)
      await sleep(100)
    }
  }
  const working = work().finally(() => {
    isDone = true
  })
  await Promise.all([write(), working])
}

test.for([
  { ms: 1_500, slowNodes: [2] },
  ...(IS_LONG ? [1_100, 1_500].map((ms) => ({ ms, slowNodes: [0, 1, 2] })) : [])
])(
  'a transaction gets its locks with $ms ms to the nodes $slowNodes',
  async ({ ms, slowNodes }) => {
    const keys = [...KEYS, 'e', 'f']
    await run(2, async (kv, cluster, environment) => {
      await kv.getMany(keys)
      const slowed = cluster.nodes.filter((_, i) => slowNodes.includes(i))
      setRoundTrip(cluster, ms, slowed)
      await besideWriter(environment, keys, () =>
        kv.transaction(async (tx) => tx.put('copy', await tx.getMany(keys)), { timeout: 25_000 })
      )
    })
  }
)

test.runIf(IS_LONG).for([600, 1_100])('getMany reads 1,024 busy keys over %i ms', async (ms) => {
  const keys = Array.from({ length: 1_024 }, (_, i) => `key:${i}`)
  await run(ms, (kv, _, environment) =>
    besideWriter(environment, keys, () => kv.getMany(keys, { timeout: 35 * ms }))
  )
})
