import { expect, test } from 'vitest'
import type { KeyMesh, Lock } from '../../../src/client/api/api.ts'
import { hold } from '../../../src/client/locks/hold.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { longTest } from '../../long-test.ts'
import { seeds } from '../../scale.ts'
import { HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import { tolerate } from '../../support/tables/bank.ts'
import { contentsOf, repeat, sumOf } from './fixture.ts'

/** The program of docs/reference/client.md. Here the feed also covers its own keys. */
async function sumSales(kv: KeyMesh, lock: Lock): Promise<void> {
  let from = await kv.get<string>('sum/cursor')
  let savedAt = 0
  for await (const batch of kv.changes<number>({ from, initial: true, signal: lock.signal })) {
    const events = batch.events.filter(({ key }) => !key.startsWith('sum/'))
    const isEmpty = events.length === 0 && batch.type !== 'reset' && batch.type !== 'synced'
    if (isEmpty && kv.runtime.now() < savedAt + 60_000) continue
    const isSaved = await kv.transaction(async (tx) => {
      if ((await tx.get('sum/cursor')) !== from) return false
      let total = batch.type === 'reset' ? 0 : ((await tx.get<number>('sum/total')) ?? 0)
      for (const event of events)
        total += (event.type === 'put' ? event.value : 0) - (event.previous?.value ?? 0)
      tx.check({ lock: lock.key, token: lock.token })
      tx.put('sum/total', total)
      tx.put('sum/cursor', batch.cursor)
      return true
    })
    if (!isSaved) return
    from = batch.cursor
    savedAt = kv.runtime.now()
  }
}

async function sellWithTwoConsumers(
  sim: Simulation,
  disturb: (consumers: KeyMesh[]) => Promise<void>
): Promise<void> {
  const [kv] = sim.clients
  await setHistory(kv, HOUR_MS)
  const stop = repeat(async () => {
    const key = `sale/${Math.floor(sim.random() * 20)}`
    await tolerate<unknown>(kv, sim.random() < 0.2 ? kv.delete(key) : kv.increment(key, 7))
    await sim.sleep(100)
  })
  await sim.sleep(1_000)
  const holders: KeyMesh[] = []
  const controller = new AbortController()
  const consume = (own: KeyMesh): Promise<void> =>
    hold(own, 'sum', { ttl: 2_000, signal: controller.signal }, async (lock) => {
      holders.push(own)
      for (;;) await sumSales(own, lock)
    })
  const consumers = [sim.cluster.spawn(consume), sim.cluster.spawn(consume)]
  await disturb(holders)
  await stop()
  await sim.sleep(10_000)
  const sales = await contentsOf(kv.namespace('sale/'))
  expect(await kv.get('sum/total')).toBe(sumOf([...sales.values()].map(Number)))
  const writes = kv.watch({ key: 'sum/cursor' })
  const types = [await writes.next(), await writes.next(), await writes.next()]
  expect(types.filter(({ value }) => value.type === 'put').length).toBeLessThan(2)
  controller.abort()
  await Promise.all(consumers)
}

test('two consumers count each change once, and do not follow their own writes', async () => {
  await simulate({ seed: 1, nodes: 1, partitions: 2, logs: 2 }, (sim) =>
    sellWithTwoConsumers(sim, async (holders) => {
      await sim.sleep(1_000)
      sim.cluster.pauseClient(holders[0] as KeyMesh, 4_000)
      await sim.sleep(5_000)
      expect(new Set(holders).size).toBe(2)
    })
  )
})

for (const seed of seeds(4)) {
  longTest(`two consumers count each change once under faults, seed ${seed}`, async () => {
    await simulate({ seed, partitions: 4, logs: 2, faults: 'all' }, (sim) =>
      sellWithTwoConsumers(sim, async () => {
        await sim.sleep(40_000)
        await sim.cluster.heal()
        await sim.sleep(10_000)
      })
    )
  })
}
