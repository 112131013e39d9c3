import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import type { KeyMesh, Op, Tx } from '../../../src/client/api/api.ts'
import {
  errorOf,
  keyIn,
  LOG_COUNTS,
  ONE_NODE,
  runProgram
} from '../../support/simulation/program.ts'

const [KEY, OTHER] = [keyIn(0, 'k'), keyIn(1, 'k')]
const KEEP = { keepTtl: true } as const
const KEEPING = [
  { put: KEY, value: 1, ...KEEP },
  { put: OTHER, value: 1 }
] as const

const secondsOf = (entry: { expiresIn?: number } | undefined): number =>
  Math.round((entry?.expiresIn ?? 0) / 1_000)

test.each(LOG_COUNTS)('no kind of put moves a kept expiry time: %i logs', async (logs) => {
  const options = { ...ONE_NODE, logs, history: { historyMs: 60_000 } }
  await runProgram('kinds', options, async ({ clients: [kv], runtime }) => {
    await using fence = await kv.lock(keyIn(2, 'lock'))
    const feed = kv.changes({ key: KEY })
    await feed.next()
    const writes = [
      () => kv.put(KEY, 0, { ttl: 2_000 }),
      () => kv.put(KEY, 'x'.repeat(300_000), KEEP),
      () => kv.put(KEY, 1, { ...KEEP, fence }),
      () => kv.batch(KEEPING),
      () => kv.txn({ if: [{ key: KEY, exists: false }], ops: [], else: KEEPING }),
      () => kv.transaction(async (tx) => tx.put(KEY, 1, KEEP))
    ]
    const times = new Set<unknown>()
    for (const write of writes) {
      await write()
      await runtime.sleep(100)
    }
    let count = 0
    for await (const { events } of feed) {
      for (const { expiresAt } of events) times.add(expiresAt)
      count += events.length
      if (count >= writes.length) break
    }
    expect([...times]).toEqual([expect.any(Number)])
    await runtime.sleep(1_400)
    expect(await kv.has(KEY)).toBe(false)
  })
})

test('a key without a TTL gets none', async () => {
  await runProgram('none', ONE_NODE, async ({ clients: [kv] }) => {
    await kv.put(KEY, 0)
    const { revision } = await kv.put(KEY, 1, KEEP)
    const entry = await kv.getEntry(KEY)
    expect([entry?.revision, entry?.expiresIn]).toEqual([revision, undefined])
  })
})

test.each(LOG_COUNTS)('no kind of put creates a key with keepTtl: %i logs', async (logs) => {
  await runProgram('absent', { ...ONE_NODE, logs }, async ({ clients: [kv], runtime }) => {
    await using fence = await kv.lock(keyIn(2, 'lock'))
    const writes = [
      () => kv.put(KEY, 1, KEEP),
      () => kv.put(KEY, 1, { ...KEEP, fence }),
      () => kv.put(KEY, 1, { ...KEEP, ifRevision: 0 }),
      () => kv.batch(KEEPING),
      () => kv.txn({ ops: [{ get: KEY }, ...KEEPING] }),
      () => kv.txn({ if: [{ key: KEY, exists: true }], ops: [], else: KEEPING }),
      () => kv.transaction(async (tx) => tx.put(KEY, 1, KEEP)),
      () => kv.transaction(async (tx) => tx.put(KEY, (await tx.get(KEY)) ?? 1, KEEP))
    ]
    for (const write of writes) {
      await kv.put(KEY, 0, { ttl: 1 })
      await runtime.sleep(2)
      for (const _ of ['expired', 'swept'])
        expect(await errorOf(write()), String(write)).toMatchObject({ code: 'not_found' })
      expect(await kv.getMany([KEY, OTHER])).toEqual([undefined, undefined])
    }
    const outdated = kv.put(KEY, 1, { ...KEEP, ifRevision: 1 })
    expect(await errorOf(outdated)).toMatchObject({ code: 'conflict', revision: 0 })
    const guarded = await kv.txn({ if: [{ key: KEY, exists: true }], ops: KEEPING })
    expect(guarded.committed).toBe(false)
  })
})

test('puts with keepTtl take effect in the order of their calls', async () => {
  await runProgram('order', ONE_NODE, async ({ clients: [kv] }) => {
    const outcomes = await Promise.allSettled([
      kv.put(KEY, 0, KEEP),
      kv.put(KEY, 1, { ttl: 60_000 }),
      kv.put(KEY, 2, KEEP),
      kv.delete(KEY),
      kv.put(KEY, 3, KEEP),
      kv.put(KEY, 4)
    ])
    const refused = outcomes.flatMap(({ status }, i) => (status === 'rejected' ? i : []))
    expect([refused, await kv.get(KEY)]).toEqual([[0, 4], 4])
  })
})

test('a key that expires between the prepare and the commit stays expired', async () => {
  await runProgram('prepared', { ...ONE_NODE, logs: 4 }, async (program) => {
    const [kv] = program.clients
    await kv.put(KEY, 0)
    await kv.batch(KEEPING)
    await kv.put(KEY, 0, { ttl: 300 })
    for (const { disk } of program.cluster.nodes) disk.syncDelayMs = 200
    const { committed } = await kv.txn({ if: [{ key: KEY, exists: true }], ops: KEEPING })
    expect([committed, await kv.has(KEY)]).toEqual([true, false])
  })
})

