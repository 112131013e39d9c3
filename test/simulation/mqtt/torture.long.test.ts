import type { Aedes } from 'aedes'
import { expect, test } from 'vitest'
import { audit } from '../../../cluster/demos/sensors/audit.ts'
import { accept, type Reading, rollUp, UPLOAD } from '../../../cluster/demos/sensors/pipeline.ts'
import { type KeyMesh, KeyMeshError } from '../../../src/client/index.ts'
import { copy } from '../../../src/layers/copy/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled, seeds } from '../../scale.ts'
import { checkTraffic, closeBroker, STARTERS, startBroker } from '../../support/mqtt/traffic.ts'

const SEEDS = seeds(scaled(1, 6))
const ROUNDS = scaled(2, 6)
const OPTIONS = {
  partitions: 2,
  timeLimit: 180_000
} as const

/** With version 1, the brokers mix both versions of aedes, as they do during an update. */
const RUNS = SEEDS.flatMap((seed) => ([1, 2] as const).map((version) => ({ seed, version })))

test.each(RUNS)('brokers deliver each QoS 2 reading once under faults, %o', async (run) => {
  const { seed, version } = run
  const { value } = await simulate({ ...OPTIONS, seed, timeout: 60_000 }, async (sim) => {
    const { clients, cluster } = sim
    const brokers: [Aedes, Aedes, ...Aedes[]] = [
      await startBroker(clients[0], 'a'),
      await STARTERS[version](clients[1], 'b')
    ]
    const count = await checkTraffic(sim, brokers, async () => {
      for (let round = 0; round < ROUNDS; round++) {
        const kv = await cluster.connect()
        brokers.push(await startBroker(kv, 'c'))
        await sim.sleep(1_000 + sim.random() * 2_000)
        cluster.killClient(kv)
        brokers.pop()?.close()
        if (round % 3 === 0) for (const node of cluster.nodes) node.restart()
      }
      await cluster.heal()
    })
    await Promise.all(brokers.map(closeBroker))
    return count
  })
  expect(value).toBeGreaterThan(30)
})

test.each(SEEDS)(
  'the sensor pipeline counts each reading once under faults, seed %i',
  async (seed) => {
    await simulate({ ...OPTIONS, seed, timeout: 10_000, history: 3_600_000 }, async (sim) => {
      const { clients, cluster } = sim
      const [kv] = clients
      const work = async (worker: KeyMesh): Promise<never> => {
        for (;;) {
          await retry(() => rollUp(worker))
          await worker.runtime.sleep(sim.random() * 150)
        }
      }
      const acknowledged: Reading[] = []
      for (let round = 0; round < ROUNDS; round++) {
        const workers = [await cluster.connect(), await cluster.connect()]
        for (const worker of workers) void Promise.all([copy(worker, worker, UPLOAD), work(worker)])
        for (let left = 20; left > 0; left--) {
          const { length } = acknowledged
          const reading = { device: `d${length % 3}`, time: length * 5_000, value: length }
          acknowledged.push(reading)
          // A sensor that missed an acknowledgement sends an old reading again.
          const repeated = acknowledged[Math.floor(sim.random() * length)] ?? reading
          await retry(() => Promise.all([accept(kv, reading), accept(kv, repeated)]))
          await sim.sleep(sim.random() * 150)
        }
        for (const worker of workers) cluster.killClient(worker)
      }
      await cluster.heal()
      await copy(kv, kv, { ...UPLOAD, once: true })
      while ((await rollUp(kv)) > 0);
      const { length } = acknowledged
      expect(await audit(kv, acknowledged)).toMatchObject({
        stored: length,
        counted: length,
        discrepancies: []
      })
      expect((await audit(kv, acknowledged.slice(1))).discrepancies).toHaveLength(2)
    })
  }
)

async function retry(step: () => Promise<unknown>): Promise<unknown> {
  for (;;) {
    try {
      return await step()
    } catch (error) {
      const isTemporary =
        error instanceof KeyMeshError && (error.retryable || error.outcome === 'unknown')
      if (!isTemporary) throw error
    }
  }
}
