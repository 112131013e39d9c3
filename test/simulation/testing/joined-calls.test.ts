import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh, Tx } from '../../../src/client/api/api.ts'
import { hold, text } from '../../../src/client/index.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { bindTables, defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'

const schema = z.object({ id: z.number(), paid: z.number() })
const orders = defineTable({
  schema,
  key: 'id',
  indexes: { byPaid: { on: 'paid' } }
})

async function run(program: (kv: KeyMesh, simulation: Simulation) => Promise<void>): Promise<void> {
  await simulate({ seed: 1, nodes: 1, partitions: 4 }, (it) => program(it.clients[0], it))
}
const balance = async (tx: Pick<Tx, 'get'>, key: string) => (await tx.get<number>(key)) ?? 0
const times = <T>(length: number, call: (i: number) => Promise<T>) =>
  Promise.all(Array.from({ length }, (_, i) => call(i)))
const charge = (kv: KeyMesh, price: number) =>
  kv.transaction(async (tx) => tx.put('wallet', (await balance(tx, 'wallet')) - price))
const codeOf = (call: Promise<unknown>) =>
  call.then(
    () => 'ok',
    (error) => error.code ?? error.message
  )

const READS: Readonly<Record<string, (view: KeyMesh) => Promise<number | undefined>>> = {
  get: (view) => view.get<number>('n'),
  limited: (view) =>
    view.get<number>('n', { timeout: 9_000, signal: new AbortController().signal }),
  getEntry: async (view) => (await view.getEntry<number>('n'))?.value,
  getMany: async (view) => (await view.getMany<number>(['x', 'n']))[1],
  scan: async (view) => (await view.scan<number>({ prefix: 'n' }).next()).value?.value,
  txn: async (view) => (await view.txn({ ops: [{ get: 'n' }] })).results[0]?.value as number,
  codec: async (view) => Number(await view.namespace('', { codec: text }).get('n'))
}

test.each(Object.entries(READS))('a read through a view joins: %s', (_, read) =>
  run(async (kv) => {
    const view = kv.namespace('view/')
    await view.put('n', 0)
    await times(10, () =>
      kv.transaction(async (tx) => {
        const next = ((await read(view)) as number) + 1
        tx.put('view/n', next)
        expect(await read(view)).toBe(next)
      })
    )
    expect(await view.get('n')).toBe(10)
  })
)

test('has and count join, so no two transactions take the last seat', () =>
  run(async (kv) => {
    await times(6, (i) =>
      kv.transaction(async (tx) => {
        if ((await kv.count({ prefix: 'seat/' })) < 2) tx.put(`seat/${i}`, true)
      })
    )
    await times(6, () =>
      kv.transaction(async (tx) => {
        if (!(await kv.has('owners'))) tx.increment('owners')
      })
    )
    expect([await kv.count({ prefix: 'seat/' }), await kv.get('owners')]).toEqual([2, 1])
  }))

test('weaker reads, other clients and later calls stay outside', () =>
  run(async (kv, { clients: [, other], sleep }) => {
    await kv.put('n', 1)
    let later: Promise<unknown> | undefined
    await kv.transaction(async (tx) => {
      tx.put('n', 2)
      later = sleep(500).then(() => kv.increment('n'))
      await using _ = await kv.lock('lock')
      expect(await kv.get('n', { consistency: 'session' })).toBe(1)
      expect(await other.get('n')).toBe(1)
      expect(await kv.outsideTransaction(() => kv.get('n'))).toBe(1)
      // The other client's transaction does not hide this one.
      expect(await other.transaction(() => kv.get('n'))).toBe(2)
    })
    expect(await later).toMatchObject({ value: 3 })
  }))

test('a call that cannot join is refused, unless it is made outside the transaction', () =>
  run(async (kv) => {
    const [files, db] = [await openFiles(kv), await openTables(kv, { orders })]
    const calls: readonly (() => Promise<unknown>)[] = [
      () => kv.put('n/a', 1),
      () => kv.namespace('n/').increment('a'),
      () => kv.touch('n/a', 60_000),
      () => kv.delete('n/a'),
      () => kv.batch([{ put: 'n/a', value: 1 }]),
      () => kv.txn({ ops: [{ get: 'n/a' }], else: [{ delete: 'n/a' }] }),
      () => kv.clear({ prefix: 'n/' }),
      async () => (await kv.snapshot())[Symbol.asyncDispose](),
      () => files.write('f', 'x'.repeat(100_000)),
      () => files.delete('f', { immediate: true }),
      () => files.collect(),
      () => db.orders.migrate(),
      () => db.orders.dropIndex('byPaid'),
      () => dropTable(kv, 'orders')
    ]
    const refusal = {
      code: 'invalid_argument',
      message: expect.stringMatching(/through tx.*kv\.outsideTransaction/)
    }
    await kv.transaction(async () => {
      await expect(kv.redis().get('a')).rejects.toMatchObject(refusal)
      for (const call of calls) {
        await expect(call(), String(call)).rejects.toMatchObject(refusal)
        await kv.outsideTransaction(call)
      }
    })
  }))

