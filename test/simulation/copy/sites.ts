import type { OperatorChange } from '../../../src/base/protocol/cluster/operation.ts'
import type { KeyMesh, Runtime } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { toPromise } from '../../../src/client/calls/promises.ts'
import { runtimeOf } from '../../../src/client/calls/runtime.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../src/client/operations/cluster/cluster-admin.ts'
import { ClusterControl } from '../../../src/testing/cluster.ts'
import { FAULTS, RandomFaults } from '../../../src/testing/faults.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

const HISTORY_MS = 3_600_000
const PROGRAM_MS_MAX = 600_000
const SHAPE = { nodes: 1, replicas: 1, partitions: 2, clients: 0, limits: {} }

export const ROUTE = { prefix: 'out/', toPrefix: 'site/7/' }
export const ONCE = { ...ROUTE, once: true }
export const CURSOR = '.copy/site/7/'

export interface Site {
  readonly kv: KeyMesh
  readonly cluster: ClusterControl
  readonly nodes: SimulatedCluster['nodes']
  /** `cluster.heal` ends them. */
  startFaults(): void
  /** The result restarts the cluster on copies of its present disks. */
  imageDisks(): () => Promise<void>
}

type StartSite = (options?: Partial<ClusterOptions>) => Promise<Site>

/** Runs a program that starts clusters with history, each in a network of its own. */
export function withSites(
  seed: string,
  run: (start: StartSite, runtime: Runtime) => Promise<void>
): Promise<void> {
  const sim = new Simulator(seed)
  const scheduler = new Scheduler(sim, setImmediate)
  const main = sim.spawn('program')
  main.timers.after(PROGRAM_MS_MAX, () => scheduler.fail(new Error('the program did not finish')))
  const { clock, random } = main
  const runtime = runtimeOf({ clock, random, timers: scheduler.timersOf(main) })
  const start: StartSite = async (options) => {
    const settings = { history: { historyMs: HISTORY_MS }, knobs: { retransmits: true } }
    const simulated = new SimulatedCluster(sim, { ...SHAPE, ...settings, ...options })
    const injector = sim.spawn(`faults ${sim.now}`)
    const deps = { scheduler, runtime, timeoutMs: 3_000, record: () => {} }
    const cluster = new ClusterControl({
      ...deps,
      cluster: simulated,
      onHeal: () => injector.end()
    })
    simulated.boot()
    await cluster.waitUntilHealthy()
    const faults = { faults: FAULTS, faultDuration: 6_000, faultOverlap: false }
    const startFaults = (): void => new RandomFaults(cluster, injector, faults).start()
    const imageDisks = () => imagesOf(simulated, runtime)
    return { kv: await cluster.connect(), cluster, nodes: simulated.nodes, startFaults, imageDisks }
  }
  return scheduler.run(() => run(start, runtime))
}

export function imagesOf({ nodes }: SimulatedCluster, runtime: Runtime): () => Promise<void> {
  const images = nodes.map((node) => {
    node.kill(false)
    return { node, disk: node.disk.image(), store: node.store.image() }
  })
  for (const node of nodes) node.boot()
  return async () => {
    for (const { node, disk, store } of images) {
      node.kill()
      node.disk.restore(disk)
      node.store.restore(store)
    }
    await runtime.sleep(2_000)
    for (const node of nodes) node.boot()
  }
}

export async function contentsOf(kv: Pick<KeyMesh, 'scan'>, prefix = ROUTE.toPrefix) {
  const contents: Record<string, unknown> = {}
  for await (const { key, value } of kv.scan({ prefix })) contents[key.slice(prefix.length)] = value
  return contents
}

export async function change(kv: KeyMesh, operatorChange: OperatorChange): Promise<void> {
  const { context } = internalsOf(kv, 'the test')
  await toPromise<PlacementStatusOutcome>(undefined, (done) =>
    changeCluster(context, operatorChange, { timeoutMs: 60_000 }, done)
  )
}

export async function withoutHistory(kv: KeyMesh, write: () => Promise<unknown>): Promise<void> {
  const set = async (historyMs: number): Promise<void> => {
    await change(kv, { type: 'set', settings: { historyMs } })
    await kv.runtime.sleep(1_500)
  }
  await set(0)
  await write()
  await set(HISTORY_MS)
}

export async function listOf<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const item of items) list.push(item)
  return list
}
