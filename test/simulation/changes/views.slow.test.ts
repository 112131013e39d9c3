import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import {
  configure,
  contentsOf,
  eraseHistory,
  nextOf,
  repeat,
  sumOf,
  transfer,
  withHistory
} from './fixture.ts'

const CONSISTENT = { consistent: true }
const schema = z.object({ id: z.number(), balance: z.number() })
const accounts = defineTable({ schema, key: 'id', shards: 4, indexes: { byBalance: 'balance' } })
const open = (kv: KeyMesh) => openTables(kv, { accounts })
const rowsOf = (length: number) => Array.from({ length }, (_, id) => ({ id, balance: id }))

test('a consistent mirror shows no half of a transfer, when it loads or loads again', () =>
  withHistory('mirror', async (program) => {
    const [kv, writer] = program.clients
    const balances = kv.namespace<number>('account/')
    const stops = [1, 2].map(() => repeat(() => transfer(writer)))
    for (let i = 0; i < 10; i++) {
      const loaded = await mirror(balances, CONSISTENT)
      expect(sumOf(loaded.values())).toBe(0)
      loaded.close()
    }
    const copy = await mirror(balances, CONSISTENT)
    await Promise.all(stops.map((stop) => stop()))
    const [client] = program.cluster.clients
    const heal = program.cluster.network.partition(
      [client?.name as string],
      program.cluster.nodes.map(({ name }) => name)
    )
    await eraseHistory({ ...program, clients: [writer, kv] }, () => transfer(writer))
    await writer.put('account/new', 0)
    expect(copy.staleness).toBeGreaterThan(2_900)
    heal()
    for await (const _ of copy.changes()) {
      expect(sumOf(copy.values())).toBe(0)
      if (copy.has('new')) break
    }
    expect(new Map(copy)).toEqual(await contentsOf(balances))
  }))

test('a consistent live query shows no half of a swap, from its first result on', () =>
  withHistory('live', async ({ clients: [kv, writer], runtime }) => {
    const [db, other] = [await open(kv), await open(writer)]
    await db.accounts.insertMany(rowsOf(8))
    const stop = repeat(() =>
      other.transaction(async (tx) => {
        const id = Math.floor(runtime.random() * 7)
        const [a, b] = await Promise.all([id, id + 1].map((each) => tx.accounts.get({ id: each })))
        await tx.accounts.upsert({ id, balance: Number(b?.balance) })
        await tx.accounts.upsert({ id: id + 1, balance: Number(a?.balance) })
      })
    )
    const observe = async (limit: number): Promise<void> => {
      for (let i = 0; i < 8; i++) {
        let results = 0
        for await (const rows of db.accounts.live({ orderBy: 'balance', limit }, CONSISTENT)) {
          expect(rows.map(({ balance }) => balance)).toEqual(rowsOf(limit).map(({ id }) => id))
          if (++results === 2) break
        }
      }
    }
    await Promise.all([3, 7, 8].map(observe))
    await stop()
  }))

test('a consistent live query refills its limit, reloads, and ends with its table', () =>
  withHistory('refill', async (program) => {
    const db = await open(program.clients[0])
    await db.accounts.insertMany(rowsOf(10))
    const live = db.accounts.live({ orderBy: 'balance', limit: 2 }, CONSISTENT)
    const ids = async (): Promise<number[]> => (await nextOf(live)).map(({ id }) => id)
    expect(await ids()).toEqual([0, 1])
    await db.accounts.insertMany([-1, -2, 20, 21].map((id) => ({ id, balance: id })))
    expect(await ids()).toEqual([-2, -1])
    // Row 3 must not take the place of row 2, which the query has dropped.
    await db.transaction(async (tx) => {
      await tx.accounts.update({ id: 3 }, { balance: 2.5 })
      for (const id of [-2, -1, 0]) await tx.accounts.delete({ id })
    })
    expect(await ids()).toEqual([1, 2])
    await eraseHistory(program, () => db.accounts.delete({ id: 1 }))
    expect(await ids()).toEqual([2, 3])
    await dropTable(program.clients[1], 'accounts')
    await expect(ids()).rejects.toMatchObject({ code: 'not_found' })
  }))

test('a sorted query fills its limit although it meets moving rows twice', () =>
  withHistory('moving', async ({ clients: [kv, writer] }) => {
    const [db, other] = [await open(kv), await open(writer)]
    await db.accounts.insertMany(rowsOf(8))
    const find = (balances: number) => {
      const where = { balance: { in: rowsOf(balances).map(({ balance }) => balance) } }
      return db.accounts.find({ where, orderBy: 'id', limit: 4, allowScan: true })
    }
    // A query reads one balance after the other. Two rows move from the first to the last.
    const found = find(100)
    await find(4)
    for (const id of [0, 1]) await other.accounts.update({ id }, { balance: 99 })
    expect(await Promise.race([found, 'running'])).toBe('running')
    const moved = rowsOf(4).map((row) => (row.id < 2 ? { ...row, balance: 99 } : row))
    expect((await found).rows).toEqual(moved)
  }))

test('consistent views need history', () =>
  withHistory('off', async (program) => {
    const [kv] = program.clients
    const db = await open(kv)
    await configure(program, { historyMs: 0 })
    await expect(mirror(kv, CONSISTENT)).rejects.toThrow(/history is off/)
    await expect(db.accounts.live({}, CONSISTENT).next()).rejects.toThrow(/history is off/)
    expect(() => db.accounts.live({}, { consistent: 1 as never })).toThrow(/true or false/)
  }))