test('a nested transaction commits once, with the transaction around it', () =>
  run(async (kv) => {
    const sell = (i: number) =>
      kv.transaction(async (tx) => {
        const sold = await balance(tx, 'sold')
        await charge(kv, 10)
        if (i % 2 === 1) throw new Error('refused')
        tx.put('sold', sold + 1)
      })
    await times(20, (i) => codeOf(sell(i)))
    expect(await kv.getMany(['wallet', 'sold'])).toEqual([-100, 10])
  }))

test('a nested transaction that throws or rolls back drops only its own writes', () =>
  run(async (kv) => {
    await kv.transaction(async (tx) => {
      tx.put('text', 'a')
      tx.increment('n')
      const failing = kv.transaction(async (inner) => {
        inner.increment('n', 10)
        tx.increment('n', 100)
        await kv.transaction(async (innermost) => innermost.increment('n', 1_000))
        throw new Error(`saw ${await inner.get('n')}`)
      })
      const rolledBack = kv.transaction(async (inner) => {
        if (await inner.get('text')) inner.delete('n')
        inner.rollback()
      })
      const miscounting = kv.transaction(async (inner) => {
        inner.increment('n', await balance(inner, 'n'))
        inner.increment('text')
      })
      const codes = await Promise.all([failing, rolledBack, miscounting].map(codeOf))
      expect(codes).toEqual(['saw 1111', 'ok', 'not_a_number'])
      tx.increment('n')
    })
    expect(await kv.getMany(['n', 'text'])).toEqual([2, 'a'])
  }))

test('the reads of a nested transaction that has thrown are validated', () =>
  run(async (kv, { clients: [, other] }) => {
    const answer = kv.transaction(async (tx) => {
      const code = await codeOf(
        kv.transaction(async (inner) => {
          if (!(await inner.get('stock'))) throw new Error('sold out')
        })
      )
      if (tx.attempt === 1) await other.put('stock', 1)
      tx.put('answer', code)
      return code
    })
    expect(await answer).toBe('ok')
  }))

test('concurrent nested transactions are serializable, and each runs at most twice', () =>
  run(async (kv) => {
    let runs = 0
    await kv.transaction(async (tx) => {
      const charges = times(100, () =>
        kv.transaction(async () => {
          runs++
          await charge(kv, 1)
        })
      )
      tx.put('wallet', 1_000)
      await charges
      await times(5, (i) =>
        kv.transaction(async (inner) => {
          if ((await kv.count({ prefix: 'seat/' })) < 2) inner.put(`seat/${i}`, true)
        })
      )
    })
    expect([await kv.get('wallet'), await kv.count({ prefix: 'seat/' })]).toEqual([900, 2])
    expect(runs).toBeLessThanOrEqual(200)
  }))

test('the commit waits for a nested transaction that is not awaited', () =>
  run(async (kv, { sleep }) => {
    await kv.transaction(async (tx) => {
      await tx.get('slow')
      void kv.transaction((inner) => sleep(500).then(() => inner.put('slow', true)))
      kv.transaction(() => sleep(100).then(() => Promise.reject(new Error()))).catch(() => {})
    })
    expect(await kv.get('slow')).toBe(true)
  }))

test('the checks of a nested transaction see the writes before it, and its fences count', () =>
  run(async (kv) => {
    const claim = (check: { exists: false } | { revision: 0 }) =>
      kv.transaction((tx) => {
        tx.check({ key: 'name', ...check })
        return Promise.resolve(tx.increment('name'))
      })
    const codes = await kv.transaction(async () => [
      ...(await times(2, () => codeOf(claim({ exists: false })))).sort(),
      await codeOf(claim({ revision: 0 }))
    ])
    expect([codes, await kv.get('name')]).toEqual([['conflict', 'ok', 'conflict'], 1])
    const lock = await kv.lock('lock')
    await lock.release()
    const fenced = kv.transaction(() => kv.transaction(async (tx) => tx.require(lock)))
    expect(await codeOf(fenced)).toBe('fenced')
  }))