test.each(LOG_COUNTS)('a leased key keeps its lease: %i logs', async (logs) => {
  await runProgram('lease', { ...ONE_NODE, logs }, async ({ clients: [kv] }) => {
    const lease = await kv.lock(KEY)
    await kv.put(KEY, 0, { lease })
    await kv.put(KEY, 2, KEEP)
    await kv.batch(KEEPING)
    expect(await kv.get(KEY)).toBe(1)
    await lease.release()
    expect(await kv.has(KEY)).toBe(false)
  })
})

test('keepTtl is refused with ttl or lease', async () => {
  await runProgram('refusals', ONE_NODE, async ({ clients: [kv] }) => {
    await using lease = await kv.lock(KEY)
    const calls = (options: object) => [
      () => kv.put(KEY, 1, options),
      () => kv.put(KEY, 1, { ...options, fence: lease }),
      () => kv.batch([{ put: KEY, value: 1, ...options }, KEEPING[1]]),
      () => kv.transaction(async (tx) => tx.put(KEY, 1, options))
    ]
    const refusal = (code: string, text: string) =>
      expect.objectContaining({ code, message: expect.stringContaining(text) })
    for (const call of calls({ ...KEEP, ttl: 5 }))
      expect(await errorOf(call())).toEqual(refusal('invalid_argument', 'keepTtl and ttl'))
    for (const call of calls({ keepTtl: 1 }))
      expect(await errorOf(call())).toEqual(refusal('invalid_argument', 'keepTtl must be'))
    const leased = await errorOf(kv.put(KEY, 1, { ...KEEP, lease }))
    expect(leased).toEqual(refusal('invalid_argument', 'keepTtl and lease'))
    expect(await kv.getMany([KEY, OTHER])).toEqual([undefined, undefined])
    await kv.put(KEY, 1, { keepTtl: false, ttl: 5 })
  })
})

test('transactions that queue for a key all see its kept TTL', async () => {
  await runProgram('queued', ONE_NODE, async ({ clients: [kv] }) => {
    await kv.put(KEY, 0, { ttl: 60_000 })
    const add = async (tx: Tx): Promise<number> => {
      const entry = await tx.getEntry<number>(KEY)
      tx.put(KEY, (entry?.value ?? 0) + 1, KEEP)
      return secondsOf(entry)
    }
    const seen = await Promise.all(Array.from({ length: 20 }, () => kv.transaction(add)))
    expect(Math.min(...seen)).toBeGreaterThan(50)
    expect(await kv.get(KEY)).toBe(20)
  })
})

const WRITES: readonly Op<number>[] = [
  { put: KEY, value: 1 },
  { put: KEY, value: 2, ttl: 20_000 },
  { put: KEY, value: 3, ...KEEP },
  { delete: KEY },
  { increment: KEY },
  { increment: KEY, ttl: 30_000 },
  { increment: KEY, ttl: 40_000, max: 100 }
]

function buffer(tx: Tx, op: Op<number>): void {
  if ('delete' in op) tx.delete(op.delete)
  else if ('put' in op) tx.put(op.put, op.value, { ttl: op.ttl, keepTtl: op.keepTtl })
  else tx.increment(op.increment, 1, { ttl: op.ttl, ...(op.max !== undefined && { max: op.max }) })
}

/** The value and TTL that a run returns, and those that it leaves. */
async function outcomeOf(kv: KeyMesh, ttl: number | undefined, run: () => Promise<unknown>) {
  await (ttl === undefined ? kv.delete(KEY) : kv.put(KEY, 7, { ttl }))
  const [outcome] = await Promise.allSettled([run()])
  if (outcome.status === 'rejected') return outcome.reason.code
  const entries = [outcome.value, await kv.getEntry(KEY)] as { value: number; expiresIn?: number }[]
  return entries.map((entry) => [entry?.value, secondsOf(entry)])
}

test('any writes to a key read and commit in a transaction as they do one by one', async () => {
  const sequences = WRITES.flatMap((a) => WRITES.map((b) => [a, b, WRITES[2] as Op<number>]))
  sequences.push(
    ...(await fc.sample(fc.array(fc.constantFrom(...WRITES), { minLength: 1 }), { numRuns: 50 }))
  )
  await runProgram('sequences', ONE_NODE, async ({ clients: [kv] }) => {
    for (const ops of sequences) {
      const inCallback = (read: (tx: Tx) => Promise<unknown>) => () =>
        kv.transaction((tx) => {
          for (const op of ops) buffer(tx, op)
          return read(tx)
        })
      const runs = [
        async () => (await kv.txn({ ops: [...ops, { get: KEY }] })).results.at(-1),
        inCallback((tx) => tx.getEntry(KEY)),
        inCallback(async (tx) => (await tx.scan({ prefix: KEY }).next()).value)
      ]
      for (const ttl of [undefined, 10_000]) {
        const expected = await outcomeOf(kv, ttl, async () => {
          for (const op of ops) await kv.batch([op])
          return await kv.getEntry(KEY)
        })
        for (const run of runs)
          expect(await outcomeOf(kv, ttl, run), JSON.stringify(ops)).toEqual(expected)
      }
    }
  })
})
