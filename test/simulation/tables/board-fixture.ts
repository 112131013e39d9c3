import { z } from 'zod'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { range } from '../../support/tables/bank.ts'
import type { Shop } from './visitors-fixture.ts'

export const TRIP_MS = 200
export const where = { team: 'red' }

const schema = z.object({
  team: z.string(),
  id: z.number(),
  column: z.number(),
  rank: z.number(),
  text: z.string()
})

interface BoardShape {
  readonly rows: number
  readonly bytes?: number
  /** Whether the team's rows are in all shards. */
  readonly isSpread?: boolean
  readonly ttl?: number
}

/** Fills column 0 of a board, and connects a page over a link of TRIP_MS. */
export async function openBoard({ backend, secured, openPage }: Shop, shape: BoardShape) {
  const { bytes = 10, isSpread = false, ttl = 900_000 } = shape
  const cards = defineTable({
    schema,
    key: ['team', 'id'],
    shards: 4,
    shardBy: isSpread ? ['team', 'id'] : ['team'],
    indexes: { byColumn: ['team', 'column', 'rank'] }
  })
  const db = await openTables(backend, { cards })
  const text = 'x'.repeat(bytes)
  const rows = range(shape.rows).map((id) => ({ ...where, id, column: 0, rank: 5_000 - id, text }))
  const step = Math.min(250, Math.ceil(1e6 / bytes))
  for (let i = 0; i < rows.length; i += step) await db.cards.insertMany(rows.slice(i, i + step))
  const session = async () => ({ subject: 'ada', ttl, read: await db.cards.grant(where) })
  const visitor = await openPage(session)
  const nodes = secured.cluster.nodes.map(({ name }) => name)
  const link = { delayMs: TRIP_MS / 2, bytesPerMs: 1e6, bufferBytes: 1e8 }
  secured.clientNetwork.shape([visitor.name], nodes, link)
  const open = async () => (await openTables(visitor.kv, { cards }, { lazy: true })).cards
  const cutOff = () => secured.clientNetwork.partition([visitor.name], nodes)
  return { ...visitor, db, rows, open, cutOff, advance: backend.runtime.sleep }
}
