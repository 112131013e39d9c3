import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Descriptor } from '../../../src/layers/tables/catalogue.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const schema = z.object({ id: z.number(), value: z.number(), note: z.string().optional() })
const base = { schema, key: 'id', shards: 2 } as const
const plain = { items: defineTable(base) }
const indexed = { items: defineTable({ ...base, indexes: { byValue: 'value' } }) }
const unique = {
  items: defineTable({ ...base, indexes: { byValue: { on: 'value', unique: true } } })
}

async function run(program: (sim: Simulation) => Promise<void>): Promise<void> {
  await simulate({ seed: 1, nodes: 1, partitions: 4 }, program)
}

async function fill(kv: KeyMesh, count: number, prefix = 'tables/') {
  const db = await openTables(kv, plain, { prefix })
  await Promise.all(range(count).map((id) => db.items.insert({ id, value: id })))
  return db
}

/** Returns a client that waits for `hook` before each of its writes. */
function beforeWrites<V>(kv: KeyMesh<V>, hook: (method: string) => Promise<unknown>): KeyMesh<V> {
  return new Proxy(kv, {
    get: (target, name: string) => {
      const member = Reflect.get(target, name)
      if (typeof member !== 'function') return member
      return (...args: unknown[]) => {
        const call = () => member.apply(target, args)
        if (name === 'namespace') return beforeWrites(call(), hook)
        return /^(put|delete|txn|transaction)$/.test(name) ? hook(name).then(call) : call()
      }
    }
  })
}

/** Returns a client that runs `action` after reading its first page of rows, before indexing it. */
function duringBuild(kv: KeyMesh, action: () => Promise<unknown>): KeyMesh {
  let done: Promise<unknown> | undefined
  return beforeWrites(kv, async (method) => {
    if (method === 'transaction') done ??= action()
    await done
  })
}

/** Stops `task` for good after `writes` writes. Resolves with false if it finishes before that. */
function dieAfter(
  kv: KeyMesh,
  writes: number,
  task: (kv: KeyMesh) => Promise<unknown>
): Promise<boolean> {
  let remaining = writes
  return new Promise((resolve, reject) => {
    const mortal = beforeWrites(kv, async () => remaining-- > 0 || new Promise(() => resolve(true)))
    task(mortal).then(() => resolve(false), reject)
  })
}

test('a process that dies at any step of a build or a drop blocks nobody', () =>
  run(async (sim) => {
    const [kv, other] = sim.clients
    let hasDied = true
    let writes = 1
    for (; hasDied; writes += scaled(4, 1)) {
      const prefix = `${writes}/`
      const old = await fill(kv, 3, prefix)
      hasDied = await dieAfter(other, writes, async (mortal) => {
        await (await openTables(mortal, unique, { prefix })).items.dropIndex('byValue')
      })
      const fresh = await openTables(kv, plain, { prefix })
      await old.items.update({ id: 0 }, { value: 10 })
      await fresh.items.update({ id: 1 }, { value: 0 })
      await old.items.insert({ id: 3, value: 1 })
      await recount(kv, prefix)
      const { items } = await openTables(kv, unique, { prefix })
      await recount(kv, prefix)
      expect((await items.find({ orderBy: 'value' })).rows.map(({ id }) => id)).toEqual([
        1, 3, 2, 0
      ])
    }
    expect(writes).toBeGreaterThan(15)
  }))

test.each([
  ['plain', indexed],
  ['unique', unique]
])('a %s index includes the writes of older code during its build', (_, tables) =>
  run(async ({ clients: [kv, other] }) => {
    const { items } = await fill(kv, 8)
    const [second, third] = [await openTables(kv, plain), await openTables(kv, plain)]
    const builder = duringBuild(other, async () => {
      await items.insert({ id: 20, value: 20 })
      await second.items.update({ id: 0 }, { value: 30 })
      await third.items.upsert({ id: 1, value: 31 })
      await items.update({ id: 2 }, { note: 'the same value' })
      await items.delete({ id: 3 })
      await expect(items.find({ where: { value: 5 } })).rejects.toThrow('is still being built')
    })
    await openTables(builder, tables)
    await recount(kv)
    expect((await items.find({ where: { value: 30 } })).rows).toEqual([{ id: 0, value: 30 }])
  })
)

test('a unique build lists duplicates, and leaves nothing behind', () =>
  run(async ({ clients: [kv, other] }) => {
    const { items } = await fill(kv, 8)
    await items.update({ id: 7 }, { value: 2 })
    // Both rows stay writable, and the builder must not assume that their writers indexed them.
    const builder = duringBuild(other, async () => {
      for (const id of [2, 7]) await items.update({ id }, { note: 'changed' })
    })
    await expect(openTables(builder, unique)).rejects.toThrow(
      'the rows { id: 2 } and { id: 7 } both have { value: 2 }'
    )
    expect((await kv.get<Descriptor>('tables/c/items'))?.indexes).toEqual([])
    await recount(kv)
  }))

test('deleting a duplicate during a build keeps the claim of the other row', () =>
  run(async ({ clients: [kv, other] }) => {
    const { items } = await fill(kv, 8)
    const builder = duringBuild(other, async () => {
      await items.insert({ id: 20, value: 2 })
      await items.delete({ id: 2 })
    })
    const db = await openTables(builder, unique)
    expect(await db.items.get({ value: 2 })).toEqual({ id: 20, value: 2 })
  }))

test('a builder adds nothing to an index that was dropped', () =>
  run(async ({ clients: [kv, other] }) => {
    const { items } = await fill(kv, 8)
    const builder = duringBuild(other, () => items.dropIndex('byValue'))
    await expect(openTables(builder, indexed)).rejects.toThrow('was dropped during this call')
    await recount(kv)
  }))

test.each([
  ['plain', indexed],
  ['unique', unique]
])('a query does not use a %s index that another process dropped', (_, tables) =>
  run(async ({ clients: [kv, other] }) => {
    const { items } = await fill(kv, 4)
    const [first, second] = [await openTables(other, tables), await openTables(other, tables)]
    await items.dropIndex('byValue')
    const where = { value: 1 }
    await expect(first.items.find({ where })).rejects.toThrow("add byValue: ['value']")
    expect((await second.items.find({ where, allowScan: true })).rows).toHaveLength(1)
  })
)

test('an interrupted build continues near the row that it had reached', () =>
  run(async ({ clients: [kv, other] }) => {
    await fill(kv, 600)
    await dieAfter(other, 7, (mortal) => openTables(mortal, indexed))
    await kv.runtime.sleep(100)
    let pages = 0
    const counting = beforeWrites(kv, async (method) => method === 'transaction' && pages++)
    await openTables(counting, indexed)
    // Each shard has three pages, and the checkpoint is at the start of the second.
    expect(pages).toBe(4)
    await recount(kv)
  }))

test('a query finds a duplicate that an interrupted drop of a unique index has allowed', () =>
  run(async ({ clients: [kv, other] }) => {
    const indexes = { byValue: { on: 'value', unique: true } } as const
    const tables = { items: defineTable({ ...base, shards: 1, indexes }) }
    const [writer, reader] = [await openTables(kv, tables), await openTables(kv, tables)]
    await writer.items.insert({ id: 1, value: 1 })
    const drop = async (mortal: KeyMesh) =>
      (await openTables(mortal, tables)).items.dropIndex('byValue')
    expect(await dieAfter(other, 1, drop)).toBe(true)
    await writer.items.insert({ id: 2, value: 1 })
    const { rows } = await reader.items.find({ where: { value: { gt: 0 } }, allowScan: true })
    expect(rows).toHaveLength(2)
  }))
