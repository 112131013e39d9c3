import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import type {
  CallKind,
  CallOperation,
  OnOutcome,
  RequestOptions
} from '../../../src/client/routing/calls/types.ts'
import { dropTable, liveQuery } from '../../../src/layers/tables/index.ts'
import { seeds } from '../../scale.ts'
import { restore, save } from '../../support/backup/stores-fixture.ts'
import { range } from '../../support/tables/bank.ts'
import { openBoard, TRIP_MS, where } from './board-fixture.ts'
import { runShop } from './visitors-fixture.ts'

const columnOf = (column: number, more = {}) =>
  ({ where: { ...where, column, ...more }, orderBy: 'rank' }) as const

const BOARDS = {
  'one shard': {},
  'all shards': { isSpread: true },
  'different ranges of keys': { isSpread: true, more: { id: { gte: 0 } } },
  'consistent queries': { isSpread: true, consistent: true }
}

for (const [name, board] of Object.entries(BOARDS)) {
  test(`a moved row is always in exactly one result: ${name}`, () =>
    runShop(name, async (shop) => {
      const { more, consistent, ...shape } = { more: {}, consistent: false, ...board }
      const { db, kv, open, advance } = await openBoard(shop, { rows: 4, ...shape })
      const cards = await open()
      const queries = [columnOf(0), columnOf(1, more), columnOf(2)]
      const columns = queries.map((query) => liveQuery(cards, query, { consistent }))
      const seen = new Set<string>()
      const look = () =>
        seen.add(`${columns.flatMap(({ current }) => current.data?.map(({ id }) => id)).sort()}`)
      for (const column of columns) column.subscribe(look)
      await advance(3_000)
      seen.clear()
      for (const i of range(30)) {
        if (i === 20)
          for (const node of shop.secured.cluster.nodes.slice(0, 1)) shop.secured.kill(node)
        await db.cards.update({ ...where, id: i % 4 }, { column: (i + 1) % 3 })
        await advance(kv.runtime.random() ** 3 * 400)
      }
      await advance(12_000)
      expect([...seen]).toEqual(['0,1,2,3'])
      for (const [i, query] of queries.entries())
        expect(columns[i]?.current.data).toEqual((await db.cards.find(query)).rows)
    }))
}

test.each([50, 700])('a query that refills its limit delays the other one (%i ms)', (pauseMs) =>
  runShop('refill', async (shop) => {
    const { db, open, advance } = await openBoard(shop, { rows: 20, isSpread: true })
    const cards = await open()
    const columns = [columnOf(1), { ...columnOf(0), limit: 2 }].map((one) => liveQuery(cards, one))
    const seen: number[][] = []
    const look = () =>
      seen.push(columns.flatMap(({ current }) => (current.data ?? []).map(({ id }) => id)))
    for (const column of columns) column.subscribe(look)
    await advance(2_000)
    seen.length = 0
    const order = range(20).reverse()
    for (const id of order.slice(0, 18)) {
      await db.cards.update({ ...where, id }, { column: 1 })
      await advance(pauseMs)
    }
    await advance(3_000)
    for (const ids of seen) expect(ids.toSorted((a, b) => b - a).slice(0, 2)).toEqual([19, 18])
    for (const ids of seen) expect(new Set(ids).size).toBe(ids.length)
    expect(seen.at(-1)).toEqual(order)
  })
)

/** Delays the client's requests of one kind, or their replies. */
function delayCalls(kv: KeyMesh, kind: string, { requestMs = 0, replyMs = 0 }): void {
  const { context } = internalsOf(kv, 'the test')
  const { call, timers } = context
  const delayed: typeof call = (operation, options, done) => {
    if (operation.kind !== kind) return call(operation, options, done)
    return timers.after(requestMs, () =>
      call(operation, options, (outcome) => void timers.after(replyMs, () => done(outcome)))
    )
  }
  Object.assign(context, { call: delayed })
}

test('a query that overtakes the start of its feed misses no change', () =>
  runShop('early', async (shop) => {
    const { db, kv, open, advance } = await openBoard(shop, { rows: 1 })
    delayCalls(kv, 'position', { requestMs: 1_000 })
    const first = (await open()).live(columnOf(1)).next()
    await advance(600)
    const row = await db.cards.update({ ...where, id: 0 }, { column: 1 })
    expect((await first).value).toEqual([row])
  }))

test('an event that is older than a result does not bring back a deleted row', () =>
  runShop('late', async (shop) => {
    const { db, kv, open, advance } = await openBoard(shop, { rows: 1 })
    delayCalls(kv, 'watch', { replyMs: 1_500 })
    const cards = await open()
    await cards.live(columnOf(0)).next()
    await advance(300)
    await db.cards.update({ ...where, id: 0 }, { column: 1 })
    await advance(200)
    await db.cards.delete({ ...where, id: 0 })
    const lengths = new Set<number>()
    liveQuery(cards, columnOf(1)).subscribe(({ data }) => data && lengths.add(data.length))
    await advance(6_000)
    expect([...lengths]).toEqual([0])
  }))

