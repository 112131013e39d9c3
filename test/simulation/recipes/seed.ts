import type { KeyMesh, Runtime } from '../../../src/client/api/api.ts'
import { runtimeOf } from '../../../src/client/calls/runtime.ts'
import { openClient } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type LogChanges, splitAndMerge } from '../faults/logs.ts'
import { Swarm } from '../faults/swarm.ts'
import { awaitRecovery } from '../harness/liveness.ts'
import { drawShape, type Shape } from '../harness/shape.ts'
import { type RecipeCounts, RecipeWorkload } from './workload.ts'

const CHAOS_MS = 15_000
/** Some faults leave no time for any work, so the applications go on after them. */
const CALM_MS = 2_000
const APPLICATIONS = 4
const CALL_TIMEOUT_MS = 2_000

interface Application {
  readonly client: SimulatedClient
  readonly kv: KeyMesh
}

/**
 * Runs the recipes on a random cluster under random faults of every kind, while applications are
 * killed, paused and cut off. Then its logs split and merge, and at last it loses its majority.
 */
export function runRecipeSeed(seed: number): Promise<RecipeCounts & LogChanges> {
  return new RecipeRun(new Simulator(`recipes ${seed}`)).run()
}

class RecipeRun {
  readonly #shape: Shape
  readonly #cluster: SimulatedCluster
  readonly #scheduler: Scheduler
  readonly #runtime: Runtime
  readonly #workload: RecipeWorkload
  readonly #applications: Application[] = []
  #started = 0

  constructor(sim: Simulator) {
    const shape = drawShape(sim.random.fork('shape'))
    const partitions = shape.partitions <= 2 ? 2 : 4
    const logs = Math.min(partitions, shape.logs)
    this.#shape = { ...shape, partitions, logs, changesLogs: true, stateLimits: {} }
    this.#cluster = new SimulatedCluster(sim, this.#shape)
    this.#scheduler = new Scheduler(sim, setImmediate)
    const main = sim.spawn('program')
    const timers = this.#scheduler.timersOf(main)
    this.#runtime = runtimeOf({ clock: main.clock, random: main.random, timers })
    this.#workload = new RecipeWorkload(this.#runtime, (error) => this.#scheduler.fail(error))
  }

  async run(): Promise<RecipeCounts & LogChanges> {
    const cluster = this.#cluster
    const swarm = new Swarm(cluster)
    // The recipes need the latest cluster version.
    swarm.upgrades.disable()
    cluster.boot()
    cluster.runTo(20_000, () => cluster.isHealthy)
    const logChanges = await this.#scheduler.run(async () => {
      for (let i = 0; i < APPLICATIONS; i++) this.#applications.push(this.#startApplication())
      swarm.start()
      await this.#disturbApplications()
      swarm.stop()
      cluster.network.resetLatency()
      awaitRecovery(cluster, this.#shape.limits)
      const { kv } = this.#connect()
      await this.#runtime.sleep(CALM_MS)
      const changes = await splitAndMerge(cluster, this.#runtime, this.#shape.partitions)
      await this.#workload.checkJobs(kv)
      await this.#workload.checkRegistry(kv, () => this.#loseMajority())
      await this.#workload.checkLeaders(kv)
      return changes
    })
    cluster.invariants.checkDurable()
    const [malformed] = cluster.network.malformed
    if (malformed !== undefined) throw new Violation(`a node could not read a frame: ${malformed}`)
    return { ...this.#workload.counts, ...logChanges }
  }

  #connect(): Application {
    const { sim, network, nodes } = this.#cluster
    const seeds = nodes.map(({ name }) => addressOf(name))
    const client = new SimulatedClient(sim, network, `app${++this.#started}`, { seeds })
    const deps = { scheduler: this.#scheduler, timeoutMs: CALL_TIMEOUT_MS }
    return { client, kv: openClient(client, deps) }
  }

  #startApplication(): Application {
    const application = this.#connect()
    this.#workload.start(application.kv, application.client.name)
    return application
  }

  async #disturbApplications(): Promise<void> {
    const { network, nodes } = this.#cluster
    const { random, sleep, monotonic } = this.#runtime
    const names = nodes.map(({ name }) => name)
    const faults: Promise<void>[] = []
    for (const end = monotonic() + CHAOS_MS; monotonic() < end;) {
      await sleep(random() * 2_500)
      const index = Math.floor(random() * APPLICATIONS)
      const { client } = this.#applications[index] as Application
      const [kind, ms] = [random(), random() * 4_000]
      if (kind < 1 / 3) {
        client.process.end()
        network.onKilled(client.process)
        this.#workload.onKilled(client.name)
        this.#applications[index] = this.#startApplication()
      } else if (kind < 2 / 3) faults.push(sleep(ms).then(network.partition([client.name], names)))
      else {
        client.process.pause(ms)
        faults.push(sleep(ms))
      }
    }
    await Promise.all(faults)
  }

  /** The outage is longer than the TTL of the registry. */
  async #loseMajority(): Promise<void> {
    const { network, nodes } = this.#cluster
    const { random, sleep } = this.#runtime
    const running = nodes.filter(({ server }) => server !== undefined)
    const names = running.map(({ name }) => name)
    const outageMs = 11_000 + random() * 10_000
    if (random() < 0.5) {
      const heals = names.map((name, i) => network.partition([name], names.slice(i + 1)))
      await sleep(outageMs)
      for (const heal of heals) heal()
    } else {
      const down = running.slice(random() < 0.5 ? 0 : 1)
      for (const node of down) node.kill()
      await sleep(outageMs)
      for (const node of down) node.boot()
    }
  }
}
