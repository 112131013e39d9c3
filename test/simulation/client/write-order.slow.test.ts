import { AsyncLocalStorage } from 'node:async_hooks'
import { queryObjects } from 'node:v8'
import { expect, test } from 'vitest'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { BATCH_WRITES_MAX } from '../../../src/base/protocol/limits.ts'
import type { KeyMesh, Lock } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  type Program,
  runProgram
} from '../../support/simulation/program.ts'

const ONE_LOG = { ...ONE_NODE, logs: 1 }
const LARGE = 'x'.repeat(300_000)
const upTo = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1)
const SHAPES = LOG_COUNTS.map((logs) => ({ logs }))

function expectRising(results: readonly { readonly revision?: number }[]): void {
  const revisions = results.map(({ revision }) => revision as number)
  expect(revisions).toEqual([...new Set(revisions)].sort((a, b) => a - b))
}

/** Lets the client learn the leaders, and makes a round trip to them take `ms`. */
async function moveAway({ cluster, clients: [kv] }: Program, ms: number): Promise<void> {
  await kv.batch([0, 1, 2, 3].map((partition) => ({ delete: keyIn(partition, 'warm') })))
  const nodes = cluster.nodes.map(({ name }) => name)
  cluster.network.shape([cluster.clients[0]?.name as string], nodes, {
    delayMs: ms / 2,
    bytesPerMs: 1e6,
    bufferBytes: 1e8
  })
}

test.each(SHAPES)('all kinds of writes keep their order: %o', async (shape) => {
  await runProgram('mix', { ...ONE_NODE, ...shape }, async ({ clients: [kv] }) => {
    const key = keyIn(2, 'shop/')
    const fence = await kv.lock(keyIn(1, 'lock'), { ttl: 60_000 })
    const lease = await kv.lock(key, { ttl: 60_000 })
    const [shop, name] = [kv.namespace('shop/'), key.slice('shop/'.length)]
    const other = keyIn(0, 'other')
    const results = await Promise.all([
      kv.put(key, LARGE),
      shop.delete(name),
      kv.increment(key, 1, { fence }),
      kv
        .batch([{ put: other, value: LARGE }, { increment: new TextEncoder().encode(key) }])
        .then(([, counted]) => counted),
      shop.touch(name, 60_000),
      kv.put(key, 10, { lease }),
      kv
        .txn({ if: [{ key, value: 10 }], ops: [{ get: other }, { put: key, value: 20 }] })
        .then((outcome) => (outcome.committed ? outcome.results[1] : {})),
      kv.increment(key)
    ])
    expectRising(results)
    expect(results).toMatchObject([
      {},
      { existed: true },
      { value: 1 },
      { value: 2 },
      {},
      {},
      {},
      {}
    ])
    expect(await kv.get(key)).toBe(21)
  })
})

test('small writes do not overtake large ones that wait at the leader', async () => {
  await runProgram('drafts', ONE_LOG, async ({ clients: [kv] }) => {
    const keys = upTo(20).map((i) => `draft/${i}`)
    const discard = (key: string, i: number): Promise<unknown> =>
      i % 2 === 0 ? kv.delete(key) : kv.batch([{ delete: key }, { delete: `${key}/notes` }])
    await Promise.all(keys.flatMap((key, i) => [kv.put(key, LARGE), discard(key, i)]))
    expect(await kv.count({ prefix: 'draft/' })).toBe(0)
  })
})

test('a key that only an unused branch writes keeps its order', async () => {
  await runProgram('branches', ONE_LOG, async ({ clients: [kv] }) => {
    const carts = upTo(20).map((i) => `cart:${i}`)
    for (const cart of carts) {
      const coupon = `${cart}/coupon`
      await Promise.all([
        errorOf(
          kv.batch([
            { put: cart, value: 'tea' },
            { increment: 'tea', by: -1, min: 0 }
          ])
        ),
        kv.delete(cart),
        kv.txn({
          if: [{ key: coupon, exists: false }],
          ops: [{ put: coupon, value: 'used' }, { increment: 'changes' }],
          else: [{ put: cart, value: 'no coupon' }]
        }),
        kv.batch([{ put: cart, value: 'coffee' }, { increment: 'changes' }])
      ])
    }
    expect(await kv.getMany(carts)).toEqual(carts.map(() => 'coffee'))
  })
})