test('the timeout and the signal of a joined call end only that call', () =>
  run(async (kv, { cluster, sleep }) => {
    await kv.transaction(async (tx) => {
      let signal: AbortSignal | undefined
      const slow = async (inner: Tx): Promise<void> => {
        signal = inner.signal
        inner.put('dropped', true)
        await sleep(200)
      }
      expect(await codeOf(kv.transaction(slow, { timeout: 50 }))).toBe('timeout')
      expect([signal?.aborted, tx.signal.aborted]).toEqual([true, false])
      const stop = new AbortController()
      const aborted = kv.transaction(slow, { signal: stop.signal })
      stop.abort(new Error('stopped'))
      expect(await codeOf(aborted)).toBe('stopped')
      for (const node of cluster.nodes) node.pause(300)
      const reads = [kv.get('a', { timeout: 50 }), kv.count({ prefix: 'a', timeout: 50 })]
      expect(await Promise.all(reads.map(codeOf))).toEqual(['timeout', 'timeout'])
      tx.put('kept', true)
    })
    expect(await kv.getMany(['dropped', 'kept'])).toEqual([undefined, true])
  }))

test('a callback that outlasts its timeout commits no nested transaction', () =>
  run(async (kv, { sleep }) => {
    const late = Promise.withResolvers<string>()
    const slow = () => sleep(200).then(() => late.resolve(codeOf(charge(kv, 10))))
    expect(await codeOf(kv.transaction(slow, { timeout: 100 }))).toBe('timeout')
    expect([await late.promise, await kv.has('wallet')]).toEqual(['timeout', false])
  }))

test('the calls of tables and queues join, also while a table is opened', () =>
  run(async (kv) => {
    const [db, jobs] = [bindTables(kv, { orders }), queue<number>(kv, 'jobs')]
    const order = (i: number) =>
      kv.transaction(async () => {
        const id = await db.orders.count({ where: { paid: 0 } })
        await db.orders.insert({ id, paid: 0 })
        expect((await db.orders.find({ where: { paid: 0 } })).rows).toHaveLength(id + 1)
        const ids: number[] = []
        for await (const row of db.orders.scan({ where: { paid: 0 } })) ids.push(row.id)
        expect(ids).toHaveLength(id + 1)
        await jobs.add(id)
        expect((await jobs.counts()).pending).toBe(id + 1)
        if (i % 2 === 1) throw new Error('refused')
      })
    const codes = await times(6, (i) => codeOf(order(i)))
    expect(codes).toEqual(['ok', 'refused', 'ok', 'refused', 'ok', 'refused'])
    expect([await db.orders.count(), (await jobs.counts()).pending]).toEqual([3, 3])
  }))

test('a joined write of a table maintains an index that another process has added', () =>
  run(async (kv, { clients: [, other] }) => {
    const db = await openTables(kv, { orders: defineTable({ schema, key: 'id' }) })
    const indexed = await openTables(other, { orders })
    await kv.transaction(() => db.orders.insert({ id: 1, paid: 5 }))
    expect(await indexed.orders.count({ where: { paid: 5 } })).toBe(1)
  }))

test('background work that starts in a callback is no part of the transaction', () =>
  run(async (kv) => {
    const jobs = queue<number>(kv, 'jobs')
    await jobs.add(1)
    await kv.put('n', 0)
    await kv.transaction(async (tx) => {
      tx.rollback()
      await hold(kv, 'leader', { value: 1 }, () => kv.increment('n'))
      const stop = new AbortController()
      await jobs.work({ signal: stop.signal }, async (job) => {
        await job.complete((own) => own.increment('n'))
        stop.abort()
      })
      const db = await openTables(kv, { orders })
      await kv.outsideTransaction(() => db.orders.insert({ id: 1, paid: 0 }))
      await db.orders.insert({ id: 2, paid: 0 })
      for await (const rows of db.orders.live()) {
        expect(rows).toEqual([{ id: 1, paid: 0 }])
        break
      }
    })
    expect([await kv.get('n'), (await jobs.counts()).pending]).toEqual([2, 0])
  }))

