import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { ROUND_SEQS } from '../../../src/base/protocol/commit/round.ts'
import type { Work } from '../../../src/base/protocol/commit/transaction.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  PARTITIONS,
  type Program,
  recordCalls,
  runProgram
} from '../../support/simulation/program.ts'

// Transactions that share counters in several logs.

const SHAPE = { logs: PARTITIONS, clients: 4 }
const TOTAL = keyIn(0, 'a-total')
const STOCKS = [1, 2, 3].map((partition) => keyIn(partition, 'stock'))
const STOCK = STOCKS[0] as string

type Order = (kv: KeyMesh, i: number) => Promise<unknown>

const upTo = (length: number): number[] => Array.from({ length }, (_, i) => i + 1)
const stockOf = (i: number): string => STOCKS[i % STOCKS.length] as string

const withoutReads = (kv: KeyMesh, write: (tx: Tx<unknown>) => void): Promise<void> =>
  kv.transaction((tx) => Promise.resolve(write(tx)))

const inBatch: Order = (kv, i) =>
  kv.batch([
    { increment: TOTAL },
    { increment: stockOf(i), by: -1 },
    { put: `order/${i}`, value: i }
  ])

const inCallback: Order = (kv, i) =>
  kv.transaction(async (tx) => {
    if ((await tx.get(`order/${i}`)) !== undefined) return
    tx.put(`order/${i}`, i)
    tx.increment(TOTAL)
    tx.increment(stockOf(i), -1)
  })

/** Makes `count` orders with 32 callers, checks the counters, and returns the ms that it took. */
async function shop({ clients, runtime }: Program, count: number, order: Order): Promise<number> {
  const start = runtime.now()
  let made = 0
  const caller = async (n: number): Promise<void> => {
    while (made < count) await order(clients[n % clients.length] as KeyMesh, made++)
  }
  await Promise.all(upTo(32).map(caller))
  const ms = runtime.now() - start
  const counters = await clients[0].getMany([TOTAL, ...STOCKS])
  expect(counters).toEqual([count, ...STOCKS.map(() => -count / STOCKS.length)])
  return ms
}

/** Repeats `call` while `main` runs, and returns the longest time that it took. */
async function slowestBeside(
  { runtime }: Program,
  main: Promise<unknown>,
  call: () => Promise<unknown>
): Promise<number> {
  let isOver = false
  let slowest = 0
  const ended = main.finally(() => {
    isOver = true
  })
  while (await runtime.sleep(30).then(() => !isOver)) {
    const start = runtime.now()
    await call()
    slowest = Math.max(slowest, runtime.now() - start)
  }
  await ended
  return slowest
}

const roundsOf = ({ cluster }: Program): number =>
  cluster.nodes.reduce(
    (sum, { server }) => sum + (server?.transactions.counts.decidedMs.count ?? 0),
    0
  )

/** Makes a call that the API does not offer, and resolves with its outcome. */
const callOfNode = ({ cluster }: Program, call: Parameters<RequestRouter['call']>[0]) =>
  new Promise((resolve) => cluster.nodes[0]?.server?.call(call, { timeoutMs: 5_000 }, resolve))

const NUMBERS = { seq: 1, ackedUpTo: 0, knownApplied: 1 }
const idOf = (digit: number) => ({ session: `${digit}`.repeat(32), ...NUMBERS })
const adding = (key: string): Work => ({
  checks: [],
  writes: [{ type: 'increment', key: utf8(key), by: 1 }]
})

/** The command that increments TOTAL, in its anchor, and STOCK. */
function orderCommand(digit: number): Uint8Array {
  const parts = [TOTAL, STOCK].map((key, partition) => ({
    ...adding(key),
    group: groupOfPartition(partition),
    knownApplied: 1
  }))
  return encodeCommand({ ...idOf(digit), operation: { type: 'transact', parts } })
}

/** The PREPARE of a round that has no coordinator. Each key is a chain, in STOCK's partition. */
function prepareStep(digit: number, keys: readonly string[], priority?: Work['priority']) {
  const group = groupOfPartition(1)
  const chains = keys.map((key, i) => {
    const parts = [{ ...adding(key), group, knownApplied: 1, priority }]
    return {
      seq: ROUND_SEQS + 1 + i,
      members: [{ ...idOf(9), parts, predecessors: [], refusal: undefined }]
    }
  })
  const anchor = groupOfPartition(0)
  const operation: Operation = { type: 'prepare-round', anchor, anchorKnownApplied: 1, chains }
  const command = encodeCommand({ ...idOf(digit), seq: 2 * ROUND_SEQS - 1, operation })
  return { kind: 'forward', group, command } as const
}

