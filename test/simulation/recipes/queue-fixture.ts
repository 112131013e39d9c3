import type { KeyMesh } from '../../../src/client/index.ts'
import type { Queue } from '../../../src/layers/queue/index.ts'
import type { Simulation } from '../../../src/testing/index.ts'

export const SMALL = { seed: 1, nodes: 1, partitions: 2 } as const

export async function until(sim: Simulation, condition: () => unknown): Promise<void> {
  while (!(await condition())) await sim.sleep(50)
}

export async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = []
  for await (const item of items) all.push(item)
  return all
}

export const keysOf = async (kv: KeyMesh) => (await collect(kv.scan())).map(({ key }) => key)

export const addAll = <T>(kv: KeyMesh, jobs: Queue<T>, ...values: T[]): Promise<string[]> =>
  kv.transaction(async (tx) => values.map((value) => jobs.add(tx, value)))
