import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { TABLES_LAYER } from '../../../src/layers/loading/stores/layers.ts'
import { StoreSet } from '../../../src/layers/loading/stores/store-set.ts'
import { readCatalogue } from '../../../src/layers/tables/catalogue.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { Layout } from '../../../src/layers/tables/layout.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import { ROW_CODEC } from '../../../src/layers/tables/row.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import {
  copyRawKeys,
  entriesOf,
  rawOf,
  restore,
  save
} from '../../support/backup/stores-fixture.ts'
import { toArray } from '../../support/files/workload.ts'

const schema = z.object({ id: z.number(), email: z.string(), team: z.string().optional() })
const byEmail = { on: ['email'], unique: true } as const
const users = defineTable({ schema, key: 'id', shards: 2, indexes: { byEmail } })
const open = async (kv: KeyMesh) => (await openTables(kv, { users })).users
type Users = Awaited<ReturnType<typeof open>>

/** Checks that the indexes of all tables have exactly the keys that their rows call for. */
async function expectConsistent(kv: KeyMesh): Promise<void> {
  const store = rawOf(kv).namespace('tables/')
  const line = (...parts: Uint8Array[]) =>
    parts.map((one) => Buffer.from(one).toString('hex')).join()
  const expected: string[] = []
  for (const [name, descriptor] of await readCatalogue(store, {})) {
    const layout = new Layout(name, descriptor)
    for await (const { value } of store.scan({ prefix: layout.allRows })) {
      const row = ROW_CODEC.decode(value)
      const address = layout.addressOf(row)
      for (const index of descriptor.indexes) {
        const keys = layout.indexKeys(index, address, row)
        if ('code' in keys) throw new Error(keys.message)
        expected.push(line(keys.entry, new Uint8Array(0)))
        if (keys.claim) expected.push(line(keys.claim, address.id))
      }
    }
  }
  const stored = (await toArray(store.scan({ prefix: 'i/' }))).filter(
    ({ key }) => !/\/b\{/.test(key)
  )
  expect(stored.map(({ keyBytes, value }) => line(keyBytes, value)).sort()).toEqual(expected.sort())
}

const emailsOf = async (table: Users): Promise<string> =>
  (await toArray(table.scan({}))).map(({ id, email }) => `${id}${email}`).join(' ')

/** Begins with the rows `1a 2b 3c`. */
function scenario(name: string, run: (kv: KeyMesh, table: Users, s: Simulation) => Promise<void>) {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2 }, async (s) => {
      const [kv] = s.clients
      const table = await open(s.clients[1])
      for (const [i, email] of [...'abc'].entries()) await table.insert({ id: i + 1, email })
      await run(kv, table, s)
      await expectConsistent(kv)
    })
  })
}

scenario('changed, swapped and deleted rows come back, and others stay', async (kv, table) => {
  const backup = await save(kv)
  await table.delete({ id: 3 })
  await table.update({ id: 1 }, { email: 'c' })
  await table.update({ id: 2 }, { email: 'a' })
  await table.insert({ id: 4, email: 'd' })
  expect(await restore(kv, backup)).toMatchObject({ rows: 3, deleted: 0 })
  expect(await emailsOf(table)).toBe('1a 2b 3c 4d')
})

scenario('an unreadable catalogue entry deletes nothing', async (kv, table) => {
  const intact = await kv.get('tables/c/users')
  await kv.put('tables/c/users', 'not a descriptor')
  const backup = await save(kv, 'tables/c/')
  await kv.put('tables/c/users', intact)
  const skipped: string[] = []
  const onSkipped = (message: string): void => void skipped.push(message)
  for (const deletesOthers of [false, true]) {
    const job = { kv: rawOf(kv), call: {}, backup, deletesOthers, onSkipped }
    const whole = { source: 'tables/', target: 'tables/', from: '', to: '', isExact: false }
    const stores = new StoreSet(job, [{ layer: TABLES_LAYER, ...whole }])
    await stores.check()
    await stores.run({ files: 0, rows: 0, deleted: 0 })
    expect(await emailsOf(table)).toBe('1a 2b 3c')
  }
  expect(skipped).toEqual(Array(2).fill(expect.stringContaining('catalogue entry is invalid')))
})

scenario('a unique value of a newer row is refused, or deleted on request', async (kv, table) => {
  const backup = await save(kv)
  await table.update({ id: 1 }, { email: 'x' })
  await table.insert({ id: 4, email: 'a' })
  const before = await entriesOf(kv)
  await expect(restore(kv, backup)).rejects.toThrow(
    /\{ id: 4 \} \(only in the cluster\).* would both have \{ email: "a" \}.*--delete-others/
  )
  expect(await entriesOf(kv)).toEqual(before)
  expect(await restore(kv, backup, { deletesOthers: true })).toMatchObject({ deleted: 1 })
  expect(await emailsOf(table)).toBe('1a 2b 3c')
})

