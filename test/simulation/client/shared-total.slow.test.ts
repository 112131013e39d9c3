import { expect, test } from 'vitest'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hasCode } from '../../../src/client/index.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'

// A total that all orders increment must not make one order depend on another.

const TOTAL = keyIn(0, 'total')
/** Each partition is alone on its node. */
const APART = { nodes: PARTITIONS, replicas: 1, placement: 'partitions' } as const
const LOST = 2

const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i)
const order = (kv: KeyMesh, partition: number, n: number, timeout?: number) =>
  kv.batch([{ put: keyIn(partition, `order/${n}/`), value: n }, { increment: TOTAL }], { timeout })

/** The calls per virtual second of 64 callers. */
async function rateOf({ runtime }: Program, call: (n: number) => Promise<unknown>) {
  const start = runtime.monotonic()
  let made = 0
  const caller = async (): Promise<void> => {
    while (made < 960) await call(made++)
  }
  await Promise.all(upTo(64).map(caller))
  return (1_000 * made) / (runtime.monotonic() - start)
}

async function loseOnePartition({ cluster, clients: [kv] }: Program) {
  for (const partition of upTo(PARTITIONS)) await order(kv, partition, -1)
  const group = groupOfPartition(LOST)
  const node = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader)
  node?.kill()
  return node
}

test.each(LOG_COUNTS)('refused orders do not slow the others, with %i logs', async (logs) => {
  await runProgram('sold out', { logs }, async (program) => {
    const [kv] = program.clients
    await kv.batch(upTo(20).map((i) => ({ put: `stock/${i}`, value: 1e6 })))
    const sell = (n: number, stock: string) =>
      kv
        .batch([
          { put: `order/${n}`, value: 1 },
          { increment: TOTAL },
          { increment: `stock/${stock}`, by: -1, min: 0 }
        ])
        .catch((error) => expect(hasCode(error, 'out_of_bounds')).toBe(true))
    // A refused order then reads its counter's partition, and so falls out of step with the others.
    const sellAndRead = async (n: number): Promise<void> => {
      await sell(n, `${n % 20}`)
      if (n % 10 === 0) await kv.get(`stock/${n % 20}`)
    }
    await rateOf(program, sellAndRead)
    const inStock = await rateOf(program, sellAndRead)
    const soldOut = await rateOf(program, (n) => sell(n, n % 10 ? `${n % 20}` : `gone${n % 7}`))
    expect(soldOut / inStock).toBeGreaterThan(0.8)
  })
})

test.each(LOG_COUNTS)('plain increments and orders take turns, with %i logs', async (logs) => {
  await runProgram('turns', { logs }, async (program) => {
    const [kv] = program.clients
    const buy = (n: number) => order(kv, n % PARTITIONS, n)
    const increment = () => kv.increment(TOTAL)
    const alone = [await rateOf(program, buy), await rateOf(program, increment)]
    const beside = await Promise.all([rateOf(program, buy), rateOf(program, increment)])
    const shares = beside.map((rate, i) => rate / (alone[i] as number))
    expect(Math.min(...shares)).toBeGreaterThan(1 / 4)
    expect(shares.reduce((sum, share) => sum + share)).toBeGreaterThan(0.9)
  })
})

test('orders and increments in healthy partitions go on beside a lost one', async () => {
  await runProgram('lost', APART, async (program) => {
    const { clients, runtime } = program
    const [kv] = clients
    await loseOnePartition(program)
    const healthy: Promise<number>[] = []
    const doomed: Promise<unknown>[] = []
    for (const n of upTo(300)) {
      const start = runtime.monotonic()
      const partition = n % PARTITIONS
      const call = n % 10 === 9 ? kv.increment(TOTAL) : order(kv, partition, n)
      if (n % 10 !== 9 && partition === LOST) doomed.push(errorOf(call))
      else healthy.push(call.then(() => runtime.monotonic() - start))
      await runtime.sleep(50)
    }
    const durations = await Promise.all(healthy)
    expect(Math.max(...durations.slice(-100))).toBeLessThan(1_000)
    for (const error of await Promise.all(doomed)) expect(error).toBeInstanceOf(Error)
  })
})

// The second counter is outside the anchor's log, so each doomed order puts an intent on it.
test('orders with two counters go on beside a set that has lost its majority', async () => {
  const shape = { nodes: 6, logs: PARTITIONS, checksInvariants: false }
  await runProgram('two counters', shape, async ({ cluster, clients: [kv], runtime }) => {
    const nodesOf = (partition: number) =>
      cluster.nodes.filter(({ server }) => server?.nodeReplicas.get(groupOfPartition(partition)))
    const { healthy = [], lost = [] } = Object.groupBy(upTo(PARTITIONS), (partition) =>
      nodesOf(partition).some((node) => nodesOf(0).includes(node)) ? 'healthy' : 'lost'
    )
    expect([healthy.length, lost.length]).toEqual([2, 2])
    const counters = healthy.map((partition) => ({ increment: keyIn(partition, 'counter') }))
    const sell = (n: number) =>
      kv.batch([{ put: keyIn(n % PARTITIONS, `order/${n}/`), value: 1 }, ...counters])
    for (const n of upTo(20)) await sell(n)
    for (const node of nodesOf(lost[0] as number).slice(0, 2)) node.kill()
    const outcomes: Promise<unknown>[] = []
    for (const n of upTo(140)) {
      const outcome = errorOf(sell(n))
      if (healthy.includes(n % PARTITIONS)) outcomes.push(outcome)
      await runtime.sleep(100)
    }
    expect((await Promise.all(outcomes)).filter((error) => error instanceof Error)).toEqual([])
  })
})

test('a write gets its turn if the only earlier one needs a lost partition', async () => {
  await runProgram('alone', APART, async (program) => {
    const [kv] = program.clients
    await loseOnePartition(program)
    const doomed = errorOf(order(kv, LOST, 1, 60_000))
    expect(await kv.increment(TOTAL)).toMatchObject({ value: PARTITIONS + 1 })
    expect(await doomed).toMatchObject({ message: expect.stringContaining('has no leader') })
  })
})

test('orders that keep no healthy write waiting outlast an outage', async () => {
  await runProgram('patient', APART, async (program) => {
    const [kv] = program.clients
    const node = await loseOnePartition(program)
    const orders = Promise.all([1, 1, 2].map((n) => order(kv, LOST, n, 60_000)))
    await program.runtime.sleep(10_000)
    node?.boot()
    await orders
    expect(await kv.get(TOTAL)).toBe(PARTITIONS + 3)
  })
})
