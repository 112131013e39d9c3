import { expect, test } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled, seeds } from '../../scale.ts'
import { LOG_COUNTS, PARTITIONS, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Swarm } from '../faults/swarm.ts'
import { drawShape } from '../harness/shape.ts'
import { Workload } from './workload.ts'

const SEEDS = seeds(scaled(1, 24), 2)
const CALM_MS = 500
const CHAOS_MS = scaled(1_000, 12_000)
/** With so short a history, a slow or cut-off watch has to load again. */
const SHORT_HISTORY = { recentChangesMax: 16 }

function runSeed(seed: number): Promise<Workload['counts']> {
  const shape = drawShape(new Simulator(`shape ${seed}`).random)
  const limits = { ...shape.limits, ...(seed % 4 < 2 ? SHORT_HISTORY : {}) }
  let swarm: Swarm
  const beforeBoot = (cluster: SimulatedCluster): void => {
    swarm = new Swarm(cluster)
  }
  const logs = LOG_COUNTS[seed % 2]
  const options = { ...shape, partitions: PARTITIONS, logs, limits, beforeBoot }
  return runProgram(`client ${seed}`, options, async (program) => {
    const { cluster, runtime } = program
    const workload = new Workload(program)
    const { knobs } = cluster.network
    const drawn = { ...knobs }
    Object.assign(knobs, { loss: 0, duplicate: 0, reorder: 0, replay: 0 })
    await workload.prepare()
    // A load takes many round trips in a row, so with the full loss hardly any would finish.
    Object.assign(knobs, drawn, { loss: drawn.loss / 10 })
    runtime.after(CALM_MS, () => swarm.start())
    runtime.after(CALM_MS + CHAOS_MS, () => {
      swarm.stop()
      cluster.network.resetLatency()
      workload.stop()
    })
    await workload.run()
    expect(cluster.network.malformed).toEqual([])
    return workload.counts
  })
}

test(
  'no limit is exceeded, and no value goes back in time, under random faults',
  async () => {
    let progress = 0
    for (const seed of SEEDS) {
      const { loads, admitted, transfers } = await runSeed(seed).catch((cause) => {
        throw new Error(`repeat this failure with TEST_FIRST_SEED=${seed} TEST_SEEDS=1`, { cause })
      })
      progress += Math.min(loads, admitted, transfers)
    }
    expect(progress).toBeGreaterThan(0)
  },
  SEEDS.length * 60_000
)
