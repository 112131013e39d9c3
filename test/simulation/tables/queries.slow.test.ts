import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineTable, openTables, type Tables } from '../../../src/layers/tables/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const issues = defineTable({
  schema: z.object({
    id: z.int(),
    state: z.enum(['new', 'open', 'done']),
    slug: z.string().optional(),
    labels: z.array(z.string()).optional(),
    due: z.date().nullish(),
    votes: z.bigint().optional(),
    hash: z.instanceof(Uint8Array).meta({ type: 'string' }).optional(),
    author: z.object({ name: z.string() }).optional()
  }),
  key: 'id',
  shards: 2,
  indexes: { byState: 'state', bySlug: { on: 'slug', unique: true } }
})
const ROWS = range(9).map((id) => ({
  id,
  state: (['new', 'open', 'done'] as const)[id % 3] ?? 'new',
  ...(id < 7 && { slug: `s${id}` })
}))

function run(program: (db: Tables<{ issues: typeof issues }>, sim: Simulation) => Promise<void>) {
  return simulate({ seed: 1, nodes: 1, partitions: 2 }, async (sim) => {
    const [kv] = sim.clients
    const db = await openTables(kv, { issues })
    await Promise.all(ROWS.map((row) => db.issues.insert(row)))
    await program(db, sim)
    await recount(kv)
  })
}

test('a query or update that cannot mean anything is an error', () =>
  run(async ({ issues: table }) => {
    const find = (query: object) => table.find({ ...query, allowScan: true })
    await expect(find({ where: { labels: 'crash' } })).rejects.toThrow('labels holds an array')
    await expect(find({ orderBy: 'author' })).rejects.toThrow('author holds an object')
    await expect(find({ where: { id: { gt: '1' } } })).rejects.toThrow('column is number')
    await expect(find({ where: { due: { lt: '2030-01-01' } } })).rejects.toThrow('column is Date')
    await expect(find({ where: { votes: { in: [1n, 2] } } })).rejects.toThrow('column is bigint')
    for (const value of [new Date(0), 1n, Uint8Array.of(1)]) {
      await expect(find({ where: { slug: value } })).rejects.toThrow('column is string')
    }
    const fitting = { due: new Date(0), votes: 1n, hash: Uint8Array.of(1), slug: null }
    expect((await find({ where: fitting })).rows).toEqual([])
    await expect(find({ where: { status: null } })).rejects.toThrow('the column "status"')
    await expect(find({ orderBy: 'constructor' })).rejects.toThrow('the column "constructor"')
    expect((await find({ where: { labels: null } })).rows).toHaveLength(ROWS.length)
    for (const change of [{ stat: 'done' }, (row: object) => ({ ...row, stat: 'done' })]) {
      await expect(table.update({ id: 1 }, change as never)).rejects.toThrow('the column "stat"')
    }
  }))

test('a cursor continues only its own query', () =>
  run(async ({ issues: table }) => {
    const where = { state: 'new' } as const
    const { next = '' } = await table.find({ where, limit: 1 })
    for (const other of [{ where: { state: 'open' } }, { where, reverse: true }] as const) {
      await expect(table.find({ ...other, after: next })).rejects.toThrow('another query')
    }
    const released = next.slice(0, next.lastIndexOf('-'))
    for (const after of [next, released]) {
      const { rows } = await table.find({ where: { ...where, id: { lt: 5 } }, after })
      expect(rows).toEqual([ROWS[3]])
    }
  }))

test('insertMany stores all rows or none', () =>
  run(async ({ issues: table }) => {
    const fresh = [20, 21].map((id) => ({ id, state: 'new' as const }))
    const withThird = (third: object) => table.insertMany([...fresh, third as never])
    await expect(withThird({ id: 22 })).rejects.toThrow('rows[2]: the row is not valid')
    await expect(withThird({ id: 20, state: 'new' })).rejects.toThrow('has the row { id: 20 }')
    await expect(withThird({ id: 22, state: 'new', slug: 's1' })).rejects.toThrow('is unique')
    const tooMany = range(600).map((i) => ({ id: 100 + i, state: 'new' as const }))
    await expect(table.insertMany(tooMany)).rejects.toMatchObject({ code: 'too_large' })
    expect(await table.count()).toBe(ROWS.length)
    expect([await table.insertMany(fresh), await table.insertMany([])]).toEqual([fresh, []])
    expect((await table.find({ where: { id: { in: [21, 99, 20] } } })).rows).toEqual(fresh)
  }))

test('insertMany needs a few round trips, and none for more rows than fit', () =>
  run(async ({ issues: table }, sim) => {
    const rows = range(257).map((i) => ({ id: 100 + i, state: 'new' as const, slug: `n${i}` }))
    const duration = async (call: () => Promise<unknown>): Promise<number> => {
      const start = sim.monotonic()
      await call()
      return sim.monotonic() - start
    }
    const refusal = () => expect(table.insertMany(rows)).rejects.toThrow('only the first 256 fit')
    const one = await duration(() => table.insertMany([{ id: 99, state: 'new', slug: 'n' }]))
    expect(await duration(() => table.insertMany(rows.slice(1)))).toBeLessThan(5 * one)
    expect(await duration(refusal)).toBe(0)
  }))

test('deleteMany needs a condition, and keeps a row that has stopped matching', () =>
  run(async ({ issues: table }) => {
    await expect(table.deleteMany({} as never)).rejects.toThrow('pass { where: {} }')
    await expect(table.count({ limit: 1 } as never)).rejects.toThrow('unknown option limit')
    const where = { state: 'new' } as const
    const [deleted, updated] = await Promise.all([
      table.deleteMany({ where }),
      table.update({ id: 0 }, { state: 'open' })
    ])
    expect([deleted, await table.get({ id: 0 })]).toEqual([2, updated])
    expect([await table.deleteMany({ where: {} }), await table.count()]).toEqual([7, 0])
  }))

test('calls on many rows take effect in order within a transaction', () =>
  run(async (db) => {
    const counts = await db.transaction(({ issues: table }) => {
      void table.insertMany([{ id: 20, state: 'done' }])
      return Promise.all([table.deleteMany({ where: { state: 'done' } }), table.count()])
    })
    expect([...counts, await db.issues.count()]).toEqual([4, 6, 6])
  }))