const TOGETHER: Record<string, (kv: KeyMesh, i: number) => Promise<unknown>> = {
  puts: (kv, i) => kv.put('key', i),
  increments: (kv) => kv.increment('key'),
  'batches with an increment': (kv, i) => kv.batch([orderOf(i), { increment: 'key' }])
}

test.each(Object.entries(TOGETHER))('64 callers of %s share each round trip', async (_, write) => {
  await runProgram('together', ONE_LOG, async (program) => {
    const { clients, runtime } = program
    await write(clients[0], 0)
    await moveAway(program, 200)
    const start = runtime.now()
    const caller = async (i: number): Promise<void> => {
      for (const _ of upTo(4)) await write(clients[0], i)
    }
    await Promise.all(upTo(64).map(caller))
    expect(runtime.now() - start).toBeLessThan(5 * 200)
  })
})

test('3,000 increments of a key need one round trip for each command', async () => {
  await runProgram('runs', ONE_LOG, async (program) => {
    const { clients, runtime } = program
    await moveAway(program, 300)
    const start = runtime.now()
    const results = await Promise.all(upTo(3_000).map(() => clients[0].increment('key')))
    expect(results.map(({ value }) => value)).toEqual(upTo(3_000))
    expect(runtime.now() - start).toBeLessThan((3_000 / BATCH_WRITES_MAX + 2) * 310)
  })
})

test('a write that fails does not stop the later ones', async () => {
  await runProgram('failures', ONE_LOG, async ({ clients: [kv] }) => {
    const take = () => kv.batch([{ increment: 'stock', by: -2, min: 0 }, { increment: 'sold' }])
    const calls = [kv.put('stock', 3), take(), take(), kv.put('stock', 0, { ifRevision: 0 })]
    const codes = Promise.all(calls.map(errorOf))
    expect(await kv.increment('stock', 10)).toMatchObject({ value: 11 })
    const failures = (await codes).filter((error) => error instanceof Error)
    expect(failures).toMatchObject([{ code: 'out_of_bounds' }, { code: 'conflict' }])
  })
})

test('the writes of a key keep their order across a failover', async () => {
  await runProgram('failover', { logs: 1 }, async (program) => {
    const { cluster, clients, runtime } = program
    await moveAway(program, 100)
    const calls: Promise<{ value: number }>[] = []
    for (const node of cluster.nodes) {
      for (let i = 0; i < 200; i++) {
        calls.push(clients[0].increment('key', 1))
        if (i === 50) node.kill()
        await runtime.sleep(10)
      }
      node.boot()
      await runtime.sleep(3_000)
    }
    expect((await Promise.all(calls)).map(({ value }) => value)).toEqual(upTo(600))
  })
})

test('a write that waits obeys its own timeout and signal, and delays no other key', async () => {
  await runProgram('waiting', ONE_LOG, async (program) => {
    const [kv] = program.clients
    await moveAway(program, 1_000)
    const aborter = new AbortController()
    // The later writes wait while it reads.
    const first = kv.txn({ ops: [{ get: 'key' }, { put: 'key', value: 1 }] })
    const late = errorOf(kv.put('key', 2, { timeout: 300 }))
    const aborted = errorOf(kv.put('key', 3, { signal: aborter.signal }))
    const last = kv.increment('key')
    aborter.abort('enough')
    const start = program.runtime.now()
    expect(await aborted).toBe('enough')
    const other = kv.put('other', 1)
    expect(await late).toMatchObject({ outcome: 'not_applied', retryable: true })
    expect(program.runtime.now() - start).toBeLessThan(400)
    await other
    expect(program.runtime.now() - start).toBeLessThan(1_500)
    await first
    expect(await last).toMatchObject({ value: 2 })
  })
})

