import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { defineTable, InvalidRowError, openTables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { recount } from '../../support/tables/recount.ts'

const cents = z.number().transform((euros) => euros * 100)
const line = z.object({ sku: z.string(), cents })
const before = z.object({ id: z.number(), email: z.string(), lines: z.array(line) })
const shape = { key: 'id', shards: 1 } as const
const OLD = { id: 4711, email: 'none', lines: [{ sku: 'a', cents: 2 }] }

function withOldRow(program: (kv: KeyMesh) => Promise<void>) {
  return simulate({ seed: 1, nodes: 1, partitions: 1 }, async ({ clients: [kv] }) => {
    const { t } = await openTables(kv, { t: defineTable({ ...shape, schema: before }) })
    await t.insert(OLD)
    await program(kv)
    await recount(kv)
  })
}

const after = before.extend({
  since: z.date().default(new Date(5)),
  lines: z.array(line.extend({ count: z.number().default(1) }))
})
const COMPLETE = { ...OLD, since: new Date(5), lines: [{ sku: 'a', cents: 200, count: 1 }] }

test('old rows are read with new defaults at any depth, and rewrite stores them', () =>
  withOldRow(async (kv) => {
    const { t } = await openTables(kv, { t: defineTable({ ...shape, schema: after }) })
    expect([await t.get({ id: 4711 }), ...(await t.find()).rows]).toEqual([COMPLETE, COMPLETE])
    expect([await t.rewrite(), await t.rewrite()]).toEqual([1, 0])
    expect(await t.get({ id: 4711 })).toEqual(COMPLETE)
  }))

test('rewrite stores the defaults of an asynchronous validator', () =>
  withOldRow(async (kv) => {
    const schema = after.refine(() => Promise.resolve(true))
    const { t } = await openTables(kv, { t: defineTable({ ...shape, schema }) })
    expect([await t.rewrite(), await t.rewrite()]).toEqual([1, 0])
    expect(await t.get({ id: 4711 })).toEqual(COMPLETE)
  }))

test('an index finds an old row by a default that JSON Schema cannot express', () =>
  withOldRow(async (kv) => {
    const indexes = { bySince: 'since' } as const
    const { t } = await openTables(kv, { t: defineTable({ ...shape, schema: after, indexes }) })
    expect((await t.find({ where: { since: new Date(5) } })).rows).toEqual([COMPLETE])
    expect(await t.rewrite()).toBe(0)
  }))

test('rewrite names the row that stops it', () =>
  withOldRow(async (kv) => {
    const schema = after.extend({ email: z.email() })
    const upgrade = (): never => {
      throw new RangeError('own')
    }
    const { t } = await openTables(kv, { t: defineTable({ ...shape, schema }) })
    await expect(t.rewrite()).rejects.toThrow(/{ id: 4711 }.*email/)
    await expect(t.rewrite()).rejects.toBeInstanceOf(InvalidRowError)
    const other = await openTables(kv, { t: defineTable({ ...shape, schema, upgrade }) })
    await expect(other.t.rewrite()).rejects.toThrow('{ id: 4711 }: own')
  }))
