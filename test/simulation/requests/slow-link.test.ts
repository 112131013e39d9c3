import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api.ts'
import { runtimeOf } from '../../../src/client/runtime.ts'
import { ClusterControl } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { toArray } from '../files/workload.ts'
import { startCluster } from '../harness/cluster.ts'

// Goal: only the caller's timeout limits how slow the link of a client may be.

const KEYS = ['a', 'b', 'c', 'd']

function setRoundTrip({ network, nodes }: SimulatedCluster, ms: number): void {
  for (const { name } of nodes) {
    network.slow('client1', name, ms / 2)
    network.slow(name, 'client1', ms / 2)
  }
}

async function run(
  roundTripMs: number,
  program: (kv: KeyMesh, cluster: SimulatedCluster) => Promise<void>
): Promise<void> {
  const knobs = { latencyMs: [1, 1], dialTimeoutMs: 30_000 } as const
  const options = { clients: 0, partitions: 4, knobs, checksInvariants: false }
  const cluster = startCluster('slow link', 3, 0, options)
  setRoundTrip(cluster, roundTripMs)
  const scheduler = new Scheduler(cluster.sim, setImmediate)
  const main = cluster.sim.spawn('program')
  const { clock, random } = main
  const runtime = runtimeOf({ clock, random, timers: scheduler.timersOf(main) })
  const hooks = { record: () => {}, onHeal: () => {} }
  const control = new ClusterControl({ cluster, scheduler, runtime, timeoutMs: 60_000, ...hooks })
  await scheduler.run(async () => program(await control.connect(), cluster))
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
    for (let changes = 0; changes < KEYS.length + 3; ) {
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
