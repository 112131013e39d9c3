import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineTable, openTables } from '../../../src/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { range } from './bank.ts'
import { recount } from './recount.ts'

const base = { schema: z.object({ id: z.number(), name: z.string() }), key: 'id' } as const
const items = defineTable({ ...base, shards: 2, indexes: { byName: { on: 'name', unique: true } } })
const WRITERS = 48

// Each transaction holds read locks on the catalogue entry and on versions, which a build writes.
test('transactions that overlap without a gap do not keep an index from being built', async () => {
  await simulate({ seed: 1, partitions: 8 }, async ({ clients: [kv, other], sleep, random }) => {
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
  })
})
