import { invalid } from '../base/protocol/errors.ts'
import type { KeyMesh, Runtime } from '../client/api.ts'
import { describeArgument } from '../client/arguments.ts'
import { openKeyMesh } from '../client/keymesh.ts'
import { createCallContext } from '../client/operations/call-context.ts'
import { checkDelay } from '../client/runtime.ts'
import type { TestCluster, TestNode } from './api.ts'
import type { Scheduler } from './scheduler.ts'
import { SimulatedClient } from './simulation/client.ts'
import type { SimulatedCluster } from './simulation/cluster.ts'
import { addressOf, type SimulatedNode } from './simulation/node.ts'

const POLL_MS = 10
const WAIT_MS_MAX = 120_000

interface ControlDeps {
  readonly cluster: SimulatedCluster
  readonly scheduler: Scheduler
  readonly runtime: Runtime
  readonly timeoutMs: number
  /** Adds a line to the list of faults. */
  readonly record: (fault: string) => void
  readonly onHeal: () => void
}

/** The program's view of a simulated cluster. */
export class ClusterControl implements TestCluster {
  readonly nodes: TestCluster['nodes']
  readonly clients: KeyMesh[] = []
  readonly #deps: ControlDeps
  /** Each client's process, keyed by `kv.runtime` so that the client's namespaces find it too. */
  readonly #processes = new Map<Runtime, SimulatedClient>()
  /** For each network partition, the names on its isolated side and the functions that heal it. */
  readonly #cuts = new Map<readonly string[], (() => void)[]>()

  constructor(deps: ControlDeps) {
    this.#deps = deps
    this.nodes = deps.cluster.nodes.map((node) => controlOf(node, deps.record)) as [TestNode]
  }

  async connect(): Promise<KeyMesh> {
    const { sim, network, nodes } = this.#deps.cluster
    const name = `client${this.#processes.size + 1}`
    for (const [side, heals] of this.#cuts) heals.push(network.partition(side, [name]))
    const client = new SimulatedClient(sim, network, name, {
      seeds: nodes.map((node) => addressOf(node.name))
    })
    const kv = openClient(client, this.#deps)
    this.#processes.set(kv.runtime, client)
    await this.#waitFor(`${name} did not connect`, () => client.router.view !== undefined)
    this.clients.push(kv)
    return kv
  }

  cut(members: readonly (TestNode | KeyMesh)[]): () => void {
    if (!Array.isArray(members)) throw invalid('cut() needs an array of nodes and clients')
    const side = members.map((it) => (this.nodes.includes(it) ? it : this.#clientOf(it)).name)
    const all = [...this.nodes, ...this.#processes.values()].map(({ name }) => name)
    const others = all.filter((name) => !side.includes(name))
    this.#deps.record(`the network isolates ${side.join(', ')}`)
    this.#cuts.set(side, [this.#deps.cluster.network.partition(side, others)])
    return () => this.#reconnect(side)
  }

  killClient(client: KeyMesh): void {
    const { name, process } = this.#clientOf(client)
    this.#deps.record(`${name} is killed`)
    process.end()
    this.#deps.cluster.network.onKilled(process)
  }

  pauseClient(client: KeyMesh, ms: number): void {
    const { name, process } = this.#clientOf(client)
    process.pause(checkDelay(ms))
    this.#deps.record(`${name} pauses for ${ms} ms`)
  }

  shiftClientClock(client: KeyMesh, ms: number): void {
    const { name, process } = this.#clientOf(client)
    process.shiftWall(ms)
    this.#deps.record(`the clock of ${name} jumps by ${ms} ms`)
  }

  async heal(): Promise<void> {
    this.#deps.onHeal()
    for (const side of this.#cuts.keys()) this.#reconnect(side)
    for (const node of this.nodes) if (!node.isRunning) node.restart()
    await this.waitUntilHealthy()
  }

  waitUntilHealthy(): Promise<void> {
    const { cluster } = this.#deps
    return this.#waitFor('the cluster did not become healthy', () => {
      for (const { process } of this.#processes.values()) if (process.paused) return false
      return cluster.isHealthy && cluster.leadershipProblem === undefined
    })
  }

  #reconnect(side: readonly string[]): void {
    for (const heal of this.#cuts.get(side) ?? []) heal()
    if (this.#cuts.delete(side)) this.#deps.record(`the network reconnects ${side.join(', ')}`)
  }

  #clientOf(client: KeyMesh): SimulatedClient {
    const found = this.#processes.get(client?.runtime)
    if (found !== undefined) return found
    throw invalid(`${describeArgument(client)} is not a client of this simulation`)
  }

  async #waitFor(problem: string, condition: () => boolean): Promise<void> {
    for (let waitedMs = 0; !condition(); waitedMs += POLL_MS) {
      if (waitedMs >= WAIT_MS_MAX) throw new Error(`${problem} within ${WAIT_MS_MAX} ms`)
      await this.#deps.runtime.sleep(POLL_MS)
    }
  }
}

function controlOf(node: SimulatedNode, record: ControlDeps['record']): TestNode {
  const { name } = node
  return {
    name,
    get isRunning() {
      return node.process !== undefined
    },
    kill: () => {
      record(`${name} is killed`)
      node.kill()
    },
    restart: () => {
      record(`${name} restarts`)
      node.kill()
      node.boot()
    },
    pause: (ms) => {
      node.process?.pause(checkDelay(ms))
      record(`${name} pauses for ${ms} ms`)
    },
    shiftClock: (ms) => {
      if (!Number.isFinite(ms)) throw invalid(`ms must be a number, not ${describeArgument(ms)}`)
      record(`the clock of ${name} jumps by ${ms} ms`)
      node.setClock(ms)
    }
  }
}

/** Builds the public client on a simulated process, and reports its waits to the scheduler. */
export function openClient(
  { router, process }: SimulatedClient,
  deps: Pick<ControlDeps, 'scheduler' | 'timeoutMs'>
): KeyMesh {
  const { scheduler, timeoutMs } = deps
  const context = createCallContext({
    call: (operation, options, done) => {
      if (!process.alive) return () => {}
      const endWait = scheduler.beginWait(() => process.alive)
      return router.call(operation, options, (outcome) => {
        scheduler.checkCaller()
        endWait()
        done(outcome)
      })
    },
    mergeableGroups: (query) => router.mergeableGroups(query),
    clock: process.clock,
    timers: scheduler.timersOf(process),
    random: process.random,
    get view() {
      return router.view
    }
  })
  const close = router.close.bind(router)
  return openKeyMesh({ context, close }, { timeoutMs, consistency: 'strong' })
}
