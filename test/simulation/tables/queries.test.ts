import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineTable, openTables, type Tables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { range } from './bank.ts'
import { recount } from './recount.ts'

const issues = defineTable({
  schema: z.object({
    id: z.int(),
    state: z.enum(['new', 'open', 'done']),
    slug: z.string().optional(),
    labels: z.array(z.string()).optional(),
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

function run(program: (db: Tables<{ issues: typeof issues }>) => Promise<void>) {
  return simulate({ seed: 1, nodes: 1, partitions: 2 }, async ({ clients: [kv] }) => {
    const db = await openTables(kv, { issues })
    await Promise.all(ROWS.map((row) => db.issues.insert(row)))
    await program(db)
    await recount(kv)
  })
}

test('a query or update that cannot mean anything is an error', () =>
  run(async ({ issues: table }) => {
    const find = (query: object) => table.find({ ...query, allowScan: true })
    await expect(find({ where: { labels: 'crash' } })).rejects.toThrow('labels holds an array')
    await expect(find({ orderBy: 'author' })).rejects.toThrow('author holds an object')
    await expect(find({ where: { id: { gt: '1' } } })).rejects.toThrow('column is number')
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
