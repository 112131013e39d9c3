import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { SimulateOptions, Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { IS_LONG, scaled } from '../../scale.ts'

// Goal: every transaction within the limits commits beside busy writers, within its
// timeout, and no writer fails or waits for long. Method: run it while transfers and deposits never
// pause.

const WRITE_EVERY_MS = 10
const STALL_MS_MAX = 1_000

interface Scenario extends SimulateOptions {
  readonly accounts: number
  readonly stallMsMax?: number
  /** The default alternates between a write and a transaction that keep the total at 0. */
  readonly write?: (kv: KeyMesh, [a, b]: readonly [string, string], i: number) => Promise<unknown>
}

const sum = (values: readonly unknown[]): number =>
  (values as number[]).reduce((total, value) => total + value, 0)

const transfer: NonNullable<Scenario['write']> = (kv, [a, b], i) =>
  i % 2 === 0
    ? kv.increment(a, 0)
    : kv.batch([
        { increment: a, by: 1 },
        { increment: b, by: -1 }
      ])

async function besideWriters(
  { accounts, stallMsMax = STALL_MS_MAX, write = transfer, ...options }: Scenario,
  run: (kv: KeyMesh, keys: readonly string[], simulation: Simulation) => Promise<unknown>
): Promise<void> {
  const keys = Array.from({ length: accounts }, (_, i) => `account:${i}`)
  for (let seed = 1; seed <= scaled(1, 5); seed++) {
    await simulate(
      { seed, nodes: 1, replicas: 1, partitions: 4, timeout: 5_000, ...options },
      async (sim) => {
        const { clients, sleep, random, now } = sim
        const [kv, writer] = clients
        for (let from = 0; from < accounts; from += 1_000)
          await writer.batch(
            keys.slice(from, from + 1_000).map((increment) => ({ increment, by: 0 }))
          )
        const draw = (): string => keys[Math.floor(random() * accounts)] as string
        const latencies: Promise<number>[] = []
        let isDone = false
        const load = async (): Promise<void> => {
          for (let i = 0; !isDone; i++) {
            const startedAt = now()
            latencies.push(write(writer, [draw(), draw()], i).then(() => now() - startedAt))
            await sleep(WRITE_EVERY_MS)
          }
        }
        const work = run(kv, keys, sim).finally(() => {
          isDone = true
        })
        await Promise.all([load(), work])
        expect(Math.max(...(await Promise.all(latencies)))).toBeLessThan(stallMsMax)
      }
    )
  }
}

const SHAPES = [
  { accounts: 200, partitions: 16, nodes: 3, replicas: 3 },
  { accounts: 1_023, partitions: 1 },
  { accounts: 1_023, partitions: 256, nodes: 5, replicas: 3 }
]

test.each(SHAPES.slice(0, scaled(1, SHAPES.length)))(
  'a transaction reads $accounts busy keys in $partitions partitions',
  async (scenario) => {
    await besideWriters(scenario, async (kv, keys, { sleep }) => {
      await kv.transaction(async (tx) => {
        const total = sum(await tx.getMany(keys))
        await sleep(100)
        tx.put('total', total)
      })
      expect(await kv.get('total')).toBe(0)
    })
  }
)

// Only keys of several logs make `getMany` and `txn` validate their reads and take locks.
test.each(IS_LONG ? [2, 1] : [2])(
  'readers see 1,024 busy keys of %i logs at once',
  async (logs) => {
    await besideWriters({ accounts: 1_024, logs }, async (kv, keys) => {
      expect(sum(await kv.getMany(keys))).toBe(0)
      const { results } = await kv.txn({ ops: keys.map((get) => ({ get })) })
      expect(sum(results.map((result) => (result as { value: number }).value))).toBe(0)
      expect(sum(await kv.transaction((tx) => tx.getMany(keys)))).toBe(0)
    })
  }
)

test('a transaction scans a range in which keys are changed, added and deleted', async () => {
  const write: Scenario['write'] = (kv, keys, i) => {
    if (i % 3 === 0) return transfer(kv, keys, 1)
    return i % 3 === 1 ? kv.put(`account:new:${i}`, 0) : kv.delete(`account:new:${i - 4}`)
  }
  await besideWriters({ accounts: scaled(300, 9_000), write }, async (kv, _, { sleep }) => {
    const total = await kv.transaction(async (tx) => {
      const values: unknown[] = []
      for await (const { value } of tx.scan({ prefix: 'account:' })) values.push(value)
      await sleep(100)
      return sum(values)
    })
    expect(total).toBe(0)
  })
})

test('a transaction commits although each attempt reads other keys', async () => {
  await besideWriters({ accounts: 400 }, (kv, keys, { sleep }) =>
    kv.transaction(async (tx) => {
      expect(tx.attempt).toBeLessThanOrEqual(4)
      await tx.getMany(keys.slice(100 * (tx.attempt - 1), 100 * tx.attempt))
      await sleep(150)
      tx.put('done', true)
    })
  )
})

test.runIf(IS_LONG)('a callback of three seconds commits, and no write times out', async () => {
  await besideWriters({ accounts: 100, stallMsMax: 3_500 }, (kv, keys, { sleep }) =>
    kv.transaction(
      async (tx) => {
        await tx.getMany(keys)
        await sleep(3_000)
        tx.put('done', true)
      },
      { timeout: 8_000 }
    )
  )
})

test.runIf(IS_LONG)('wide transactions of several clients take turns', async () => {
  const scenario = { accounts: 80, clients: 5, logs: 2, stallMsMax: 2_000 }
  await besideWriters(scenario, async (_, keys, { clients, sleep }) => {
    const rotate = (kv: KeyMesh, i: number) =>
      kv.transaction(async (tx) => {
        const own = keys.slice(5 * i)
        const values = await tx.getMany(own)
        await sleep(20)
        for (const [j, key] of own.entries())
          tx.increment(key, Number(values[(j + 1) % own.length]) - Number(values[j]))
      })
    await Promise.all(
      clients.map(async (kv, i) => {
        for (let round = 0; round < 10; round++)
          await (i % 2 === 0 ? rotate(kv, i) : kv.getMany(keys))
      })
    )
    expect(sum(await clients[0].getMany(keys))).toBe(0)
  })
})

test.runIf(IS_LONG)('the locks of a dead client end after two seconds', async () => {
  await besideWriters({ accounts: 100, stallMsMax: 2_500 }, async (kv, keys, sim) => {
    await new Promise<void>((resolve) => {
      void kv.transaction(async (tx) => {
        await tx.getMany(keys)
        if (tx.attempt === 4) resolve()
        await sim.sleep(50)
        tx.put('done', true)
      })
    })
    sim.cluster.killClient(kv)
    await sim.sleep(2_500)
  })
})
