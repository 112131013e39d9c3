import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'

const ONE = { seed: 1, nodes: 1, partitions: 4 }
const THREE = { seed: 1, nodes: 3, partitions: 4 }
const orders = defineTable({ schema: z.object({ id: z.number(), paid: z.number() }), key: 'id' })

const balance = async (tx: Tx, key: string): Promise<number> => (await tx.get<number>(key)) ?? 0
const errorOf = (call: Promise<unknown>) =>
  call.then(
    () => expect.fail('the call succeeded'),
    (error: Error & { code?: string }) => error
  )

test('a TypeError from half of another transaction runs the callback again', async () => {
  await simulate(ONE, async ({ clients: [kv, other] }) => {
    await kv.batch([
      { put: 'current', value: 'v1' },
      { put: 'v1', value: { size: 1 } }
    ])
    const size = kv.transaction(async (tx) => {
      const name = (await tx.get<string>('current')) as string
      const next = [
        { put: 'current', value: 'v2' },
        { put: 'v2', value: { size: 2 } }
      ]
      if (tx.attempt === 1) await other.batch([...next, { delete: 'v1' }])
      return ((await tx.get(name)) as { size: number }).size
    })
    expect(await size).toBe(2)
  })
})

test('an error whose reads cannot be validated is the cause of the failure', async () => {
  await simulate(THREE, async ({ clients: [kv, other], cluster }) => {
    const mine = new Error('sold out')
    const call = kv.transaction(
      async (tx) => {
        // Reads of one state of a log would need no validation.
        await tx.get('a')
        await other.put('b', 1)
        await tx.get('b')
        cluster.cut([kv])
        throw mine
      },
      { timeout: 3_000 }
    )
    const error = await errorOf(call)
    expect(error).toMatchObject({ outcome: 'not_applied', cause: mine })
    expect(error.message).toContain('its reads could not be validated')
  })
})

test('an error does not wait for a read in flight', async () => {
  await simulate(THREE, async ({ clients: [kv], cluster, sleep, monotonic }) => {
    cluster.cut([kv])
    const [mine, began] = [new Error('too slow'), monotonic()]
    const call = kv.transaction(async (tx) => {
      await Promise.race([tx.get('a'), sleep(100)])
      throw mine
    })
    expect(await errorOf(call)).toBe(mine)
    expect(monotonic() - began).toBeLessThan(200)
  })
})

test('the commit waits for promise reactions of any depth, and for what they read', async () => {
  await simulate(ONE, async ({ clients: [kv] }) => {
    const deep = async (depth: number): Promise<void> => {
      for (let i = 0; i < depth; i++) await Promise.resolve()
    }
    await kv.transaction(async (tx) => {
      for (const key of ['a', 'b']) {
        void deep(1_000).then(async () => {
          await tx.get('payer')
          await deep(1_000)
          tx.put(key, (await balance(tx, key)) + 10)
        })
      }
      tx.put('payer', (await balance(tx, 'payer')) - 20)
    })
    expect(await kv.getMany(['payer', 'a', 'b'])).toEqual([-20, 10, 10])
  })
})

test('the commit waits for what follows a read of a table', async () => {
  await simulate(ONE, async ({ clients: [kv] }) => {
    const db = await openTables(kv, { orders })
    await db.orders.insert({ id: 1, paid: 5 })
    await db.transaction(async (tx, keys) => {
      await keys.get('paid')
      void tx.orders.find().then(({ rows }) => keys.put('paid', rows[0]?.paid))
    })
    expect(await kv.get('paid')).toBe(5)
  })
})

test('a read that fails after the callback has returned fails the transaction', async () => {
  await simulate(ONE, async ({ clients: [kv] }) => {
    const keys = Array.from({ length: 9 }, (_, i) => `large/${i}`)
    for (const key of keys) await kv.put(key, 'x'.repeat(1_000_000))
    const call = kv.transaction(async (tx) => {
      tx.put('payer', await balance(tx, 'payer'))
      tx.getMany(keys).then(
        () => tx.put('payee', 1),
        () => {}
      )
    })
    expect((await errorOf(call)).code).toBe('too_large')
    expect(await kv.has('payer')).toBe(false)
  })
})

