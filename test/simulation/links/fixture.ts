import type { KeyMesh, Runtime } from '../../../src/client/api/api.ts'
import { runtimeOf } from '../../../src/client/calls/runtime.ts'
import { ClusterControl } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

/** Starts a cluster on a fast network, and waits until its leaders are where they belong. */
export function startSettled(
  nodes: number,
  more: Partial<ClusterOptions> = {},
  seed = 'links'
): SimulatedCluster {
  const options = { partitions: 4, logs: 1, clients: 0, checksInvariants: false, ...more }
  const cluster = startCluster(seed, nodes, 0, options)
  cluster.run(6_000)
  return cluster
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
