import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { refreshToken } from '../../../src/client/watches/connection.ts'
import {
  bindTables,
  defineTable,
  dropTable,
  openTables,
  within
} from '../../../src/layers/tables/index.ts'
import { restore, save } from '../../support/backup/stores-fixture.ts'
import { toArray } from '../../support/files/workload.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'
import { runShop, type Shop } from './visitors-fixture.ts'

// The tables of `bindTables`, which a process keeps for as long as it runs.

const schema = z.object({ owner: z.string(), id: z.number(), title: z.string().optional() })
const shape = { schema, key: ['owner', 'id'], shardBy: 'owner', shards: 2 } as const
const notes = defineTable(shape)
const where = { owner: 'ada' }
const row = { ...where, id: 1, title: 'first' }
const GONE = { code: 'not_found' }
const bind = (kv: KeyMesh) => bindTables(kv, { notes })
const titled = (unique: boolean) => ({
  notes: defineTable({ ...shape, indexes: { byTitle: { on: 'title', unique } } })
})
type Db = ReturnType<typeof bind>

interface Scene extends Shop {
  readonly db: Db
  drop(): Promise<unknown>
  bringBack(): Promise<unknown>
}

function scenario(name: string, run: (scene: Scene) => Promise<void>): void {
  const program = async (shop: Shop): Promise<void> => {
    const { backend } = shop
    const db = bind(backend)
    await db.notes.insert(row)
    const backup = await save(backend, 'tables/')
    const bringBack = () => restore(backend, backup, { prefix: 'tables/' })
    await run({ ...shop, db, drop: () => dropTable(backend, 'notes'), bringBack })
  }
  test(name, () => runShop(name, program, 1))
}

/** Each resolves with a truthy value if the table has `row`. */
const CALLS: readonly ((db: Db) => Promise<unknown>)[] = [
  (db) => db.notes.get(row),
  (db) => db.notes.count(),
  async (db) => (await db.notes.find({ where })).rows.length,
  async (db) => (await toArray(db.notes.scan())).length,
  (db) => db.notes.insert({ ...where, id: 2 }),
  (db) => db.notes.update(row, { title: 'second' }),
  (db) => db.notes.deleteMany({ where }),
  (db) => db.notes.grant(where),
  (db) => db.transaction((tx) => tx.notes.get(row)),
  (db) => db.transaction((tx) => tx.notes.upsert(row))
]

scenario('each call uses a restored table, and creates no dropped one', async (scene) => {
  for (const seesDrop of [false, true]) {
    for (const call of CALLS) {
      await scene.drop()
      if (seesDrop) await expect(call(scene.db), String(call)).rejects.toMatchObject(GONE)
      await scene.bringBack()
      expect(await call(scene.db), String(call)).toBeTruthy()
    }
  }
})

scenario('within() uses a restored table at once', async ({ backend, db, ...scene }) => {
  for (const method of ['get', 'upsert'] as const) {
    const call = () => backend.transaction((tx) => within(tx, db).notes[method](row))
    await scene.drop()
    await scene.bringBack()
    expect(await call()).toEqual(row)
    await scene.drop()
    await expect(call()).rejects.toMatchObject(GONE)
    await scene.bringBack()
    expect(await call()).toEqual(row)
  }
})

scenario('a nested transaction uses a restored table', async ({ backend, db, ...scene }) => {
  for (const method of ['get', 'upsert'] as const) {
    await scene.drop()
    await scene.bringBack()
    const nested = () => backend.transaction((tx) => within(tx, db).notes[method](row))
    expect(await backend.transaction(nested)).toEqual(row)
  }
})

scenario('a visitor reads a restored table, with an old or a new token', async (scene) => {
  const { kv } = await scene.create(async () => ({
    subject: 'ada',
    read: await scene.db.notes.grant(where)
  }))
  const own = bindTables(kv, { notes }, { lazy: true }).notes
  await own.find({ where })
  for (const isNew of [false, true]) {
    await scene.drop()
    await scene.bringBack()
    if (isNew) await refreshToken(kv)
    expect((await own.find({ where })).rows).toEqual([row])
    await expect(own.find()).rejects.toMatchObject({ code: 'forbidden' })
  }
})

scenario('a new table must fit the definition, and gets its indexes', async (scene) => {
  const db = bindTables(scene.backend, titled(true))
  const duplicate = () => db.notes.insert({ ...row, id: 2 })
  await db.notes.count()
  await scene.drop()
  await openTables(scene.backend, titled(false))
  await expect(duplicate()).rejects.toMatchObject({ code: 'invalid_argument' })
  await scene.drop()
  await scene.bringBack()
  await expect(duplicate()).rejects.toMatchObject({ code: 'conflict', index: 'byTitle' })
})

scenario(
  'the caller may reuse its arguments as soon as a call returns',
  async ({ backend, db }) => {
    const use = async (table: Pick<Db['notes'], 'insertMany' | 'count' | 'deleteMany'>) => {
      const second = { ...where, id: 2 }
      const batch = [second]
      const inserted = table.insertMany(batch)
      batch.length = second.id = 0
      expect(await inserted).toEqual([{ ...where, id: 2 }])
      const ids = [2]
      const deleted = table.deleteMany({ where: { ...where, id: { in: ids } } })
      ids.push(1)
      expect([await deleted, await table.count()]).toEqual([1, 1])
    }
    for (const tables of [() => db, () => bind(backend)]) {
      await use(tables().notes)
      await backend.transaction((tx) => use(within(tx, tables()).notes))
      const own = { ...where }
      const rows = tables().notes.scan({ where: own })
      own.owner = 'eve'
      expect(await toArray(rows)).toEqual([row])
    }
  }
)

scenario('a restore repairs a table that could not be opened', async (scene) => {
  await scene.db.notes.insert({ ...row, id: 2 })
  const db = bindTables(scene.backend, titled(true))
  await expect(db.notes.count()).rejects.toMatchObject({ code: 'conflict' })
  await scene.drop()
  await expect(db.notes.count()).rejects.toMatchObject(GONE)
  await scene.bringBack()
  expect(await db.notes.count()).toBe(1)
})

scenario('writes during a restore leave all rows indexed', async ({ backend, db, drop }) => {
  const rowOf = (id: number) => ({ ...where, id, title: `${id}` })
  await db.notes.insertMany(range(200).map((i) => rowOf(i + 2)))
  const backup = await save(backend, 'tables/')
  const own = bindTables(backend, titled(true)).notes
  await own.count()
  await drop()
  const restored = restore(backend, backup, { prefix: 'tables/' })
  for (let id = 1_000; id < 1_010;)
    await own.insert(rowOf(id)).then(
      () => id++,
      (error) => expect(error).toMatchObject(GONE)
    )
  expect(await restored).toMatchObject({ rows: 201, skipped: [] })
  expect(await own.count({ where: { title: { gte: '' } } })).toBe(211)
  await recount(backend)
})
