import { describe, expect, test } from 'vitest'
import { utf8Text } from '../../../src/base/protocol/bytes.ts'
import { isRangeCheck } from '../../../src/base/protocol/commit/transaction.ts'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import { LOG_COUNTS, type Program, runProgram } from '../../support/simulation/program.ts'
import { configure } from '../changes/fixture.ts'
import { logsOn } from '../logs/fixture.ts'

// Goal: a transaction that only reads needs no commit, and is strictly serializable nevertheless.
// Method: writers act between the requests of a reader.

const LONG = { timeout: 600_000 }
/** Lets a transaction of two phases resolve its intents. */
const SETTLE_MS = 300

interface Range {
  readonly prefix: string
  readonly limit?: number
  readonly reverse?: boolean
}

const keysIn = async (tx: Pick<Tx, 'scan'>, range: Range): Promise<string[]> =>
  (await toArray(tx.scan(range))).map(({ key }) => key)

/**
 * Counts the client's commits and checks. A check is sent only when `before` has resolved, and
 * after the reply to the previous one.
 */
function observe(kv: KeyMesh, before?: (start: string) => Promise<unknown>) {
  const { context } = internalsOf(kv, '')
  const { call } = context
  const counts = { commits: 0, checks: 0 }
  let previous: Promise<unknown> = Promise.resolve()
  const observed: typeof call = (operation, options, done) => {
    const sent = operation as CallOperation
    if (sent.kind === 'transact') counts.commits++
    const checks = sent.kind === 'log-read' ? sent.checks : []
    if (checks.length > 0) counts.checks++
    if (checks.length === 0 || before === undefined) return call(operation, options, done)
    previous = previous.then(async () => {
      for (const { start } of checks.filter(isRangeCheck)) await before(utf8Text(start) ?? '')
      await new Promise((resolve) => call(operation, options, (outcome) => resolve(done(outcome))))
    })
    return () => {}
  }
  Object.assign(context, { call: observed })
  return counts
}

/** By default creates more keys than a leader remembers, on both sides of the scanned ranges. */
async function createMany({ clients: [, writer] }: Program, count = 1_000): Promise<void> {
  const keys = Array.from({ length: count }, (_, i) => `${i % 2 ? 'z' : '0'}${i}`.padEnd(100, '.'))
  await writer.batch(keys.map((put) => ({ put, value: 1 })))
  await writer.batch(keys.map((key) => ({ delete: key })))
}

async function restart({ cluster, runtime }: Program): Promise<void> {
  // The nodes flush their state meanwhile, so they do not apply the creations again.
  await runtime.sleep(5_000)
  for (const node of cluster.nodes) node.kill(false)
  for (const node of cluster.nodes) node.boot()
  while (!cluster.isHealthy) await runtime.sleep(100)
}

async function setLogs(program: Program, logs: number): Promise<void> {
  await configure(program, { logs })
  while (program.cluster.nodes.some((node) => logsOn(node).length !== logs))
    await program.runtime.sleep(50)
}

const DISTURBANCES: Record<string, (program: Program, logs: number) => Promise<void>> = {
  nothing: () => Promise.resolve(),
  'many other creations': (program) => createMany(program),
  'a restart of all nodes': restart,
  'a split or merge': (program, logs) => setLogs(program, logs === 1 ? 4 : 1)
}

