import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type Program, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type LogChanges, splitAndMerge } from '../faults/logs.ts'
import { Swarm } from '../faults/swarm.ts'
import { drawShape } from '../harness/shape.ts'
import { Coin } from './coin.ts'
import { Lists } from './lists.ts'

const CALM_MS = 1_000
const PARTITIONS_MAX = 16
/** Maximum pause between two calls of a loop. Each run draws one value. */
const PAUSES_MS_MAX = [80, 300] as const
/** Failures that the workloads bring about themselves. */
const EXPECTED_CODES: readonly string[] = ['conflict', 'contention', 'lock_lost', 'not_found']

export type CallbackCounts = Lists['counts'] & LogChanges & { readonly moves: number }

/**
 * Runs transactions as users write them, on a random cluster under random faults of every kind,
 * and then while its logs split and merge.
 */
export function runCallbackSeed(seed: number, chaosMs: number): Promise<CallbackCounts> {
  const shape = drawShape(new Simulator(`callback shape ${seed}`).random)
  const partitions = Math.min(PARTITIONS_MAX, Math.max(2, shape.partitions))
  let swarm: Swarm
  const beforeBoot = (cluster: SimulatedCluster): void => {
    swarm = new Swarm(cluster)
  }
  const logs = Math.min(partitions, shape.logs)
  const options = { ...shape, partitions, logs, changesLogs: true, beforeBoot }
  return runProgram(`callbacks ${seed}`, options, async (program) => {
    const { cluster, runtime } = program
    const random = cluster.sim.random.fork('callbacks')
    const lists = new Lists(program, random)
    const coin = new Coin(random)
    const auditor = await program.connect('auditor')
    await coin.prepare(auditor)
    const { transact, append, visit } = lists
    const steps = [transact, transact, transact, append, visit, visit, coin.move, coin.look]
    const loops = new Loops(program, pick(random, PAUSES_MS_MAX))
    const disturb = async (): Promise<LogChanges> => {
      await runtime.sleep(CALM_MS)
      if (random.below(2) === 0) swarm.startRaces(random.fork('races'))
      swarm.start()
      await runtime.sleep(chaosMs)
      swarm.stop()
      cluster.network.resetLatency()
      await runtime.sleep(CALM_MS)
      const changes = await splitAndMerge(cluster, runtime, partitions)
      await runtime.sleep(CALM_MS)
      loops.isRunning = false
      return changes
    }
    const [changes] = await Promise.all([disturb(), ...steps.map((step) => loops.repeat(step))])
    await coin.look(auditor, 60_000)
    await lists.check(auditor)
    const [malformed] = cluster.network.malformed
    if (malformed !== undefined) throw new Violation(`a node could not read a frame: ${malformed}`)
    return { ...lists.counts, moves: coin.moves, ...changes }
  })
}

class Loops {
  isRunning = true
  readonly #program: Program
  readonly #pauseMsMax: number

  constructor(program: Program, pauseMsMax: number) {
    this.#program = program
    this.#pauseMsMax = pauseMsMax
  }

  async repeat(step: (kv: KeyMesh) => Promise<void>): Promise<void> {
    const { runtime, inAnyClient } = this.#program
    while (this.isRunning) {
      await inAnyClient(step).catch(ignoreFault)
      await runtime.sleep(runtime.random() * this.#pauseMsMax)
    }
  }
}

function ignoreFault(error: unknown): void {
  if (!(error instanceof KeyMeshError)) throw error
  if (!error.retryable && error.outcome !== 'unknown' && !EXPECTED_CODES.includes(error.code))
    throw error
}
