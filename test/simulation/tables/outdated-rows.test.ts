import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { DuplicateError, defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const SMALL = { seed: 1, nodes: 1, partitions: 2 }
const shape = { key: 'id', shards: 2 } as const
const before = z.object({ id: z.number(), team: z.number() })
const after = before.extend({ plan: z.number() })
type User = z.infer<typeof after>

const indexes = { byPlan: 'plan', byTeam: ['team', 'plan'] } as const
const filled = before.extend({ plan: z.number().default(2) })
const upgrade = (row: User): User => ({ ...row, plan: row.plan ?? 2 })
const DEFINITIONS = {
  'a default': defineTable({ ...shape, schema: filled, indexes }),
  preprocessing: defineTable({
    ...shape,
    schema: before.extend({ plan: z.preprocess((plan) => plan ?? 2, z.number()) }),
    indexes
  }),
  'an upgrade': defineTable({ ...shape, schema: after, indexes, upgrade })
}

const openOld = async (kv: KeyMesh) =>
  (await openTables(kv, { t: defineTable({ ...shape, schema: before }) })).t
const oldRows = (ids: readonly number[]) => ids.map((id) => ({ id, team: id % 3 }))

const sorted = (rows: readonly User[], columns: readonly (keyof User)[]): User[] =>
  rows.toSorted((a, b) => columns.map((name) => a[name] - b[name]).find(Boolean) ?? a.id - b.id)

const QUERIES: readonly (readonly [object, (keyof User)[], (row: User) => boolean])[] = [
  [{ plan: 2 }, [], ({ plan }) => plan === 2],
  [{ plan: { gte: 2 } }, ['plan'], ({ plan }) => plan >= 2],
  [{ plan: { in: [1, 2] } }, ['plan'], ({ plan }) => plan === 1 || plan === 2],
  [{ plan: null }, [], () => false],
  [{}, ['plan'], () => true],
  [{}, ['team', 'plan'], () => true],
  [{ team: 1 }, ['plan'], ({ team }) => team === 1],
  [{ team: 1, plan: 2 }, [], ({ team, plan }) => team === 1 && plan === 2],
  [{ team: { in: [0, 2] } }, ['team', 'plan'], ({ team }) => team !== 1]
]

test.each(Object.entries(DEFINITIONS))('queries find the rows that need %s', async (_, t) => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const old = await openOld(kv)
    await old.insertMany(oldRows(range(6)))
    const db = await openTables(kv, { t: t as (typeof DEFINITIONS)['an upgrade'] })
    await db.t.insertMany(range(12).map((i) => ({ id: 2 * i + 10, team: i % 3, plan: i % 4 })))
    // The old code still runs.
    await old.insertMany(oldRows(range(6).map((i) => 4 * i + 11)))
    const { rows: all } = await db.t.find()
    for (const [where, order, matches] of QUERIES) {
      const expected = sorted(all.filter(matches), order)
      const query = { where, orderBy: order.length > 0 ? order : undefined }
      expect(await db.t.count({ where }), JSON.stringify(where)).toBe(expected.length)
      const scanned: User[] = []
      for await (const row of db.t.scan(query)) scanned.push(row)
      expect(scanned).toEqual(expected)
      expect((await db.transaction((tx) => tx.t.find(query))).rows).toEqual(expected)
      for await (const rows of db.t.live(query)) {
        expect(rows).toEqual(expected)
        break
      }
      for (const reverse of [false, true]) {
        const rows: User[] = []
        let next: string | undefined
        do {
          const page = await db.t.find({ ...query, reverse, limit: 2, after: next })
          rows.push(...page.rows)
          next = page.next
        } while (next !== undefined)
        expect(reverse ? rows.reverse() : rows, JSON.stringify(query)).toEqual(expected)
      }
    }
    expect([await db.t.deleteMany({ where: { plan: 2 } }), await db.t.count()]).toEqual([15, 9])
    await recount(kv)
  })
})

const named = defineTable({
  ...shape,
  schema: before.extend({ name: z.string() }),
  indexes: { byName: { on: 'name', unique: true } },
  upgrade: (row) => ({ ...row, name: (row.name ?? `user${row.id}`).toLowerCase() })
})

test('a unique index refuses the value that readers see in another row', () =>
  simulate(SMALL, async ({ clients: [kv] }) => {
    const old = await openOld(kv)
    await old.insert({ id: 1, team: 0 })
    const { t } = await openTables(kv, { t: named })
    await old.insert({ id: 2, team: 0 })
    await t.insert({ id: 3, team: 0, name: 'Ada' })
    for (const name of ['user1', 'user2', 'USER2', 'ada']) {
      await expect(t.insert({ id: 4, team: 0, name })).rejects.toBeInstanceOf(DuplicateError)
      expect(await t.get({ name: name.toLowerCase() })).toBeDefined()
    }
    await expect(t.update({ id: 3 }, { name: 'user2' })).rejects.toBeInstanceOf(DuplicateError)
    await t.update({ id: 2 }, { team: 1 })
    await recount(kv)
  }))

test('a transaction may give the value of an outdated row to another', () =>
  simulate(SMALL, async ({ clients: [kv] }) => {
    const db = await openTables(kv, { t: named })
    await (await openOld(kv)).insert({ id: 1, team: 0 })
    await db.transaction(async (tx) => {
      await tx.t.update({ id: 1 }, { name: 'ada' })
      await tx.t.insert({ id: 2, team: 0, name: 'user1' })
    })
    expect(await db.t.get({ name: 'user1' })).toMatchObject({ id: 2 })
  }))

test('a unique index is not built if two rows get the same default', () =>
  simulate(SMALL, async ({ clients: [kv] }) => {
    await (await openOld(kv)).insertMany(oldRows([1, 2]))
    const unique = { byPlan: { on: 'plan', unique: true } } as const
    const t = defineTable({ ...shape, schema: filled, indexes: unique })
    await expect(openTables(kv, { t })).rejects.toThrow('both have { plan: 2 }')
  }))

test('an index that was built from the stored rows is completed once', () =>
  simulate(SMALL, async ({ clients: [kv] }) => {
    const schema = before.extend({ plan: z.number().optional() })
    const built = await openTables(kv, { t: defineTable({ ...shape, schema, indexes }) })
    await built.t.insertMany([...oldRows([1, 2]), { id: 3, team: 0, plan: 9 }])
    const reader = await openTables(kv, { t: DEFINITIONS['a default'] }, { migrate: false })
    expect(await reader.t.count({ where: { plan: 2 } })).toBe(2)
    let calls = 0
    const renumber = (row: z.infer<typeof schema>) => {
      calls++
      return { ...row, plan: row.plan === 9 ? 2 : (row.plan ?? 2) }
    }
    const definitions = { t: defineTable({ ...shape, schema, indexes, upgrade: renumber }) }
    const { t } = await openTables(kv, definitions)
    expect(await built.t.count({ where: { plan: 2 } })).toBe(3)
    await built.t.insert({ id: 4, team: 0 })
    expect(await t.count({ where: { plan: 2 } })).toBe(4)
    calls = 0
    await openTables(kv, definitions)
    expect(calls).toBe(0)
    await recount(kv)
  }))
