import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { DIGEST_BYTES } from '../../../src/base/protocol/commands/idempotency.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type {
  TransactionOutcome,
  TransactionStep
} from '../../../src/client/operations/transactions/transaction-steps.ts'
import { toArray } from '../../support/files/workload.ts'
import {
  errorOf,
  keyIn,
  PARTITIONS,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'
import { undoWindow, windowOf } from '../backup/undo-fixture.ts'
import { configure, Ledger, repeat } from '../changes/fixture.ts'
import { FULL_HISTORY } from '../faults/history.ts'

// Rounds where they meet frozen nodes, idempotency keys, pessimistic locks and the history.

const SHAPE = { logs: PARTITIONS, clients: 8, checksInvariants: false }
/** Each partition is alone on its node. */
const APART = { nodes: PARTITIONS, replicas: 1, placement: 'partitions' } as const
const TOTAL = keyIn(0, 'a-total')
const STOCK = keyIn(1, 'stock')
/** `freeze` stops its node. */
const FAR = keyIn(2, 'far')

const times = <T>(length: number, make: (i: number) => T): T[] =>
  Array.from({ length }, (_, i) => make(i))
const adding = (key: string): TransactionStep => ({ type: 'increment', key: utf8(key), by: 1 })

const add = (kv: KeyMesh, keys: readonly string[], timeout = 5_000): Promise<void> =>
  kv.transaction(
    (tx) => {
      for (const key of keys) tx.increment(key)
      return Promise.resolve()
    },
    { timeout }
  )

const idempotencyOf = ({ runtime }: KeyMesh, name: string) => ({
  key: utf8(name),
  digest: new Uint8Array(DIGEST_BYTES),
  notAfter: runtime.now() + 30_000
})

function once(kv: KeyMesh, name: string, steps: readonly TransactionStep[]) {
  const { context } = internalsOf(kv, 'once()')
  const request = { if: [], steps, otherwise: [], idempotency: idempotencyOf(kv, name) }
  return new Promise<TransactionOutcome>((resolve) =>
    runTransaction(context, request, { timeoutMs: 5_000 }, resolve)
  )
}

async function msOf({ runtime }: Program, call: Promise<unknown>): Promise<number> {
  const start = runtime.now()
  await call
  return runtime.now() - start
}

async function freeze({ cluster, clients, runtime }: Program): Promise<void> {
  await add(clients[0], [TOTAL, STOCK, FAR])
  await runtime.sleep(200)
  const node = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(groupOfPartition(2)))
  node?.process?.pause(30_000)
}

/** For 1 s, 160 callers increment any two of four counters. Returns the times of the commits. */
async function crossCounters({ clients, runtime }: Program): Promise<readonly number[]> {
  const below = (n: number): number => Math.floor(runtime.random() * n)
  const end = runtime.now() + 1_000
  const commits: number[] = []
  const caller = async (n: number): Promise<void> => {
    while (runtime.now() < end) {
      const first = below(4)
      const keys = [first, (first + 1 + below(3)) % 4].map((partition) => keyIn(partition, 'c'))
      await add(clients[n % clients.length] as KeyMesh, keys)
      commits.push(runtime.now())
    }
  }
  await Promise.all(times(160, caller))
  return commits
}

test('large results under idempotency keys do not overfill a round', async () => {
  await runProgram('results', SHAPE, async ({ cluster, clients: [kv] }) => {
    const replicas = cluster.nodes.map(({ server }) =>
      server?.nodeReplicas.get(groupOfPartition(0))
    )
    const parts = [TOTAL, STOCK].map((key, partition) => {
      const writes = [{ type: 'increment', key: utf8(key), by: 1 } as const]
      return { group: groupOfPartition(partition), knownApplied: 1, checks: [], writes }
    })
    // Admission control lets so many bytes in at once only after a while under load.
    const send = (i: number) => {
      const responseData = new Uint8Array(1_000_000)
      const idempotent = { idempotency: idempotencyOf(kv, `request ${i}`), responseData }
      const operation = { type: 'transact', parts, idempotent } as const
      const id = { session: '1'.repeat(32), seq: i + 1, ackedUpTo: 0, knownApplied: 1 }
      return new Promise((respond) =>
        replicas
          .find((replica) => replica?.isLeader)
          ?.propose(encodeCommand({ ...id, operation }), { respond, isExpired: () => false })
      )
    }
    await Promise.all(times(15, send))
    expect(await kv.get(STOCK)).toBe(15)
  })
})

test('a stored result is returned while a participant is frozen', async () => {
  await runProgram('stored', APART, async (program) => {
    const send = () => once(program.clients[0], keyIn(0, 'request'), [TOTAL, FAR].map(adding))
    await send()
    await freeze(program)
    const retry = send()
    expect(await msOf(program, retry)).toBeLessThan(100)
    expect(await retry).toMatchObject({ committed: true, results: [{ value: 1 }, { value: 1 }] })
  })
})

test('a frozen participant delays no earlier transaction of the same client', async () => {
  await runProgram('earlier', APART, async (program) => {
    await freeze(program)
    const buy = (put: string) => program.clients[0].batch([{ increment: TOTAL }, { put, value: 1 }])
    const [first, second] = [buy(STOCK), errorOf(buy(FAR))]
    expect(await msOf(program, first)).toBeLessThan(500)
    await second
  })
})

