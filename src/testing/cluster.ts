import { invalid } from '../base/protocol/errors.ts'
import type { KeyMesh, Runtime } from '../client/api/api.ts'
import { describeArgument } from '../client/calls/arguments.ts'
import type { ClientLinks } from '../client/calls/internals.ts'
import { checkDelay } from '../client/calls/runtime.ts'
import { openKeyMesh } from '../client/keymesh.ts'
import { createCallContext } from '../client/operations/call-context.ts'
import type { TestCluster, TestNode } from './api.ts'
import type { Scheduler } from './scheduler.ts'
import { SimulatedClient } from './simulation/client.ts'
import type { ClusterNodes } from './simulation/cluster-nodes.ts'
import { addressOf, type SimulatedNode } from './simulation/node.ts'

const POLL_MS = 10
const WAIT_MS_MAX = 120_000
const RESTART_MS_MAX = 1_000
/** Random faults crash one `spawn` at most this often, so that a long `main` can finish. */
const CRASHES_MAX = 3

/** Is told when a client begins a call, and when a call ends. */
interface CallObserver {
  onCall(caller: KeyMesh): void
  onReply(caller: KeyMesh): void
}

/** A running process of `spawn`. */
interface Supervised {
  readonly crashes: number
  readonly onKilled: () => void
}

interface ControlDeps {
  readonly cluster: Pick<
    ClusterNodes,
    'sim' | 'network' | 'nodes' | 'isHealthy' | 'leadershipProblem'
  >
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
  readonly #deps: ControlDeps
  /** Each client's process, keyed by `kv.runtime` so that the client's namespaces find it too. */
  readonly #processes = new Map<Runtime, SimulatedClient>()
  /** For each network partition, the names on its isolated side and the functions that heal it. */
  readonly #cuts = new Map<readonly string[], (() => void)[]>()
  readonly #running = new Map<SimulatedClient, KeyMesh>()
  readonly #supervised = new Map<SimulatedClient, Supervised>()
  #observer: CallObserver | undefined
  #hasSpawned = false

  constructor(deps: ControlDeps) {
    this.#deps = deps
    this.nodes = deps.cluster.nodes.map((node) => controlOf(node, deps.record)) as [TestNode]
  }

  /** The clients that have connected and whose process has not ended. */
  get runningClients(): readonly KeyMesh[] {
    return [...this.#running.values()]
  }

  get crashableClients(): readonly KeyMesh[] {
    return this.runningClients.filter((kv) => {
      const supervised = this.#supervised.get(this.#clientOf(kv))
      return supervised !== undefined && supervised.crashes < CRASHES_MAX
    })
  }

  get hasSpawned(): boolean {
    return this.#hasSpawned
  }

  observeCalls(observer: CallObserver): void {
    this.#observer = observer
  }

  async connect(): Promise<KeyMesh> {
    const { sim, network, nodes } = this.#deps.cluster
    const name = `client${this.#processes.size + 1}`
    for (const [side, heals] of this.#cuts) heals.push(network.partition(side, [name]))
    const client = new SimulatedClient(sim, network, name, {
      seeds: nodes.map((node) => addressOf(node.name))
    })
    const kv = openClient(client, this.#deps, {
      onCall: (caller) => this.#observer?.onCall(caller),
      onReply: (caller) => this.#observer?.onReply(caller)
    })
    this.#processes.set(kv.runtime, client)
    await this.#waitFor(`${name} did not connect`, () => client.router.view !== undefined)
    this.#running.set(client, kv)
    return kv
  }

  async spawn<T>(main: (kv: KeyMesh) => T | Promise<T>): Promise<T> {
    if (typeof main !== 'function') throw invalid('spawn() needs a function')
    const { runtime } = this.#deps
    this.#hasSpawned = true
    for (let crashes = 0; ; crashes++) {
      const kv = await this.connect()
      const client = this.#clientOf(kv)
      const killed = new Promise<undefined>((resolve) => {
        this.#supervised.set(client, { crashes, onKilled: () => resolve(undefined) })
      })
      const run = async () => ({ value: await main(kv) })
      const result = await Promise.race([killed, run()]).finally(() => this.#end(client))
      if (result !== undefined) return result.value
      await runtime.sleep(runtime.random() * RESTART_MS_MAX)
    }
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
    const victim = this.#clientOf(client)
    this.#deps.record(`${victim.name} is killed`)
    this.#supervised.get(victim)?.onKilled()
    this.#end(victim)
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
      for (const { process } of this.#running.keys()) if (process.paused) return false
      return cluster.isHealthy && cluster.leadershipProblem === undefined
    })
  }

  #end(client: SimulatedClient): void {
    this.#running.delete(client)
    this.#supervised.delete(client)
    client.process.end()
    this.#deps.cluster.network.onKilled(client.process)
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
  {
    router,
    process,
    tokens
  }: Pick<SimulatedClient, 'router' | 'process'> & Pick<ClientLinks, 'tokens'>,
  deps: Pick<ControlDeps, 'scheduler' | 'timeoutMs'>,
  observer?: CallObserver
): KeyMesh {
  const { scheduler, timeoutMs } = deps
  const context = createCallContext({
    call: (operation, options, done) => {
      if (!process.alive) return () => {}
      const endWait = scheduler.beginWait(() => process.alive)
      observer?.onCall(kv)
      return router.call(operation, options, (outcome) => {
        scheduler.checkCaller()
        endWait()
        observer?.onReply(kv)
        done(outcome)
      })
    },
    mergeableGroups: (query) => router.mergeableGroups(query),
    window: router.window,
    clock: process.clock,
    timers: scheduler.timersOf(process),
    random: process.random,
    get view() {
      return router.view
    }
  })
  const close = router.close.bind(router)
  const kv: KeyMesh = openKeyMesh(
    { context, close, router, tokens },
    { timeoutMs, consistency: 'strong' }
  )
  return kv
}