const AUDITS = [
  { name: 'put', write: (kv: KeyMesh) => kv.put('audit', 1) },
  { name: 'batch', write: (kv: KeyMesh) => kv.batch([{ put: 'audit', value: 1 }]) }
].flatMap((audit) => ['Node.js', 'a browser'].map((place) => ({ ...audit, place })))

test.each(AUDITS)('a $name in a callback and a batch do not deadlock in $place', async (audit) => {
  await runProgram('audit', ONE_LOG, async ({ clients: [kv], runtime }) => {
    const { write, place } = audit
    const isBrowser = place === 'a browser'
    const { context } = internalsOf(kv, 'the test')
    if (isBrowser) Object.assign(context, { untrackedCallbacks: new Set() })
    const outside: <R>(run: () => R) => R = isBrowser
      ? AsyncLocalStorage.snapshot()
      : kv.outsideTransaction.bind(kv)
    const start = runtime.now()
    const calls: Promise<unknown>[] = []
    for (let i = 0; i < 20; i++) {
      const transaction = kv.transaction(async (tx) => {
        const count = (await tx.get<number>('count')) ?? 0
        await runtime.sleep(5)
        await outside((): Promise<unknown> => write(kv))
        tx.put('count', count + 1)
      })
      calls.push(transaction, kv.batch([{ increment: 'count' }, { put: 'audit', value: 0 }]))
      await runtime.sleep(3)
    }
    await Promise.all(calls)
    expect(runtime.now() - start).toBeLessThan(1_500)
    expect(await kv.get('count')).toBe(40)
  })
})

test('the writes of one callback keep their order', async () => {
  await runProgram('callback', ONE_LOG, async ({ clients: [kv] }) => {
    const keys = upTo(20).map((i) => `draft/${i}`)
    const write = (key: string) => [
      kv.outsideTransaction(() => kv.put(key, LARGE)),
      kv.outsideTransaction(() => kv.batch([{ delete: key }]))
    ]
    await kv.transaction(() => Promise.all(keys.flatMap(write)))
    expect(await kv.count({ prefix: 'draft/' })).toBe(0)
  })
})

test('close waits for the writes that wait', async () => {
  await runProgram('close', ONE_LOG, async ({ clients: [kv, other] }) => {
    const puts = Promise.all(upTo(5).map((i) => kv.put('key', i)))
    await Promise.all([kv.close(), puts])
    expect(await other.get('key')).toBe(5)
  })
})

test('a burst on one key is refused in part, and leaves no outcome unknown', async () => {
  await runProgram('burst', ONE_LOG, async (program) => {
    const [kv] = program.clients
    await moveAway(program, 200)
    const calls = upTo(4_000).map(() => errorOf(kv.increment('key', 1, { timeout: 1_000 })))
    const errors = (await Promise.all(calls)).filter((error) => error instanceof Error)
    expect(new Set(errors.map((error) => Object(error).code))).toEqual(new Set(['overloaded']))
    expect(await kv.get('key')).toBe(4_000 - errors.length)
  })
})

const SELL = [{ increment: 'stock', by: -1, min: 0 }] as const

test.each(SHAPES)('refused batches of a key share round trips: %o', async (shape) => {
  await runProgram('sold out', { ...ONE_NODE, ...shape }, async (program) => {
    const { clients, runtime } = program
    const [kv] = clients
    await kv.put('stock', 3)
    await moveAway(program, 20)
    const began = runtime.monotonic()
    const sales = upTo(500).map((i) => kv.batch([...SELL, { put: `order/${i}`, value: i }]))
    const codes = await Promise.all(sales.map((sale) => sale.then(() => 'ok').catch((e) => e.code)))
    expect(codes.sort()).toEqual(upTo(500).map((i) => (i <= 3 ? 'ok' : 'out_of_bounds')))
    expect(runtime.monotonic() - began).toBeLessThan(1_000)
  })
})