test('a transaction does not wait for the timeout of a stuck one with the same key', async () => {
  await runProgram('behind', APART, async (program) => {
    const [a, b] = program.clients
    await freeze(program)
    const stuck = errorOf(add(a, [TOTAL, STOCK, FAR]))
    await program.runtime.sleep(20)
    expect(await msOf(program, add(b, [TOTAL, STOCK]))).toBeLessThan(3_000)
    await stuck
  })
})

test('a transaction that meets a stuck one learns that it has changed nothing', async () => {
  await runProgram('held', APART, async (program) => {
    const [a, b] = program.clients
    const keys = times(8, (i) => keyIn(3, `x${i}-`))
    await freeze(program)
    const stuck = errorOf(add(a, [TOTAL, FAR, ...keys]))
    await program.runtime.sleep(20)
    const errors = keys.map((key, i) => errorOf(add(b, [keyIn(1, `a${i}-`), key], 1_000)))
    expect(await Promise.all(errors)).toMatchObject(keys.map(() => ({ code: 'contention' })))
    await stuck
  })
})

test('wide transactions leave room for the sessions of clients', async () => {
  const shape = { ...SHAPE, clients: 2, partitions: 8, logs: 8, stateLimits: { sessionsMax: 120 } }
  await runProgram('sessions', shape, async ({ clients: [kv], runtime, connect }) => {
    const put = () => ({ put: `${runtime.random()}`, value: 1 })
    await Promise.allSettled(times(600, () => kv.batch(times(6, put))))
    const newcomer = await connect('newcomer')
    await Promise.all(times(32, (i) => newcomer.put(`key ${i}`, 1)))
  })
})

test('pessimistic locks and repeated members do not wait for each other', async () => {
  await runProgram('locks', SHAPE, async (program) => {
    const commits = await crossCounters(program)
    const gaps = commits.map((time, i) => time - (commits[i - 1] ?? time))
    expect(Math.max(...gaps)).toBeLessThan(200)
  })
})

test('transactions on any two of four counters share their commits', async () => {
  await runProgram('crossing', SHAPE, async (program) => {
    expect((await crossCounters(program)).length).toBeGreaterThan(1_500)
  })
})

test('a writer gets its turn soon beside transactions that scan its range', async () => {
  await runProgram('scans', SHAPE, async (program) => {
    const [reader, writer] = program.clients
    const report = (i: number) => () =>
      reader.transaction(async (tx) => {
        tx.put(`report ${i}`, (await toArray(tx.scan({ prefix: 'r/' }))).length)
      })
    const stops = times(3, (i) => repeat(report(i)))
    const puts = [1, 2].map((partition) => ({ put: keyIn(partition, 'r/'), value: 1 }))
    for (let i = 0; i < 3; i++) {
      await program.runtime.sleep(50)
      expect(await msOf(program, writer.batch(puts))).toBeLessThan(200)
    }
    await Promise.all(stops.map((stop) => stop()))
  })
})

test('undo tells the members of a chain apart, and its single writes too', async () => {
  await runProgram('undo', { history: FULL_HISTORY }, async ({ clients: [kv] }) => {
    const both = () => [kv.batch([{ increment: TOTAL }, { increment: STOCK }]), kv.increment(TOTAL)]
    const window = await windowOf(kv, () => Promise.all(times(3, both).flat()))
    expect(await undoWindow(kv, window)).toEqual([
      ...times(3, () => `${TOTAL},${STOCK}: reverted`),
      ...times(3, () => `${TOTAL}: reverted`)
    ])
    expect(await kv.count()).toBe(0)
  })
})

test('batches and single writes run in order while logs split and merge', async () => {
  await runProgram('pipeline', { logs: 2, history: FULL_HISTORY }, async (program) => {
    const { clients, runtime } = program
    const [kv] = clients
    const below = (n: number): number => Math.floor(runtime.random() * n)
    const model = new Map<string, number>()
    const ledger = new Ledger()
    const feed = kv.changes()
    await ledger.follow(feed, () => true)
    const followed = ledger.follow(feed, () => ledger.values.has('end'))
    const changed = configure(program, { logs: 4 }).then(() => configure(program, { logs: 1 }))
    const expected: unknown[] = []
    const outcomes: Promise<unknown>[] = []
    for (let i = 0; i < 250; i++) {
      const others = times(4, (partition) => keyIn(partition, 'k')).filter(() => below(3) === 0)
      const keys = [TOTAL, ...others].slice(below(3) === 0 ? -1 : 0)
      const by = below(4) === 0 ? -3 : 1
      const sums = keys.map((key) => (model.get(key) ?? 0) + by)
      const fails = sums.some((sum) => sum < 0)
      for (const [j, key] of fails ? [] : keys.entries()) model.set(key, sums[j] as number)
      expected.push(fails ? { code: 'out_of_bounds' } : sums.map((value) => ({ value })))
      // Without a common key that they write in another way, the batches would have no order.
      const ops = [{ delete: 'turn' }, ...keys.map((increment) => ({ increment, by, min: 0 }))]
      const call =
        keys.length === 1
          ? Promise.all(keys.map((key) => kv.increment(key, by, { min: 0 })))
          : kv.batch(ops).then((results) => results.slice(1))
      outcomes.push(call.catch((error: unknown) => error))
      if (below(8) === 0) await runtime.sleep(below(200))
    }
    expect(await Promise.all(outcomes)).toMatchObject(expected)
    await Promise.all([changed, kv.put('end', 1), followed])
    expect(ledger.values).toEqual(model.set('end', 1))
  })
})