describe.each(LOG_COUNTS)('with %i logs', (logs) => {
  const options = { logs, changesLogs: true, limits: { recentWriteBytesMax: 200_000 } }
  const cases = Object.keys(DISTURBANCES).flatMap((after) => [
    { after, left: 'a/', right: 'b/', throws: false },
    { after, left: '{a}', right: '{b}', throws: true }
  ])

  // One of two keys exists at all times, but each scan finds its range empty.
  test.each(cases)('a key that avoids all scans of $left is noticed after $after', async (one) => {
    await runProgram('avoids', options, async (program) => {
      const [kv, writer] = program.clients
      const { left, right } = one
      const move = async (from: string, to: string): Promise<void> => {
        await writer.batch([{ delete: `${from}key` }, { put: `${to}key`, value: 1 }], LONG)
        await program.runtime.sleep(SETTLE_MS)
      }
      await move(left, right)
      let lastMove: Promise<void> | undefined
      observe(kv, async (start) => {
        if (start === right) lastMove ??= move(right, left)
        await lastMove
      })
      const found = kv.transaction(async (tx) => {
        const first = await keysIn(tx, { prefix: left })
        if (tx.attempt === 1) await move(right, left)
        const second = await keysIn(tx, { prefix: right, reverse: true, limit: 1 })
        if (tx.attempt === 1) await move(left, right)
        if (tx.attempt === 1) await DISTURBANCES[one.after]?.(program, logs)
        if (one.throws && first.length + second.length === 0) throw new Error('the key is lost')
        return [...first, ...second]
      }, LONG)
      expect(await found).toHaveLength(1)
    })
  })

  test('scans and gets need no commit, although keys change around them', async () => {
    await runProgram('around', options, async (program) => {
      const [kv, writer] = program.clients
      const lease = await writer.lock('p/4')
      for (const key of ['p/2', 'p/6', 'p/8', '{t}1', 'single']) await writer.put(key, 1)
      await writer.put('p/3', 1, { ttl: 60_000 })
      await writer.put('p/4', 1, { lease })
      const counts = observe(kv)
      const found = await kv.transaction(async (tx) => {
        const reads = await Promise.all([
          keysIn(tx, { prefix: 'p/', limit: 3 }),
          keysIn(tx, { prefix: 'p/', limit: 1, reverse: true }),
          keysIn(tx, { prefix: '{t}' }),
          tx.getMany(['single', 'absent'])
        ])
        await createMany(program, 100)
        for (const key of ['p/5', 'p/7', 'p0']) await writer.put(key, 1)
        await writer.delete('p/6')
        return reads.flat()
      })
      expect(found).toEqual(['p/2', 'p/3', 'p/4', 'p/8', '{t}1', 1, undefined])
      expect(counts.commits).toBe(0)
    })
  })

  test('more writes than a leader remembers cost a commit, but no second run', async () => {
    await runProgram('forgotten', options, async (program) => {
      const [kv] = program.clients
      const counts = observe(kv)
      const attempt = await kv.transaction(async (tx) => {
        await keysIn(tx, { prefix: 'p/' })
        await createMany(program)
        await program.runtime.sleep(SETTLE_MS)
        await tx.get('single')
        return tx.attempt
      })
      expect([attempt, counts.commits]).toEqual([1, 1])
    })
  })

  const CHANGES: Record<string, (writer: KeyMesh, program: Program) => Promise<unknown>> = {
    'a new key': (writer) => writer.put('p/new', 1),
    'a transaction': (writer) => writer.batch(['p/ttl', 'q', 'r'].map((key) => ({ delete: key }))),
    'a change of the key of a get': (writer) => writer.put('single', 1),
    'an expiry': (_, { runtime }) => runtime.sleep(2_000),
    'the end of a lease': () => Promise.resolve()
  }
  test.each(Object.keys(CHANGES))('%s repeats the callback without a commit', async (change) => {
    await runProgram('changes', options, async (program) => {
      const [kv, writer] = program.clients
      const lease = await writer.lock('p/leased')
      await writer.put('p/leased', 1, { lease })
      await writer.put('p/ttl', 1, { ttl: 2_000 })
      const counts = observe(kv)
      const attempt = await kv.transaction(async (tx) => {
        await Promise.all([keysIn(tx, { prefix: 'p/' }), tx.get('single')])
        if (tx.attempt === 1) await CHANGES[change]?.(writer, program)
        if (tx.attempt === 1 && change === 'the end of a lease') await lease.release()
        return tx.attempt
      })
      expect([attempt, counts.commits]).toEqual([2, 0])
    })
  })

  test('a reader gets its turn while keys keep entering and leaving its range', async () => {
    await runProgram('turn', options, async ({ clients: [kv, writer], runtime }) => {
      let isDone = false
      await writer.put('p/0', 1)
      const write = async (): Promise<void> => {
        for (let i = 0; !isDone; i++)
          await writer.batch([{ delete: `p/${i}` }, { put: `p/${i + 1}`, value: 1 }])
      }
      const read = kv.transaction(async (tx) => {
        const keys = await keysIn(tx, { prefix: 'p/' })
        await runtime.sleep(100)
        return keys
      })
      const [keys] = await Promise.all([read.finally(() => (isDone = true)), write()])
      expect(keys).toHaveLength(1)
    })
  })
})