test.each(SHAPES)('each condition sees the writes of all earlier calls: %o', async (shape) => {
  await runProgram('flips', { ...ONE_NODE, ...shape }, async ({ clients: [kv] }) => {
    const steps = upTo(60).map((i) => i % 7 < 4)
    const flips = steps.map((exists) =>
      kv.txn({
        if: [{ key: 'f', exists }],
        ops: [exists ? { delete: 'f' } : { put: 'f', value: 1 }]
      })
    )
    const committed = (await Promise.all(flips)).map((result) => result.committed)
    expect(committed).toEqual(steps.map((exists, i) => exists !== (steps[i - 1] ?? true)))
  })
})

const THREE_LOGS = { logs: 3 }
const [TOTAL, OTHER_TOTAL] = [keyIn(3, 'total'), keyIn(1, 'total')]
const orderOf = (i: number) => ({ put: `order/${i}`, value: i })
const first = <T>([result]: readonly [T, ...unknown[]]): T => result
const order = (kv: KeyMesh, i: number) => kv.batch([{ increment: TOTAL }, orderOf(i)]).then(first)

type Call = (kv: KeyMesh, i: number, fence: Lock) => Promise<{ readonly revision?: number }>

const SHARING: Record<string, Call> = {
  'one counter': order,
  'two counters': (kv, i) =>
    kv.batch([{ increment: TOTAL }, { increment: OTHER_TOTAL }, orderOf(i)]).then(first),
  'a counter, and read other keys': async (kv, i) => {
    const outcome = await kv.txn({ ops: [{ increment: TOTAL }, { get: `price/${i}` }, orderOf(i)] })
    return outcome.committed ? outcome.results[0] : {}
  }
}

test.each(Object.entries(SHARING))('2,000 transactions share %s', async (_, write) => {
  await runProgram('across logs', THREE_LOGS, async ({ clients: [kv], runtime }) => {
    const fence = await kv.lock(keyIn(1, 'lock'), { ttl: 60_000 })
    const start = runtime.now()
    await Promise.all(upTo(2_000).map((i) => write(kv, i, fence)))
    expect(runtime.now() - start).toBeLessThan(150)
    expect(await kv.get(TOTAL)).toBe(2_000)
  })
})

const EXCLUSIVE: Record<string, Call> = {
  'batches that put one key': (kv, i) =>
    kv.batch([{ put: TOTAL, value: i }, orderOf(i)]).then(first),
  'fenced puts': (kv, i, fence) => kv.put(TOTAL, i, { fence }),
  'batches between single writes': (kv, i) => (i % 2 === 0 ? kv.increment(TOTAL) : order(kv, i))
}

test.each(Object.entries(EXCLUSIVE))('500 %s outlast the default timeout', async (_, write) => {
  await runProgram('across logs', THREE_LOGS, async ({ connect }) => {
    const kv = await connect('hasty', 300)
    const fence = await kv.lock(keyIn(1, 'lock'), { ttl: 60_000 })
    expectRising(await Promise.all(upTo(500).map((i) => write(kv, i, fence))))
    expect(await kv.get(TOTAL)).toBe(500)
  })
})

test('transactions across logs keep their order while leaders change', async () => {
  await runProgram('coordinators', THREE_LOGS, async ({ cluster, clients: [kv], runtime }) => {
    const calls: Promise<{ revision: number }>[] = []
    for (const node of cluster.nodes) {
      for (const i of upTo(50))
        calls.push(kv.batch([{ put: TOTAL, value: i }, orderOf(i)]).then(first))
      await runtime.sleep(20)
      node.kill()
      await Promise.all(calls)
      node.boot()
      await runtime.sleep(3_000)
    }
    expectRising(await Promise.all(calls))
  })
})

