import type { Random } from '../../../src/base/platform/random.ts'
import type { TortureCluster } from '../cluster.ts'
import type { Workload } from '../workloads/workload.ts'

/** A fault starts on a healthy cluster with a running workload. */
export interface FaultContext {
  readonly cluster: TortureCluster
  readonly workload: Workload
  readonly random: Random
  /** Upper bound for random durations. */
  readonly msMax: number
  /** Logs and counts one injected fault. */
  readonly log: (message: string) => void
}

/** A fault may leave nodes stopped or disconnected; the round heals the cluster afterwards. */
export interface Fault {
  /** The value for `--only`. */
  readonly name: string
  /** Returns why this system cannot inject the fault, or undefined if it can. */
  readonly skipReason: (cluster: TortureCluster) => string | undefined
  /** Returns the anomalies observed during the fault. */
  readonly inject: (context: FaultContext) => Promise<string[]>
}

export const ALWAYS_SUPPORTED = (): undefined => undefined

/** `all` must not be empty. */
export function pick<T>(random: Random, all: readonly T[]): T {
  return all[random.below(all.length)] as T
}

export function shuffled<T>(random: Random, all: readonly T[]): T[] {
  const left = [...all]
  return all.map(() => left.splice(random.below(left.length), 1)[0] as T)
}

/** Returns a random majority of the nodes. */
export function majority(random: Random, nodes: readonly number[]): number[] {
  return shuffled(random, nodes).slice(0, Math.floor(nodes.length / 2) + 1)
}

/** Returns a log-uniform duration from `min` to `max` milliseconds, capped at `msMax`. */
export function randomDuration({ random, msMax }: FaultContext, min: number, max: number): number {
  return Math.min(msMax, Math.round(min * (max / min) ** (random.below(1_000) / 1_000)))
}

/** Returns the node that leads the most partitions, or any running node if that is unknown. */
export async function findBusiestNode(cluster: TortureCluster): Promise<number> {
  const [first = 0] = cluster.alive
  const status = await cluster.status(first)
  const led = new Map<string, number>()
  for (const { leader } of status?.partitions ?? []) {
    if (leader !== null) led.set(leader, (led.get(leader) ?? 0) + 1)
  }
  const [most] = [...led].sort((a, b) => b[1] - a[1])
  const ids = await cluster.ids()
  const node = ids.indexOf(most?.[0] ?? 'nobody')
  return cluster.alive.includes(node) ? node : first
}