test.each([
  ['batches', inBatch],
  ['callbacks', inCallback]
])('%s on busy counters in several logs share their commits', async (_, order) => {
  await runProgram('shop', SHAPE, async (program) => {
    expect(await shop(program, 900, order)).toBeLessThan(600)
  })
})

test('callers that call again at once stay in one round', async () => {
  await runProgram('together', { ...SHAPE, nodes: 5 }, async (program) => {
    await shop(program, 32 * 30, inBatch)
    expect(roundsOf(program)).toSatisfy((rounds) => rounds >= 30 && rounds < 40)
  })
})

test('orders that share only the counter of their anchor join the rounds of the others', async () => {
  await runProgram('alone', { ...SHAPE, nodes: 5 }, async (program) => {
    const caller = async (n: number): Promise<void> => {
      const kv = program.clients[n % SHAPE.clients] as KeyMesh
      const other = n % 2 === 0 ? { increment: STOCK } : { put: keyIn(1, `${n}/`), value: n }
      for (const _ of upTo(30)) await kv.batch([{ increment: TOTAL }, other])
    }
    await Promise.all(upTo(32).map(caller))
    expect(roundsOf(program)).toBeLessThan(45)
  })
})

test('callers read what they have just committed without an extra request', async () => {
  await runProgram('again', SHAPE, async ({ clients: [kv] }) => {
    const calls = recordCalls(kv)
    const caller = async (n: number): Promise<void> => {
      const keys = [0, 1].map((partition) => keyIn(partition, `${n}/`))
      for (const i of upTo(10))
        await kv.transaction(async (tx) => {
          expect(await tx.getMany(keys)).toEqual(keys.map(() => (i > 1 ? i - 1 : undefined)))
          for (const key of keys) tx.put(key, i)
        })
    }
    await Promise.all(upTo(20).map(caller))
    expect(calls.filter(({ kind }) => kind === 'get').length).toBeLessThan(20)
  })
})

test('reads that include a committed intent are checked, even within one log', async () => {
  await runProgram('again', SHAPE, async ({ clients: [kv] }) => {
    const calls = recordCalls(kv)
    const caller = async (n: number): Promise<void> => {
      const keys = [0, 1].map((partition) => keyIn(partition, `${n}/`))
      const pairs = [0, 1].map((partition) =>
        [`${n}/`, 'absent'].map((name) => keyIn(partition, name))
      )
      for (const i of upTo(10)) {
        await kv.batch(keys.map((put) => ({ put, value: i })))
        for (const pair of pairs)
          expect(await kv.getMany(pair, { consistency: 'strong' })).toEqual([i, undefined])
      }
    }
    await Promise.all(upTo(20).map(caller))
    // A key with an undecided intent takes a get, and is checked too.
    const gets = calls.filter(({ kind }) => kind === 'get')
    const checks = calls.flatMap((call) => (call.kind === 'log-read' ? call.checks : []))
    expect(checks.filter(({ type }) => type === 'range').length).toBeGreaterThan(gets.length)
  })
})

test('rounds stop waiting for callers that do other work first', async () => {
  await runProgram('apart', { ...SHAPE, nodes: 5 }, async (program) => {
    const order: Order = (kv, i) => inBatch(kv, i).then(() => kv.put(`log/${i}`, i))
    expect(await shop(program, 32 * 30, order)).toBeLessThan(460)
  })
})

test('a round during which its node was suspended does not delay the next', async () => {
  await runProgram('suspended', { ...SHAPE, ...ONE_NODE }, async (program) => {
    const { cluster, clients, runtime } = program
    const burst = (kv: KeyMesh, size: number) =>
      Promise.all(upTo(size).map(() => kv.batch([{ increment: TOTAL }, { increment: STOCK }])))
    await burst(clients[0], 1)
    const stop = cluster.steps.subscribe('decide-round', ({ process }) => {
      stop()
      process?.timers.soon(() => process.suspend(2_000))
    })
    await burst(clients[0], 20)
    const start = runtime.now()
    for (const _ of upTo(3)) await burst(clients[1], 3)
    expect(runtime.now() - start).toBeLessThan(50)
  })
})

test('refused batches do not slow the others', async () => {
  await runProgram('chains', SHAPE, async (program) => {
    const order: Order = async (kv, i) => {
      const overdraft = [{ increment: TOTAL }, { increment: `balance/${i}`, by: -1, min: 0 }]
      if (i % 200 < 4) await errorOf(kv.batch(overdraft))
      await inBatch(kv, i)
    }
    expect(await shop(program, 900, order)).toBeLessThan(600)
  })
})