test('a job stays pending if a task that was not awaited rolls back', async () => {
  await simulate(ONE, async ({ clients: [kv] }) => {
    const jobs = queue<number>(kv, 'jobs')
    await jobs.add(1)
    const stop = new AbortController()
    await jobs.work({ backoff: 0, signal: stop.signal }, async (job) => {
      await job.complete((tx) => {
        tx.put('attempt', job.attempt)
        if (job.attempt === 1) void tx.get('a').then(() => tx.rollback())
      })
      if (job.attempt > 1) stop.abort()
    })
    expect(await kv.get('attempt')).toBe(2)
  })
})

test('concurrent writes of the same client are no mistake', async () => {
  await simulate(ONE, async ({ clients: [kv], sleep }) => {
    const add = () =>
      kv.transaction(async (tx) => {
        const before = await balance(tx, 'n')
        await sleep(20)
        tx.put('n', before + 1)
      })
    const increments = async (): Promise<void> => {
      for (let i = 0; i < 50; i++) await kv.increment('n')
    }
    await Promise.all([add(), add(), add(), increments()])
    expect(await kv.get('n')).toBe(53)
  })
})

const OUTAGES = {
  'a killed majority': ({ cluster }: Simulation) => {
    for (const node of cluster.nodes.slice(1)) node.kill()
  },
  'frozen nodes': ({ cluster }: Simulation) => {
    for (const node of cluster.nodes) node.pause(60_000)
  }
}

test.each(Object.entries(OUTAGES))('errors name the outage, with %s', async (_, begin) => {
  const reads = [
    (tx: Tx) => tx.get('n'),
    (tx: Tx) => tx.scan().next(),
    (tx: Tx) => Promise.resolve(void tx.get('n').catch(() => {}))
  ]
  for (const attempt of [1, 2, 4]) {
    await simulate(THREE, async (simulation) => {
      const [kv, other] = simulation.clients
      const errors = reads.map(async (read, i) => {
        let signal: AbortSignal | undefined
        const run = async (tx: Tx): Promise<void> => {
          signal = tx.signal
          if (tx.attempt >= attempt) await simulation.sleep(1_000).then(() => read(tx))
          else await tx.get(`k${i}`).then(() => other.increment(`k${i}`))
          tx.put(`k${i}`, 1)
        }
        const error = await errorOf(kv.transaction(run, { timeout: 8_000 }))
        expect(signal?.aborted).toBe(true)
        return error
      })
      await simulation.sleep(700)
      begin(simulation)
      for (const { code, message } of await Promise.all(errors)) {
        expect(code, message).toMatch(/^(timeout|unavailable)$/)
        expect(message).toMatch(/no (reply|node)/)
      }
    })
  }
})

test.each(Object.entries(OUTAGES))(
  'waiting for a busy key is no contention, with %s',
  async (_, begin) => {
    await simulate(THREE, async (simulation) => {
      const add = (kv: KeyMesh) =>
        kv.transaction(async (tx) => tx.put('n', (await balance(tx, 'n')) + 1), { timeout: 8_000 })
      const work = async (kv: KeyMesh): Promise<never> => {
        for (;;) await add(kv)
      }
      const errors = simulation.clients.flatMap((kv) =>
        Array.from({ length: 20 }, () => errorOf(work(kv)))
      )
      await simulation.sleep(300)
      begin(simulation)
      for (const { code, message } of await Promise.all(errors))
        expect(code, message).toMatch(/^(timeout|unavailable|unknown_outcome)$/)
    })
  }
)

test('a slow callback is still named', async () => {
  await simulate(ONE, async ({ clients: [kv], sleep }) => {
    const call = kv.transaction((tx) => tx.get('n').then(() => sleep(5_000)), { timeout: 3_000 })
    expect((await errorOf(call)).message).toContain('callback did not finish')
  })
})
