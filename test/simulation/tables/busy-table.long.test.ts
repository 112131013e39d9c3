import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const base = { schema: z.object({ id: z.number(), name: z.string() }), key: 'id' } as const
const items = defineTable({ ...base, shards: 2, indexes: { byName: { on: 'name', unique: true } } })
const WRITERS = 48

// Each transaction holds read intents on the catalogue entry and on versions, which a build writes.
test('transactions that overlap without a gap do not keep an index from being built', async () => {
  await simulate(
    { seed: 1, partitions: 8, logs: 8 },
    async ({ clients: [kv, other], sleep, random }) => {
      const db = await openTables(kv, { items })
      let isBuilt = false
      let count = 0
      const write = async (): Promise<void> => {
        while (!isBuilt) {
          expect(count, 'the build makes no progress').toBeLessThan(3_000)
          const rows = [count++, count++].map((id) => ({ id, name: `${id}` }))
          await sleep(random() * 10)
          await db.transaction(async (tx) => {
            await tx.items.get({ name: 'absent' })
            await Promise.all(rows.map((row) => tx.items.insert(row)))
          })
        }
      }
      const build = async (): Promise<void> => {
        while (count < 4 * WRITERS) await sleep(5)
        await openTables(other, { items: defineTable({ ...base, indexes: { byId: 'id' } }) })
        isBuilt = true
      }
      await Promise.all([build(), ...range(WRITERS).map(write)])
      await recount(kv)
    }
  )
})

test('a transaction reads a whole table whose rows keep changing', async () => {
  const options = { seed: 1, nodes: 1, replicas: 1, partitions: 4 }
  await simulate(options, async ({ clients: [kv, other], sleep, random }) => {
    const [db, writer] = [await openTables(kv, { items }), await openTables(other, { items })]
    await db.transaction((tx) =>
      Promise.all(range(80).map((id) => tx.items.insert({ id, name: `${id}` })))
    )
    let isDone = false
    const write = async (): Promise<void> => {
      for (let i = 0; !isDone; i++)
        await writer.items.update({ id: Math.floor(random() * 80) }, { name: `new ${i}` })
    }
    const count = async (): Promise<void> => {
      await db.transaction(async (tx) => {
        const { rows } = await tx.items.find({ limit: 100 })
        await sleep(50)
        await tx.items.insert({ id: -1, name: `${rows.length} rows` })
      })
      isDone = true
    }
    await Promise.all([write(), count()])
    expect(await db.items.get({ id: -1 })).toMatchObject({ name: '80 rows' })
  })
})
