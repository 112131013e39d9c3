import type { KeyMesh, Runtime } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { runtimeOf } from '../../../src/client/calls/runtime.ts'
import { partitionOf } from '../../../src/client/keys/placement.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { openClient } from '../../../src/testing/cluster.ts'
import { Scheduler } from '../../../src/testing/scheduler.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { type ClusterOptions, SimulatedCluster } from './simulated-cluster.ts'

const HEALTHY_MS_MAX = 120_000
/** Ends a program that waits for something that never comes. */
const PROGRAM_MS_MAX = 600_000

export const PARTITIONS = 4
export const ONE_NODE = { nodes: 1, replicas: 1 }

/** One log commits a transaction in one entry; with several, it takes two phases. */
export const LOG_COUNTS = [1, PARTITIONS] as const

interface ProgramOptions extends Partial<ClusterOptions> {
  readonly beforeBoot?: (cluster: SimulatedCluster) => void
}

export interface Program {
  /** Faults do not affect its clock and timers. */
  readonly runtime: Runtime
  readonly cluster: SimulatedCluster
  readonly scheduler: Scheduler
  readonly clients: readonly [KeyMesh, KeyMesh, ...KeyMesh[]]
  /** Runs `use` in the current process of a random client, and gives up if a fault kills that. */
  inAnyClient(use: (kv: KeyMesh) => Promise<void>): Promise<void>
  /** Connects a client that the random faults do not know, and so never kill. */
  connect(name: string, timeoutMs?: number): Promise<KeyMesh>
}

/** Like `simulate`, but with the invariants, and with any cluster that the simulator can build. */
export async function runProgram<R>(
  seed: string,
  { beforeBoot, ...options }: ProgramOptions,
  run: (program: Program) => Promise<R>
): Promise<R> {
  const sim = new Simulator(seed)
  const shape = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients: 2, limits: {} }
  const cluster = new SimulatedCluster(sim, { ...shape, ...options })
  beforeBoot?.(cluster)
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
  return await scheduler.run(() => run(programOf(cluster, scheduler, runtime)))
}

function programOf(cluster: SimulatedCluster, scheduler: Scheduler, runtime: Runtime): Program {
  const byProcess = new Map<object, KeyMesh>()
  const open = (client: SimulatedClient, timeoutMs = 5_000): KeyMesh => {
    const kv = byProcess.get(client.process) ?? openClient(client, { scheduler, timeoutMs })
    byProcess.set(client.process, kv)
    return kv
  }
  return {
    runtime,
    cluster,
    scheduler,
    clients: cluster.clients.map((client) => open(client)) as [KeyMesh, KeyMesh],
    async inAnyClient(use) {
      const index = Math.floor(runtime.random() * cluster.clients.length)
      const client = cluster.clients[index] as SimulatedClient
      const { process } = client
      let isRunning = true
      const killed = async (): Promise<void> => {
        while (isRunning && process.alive) await runtime.sleep(500)
      }
      await Promise.race([use(open(client)), killed()]).finally(() => {
        isRunning = false
      })
    },
    async connect(name, timeoutMs) {
      const seeds = cluster.nodes.map((node) => addressOf(node.name))
      const client = new SimulatedClient(cluster.sim, cluster.network, name, { seeds })
      while (client.router.view === undefined) await runtime.sleep(10)
      return open(client, timeoutMs)
    }
  }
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

/** The calls that the client makes from now on. */
export function recordCalls(kv: KeyMesh): CallOperation[] {
  const { context } = internalsOf(kv, '')
  const { call } = context
  const calls: CallOperation[] = []
  const observed: typeof call = (operation, options, done) => {
    calls.push(operation)
    return call(operation, options, done)
  }
  Object.assign(context, { call: observed })
  return calls
}