/** Makes the nodes seem to have lost the recent changes, until the result is called. */
function loseChanges(kv: KeyMesh): () => void {
  const { context } = internalsOf(kv, 'the test')
  const { call } = context
  const lossy = (operation: CallOperation, options: RequestOptions, done: OnOutcome<CallKind>) =>
    call(operation, options, (outcome) => {
      if (!outcome.ok || outcome.kind !== 'watch') return done(outcome)
      done({ ...outcome, pages: outcome.pages.map((page) => ({ ...page, verdict: 'compacted' })) })
    })
  Object.assign(context, { call: lossy })
  return () => void Object.assign(context, { call })
}

test.each(seeds(2))('no row goes back in time, and all results become exact: seed %i', (seed) =>
  runShop(seed, async (shop) => {
    const { db, kv, open, advance } = await openBoard(shop, { rows: 0, isSpread: seed % 2 > 0 })
    const below = (end: number): number => Math.floor(kv.runtime.random() * end)
    const cards = await open()
    const problems: string[] = []
    const follow = () => {
      const query = { ...columnOf(below(2), { id: { gte: below(3) } }), limit: 1 + below(6) }
      const source = liveQuery(cards, query)
      const versions = new Map<number, number>()
      source.subscribe(({ data = [] }) => {
        for (const { id, text } of data) {
          if (Number(text) < (versions.get(id) ?? 0)) problems.push(`row ${id} at ${text}`)
          versions.set(id, Number(text))
        }
      })
      return { query, source }
    }
    const followed: ReturnType<typeof follow>[] = []
    let version = 0
    for (const round of range(10)) {
      followed.push(follow())
      const heal = round === 6 ? loseChanges(kv) : undefined
      for (const _ of range(20)) {
        const key = { ...where, id: below(16) }
        if (below(4) === 0) await db.cards.delete(key)
        else
          await db.cards.upsert({ ...key, column: below(2), rank: below(9), text: `${++version}` })
        await advance(below(heal ? 500 : 80))
      }
      heal?.()
      await advance(heal ? 15_000 : 2_500)
      for (const { query, source } of followed)
        expect(source.current.data, `round ${round}`).toEqual((await db.cards.find(query)).rows)
    }
    expect(problems).toEqual([])
  })
)

test.each([
  { isOnline: true, ttl: 900_000 },
  { isOnline: true, ttl: 4_000 },
  { isOnline: false, ttl: 4_000 }
])('subscriptions recover after a drop and a restore: %o', ({ isOnline, ttl }) =>
  runShop('restore', async (shop) => {
    const { db, rows, open, cutOff, advance } = await openBoard(shop, { rows: 3, ttl })
    const sources = [db.cards, await open()].flatMap((cards) => [
      liveQuery(cards, columnOf(0)),
      liveQuery(cards, columnOf(0), { consistent: true }),
      liveQuery(cards, columnOf(1))
    ])
    for (const source of sources) source.subscribe(() => {})
    const states = () => sources.map(({ current }) => current)
    const backup = await save(shop.backend, 'tables/')
    await advance(3_000)
    for (const round of [1, 2]) {
      const heal = isOnline ? undefined : cutOff()
      await dropTable(shop.backend, 'cards')
      await advance(6_000)
      for (const state of states().slice(0, ttl > 6_000 ? 6 : 3))
        expect(state).toMatchObject({ status: 'failed', error: { code: 'not_found' } })
      await restore(shop.backend, backup, { prefix: 'tables/' })
      heal?.()
      await advance(25_000)
      const expected = [rows.toReversed(), rows.toReversed(), []]
      expect(
        states().map(({ data }) => data),
        `round ${round}`
      ).toEqual([...expected, ...expected])
    }
  })
)

test('writes of other keys do not delay the first result of a query by an index', () =>
  runShop('busy', async (shop) => {
    const { db, kv, open, advance } = await openBoard(shop, { rows: 4, isSpread: true })
    const cards = await open()
    await cards.live(columnOf(1)).next()
    await advance(1_000)
    await db.cards.insertMany(
      range(32).map((id) => ({ team: 'blue', id, column: 0, rank: id, text: '' }))
    )
    const startedAt = kv.runtime.monotonic()
    expect((await cards.live(columnOf(0)).next()).value).toHaveLength(4)
    expect(kv.runtime.monotonic() - startedAt).toBeLessThan(6 * TRIP_MS)
  }))