test('a job cannot be completed inside another transaction', () =>
  run(async (kv) => {
    const [jobs, stop] = [queue<number>(kv, 'jobs'), new AbortController()]
    await jobs.add(1)
    let code: string | undefined
    await jobs.work({ signal: stop.signal }, async (job) => {
      code = await codeOf(kv.transaction(() => job.complete(() => {})))
      stop.abort()
    })
    expect([code, (await jobs.counts()).pending]).toEqual(['invalid_argument', 1])
  }))

const wallets = defineTable({
  schema: z.object({ id: z.number(), sum: z.number(), mail: z.string().optional() }),
  key: 'id',
  indexes: { bySum: { on: 'sum' }, byMail: { on: 'mail', unique: true } }
})
const walletsOf = (length: number) => Array.from({ length }, (_, id) => ({ id, sum: 100 }))

test('a write through db does not come between the read and the write of a call on tx', () =>
  run(async (kv) => {
    const db = await openTables(kv, { wallets })
    await db.wallets.insert({ id: 1, sum: 0 })
    await db.transaction((tx) =>
      Promise.all([
        tx.wallets.update({ id: 1 }, { mail: 'ada' }),
        db.wallets.update({ id: 1 }, { sum: 5 })
      ])
    )
    const { rows } = await db.wallets.find({ where: { sum: { gte: 0 } } })
    expect(rows).toEqual([{ id: 1, sum: 5, mail: 'ada' }])
  }))

test('a joined query finds a row that another task of the callback moves', () =>
  run(async (kv) => {
    const db = await openTables(kv, { wallets })
    await db.wallets.insertMany(walletsOf(140))
    const { rows } = await kv.transaction(async () => {
      const found = db.wallets.find({ where: { sum: { gte: 0 } } })
      for (let id = 135; id < 140; id++) await db.wallets.update({ id }, { sum: 5 })
      return await found
    })
    expect(rows).toHaveLength(140)
  }))

test('a joined scan of a table sees what its loop changes and deletes', () =>
  run(async (kv) => {
    const db = await openTables(kv, { wallets })
    await db.wallets.insertMany(walletsOf(4))
    await kv.transaction(async () => {
      for await (const { id, sum } of db.wallets.scan()) {
        await db.wallets.delete({ id: 2 })
        await db.wallets.update({ id }, { sum: sum - 5 })
        await db.wallets.update({ id: 3 }, (house) => ({ ...house, sum: house.sum + 5 }))
      }
    })
    expect((await db.wallets.find()).rows.map(({ sum }) => sum)).toEqual([95, 95, 110])
  }))

test('a joined scan of an index yields no row again that its loop moves ahead', () =>
  run(async (kv) => {
    const db = await openTables(kv, { wallets })
    await db.wallets.insertMany(walletsOf(130))
    await kv.transaction(async () => {
      for await (const { id, sum } of db.wallets.scan({ where: { sum: { lt: 115 } } }))
        await db.wallets.update({ id }, { sum: sum + 10 })
    })
    expect(await db.wallets.count({ where: { sum: 110 } })).toBe(130)
  }))

test.each(['transaction', 'insert', 'upsert', 'insertMany'] as const)(
  'a call that first waits for its table or validator fails with the callback: %s',
  (method) =>
    run(async (kv, { sleep }) => {
      const slow = schema.refine(() => sleep(50).then(() => true))
      const tables = { orders: defineTable({ schema: slow, key: 'id' }) }
      const db = method === 'transaction' ? bindTables(kv, tables) : await openTables(kv, tables)
      const row = { id: 1, paid: 0 }
      const write = (): Promise<unknown> => {
        if (method === 'transaction') return db.transaction((tx) => tx.orders.insert(row))
        return method === 'insertMany' ? db.orders.insertMany([row]) : db.orders[method](row)
      }
      const failing = () => Promise.all([write(), Promise.reject(new Error('refused'))])
      expect(await codeOf(kv.transaction(failing))).toBe('refused')
      await sleep(2_000)
      expect(await db.orders.count()).toBe(0)
    })
)

test('a validator can write in a nested transaction', () =>
  run(async (kv) => {
    const charging = schema.refine(() => charge(kv, 1).then(() => true))
    const db = await openTables(kv, { orders: defineTable({ schema: charging, key: 'id' }) })
    await db.transaction((tx) => tx.orders.insert({ id: 1, paid: 0 }))
    expect(await kv.get('wallet')).toBeLessThan(0)
  }))
