import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hasCode } from '../../../src/client/index.ts'
import { scaled } from '../../scale.ts'
import { runProgram } from '../../support/simulation/program.ts'

// The waits for keys, for earlier writes and for rounds must never form a cycle.

const SEEDS = Array.from({ length: scaled(3, 60) }, (_, seed) => seed)
const SHAPE = { partitions: 8, logs: 3, clients: 3 }
const COUNTERS = ['stock/a', 'stock/b', 'stock/c', 'total']

test.each(SEEDS)('every call of a mix on busy counters gets its answer: seed %i', async (seed) => {
  await runProgram(`mix ${seed}`, SHAPE, async ({ clients, runtime }) => {
    const below = (n: number): number => Math.floor(runtime.random() * n)
    const sums = new Map(COUNTERS.map((key) => [key, 0]))
    const call = async (kv: KeyMesh): Promise<void> => {
      const keys = COUNTERS.filter((key) => below(8) < (key === 'total' ? 7 : 3))
      const own = { increment: `balance/${below(1_000)}`, by: -1, min: below(20) === 0 ? 0 : -99 }
      const [first] = keys
      const isSingle = first !== undefined && below(6) === 0
      if (isSingle) await kv.increment(first)
      else await kv.batch([own, ...keys.map((increment) => ({ increment }))])
      for (const key of isSingle ? [first] : keys) sums.set(key, (sums.get(key) ?? 0) + 1)
    }
    const caller = async (_: unknown, n: number): Promise<void> => {
      for (let i = 0; i < 8; i++) {
        await call(clients[n % clients.length] as KeyMesh).catch((error) => {
          if (!hasCode(error, 'out_of_bounds')) throw error
        })
      }
    }
    await Promise.all(Array.from({ length: 24 }, caller))
    expect(await clients[0].getMany(COUNTERS)).toEqual([...sums.values()])
  })
})