test('a watch sees every value of a counter', async () => {
  await runProgram('watched', SHAPE, async (program) => {
    const values: unknown[] = []
    let orders: Promise<number> | undefined
    for await (const event of program.clients[0].watch({ key: STOCK, initial: true })) {
      if (event.type === 'synced') orders = shop(program, 300, inBatch)
      if (event.type === 'put' && values.push(event.value) === 100) break
    }
    await orders
    expect(values).toEqual(upTo(100).map((n) => -n))
  })
})

test('a watch that loads a busy counter never goes back', async () => {
  await runProgram('loading', SHAPE, async (program) => {
    await slowestBeside(program, shop(program, 1_500, inBatch), async () => {
      const revisions: number[] = []
      for await (const event of program.clients[0].watch({ key: STOCK, initial: true })) {
        if (event.type === 'synced') break
        if (event.type === 'put') revisions.push(event.revision)
      }
      expect(revisions).toEqual([...new Set(revisions)].sort((a, b) => a - b))
    })
  })
})

test('a transaction that is sent to the wrong anchor joins no round', async () => {
  await runProgram('misplaced', SHAPE, async (program) => {
    const [other, stock] = [groupOfPartition(2), groupOfPartition(1)]
    const parts = [
      { ...adding(STOCKS[1] as string), group: other, knownApplied: 1 },
      { ...adding(STOCK), group: stock, knownApplied: 1 }
    ]
    const operation = { type: 'transact', parts } as const
    const commands = [
      orderCommand(1),
      orderCommand(2),
      encodeCommand({ ...idOf(3), operation }),
      orderCommand(4)
    ]
    const group = groupOfPartition(0)
    const calls = commands.map((command) =>
      callOfNode(program, { kind: 'forward', group, command })
    )
    const refused = { ok: false, failure: { code: 'invalid_argument' } }
    const committed = { ok: true, result: { type: 'transacted' } }
    expect(await Promise.all(calls)).toMatchObject([committed, committed, refused, committed])
    expect(await program.clients[0].getMany([TOTAL, STOCK])).toEqual([3, 3])
  })
})

test('a transaction that waits for a round is pending', async () => {
  await runProgram('pending', SHAPE, async (program) => {
    const group = groupOfPartition(0)
    await callOfNode(program, prepareStep(1, [STOCK]))
    const orders = [2, 3].map((digit) =>
      callOfNode(program, { kind: 'forward', group, command: orderCommand(digit) })
    )
    await program.runtime.sleep(100)
    expect(
      await callOfNode(program, { kind: 'outcome', of: { ...idOf(3), anchor: group } })
    ).toMatchObject({ result: { type: 'pending' } })
    await Promise.all(orders)
  })
})

test('a chain that meets an intent does not hold back the votes of its round', async () => {
  await runProgram('shared', SHAPE, async (program) => {
    await callOfNode(program, prepareStep(2, [STOCK]))
    const start = program.runtime.now()
    // With its priority, the first chain would wait if it were alone.
    const step = prepareStep(3, [STOCK, keyIn(1, 'k')], { time: 1, id: 1 })
    const outcome = await callOfNode(program, step)
    expect(outcome).toMatchObject({ result: { ballots: ['blocked', [{ results: [{}] }]] } })
    expect(program.runtime.now() - start).toBeLessThan(50)
  })
})

test('exactly the orders beyond the stock are refused, and soon', async () => {
  await runProgram('sold out', SHAPE, async ({ clients, runtime }) => {
    await clients[0].increment(STOCK, 50)
    const start = runtime.now()
    const outcomes = await Promise.allSettled(
      upTo(200).map((i) =>
        withoutReads(clients[i % 4] as KeyMesh, (tx) => {
          tx.increment(TOTAL)
          tx.increment(STOCK, -1, { min: 0 })
        })
      )
    )
    expect(runtime.now() - start).toBeLessThan(200)
    const errors = outcomes.flatMap((one) => (one.status === 'rejected' ? [one.reason] : []))
    expect(errors).toMatchObject(upTo(150).map(() => ({ code: 'out_of_bounds', value: 0 })))
    expect(await clients[0].getMany([TOTAL, STOCK])).toEqual([50, 0])
  })
})