test('a creation between two pages of the first scan is noticed', async () => {
  await runProgram('pages', {}, async ({ clients: [kv, writer] }) => {
    const value = 'x'.repeat(100_000)
    for (let i = 10; i < 30; i++) await writer.put(`{t}${i}`, value)
    const attempt = await kv.transaction(async (tx) => {
      for await (const { key } of tx.scan({ prefix: '{t}' })) {
        if (key !== '{t}10' || tx.attempt > 1) continue
        await writer.put('{t}0', 1)
        await writer.delete('{t}0')
      }
      return tx.attempt
    })
    expect(attempt).toBe(2)
  })
})

test('reads of one state of a log need no check', async () => {
  await runProgram('unchanged', { logs: 1 }, async ({ clients: [kv] }) => {
    await kv.batch(['p/1', 'q'].map((put) => ({ put, value: 1 })))
    const counts = observe(kv)
    await kv.transaction(async (tx) => [await keysIn(tx, { prefix: 'p/' }), await tx.get('q')])
    expect(counts).toEqual({ commits: 0, checks: 0 })
  })
})

test.each(LOG_COUNTS)('with %i logs, an absent key must have stayed absent', async (logs) => {
  await runProgram('absent', { logs }, async ({ clients: [kv, writer], runtime }) => {
    const move = async (from: string, to: string): Promise<void> => {
      await writer.batch([{ delete: from }, { put: to, value: 1 }])
      await runtime.sleep(SETTLE_MS)
    }
    await move('a', 'b')
    const found = await kv.transaction(async (tx) => {
      const first = await tx.get('a')
      if (tx.attempt === 1) await move('b', 'a')
      const second = await tx.get('b')
      if (tx.attempt === 1) await move('a', 'b')
      return [first, second]
    })
    expect(found).toEqual([undefined, 1])
  })
})

test('a transaction that only reads has the limits of a commit', async () => {
  await runProgram('limits', {}, async ({ clients: [kv] }) => {
    const keys = Array.from({ length: 1_025 }, (_, i) => `k${i}`)
    const read = kv.transaction((tx) =>
      Promise.all([keysIn(tx, { prefix: 'p/' }), tx.getMany(keys)])
    )
    await expect(read).rejects.toMatchObject({ code: 'too_large' })
  })
})

test.each([1, 3])('with %i logs and faults, readers find each moving key once', async (logs) => {
  const PLACES = ['a/', '{b}', 'c/']
  for (let seed = 1; seed <= scaled(1, 20); seed++) {
    const options = { seed, logs, clients: 4, faults: 'all', ...LONG } as const
    await simulate(options, async ({ clients: [writer, ...readers], random, sleep }) => {
      await writer.put('a/key', 1)
      let reading = readers.length
      const move = (): Promise<unknown> => {
        const put = `${PLACES[Math.floor(random() * PLACES.length)]}key`
        const others = PLACES.map((place) => `${place}key`).filter((key) => key !== put)
        return writer.batch([{ put, value: 1 }, ...others.map((key) => ({ delete: key }))])
      }
      const write = async (): Promise<void> => {
        while (reading > 0) await Promise.all([move(), sleep(50 * random())])
      }
      const find = async (tx: Tx): Promise<number> => {
        const { length } = await keysIn(tx, { prefix: 'a/' })
        await sleep(20 * random())
        const tagged = await keysIn(tx, { prefix: '{b}', reverse: true })
        return length + tagged.length + ((await tx.get<number>('c/key')) ?? 0)
      }
      const read = async (kv: KeyMesh): Promise<void> => {
        for (let i = 0; i < 60; i++) expect(await kv.transaction(find), `seed ${seed}`).toBe(1)
        reading--
      }
      await Promise.all([write(), ...readers.map(read)])
    })
  }
})
