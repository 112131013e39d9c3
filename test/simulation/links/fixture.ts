import type { KeyMesh, Runtime } from '../../../src/client/api.ts'
import { runtimeOf } from '../../../src/client/runtime.ts'
import { ClusterControl } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import type { ClusterOptions, SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import type { LinkShape } from '../../../src/testing/simulation/network-bottleneck.ts'
import { startCluster } from '../harness/cluster.ts'

export function link(
  roundTripMs: number,
  mbitPerSecond: number,
  bufferBytes = 256 * 1024
): LinkShape {
  return { delayMs: roundTripMs / 2, bytesPerMs: mbitPerSecond * 125, bufferBytes }
}

/** Starts a cluster on a fast network, and waits until its leaders are where they belong. */
export function startSettled(nodes: number, more: Partial<ClusterOptions> = {}): SimulatedCluster {
  const options = { partitions: 4, logs: 1, clients: 0, checksInvariants: false, ...more }
  const cluster = startCluster('links', nodes, 0, options)
  cluster.run(6_000)
  return cluster
}

export function shapeNodes({ network, nodes }: SimulatedCluster, shape: LinkShape): () => void {
  const names = nodes.map(({ name }) => name)
  return network.shape(names, names, shape)
}

/** Returns a function that counts the elections and the lost leaderships since this call. */
export function countLeaderChanges({ nodes }: SimulatedCluster): () => number {
  const counts = nodes.flatMap(({ server }) => server?.host.counts ?? [])
  const total = () => counts.reduce((sum, it) => sum + it.elections + it.leadershipsLost, 0)
  const before = total()
  return () => total() - before
}

export interface Environment extends Runtime {
  /** Opens another client. */
  connect(): Promise<KeyMesh>
}

/** Runs `program` with the client `client1`, whose timeout is a minute. */
export async function runProgram(
  cluster: SimulatedCluster,
  program: (kv: KeyMesh, environment: Environment) => Promise<void>
): Promise<void> {
  const scheduler = new Scheduler(cluster.sim, setImmediate)
  const main = cluster.sim.spawn('program')
  const { clock, random } = main
  const runtime = runtimeOf({ clock, random, timers: scheduler.timersOf(main) })
  const hooks = { record: () => {}, onHeal: () => {} }
  const control = new ClusterControl({ cluster, scheduler, runtime, timeoutMs: 60_000, ...hooks })
  const environment = { ...runtime, connect: () => control.connect() }
  await scheduler.run(async () => program(await control.connect(), environment))
}
