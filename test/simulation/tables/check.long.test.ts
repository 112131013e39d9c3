import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Entry } from '../../../src/client/api/key-api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { checkTables } from '../../../src/layers/tables/check/check-tables.ts'
import type { Problem } from '../../../src/layers/tables/check/problem.ts'
import { defineTable, openTables, type Tables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'
import { changeIndex, createBank, range, runStep } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const schema = z.object({ id: z.number(), email: z.string(), tags: z.unknown().optional() })
const indexes = { byEmail: { on: 'email', unique: true } } as const
const users = defineTable({ schema, key: 'id', indexes })
const tagged = defineTable({ schema, key: 'id', indexes: { ...indexes, byTags: 'tags' } })

type Raw = KeyMesh<Uint8Array>

function run(
  program: (db: Tables<{ users: typeof users }>, kv: KeyMesh, raw: Raw) => Promise<void>
) {
  return simulate({ seed: 1, nodes: 1, partitions: 4 }, async ({ clients: [kv] }) => {
    const db = await openTables(kv, { users })
    for (const id of [1, 2]) await db.users.insert({ id, email: `e${id}` })
    await program(db, kv, kv.namespace('tables/', { codec: bytes }))
  })
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = []
  for await (const item of items) all.push(item)
  return all
}

const check = (kv: KeyMesh, repairs = false, table?: string): Promise<Problem[]> =>
  collect(checkTables(kv, { prefix: 'tables/', repairs, table }))

const kinds = async (kv: KeyMesh, repairs = false): Promise<string[]> =>
  (await check(kv, repairs)).map(({ kind, isRepaired }) => kind + (isRepaired ? '!' : '')).sort()

const save = (raw: Raw, prefix = '') => collect(raw.scan({ prefix }))

/** Merges raw keys into the store, as the restore of a released version does. */
const merge = (raw: Raw, saved: readonly Entry<Uint8Array>[]) =>
  raw.batch(saved.map(({ keyBytes, value }) => ({ put: keyBytes, value })))

const remove = async (raw: Raw, prefix: string) =>
  raw.batch((await save(raw, prefix)).map(({ keyBytes }) => ({ delete: keyBytes })))

/** Repairs, and requires that the rows are untouched and the indexes complete. */
async function expectRepair(kv: KeyMesh, raw: Raw, expected: readonly string[]): Promise<void> {
  const before = await save(raw)
  expect(await kinds(kv)).toEqual(expected)
  expect(await save(raw)).toEqual(before)
  expect(await kinds(kv, true)).toEqual(expected.map((kind) => `${kind}!`))
  expect(await save(raw, 'r/')).toEqual(before.filter(({ key }) => key.startsWith('r/')))
  expect(await kinds(kv)).toEqual([])
  await recount(kv)
}

test('entries of an outdated value or a deleted row are removed, and missing ones added', () =>
  run(async (db, kv, raw) => {
    const [rows, entries] = [await save(raw, 'r/'), await save(raw, 'i/')]
    await db.users.update({ id: 1 }, { email: 'new' })
    await merge(raw, rows)
    await expectRepair(kv, raw, ['missing_entry', 'stale_entry', 'stale_entry'])
    await db.users.insert({ id: 3, email: 'new' })
    await db.users.delete({ id: 2 })
    await db.users.insert({ id: 4, email: 'e2' })
    await merge(raw, entries)
    await expectRepair(kv, raw, ['missing_entry', 'stale_entry', 'stale_entry'])
    expect(await db.users.get({ email: 'e2' })).toMatchObject({ id: 4 })
  }))

test('rows that share a unique value are named, and left to a person', () =>
  run(async (db, kv, raw) => {
    const saved = await save(raw)
    await db.users.delete({ id: 1 })
    await db.users.insert({ id: 3, email: 'e1' })
    await merge(raw, saved)
    const message = expect.stringMatching(/rows { id: 1 } and { id: 3 } .* have { email: "e1" }/)
    expect(await check(kv, true)).toMatchObject([{ kind: 'duplicate', message, isRepaired: false }])
    await remove(raw, 'i/users/1/u')
    expect(await kinds(kv)).toEqual(['duplicate', 'missing_entry', 'missing_entry'])
    expect(await kinds(kv, true)).toEqual(['duplicate', 'missing_entry!', 'missing_entry!'])
    await db.users.update({ id: 3 }, { email: 'e3' })
    await expectRepair(kv, raw, ['missing_entry'])
  }))

test('a catalogue entry from before an index was added is made usable', () =>
  run(async (db, kv, raw) => {
    const saved = await save(raw, 'c/')
    await openTables(kv, { users: tagged })
    await merge(raw, saved)
    await expect(db.users.insert({ id: 3, email: 'e3' })).rejects.toThrow()
    const { length } = await save(raw, 'i/users/2/')
    await expectRepair(kv, raw, ['shard_version', ...range(length).map(() => 'unknown_index')])
    await db.users.insert({ id: 3, email: 'e3' })
    await openTables(kv, { users: tagged })
    await recount(kv)
  }))

test('a row that an index cannot hold is reported', () =>
  run(async (db, kv, raw) => {
    await db.users.update({ id: 1 }, { tags: ['a'] })
    const saved = await save(raw, 'r/')
    await db.users.update({ id: 1 }, { tags: undefined })
    await openTables(kv, { users: tagged })
    await merge(raw, saved)
    expect(await kinds(kv, true)).toEqual(['stale_entry!', 'unindexable_row'])
  }))

test('rows without a catalogue entry and a marker are kept, and indexed once it exists', () =>
  run(async (_, kv, raw) => {
    await Promise.all([remove(raw, 'c/'), remove(raw, '.layer')])
    const found = new Set(await kinds(kv, true))
    expect([...found]).toEqual([
      'missing_marker!',
      'missing_table',
      'shard_version!',
      'unknown_index!'
    ])
    expect(await kinds(kv)).toEqual(['missing_table'])
    await openTables(kv, { users })
    await expectRepair(kv, raw, ['missing_entry', 'missing_entry'])
  }))

test('rows of another layout and foreign values are reported, and stay', () =>
  run(async (_, kv, raw) => {
    const saved = await save(raw, 'r/')
    await remove(raw, '')
    await openTables(kv, { users: defineTable({ schema, key: 'email', indexes }) })
    const junk = ['c/broken', 'r/users/{users.0}x', 'other'].map((put) => ({
      put,
      value: Uint8Array.of(0xc1)
    }))
    await Promise.all([merge(raw, saved), raw.batch(junk)])
    const before = await save(raw)
    const expected = [...saved.map(() => 'misplaced_row'), ...junk.map(() => 'unreadable')]
    expect([await kinds(kv, true), await save(raw)]).toEqual([expected, before])
  }))

test('one table is checked by its name, and other data is refused', () =>
  run(async (_, kv, raw) => {
    await openTables(kv, { user: users })
    await remove(raw, 'i/')
    expect([await check(kv, false, 'user'), (await check(kv, false, 'users')).length]).toEqual([
      [],
      2
    ])
    await expect(check(kv, false, 'use')).rejects.toThrow('the table use does not exist')
    await kv.put('mine/i/x', 1)
    const other = checkTables(kv, { prefix: 'mine/', repairs: true })
    await expect(collect(other)).rejects.toThrow('holds the key "mine/i/x"')
  }))

test.each(range(scaled(1, 6)))(
  'writes and index changes cause no finding, seed %i',
  async (seed) => {
    await simulate({ seed, nodes: 1, partitions: 4 }, async ({ clients: [kv, other] }) => {
      const db = await createBank(kv)
      let isDone = false
      const repeat = async (step: typeof runStep | typeof changeIndex): Promise<void> => {
        while (!isDone) await step(kv, db)
      }
      const writers = [runStep, runStep, runStep, changeIndex].map(repeat)
      for (const round of range(4)) expect(await check(other, round % 2 === 0)).toEqual([])
      // A repair also leaves no trace of its own while the damaged rows are being written.
      await remove(other.namespace('tables/', { codec: bytes }), 'i/accounts/1/{')
      expect(await kinds(other, true)).toContain('missing_entry!')
      isDone = true
      await Promise.all(writers)
      await recount(kv)
    })
  }
)