test('the default timeout counts from the last progress on the key', async () => {
  await runProgram('turns', THREE_LOGS, async ({ connect, runtime }) => {
    const kv = await connect('hasty', 300)
    const start = runtime.now()
    // They take turns, because each reads a key that the one before has written.
    const both = [{ increment: TOTAL }, { get: OTHER_TOTAL }, { increment: OTHER_TOTAL }] as const
    const calls = upTo(200).map(async (i) => {
      const outcome = await kv.txn({ ops: [...both, orderOf(i)] })
      return outcome.committed ? outcome.results[0] : { value: 0 }
    })
    const behindLast = kv.put('order/200', 'last')
    const limited = errorOf(kv.increment(TOTAL, 1, { timeout: 300 }))
    expect((await Promise.all(calls)).map(({ value }) => value)).toEqual(upTo(200))
    expect(runtime.now() - start).toBeGreaterThan(600)
    expect(await behindLast.then(() => kv.get('order/200'))).toBe('last')
    expect(await limited).toMatchObject({ code: 'overloaded' })
  })
})

test('progress on other keys does not prolong the writes of an unavailable key', async () => {
  const options = { logs: 3, replicas: 1 }
  await runProgram('stuck', options, async ({ cluster, clients: [kv], runtime }) => {
    const group = groupOfPartition(3)
    cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader)?.kill()
    const start = runtime.now()
    let errors: unknown[] | undefined
    const write = (value: number): Promise<unknown> =>
      value % 2 === 0 ? kv.put(TOTAL, value) : kv.batch([{ put: TOTAL, value }])
    void Promise.all(upTo(10).map((i) => errorOf(write(i)))).then((all) => {
      errors = all
    })
    let succeeded = 0
    while (errors === undefined) {
      for (const i of [0, 1, 2]) kv.put(keyIn(i, 'other'), 1).then(() => succeeded++, String)
      await runtime.sleep(100)
    }
    const code = expect.stringMatching(/unavailable|unknown_outcome/)
    expect(errors).toMatchObject(upTo(10).map(() => ({ code })))
    expect(succeeded).toBeGreaterThan(10)
    expect(runtime.now() - start).toBeLessThan(6_000)
  })
})

const BOTH_TOTALS = [{ increment: TOTAL }, { increment: OTHER_TOTAL }] as const

test('writes that wait are not sent when they are aborted with the one before', async () => {
  await runProgram('abort all', THREE_LOGS, async (program) => {
    const [kv] = program.clients
    await moveAway(program, 20)
    // They take turns, because each reads a key that the one before has written.
    const ops = [{ get: TOTAL }, ...BOTH_TOTALS]
    const aborters = upTo(100).map(() => new AbortController())
    const calls = aborters.map(({ signal }) => errorOf(kv.txn({ ops }, { signal })))
    const last = kv.put(TOTAL, 'last')
    for (const aborter of aborters) aborter.abort('enough')
    expect(await Promise.all(calls)).toEqual(upTo(100).map(() => 'enough'))
    await last
    expect(await kv.getMany([TOTAL, OTHER_TOTAL])).toEqual(['last', undefined])
  })
})

test('a steady stream of writes to one key does not retain those that have ended', async () => {
  await runProgram('stream', ONE_LOG, async (program) => {
    const [kv] = program.clients
    await moveAway(program, 20)
    const before = queryObjects(AbortSignal, { format: 'count' })
    let last: Promise<unknown> | undefined
    for (let i = 0; i < 500; i++) {
      last = kv.put('key', i, { signal: new AbortController().signal })
      await program.runtime.sleep(2)
    }
    expect(queryObjects(AbortSignal, { format: 'count' }) - before).toBeLessThan(50)
    await last
  })
})
