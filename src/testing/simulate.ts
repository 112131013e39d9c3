import { randomInt } from 'node:crypto'
import { setImmediate } from 'node:timers'
import { invalid } from '../base/protocol/errors.ts'
import { loadHash } from '../base/protocol/keys/partitioning.ts'
import { runtimeOf } from '../client/calls/runtime.ts'
import { checkNodeVersion } from '../client/connectors/node-version.ts'
import type { SimulateOptions, Simulation, SimulationReport, SimulationResult } from './api.ts'
import { ClusterControl } from './cluster.ts'
import { SimulationError } from './errors.ts'
import { RandomFaults } from './faults.ts'
import { checkSettings, type Settings } from './options.ts'
import { Scheduler } from './scheduler.ts'
import { ClusterNodes } from './simulation/cluster-nodes.ts'
import { SimulatedNetwork } from './simulation/network.ts'
import { Simulator } from './simulation/simulator.ts'

/** Captured now, because the fake timers of a test runner may replace the function later. */
const defer = setImmediate

/**
 * Runs `program` against real nodes and clients with simulated time, network and disks. The same
 * seed gives the same run. Rejects with `SimulationError` if the program throws or gets stuck.
 * @example
 * await simulate({ seed: 7, faults: 'all', timeout: 60_000 }, async ({ clients: [a, b] }) => {
 *   await a.put('x', 1)
 *   assert.equal(await b.get('x'), 1)
 * })
 */
export async function simulate<R>(
  options: SimulateOptions,
  program: (simulation: Simulation) => R | Promise<R>
): Promise<SimulationResult<R>> {
  checkNodeVersion(process.versions)
  if (typeof program !== 'function') throw invalid('simulate() needs options and a function')
  const settings = checkSettings(options, process.env.KEYMESH_TEST_SEED || String(randomInt(1e9)))
  await loadHash()
  return await new Run(settings).execute(program)
}

class Run {
  readonly #settings: Settings
  readonly #sim: Simulator
  readonly #scheduler: Scheduler
  readonly #faults: string[] = []
  #startedAt = 0

  constructor(settings: Settings) {
    this.#settings = settings
    this.#sim = new Simulator(settings.seed)
    this.#scheduler = new Scheduler(this.#sim, defer)
  }

  async execute<R>(
    program: (simulation: Simulation) => R | Promise<R>
  ): Promise<SimulationResult<R>> {
    try {
      const value = await this.#scheduler.run(async () => {
        const simulation = await this.#start()
        const result = await program(simulation)
        if (this.#settings.namesCrash && !simulation.cluster.hasSpawned) {
          throw new Error(
            'the fault crash had no process to kill; run the code under test with cluster.spawn()'
          )
        }
        return result
      })
      return { ...this.#report, value }
    } catch (cause) {
      throw new SimulationError(this.#report, cause)
    }
  }

  get #report(): SimulationReport {
    const { seed, traceHash, now } = this.#sim
    return {
      seed,
      trace: traceHash,
      elapsed: Math.round(now - this.#startedAt),
      faults: this.#faults
    }
  }

  async #start(): Promise<Simulation & { readonly cluster: ClusterControl }> {
    const sim = this.#sim
    const scheduler = this.#scheduler
    const { seed, nodes, replicas, partitions, logs, history, timeout, timeLimit } = this.#settings
    const simulated = new ClusterNodes(sim, new SimulatedNetwork(sim, { retransmits: true }), {
      nodes,
      replicas,
      partitions,
      logs,
      history: history > 0 ? { historyMs: history } : undefined,
      limits: {}
    })
    const main = sim.spawn('program')
    const injector = sim.spawn('faults')
    const timers = scheduler.timersOf(main)
    const runtime = runtimeOf({ clock: main.clock, random: main.random, timers })
    const cluster = new ClusterControl({
      cluster: simulated,
      scheduler,
      runtime,
      timeoutMs: timeout,
      record: (fault) => {
        scheduler.checkCaller()
        this.#faults.push(`${this.#report.elapsed} ms: ${fault}`)
      },
      onHeal: () => injector.end()
    })
    simulated.boot()
    await cluster.waitUntilHealthy()
    const connecting = Array.from({ length: this.#settings.clients }, () => cluster.connect())
    const clients = (await Promise.all(connecting)) as unknown as Simulation['clients']
    this.#startedAt = sim.now
    main.timers.after(timeLimit, () => {
      throw new Error(
        `the program did not finish within the timeLimit of ${timeLimit} ms; it may be ` +
          'waiting for a lock or a change that never comes'
      )
    })
    new RandomFaults(cluster, injector, this.#settings).start()
    return {
      ...runtime,
      seed,
      clients,
      cluster,
      external: (run) => scheduler.external(run, timers)
    }
  }
}