scenario('the advice for duplicates within the backup names only what helps', async (kv, table) => {
  const older = await save(kv)
  await table.delete({ id: 1 })
  await table.insert({ id: 4, email: 'a' })
  await copyRawKeys(kv, older)
  const broken = await save(kv)
  await restore(kv, older, { deletesOthers: true })
  await expect(restore(kv, broken)).rejects.toThrow(/is unique\. Run "keymesh table drop-index/)
})

scenario('a value that is taken after the check stops the restore', async (kv, table) => {
  const backup = await save(kv)
  await table.delete({ id: 1 })
  const afterCheck = () => table.insert({ id: 4, email: 'a' })
  await expect(restore(kv, backup, { afterCheck })).rejects.toThrow('during the restore')
  expect(await emailsOf(table)).toBe('2b 3c 4a')
})

scenario('newer indexes are maintained, and dropped ones return', async (kv, table, s) => {
  await table.update({ id: 1 }, { team: 'red' })
  const backup = await save(kv)
  await table.update({ id: 1 }, { team: 'blue' })
  await table.dropIndex('byEmail')
  const newer = defineTable({ schema, key: 'id', indexes: { byTeam: { on: ['team'] } } })
  const afterCheck = () => openTables(s.clients[1], { users: newer })
  await restore(kv, backup, { afterCheck })
  expect((await table.find({ where: { team: 'red' } })).rows).toHaveLength(1)
  await expect(table.insert({ id: 4, email: 'a' })).rejects.toThrow('unique')
})

scenario('a table is restored under another name, and dropped as another', async (kv, table) => {
  const [backup, rows] = [await save(kv), await save(kv, 'tables/r/')]
  await table.delete({ id: 2 })
  await restore(kv, backup, { prefix: 'tables/r/users/', toPrefix: 'tables/r/old/' })
  const { old } = await openTables(kv, { old: users }, { migrate: false })
  expect([await emailsOf(old), await emailsOf(table)]).toEqual(['1a 2b 3c', '1a 3c'])
  await expectConsistent(kv)
  await restore(kv, rows, { prefix: 'tables/r/users' })
  expect(await emailsOf(table)).toBe('1a 2b 3c')
  await expect(restore(kv, backup, { prefix: 'tables/i/' })).rejects.toThrow('use --table')
  expect(await restore(kv, backup, { deletesOthers: true })).toMatchObject({ deleted: 4 })
  expect((await entriesOf(kv)).filter(({ key }) => key.includes('old'))).toEqual([])
  await expect(old.insert({ id: 5, email: 'e' })).rejects.toMatchObject({ code: 'not_found' })
})

scenario('a table with other shards is replaced only on request', async (kv) => {
  const backup = await save(kv)
  const { other } = await openTables(kv, { other: defineTable({ schema, key: 'id', shards: 4 }) })
  await other.insert({ id: 9, email: 'z' })
  const options = { prefix: 'tables/r/users/', toPrefix: 'tables/r/other/' }
  await expect(restore(kv, backup, options)).rejects.toThrow('another key or other shards')
  const counts = { rows: 3, deleted: 2 }
  const result = await restore(kv, backup, { ...options, deletesOthers: true })
  expect(result).toMatchObject({ ...counts, planned: counts })
  // A program that still runs would put its rows into shards that the table no longer has.
  await expect(other.insert({ id: 8, email: 'y' })).rejects.toMatchObject({ code: 'not_found' })
  await expect(other.find()).rejects.toMatchObject({ code: 'not_found' })
  expect(await emailsOf((await openTables(kv, { other: users })).other)).toBe('1a 2b 3c')
})

scenario('a table that a raw copy has broken becomes consistent', async (kv, table) => {
  const backup = await save(kv)
  await table.update({ id: 1 }, { email: 'x' })
  await copyRawKeys(kv, backup)
  await restore(kv, backup)
  await table.insert({ id: 4, email: 'x' })
})

scenario('a backup with duplicates is restored without the index', async (kv, table) => {
  const first = await save(kv)
  await table.update({ id: 1 }, { email: 'x' })
  await table.insert({ id: 4, email: 'a' })
  await copyRawKeys(kv, first)
  const broken = await save(kv)
  for (const { keyBytes } of await entriesOf(kv)) await kv.delete(keyBytes)
  const { skipped, rows } = await restore(kv, broken)
  expect([rows, ...skipped]).toEqual([4, expect.stringContaining('index byEmail of users was not')])
})

scenario('more rows than a transaction holds can exchange their values', async (kv, table, s) => {
  const count = 140
  const fill = async (shift: number): Promise<void> => {
    const ids = Array.from({ length: count }, (_, i) => i + 10)
    await Promise.all(ids.map((id) => table.delete({ id })))
    await Promise.all(ids.map((id) => table.insert({ id, email: `${(id + shift) % count}` })))
  }
  await fill(0)
  const [backup, expected] = [await save(kv), await emailsOf(table)]
  await fill(1)
  const cancel = new AbortController()
  const changes = s.clients[1].watch({ prefix: 'tables/r/' })
  await changes.next()
  const interrupted = expect(restore(kv, backup, { signal: cancel.signal })).rejects.toThrow()
  for await (const { type } of changes) if (type === 'put') break
  cancel.abort()
  await interrupted
  await restore(kv, backup)
  expect(await emailsOf(table)).toBe(expected)
})

scenario('writers may continue during a restore', async (kv, table, s) => {
  const backup = await save(kv)
  let isRunning = true
  const write = async (id: number): Promise<void> => {
    for (let n = 0; isRunning; n++) {
      await table.upsert({ id, email: `${id}-${n}` })
      await s.sleep(10)
    }
  }
  const writes = Promise.all([1, 2, 3].map(write))
  for (let round = 0; round < 5; round++) await restore(kv, backup)
  isRunning = false
  await writes
})
