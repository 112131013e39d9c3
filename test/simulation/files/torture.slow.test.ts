import { test } from 'vitest'
import { openFiles } from '../../../src/layers/files/files.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled, seeds } from '../../scale.ts'
import { FileWorkload, recount } from '../../support/files/workload.ts'

/** Faults outlast both times, so uploads lose their leases and commits have unknown outcomes. */
const OPTIONS = { grace: 1_000, timeout: 1_500 }
const SEEDS = seeds(scaled(1, 6), 0)

test.each(SEEDS)('no file is torn or lost, and no chunk leaks: seed %i', async (seed) => {
  const shape = { partitions: 4, logs: seed % 2 === 0 ? 1 : 4, clients: 3 }
  await simulate({ seed, ...shape }, async (simulation) => {
    const { clients, cluster } = simulation
    const workload = new FileWorkload()
    const runs = clients.map((kv) => workload.run(kv, OPTIONS))
    while (workload.counts.writes === 0) await Promise.race([...runs, simulation.sleep(100)])
    await Promise.race([...runs, simulation.sleep(scaled(1_500, 8_000))])
    cluster.killClient(clients[0])
    await Promise.race([...runs, simulation.sleep(scaled(1_500, 8_000))])
    workload.isRunning = false
    await cluster.heal()
    await Promise.all(runs.slice(1))

    await simulation.sleep(10_000)
    const files = await openFiles(clients[1])
    await files.collect({ immediate: true })
    await workload.verify(files)
    await recount(clients[1])
  })
})