test('an order that fails repeats no other in its client', async () => {
  await runProgram('failures', SHAPE, async (program) => {
    let runs = 0
    await shop(program, 300, async (kv, i) => {
      const buy = (min: number | undefined): Promise<void> =>
        withoutReads(kv, (tx) => {
          runs++
          tx.increment(TOTAL)
          tx.increment(STOCK, 0)
          tx.increment(stockOf(i), -1)
          tx.increment(`balance/${i}`, -1, min === undefined ? {} : { min })
        })
      if (i % 10 === 0) expect(await errorOf(buy(0))).toMatchObject({ code: 'out_of_bounds' })
      await buy(undefined)
    })
    expect(runs).toBeLessThan(345)
  })
})

test('a single write and a read of a busy counter get their turn', async () => {
  await runProgram('single', SHAPE, async (program) => {
    const kv = await program.connect('clerk')
    const both = () => Promise.all([kv.increment(STOCK, 0), kv.get(STOCK)])
    expect(await slowestBeside(program, shop(program, 900, inBatch), both)).toBeLessThan(25)
  })
})

test.each(LOG_COUNTS)('one that reads the counters stops no orders, with %i logs', async (logs) => {
  await runProgram('reader', { ...SHAPE, logs }, async (program) => {
    const report = () =>
      program.clients[0].transaction(async (tx) => {
        tx.put('report', await tx.getMany([TOTAL, STOCK]).then(JSON.stringify))
        tx.increment(STOCK, 0)
      })
    const orders = shop(program, 1_200, inCallback)
    expect(await slowestBeside(program, orders, report)).toBeLessThan(300)
    expect(await orders).toBeLessThan(1_500)
  })
})

test('the rounds of two anchors do not keep aborting each other', async () => {
  await runProgram('crossing', SHAPE, async ({ clients: [a, b], runtime }) => {
    for (const [kv, own] of [
      [a, TOTAL],
      [b, STOCK]
    ] as const)
      await Promise.all(upTo(500).map(() => kv.batch([{ increment: own, by: 0 }])))
    const start = runtime.now()
    const both = (kv: KeyMesh): Promise<void> =>
      withoutReads(kv, (tx) => {
        tx.increment(TOTAL)
        tx.increment(STOCK)
      })
    await Promise.all([a, b].flatMap((kv) => upTo(20).map(() => both(kv))))
    expect(runtime.now() - start).toBeLessThan(200)
    expect(await a.getMany([TOTAL, STOCK])).toEqual([40, 40])
  })
})

test('each order applies once while leaders change', async () => {
  await runProgram('failover', SHAPE, async (program) => {
    const { cluster, runtime } = program
    let restarted = Promise.resolve()
    await shop(program, 900, async (kv, i) => {
      if (i % 300 === 0) await restarted
      const node = i % 300 === 100 ? cluster.nodes[Math.floor(i / 300)] : undefined
      node?.kill()
      if (node !== undefined) restarted = runtime.sleep(100).then(() => node.boot())
      await inCallback(kv, i)
    })
  })
})

test('an order is whole if its coordinator steps down during DECIDE', async () => {
  await runProgram('stepping down', SHAPE, async ({ cluster, clients: [kv] }) => {
    const disarm = cluster.steps.subscribe('decide-round', ({ server, process }) => {
      disarm()
      process?.timers.soon(() => server?.nodeReplicas.logOf(groupOfPartition(0))?.stepDown())
    })
    await kv.batch([{ increment: TOTAL }, { increment: STOCK }])
    expect(await kv.getMany([TOTAL, STOCK])).toEqual([1, 1])
  })
})

test('a participant that is frozen delays only the rounds that need it', async () => {
  await runProgram(
    'down',
    { ...SHAPE, nodes: 4, replicas: 1 },
    async ({ cluster, clients: [kv], runtime }) => {
      const leaderOf = (partition: number) =>
        cluster.nodes.find(
          ({ server }) => server?.nodeReplicas.get(groupOfPartition(partition))?.isLeader
        )
      const down = [1, 2, 3].find((partition) => leaderOf(partition) !== leaderOf(0)) as number
      const up = [1, 2, 3].find((partition) => leaderOf(partition) !== leaderOf(down)) as number
      const buy = (partition: number): Promise<void> =>
        withoutReads(kv, (tx) => {
          tx.increment(TOTAL)
          tx.increment(keyIn(partition, 'stock'))
        })
      await buy(down)
      leaderOf(down)?.process?.pause(500)
      const start = runtime.now()
      const stuck = upTo(10).map(() => buy(down))
      await Promise.all(upTo(100).map(() => buy(up)))
      expect(runtime.now() - start).toBeLessThan(100)
      await Promise.all(stuck)
      expect(await kv.get(TOTAL)).toBe(111)
    }
  )
})
