import type { KeyMesh, Runtime } from '../../../src/client/api.ts'
import { partitionOf } from '../../../src/client/placement.ts'
import { runtimeOf } from '../../../src/client/runtime.ts'
import { openClient } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { type ClusterOptions, SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'

const HEALTHY_MS_MAX = 20_000
/** Ends a program that waits for something that never comes. */
const PROGRAM_MS_MAX = 300_000

export const PARTITIONS = 4

/** One log commits a transaction in one entry; with several, it takes two phases. */
export const LOG_COUNTS = [1, PARTITIONS] as const

export interface Program {
  /** Faults do not affect its clock and timers. */
  readonly runtime: Runtime
  readonly cluster: SimulatedCluster
  readonly clients: readonly [KeyMesh, KeyMesh, ...KeyMesh[]]
  until(condition: () => boolean): Promise<void>
}

/** Like `simulate`, but with the invariants, and with any cluster that the simulator can build. */
export async function runProgram<R>(
  seed: string,
  options: Partial<ClusterOptions>,
  run: (program: Program) => Promise<R>
): Promise<R> {
  const sim = new Simulator(seed)
  const shape = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients: 2, limits: {} }
  const cluster = new SimulatedCluster(sim, { ...shape, ...options })
  cluster.boot()
  const isConnected = (): boolean => cluster.clients.every(({ router }) => router.view)
  if (!cluster.runTo(HEALTHY_MS_MAX, () => cluster.isHealthy && isConnected()))
    throw new Error('the cluster did not start')
  const scheduler = new Scheduler(sim, setImmediate)
  const main = sim.spawn('program')
  main.timers.after(PROGRAM_MS_MAX, () => scheduler.fail(new Error('the program did not finish')))
  const runtime = runtimeOf({
    clock: main.clock,
    random: main.random,
    timers: scheduler.timersOf(main)
  })
  const clients = cluster.clients.map((it) => openClient(it, { scheduler, timeoutMs: 5_000 }))
  const until = async (condition: () => boolean): Promise<void> => {
    while (!condition()) await runtime.sleep(10)
  }
  return await scheduler.run(() =>
    run({ runtime, cluster, clients: clients as [KeyMesh, KeyMesh], until })
  )
}

/** Returns a key that begins with `prefix` and is in `partition`. */
export function keyIn(partition: number, prefix: string): string {
  for (let i = 0; ; i++) if (partitionOf(prefix + i, PARTITIONS) === partition) return prefix + i
}

/** Resolves with the error of a call that must fail. */
export function errorOf(call: Promise<unknown>): Promise<unknown> {
  return call.then(
    () => 'the call succeeded',
    (error: unknown) => error
  )
}
