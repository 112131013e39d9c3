import { KeyMeshError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { NetworkKnobs } from '../../../src/testing/simulation/network-knobs.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { type Program, runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { DurationRange } from '../faults/fault.ts'
import { Swarm } from '../faults/swarm.ts'
import { drawShape } from '../harness/shape.ts'
import { Coin } from './coin.ts'
import { Lists } from './lists.ts'
import { Operator } from './operator.ts'
import { recordTransitions, type Transition } from './transitions.ts'

/** Logs merge only after all their nodes have worked for this long. Idle time costs little. */
const IDLE_MS = 5_000
const BEFORE_FAULTS_MS: DurationRange = [100, 500]
/** Each run draws one value. Only the long runs see a lost node replaced or a disk fill. */
const FAULTS_MS = [2_000, 3_000, 8_000] as const
/** Faults can stop all progress, so some of the operator's changes take effect only afterwards. */
const AFTER_FAULTS_MS = 1_000
/** Within this time after the faults, both a writing and a read-only callback must commit. */
const PROGRESS_MS_MAX = 30_000
const UPGRADE_MS_MAX = 5_000
const PARTITIONS_MAX = 16
/** Maximum pause between two calls of a loop. Each run draws one value. */
const PAUSES_MS_MAX = [200, 500] as const
/** Failures that the workloads bring about themselves. */
const EXPECTED_CODES: readonly string[] = ['conflict', 'contention', 'lock_lost', 'not_found']

export type CallbackReport = Lists['counts'] & {
  readonly coinMoves: number
  /** What happened to the cluster while the transactions ran. */
  readonly transitions: ReadonlySet<Transition>
}

/**
 * Runs transactions as users write them, on a random cluster under random faults of every kind.
 * An operator keeps changing the cluster before, during and after them.
 */
export function runCallbackSeed(seed: number): Promise<CallbackReport> {
  const shapes = new Simulator(`callback shape ${seed}`).random
  const shape = drawShape(shapes)
  const partitions = Math.min(PARTITIONS_MAX, Math.max(2, shape.partitions))
  let swarm: Swarm
  let faultyKnobs: NetworkKnobs
  // The losses and delays that the swarm draws begin with its other faults.
  const beforeBoot = (cluster: SimulatedCluster): void => {
    const { knobs } = cluster.network
    const calmKnobs = { ...knobs }
    swarm = new Swarm(cluster)
    faultyKnobs = { ...knobs }
    Object.assign(knobs, calmKnobs)
  }
  const logs = pick(shapes, [1, 2, partitions])
  const options = { ...shape, partitions, logs, changesLogs: true, beforeBoot }
  return runProgram(`callbacks ${seed}`, options, async (program) => {
    const { cluster, runtime } = program
    const random = cluster.sim.random.fork('callbacks')
    const lists = new Lists(program, random)
    const coin = new Coin(random)
    const auditor = await program.connect('auditor')
    await coin.prepare(auditor)
    await runtime.sleep(IDLE_MS)
    const { transact, skew, append, visit } = lists
    const steps = [transact, transact, append, visit, visit, coin.move, coin.look]
    const loops = new Loops(program, pick(random, PAUSES_MS_MAX))
    const operator = new Operator(program, random.fork('operator'))
    const disturb = async (): Promise<ReadonlySet<Transition>> => {
      const faultsMs = pick(random, FAULTS_MS)
      const transitions = recordTransitions(cluster)
      await operator.changeLogs()
      const operating = operator.run()
      await runtime.sleep(between(random, BEFORE_FAULTS_MS))
      if (random.below(2) === 0) swarm.startRaces(random.fork('races'))
      Object.assign(cluster.network.knobs, faultyKnobs)
      swarm.start()
      const updatedAtMs = random.below(faultsMs / 2)
      await runtime.sleep(updatedAtMs)
      swarm.upgrades.complete()
      await runtime.sleep(faultsMs - updatedAtMs)
      swarm.stop()
      cluster.network.resetLatency()
      const deadline = runtime.monotonic() + UPGRADE_MS_MAX
      while (swarm.upgrades.isOutdated && runtime.monotonic() < deadline) await runtime.sleep(100)
      const before = lists.counts
      await runtime.sleep(AFTER_FAULTS_MS)
      await awaitProgress(program, lists, before)
      loops.isRunning = operator.isRunning = false
      const whileRunning = new Set(transitions)
      await operating
      return whileRunning
    }
    const looping = [...steps.map((step) => loops.repeat(step)), loops.repeat(skew, 2)]
    const [transitions] = await Promise.all([disturb(), ...looping])
    await coin.look(auditor, 60_000)
    await lists.check(auditor)
    const [malformed] = cluster.network.malformed
    if (malformed !== undefined) throw new Violation(`a node could not read a frame: ${malformed}`)
    return { ...lists.counts, coinMoves: coin.moves, transitions }
  })
}

async function awaitProgress({ runtime }: Program, lists: Lists, before: Lists['counts']) {
  const deadline = runtime.monotonic() + PROGRESS_MS_MAX
  for (const kind of ['writing', 'readOnly'] as const) {
    while (lists.counts[kind] === before[kind]) {
      if (runtime.monotonic() > deadline)
        throw new Violation(`no ${kind} callback has committed since the faults ended`)
      await runtime.sleep(100)
    }
  }
}

class Loops {
  isRunning = true
  readonly #program: Program
  readonly #pauseMsMax: number

  constructor(program: Program, pauseMsMax: number) {
    this.#program = program
    this.#pauseMsMax = pauseMsMax
  }

  /** All `copies` of a step begin at the same moment. */
  async repeat(step: (kv: KeyMesh) => Promise<void>, copies = 1): Promise<void> {
    const { runtime, inAnyClient } = this.#program
    while (this.isRunning) {
      await Promise.all(Array.from({ length: copies }, () => inAnyClient(step).catch(ignoreFault)))
      await runtime.sleep(runtime.random() * this.#pauseMsMax)
    }
  }
}

function ignoreFault(error: unknown): void {
  if (!(error instanceof KeyMeshError)) throw error
  if (!error.retryable && error.outcome !== 'unknown' && !EXPECTED_CODES.includes(error.code))
    throw error
}
