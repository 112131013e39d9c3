import { expect, test } from 'vitest'
import { z } from 'zod'
import type { Subscribable } from '../../../src/client/api/live-api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { liveConnection, refreshToken } from '../../../src/client/watches/connection.ts'
import { liveKey } from '../../../src/client/watches/live-keys.ts'
import { defineTable, dropTable, liveQuery, openTables } from '../../../src/layers/tables/index.ts'
import { longTest } from '../../long-test.ts'
import { runShop, type Shop } from './visitors-fixture.ts'

const schema = z.object({ owner: z.string(), id: z.number(), text: z.string().optional() })
const notes = defineTable({ schema, key: ['owner', 'id'], shardBy: 'owner', shards: 4 })
const LAZY = { lazy: true }
const FORBIDDEN = { code: 'forbidden' }
const where = { owner: 'ada' }

/** Subscribes, and collects the changes of the status. */
function statusesOf(source: Subscribable<{ readonly status: string }>): string[] {
  const statuses: string[] = []
  source.subscribe(({ status }) => status === statuses.at(-1) || statuses.push(status))
  return statuses
}

/** Opens a page whose tokens grant the rows of `session.owner`. */
async function openNotes({ backend, openPage }: Shop, ttl: number, options = {}) {
  const db = await openTables(backend, { notes }, options)
  const session = { owner: 'ada' as string | null, tokens: 0 }
  const { kv, name } = await openPage(async () => {
    const { owner } = session
    session.tokens++
    if (owner === null) return null
    return { subject: owner, ttl, read: ['tables/public', ...(await db.notes.grant({ owner }))] }
  })
  const page = await openTables(kv, { notes }, LAZY)
  return { db, kv, name, page, session, advance: kv.runtime.sleep }
}

test.each([2_000, 7_000])('idle subscriptions stay live with tokens of %i ms', (ttl) =>
  runShop(ttl, async (shop) => {
    const { kv, page, advance } = await openNotes(shop, ttl)
    const rows = [false, true].map((consistent) => liveQuery(page.notes, { where }, { consistent }))
    const statuses = [liveKey(kv, 'tables/public'), ...rows].map(statusesOf)
    await advance(20_000)
    expect(statuses).toEqual(statuses.map(() => ['loading', 'live']))
  })
)

test('without refreshToken, null hides expired data, and watches go on with the next token', () =>
  runShop('null', async (shop) => {
    const { db, kv, page, session, advance } = await openNotes(shop, 3_000)
    const statuses = statusesOf(liveQuery(page.notes, { where }))
    const live = page.notes.live({ where })
    await live.next()
    session.owner = null
    await advance(7_000)
    expect(liveConnection(kv).current.status).toBe('unauthenticated')
    expect(statuses).toEqual(['loading', 'live', 'failed'])
    const row = await db.notes.insert({ ...where, id: 1 })
    session.owner = 'ada'
    expect((await live.next()).value).toEqual([row])
    await advance(2_000)
    expect(statuses.at(-1)).toBe('live')
  }))

test.each([true, false])("a visitor never sees the last one's rows (online: %s)", (isOnline) =>
  runShop('switch', async (shop) => {
    const { db, kv, name, page, session, advance } = await openNotes(shop, 60_000)
    const row = await db.notes.insert({ ...where, id: 1 })
    const [rows, shared] = [liveQuery(page.notes, { where }), liveKey(kv, 'tables/public')]
    for (const source of [rows, shared]) statusesOf(source)
    await advance(1_000)
    expect(rows.current.data).toEqual([row])
    const nodes = shop.secured.cluster.nodes.map((node) => node.name)
    const heal = shop.secured.clientNetwork.partition([name], isOnline ? [] : nodes)
    session.owner = 'bob'
    const failure = await refreshToken(kv, { timeout: 2_000 }).catch((error) => error.code)
    expect([failure, rows.current.data]).toEqual([isOnline ? undefined : 'timeout', undefined])
    heal()
    await advance(isOnline ? 2_000 : 20_000)
    expect([rows.current, shared.current]).toMatchObject([{ error: FORBIDDEN }, { status: 'live' }])
  })
)

test('a grant of a missing table lets a page wait, and one new token brings the rows', () =>
  runShop('missing', async (shop) => {
    const { db, page, session, advance } = await openNotes(shop, 900_000, LAZY)
    await expect(db.notes.grant({ id: 1 })).rejects.toMatchObject({ code: 'invalid_argument' })
    const early = await shop.visit(await db.notes.grant(where))
    const results = [1, 2].map((limit) => page.notes.live({ where, limit }).next())
    await advance(1_000)
    await openTables(shop.backend, { notes })
    expect(await Promise.all(results)).toMatchObject([{ value: [] }, { value: [] }])
    expect(session.tokens).toBe(2)
    const outdated = await openTables(early.kv, { notes }, LAZY)
    await expect(outdated.notes.find({ where })).rejects.toMatchObject(FORBIDDEN)
  }))

test("a single key in a token needs its issuer's permission", () =>
  runShop('keys', async ({ visit }) => {
    const { kv } = await visit([{ key: 'tables/k' }, { key: 'other' }])
    expect(await kv.get('tables/k')).toBeUndefined()
    for (const key of ['other', 'tables/k\0', 'tables/'])
      await expect(kv.get(key)).rejects.toMatchObject(FORBIDDEN)
    await expect(kv.put('tables/k', 1)).rejects.toMatchObject(FORBIDDEN)
  }))

test('live queries without rows notice the drop of their table', () =>
  runShop('drop', async (shop) => {
    const { db, kv, page, advance } = await openNotes(shop, 900_000)
    const queries = [db, page].flatMap((tables) =>
      [false, true].map((consistent) => tables.notes.live({ where }, { consistent }))
    )
    for (const live of queries) await live.next()
    const codes: string[] = []
    for (const live of queries) live.next().catch(({ code }) => codes.push(code))
    await advance(500)
    await dropTable(shop.backend, 'notes')
    await advance(1_000)
    expect(codes).toEqual(queries.map(() => 'not_found'))
    expect(internalsOf(kv, 'the test').watches.size).toBe(0)
  }))

longTest('many subscriptions and large rows outlast tokens and a kill, on a slow link', () =>
  runShop(
    'slow',
    async (shop) => {
      const { db, name, page, advance } = await openNotes(shop, 20_000)
      const { nodes } = shop.secured.cluster
      const link = { delayMs: 150, bytesPerMs: 500, bufferBytes: 65_536 }
      shop.secured.clientNetwork.shape(
        [name],
        nodes.map((node) => node.name),
        link
      )
      const sources = Array.from({ length: 60 }, (_, id) =>
        liveQuery(page.notes, { where: { ...where, id } })
      )
      const statuses = sources.map(statusesOf)
      await advance(30_000)
      expect(statuses).toEqual(statuses.map(() => ['loading', 'live']))
      for (const node of nodes.slice(0, 1)) shop.secured.kill(node)
      const lengths = sources.map((_, id) => (id < 3 ? 1_000_000 : id))
      for (const [id, length] of lengths.entries())
        await db.notes.insert({ ...where, id, text: 'x'.repeat(length) })
      await advance(60_000)
      const shown = sources.map(({ current }) => [current.status, current.data?.[0]?.text?.length])
      expect(shown).toEqual(lengths.map((length) => ['live', length]))
    },
    6
  )
)
