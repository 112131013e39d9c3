import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { defineTable, openTables, type Query } from '../../../src/layers/tables/index.ts'
import { readStoredPage } from '../../../src/layers/tables/stored-rows.ts'
import { StoredTable } from '../../../src/layers/tables/stored-table.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'
import { runShop } from './visitors-fixture.ts'

const schema = z.object({
  team: z.string(),
  id: z.number(),
  state: z.number(),
  rank: z.number(),
  coins: z.number()
})
type Card = z.infer<typeof schema>

const TEAM = { team: 'red' }
const STATES = 3

const cardsIn = (shardBy: readonly ('team' | 'id')[]) =>
  defineTable({
    schema,
    key: ['team', 'id'],
    shards: 4,
    shardBy,
    indexes: { byState: ['team', 'state', 'rank'], byRank: { on: ['team', 'rank'], unique: true } }
  })
const [SPREAD, TOGETHER] = [cardsIn(['team', 'id']), cardsIn(['team'])]
type Db = Awaited<ReturnType<typeof openTables<{ cards: typeof SPREAD }>>>

const byRank = (cards: readonly Card[]): Card[] => cards.toSorted((a, b) => a.rank - b.rank)

/** Each query with what it returns for the cards of a model, which are ordered by id. */
const QUERIES: readonly (readonly [Query<Card>, (cards: readonly Card[]) => Card[]])[] = [
  [{ where: TEAM, orderBy: 'rank' }, byRank],
  [{ where: TEAM, orderBy: 'id' }, (cards) => [...cards]],
  [
    { where: TEAM, orderBy: 'rank', reverse: true, limit: 5 },
    (cards) => byRank(cards).reverse().slice(0, 5)
  ],
  [
    { where: { ...TEAM, state: { in: [0, 2] } }, orderBy: ['state', 'rank'] },
    (cards) => [0, 2].flatMap((state) => byRank(cards.filter((card) => card.state === state)))
  ],
  [
    { where: { ...TEAM, id: { in: range(12) } }, orderBy: 'id' },
    (cards) => cards.filter(({ id }) => id < 12)
  ]
]

/** Changes two cards in each transaction, and keeps every state that the table has had. */
class Writer {
  readonly states: (readonly Card[])[]
  /** How many of `states` are known to be committed. The next one may be too. */
  committed = 1
  longestMs = 0
  #isStopped = false
  readonly #done: Promise<void>

  constructor(kv: KeyMesh, db: Db, cards: readonly Card[]) {
    this.states = [cards]
    this.#done = this.#run(kv, db, cards.length)
  }

  async #run({ runtime }: KeyMesh, db: Db, size: number): Promise<void> {
    for (let step = 0; !this.#isStopped; step++) {
      const cards = new Map(this.states.at(-1)?.map((card) => [card.id, card]))
      const first = Math.floor(runtime.random() * size)
      const ids = [first, (first + 1 + Math.floor(runtime.random() * (size - 1))) % size]
      const kind = runtime.random()
      for (const [i, id] of ids.entries()) {
        const moved = { ...TEAM, id, state: step % STATES, rank: size + 2 * step + i, coins: step }
        const card = cards.get(id)
        if (card !== undefined && kind < 0.1) cards.delete(id)
        else cards.set(id, card !== undefined && kind < 0.4 ? { ...card, coins: step } : moved)
      }
      this.states.push([...cards.values()].sort((a, b) => a.id - b.id))
      const startedAt = runtime.monotonic()
      await db.transaction(async (tx) => {
        for (const id of ids) {
          const card = cards.get(id)
          await (card ? tx.cards.upsert(card) : tx.cards.delete({ ...TEAM, id }))
        }
      })
      this.longestMs = Math.max(this.longestMs, runtime.monotonic() - startedAt)
      this.committed++
    }
  }

  /** The result of `read` must be that of a state which the table had during the call. */
  async check<R>(read: () => Promise<R>, model: (cards: readonly Card[]) => R): Promise<void> {
    const first = this.committed - 1
    const result = JSON.stringify(await read())
    const isOfState = this.states.slice(first).some((it) => JSON.stringify(model(it)) === result)
    expect(isOfState, result.slice(0, 500)).toBe(true)
  }

  async checkQueries({ cards }: Db, rounds: number, queries = QUERIES): Promise<void> {
    for (const _ of range(rounds)) {
      for (const [query, model] of queries) {
        await this.check(async () => (await cards.find(query)).rows, model)
        if (query.limit !== undefined) continue
        await this.check(
          () => cards.count({ where: query.where }),
          (state) => model(state).length
        )
      }
    }
  }

  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#done
  }
}

async function fill(kv: KeyMesh, cards: typeof SPREAD, size: number) {
  const db = await openTables(kv, { cards })
  const rows = range(size).map((id) => ({ ...TEAM, id, state: id % STATES, rank: id, coins: 0 }))
  for (let i = 0; i < size; i += 150) await db.cards.insertMany(rows.slice(i, i + 150))
  return { db, start: () => new Writer(kv, db, rows) }
}

test.each([
  { nodes: 3, size: 20, rounds: 4, queries: QUERIES },
  { nodes: 6, size: 20, rounds: 4, queries: QUERIES },
  { nodes: 3, size: 2_500, rounds: 1, queries: QUERIES.slice(0, 2) }
])(
  '$size rows on $nodes nodes are read at one moment',
  async ({ nodes, size, rounds, queries }) => {
    await simulate(
      { seed: size + nodes, nodes, partitions: 8, clients: 2 },
      async ({ clients }) => {
        const writer = (await fill(clients[0], SPREAD, size)).start()
        await writer.checkQueries(await openTables(clients[1], { cards: SPREAD }), rounds, queries)
        await writer.stop()
        expect(writer.committed).toBeGreaterThan(5)
        expect(writer.longestMs).toBeLessThan(500)
      }
    )
  }
)

test('a page of stored rows, as HTTP lists them, is read at one moment', () =>
  simulate({ seed: 1, partitions: 8, clients: 2 }, async ({ clients }) => {
    const writer = (await fill(clients[0], SPREAD, 50)).start()
    const store = clients[1].namespace('tables/', { codec: bytes })
    const table = await StoredTable.open(store, 'cards', {})
    const page = { limit: 40, bytesMax: 1e6, format: JSON.stringify }
    for (const _ of range(10)) {
      await writer.check(
        async () => (await readStoredPage(table, { orderBy: ['team', 'rank'] }, page, {})).rows,
        (cards) =>
          byRank(cards)
            .slice(0, 40)
            .map((card) => JSON.stringify(card))
      )
    }
    await writer.stop()
  }))

test('deleteMany deletes every row that matches throughout', () =>
  simulate({ seed: 1, partitions: 8, clients: 2 }, async ({ clients: [kv, other] }) => {
    const { db } = await fill(kv, SPREAD, 900)
    const { cards } = await openTables(other, { cards: SPREAD })
    const deleting = db.cards.deleteMany({ where: { ...TEAM, state: { lt: STATES } } })
    // Each of these moves a row to a part of the index that the deletion has passed.
    for (const id of range(20))
      await cards.update({ ...TEAM, id: 899 - id }, { state: -1 }).catch((error: unknown) => {
        expect(error).toMatchObject({ code: 'not_found' })
      })
    expect([await deleting, await cards.count()]).toEqual([900, 0])
  }))

test.each([20, 1_200])('a visitor reads %i rows of one shard without delaying a writer', (size) =>
  runShop(size, async ({ backend, openPage }) => {
    const { db, start } = await fill(backend, TOGETHER, size)
    const { kv } = await openPage(async () => ({ subject: 'a', read: await db.cards.grant(TEAM) }))
    const own = await openTables(kv, { cards: TOGETHER })
    const writer = start()
    await writer.checkQueries(own, size > 100 ? 1 : 3)
    await writer.stop()
    expect(writer.longestMs).toBeLessThan(100)
  })
)

test('a visitor whose rows in several shards keep changing is told so', () =>
  runShop('spread', async ({ backend, openPage, secured }) => {
    const { db, start } = await fill(backend, SPREAD, 20)
    const page = await openPage(async () => ({ subject: 'a', read: await db.cards.grant(TEAM) }))
    const own = await openTables(page.kv, { cards: SPREAD })
    const nodes = secured.cluster.nodes.map(({ name }) => name)
    const link = { delayMs: 100, bytesPerMs: 1e6, bufferBytes: 1e8 }
    secured.clientNetwork.shape([page.name], nodes, link)
    const writer = start()
    await expect(own.cards.find(QUERIES[0]?.[0], { timeout: 2_000 })).rejects.toMatchObject({
      code: 'contention',
      message: expect.stringContaining('from one moment, because its rows kept changing')
    })
    await writer.stop()
    await writer.checkQueries(own, 1)
  }))

test('before the upgrade, a visitor reads a few rows of several shards, and is told about more', () =>
  runShop(
    'version 7',
    async ({ backend, openPage }) => {
      const { db } = await fill(backend, SPREAD, 1_100)
      const page = await openPage(async () => ({ subject: 'a', read: await db.cards.grant(TEAM) }))
      const { cards } = await openTables(page.kv, { cards: SPREAD })
      const query = { where: TEAM, orderBy: 'rank' } as const
      expect((await cards.find({ ...query, limit: 50 })).rows).toHaveLength(50)
      await expect(cards.find(query)).rejects.toThrow('run "keymesh cluster upgrade"')
      expect((await db.cards.find(query)).rows).toHaveLength(1_100)
    },
    3,
    { version: 7 }
  ))

test('the first result of a live query has the rows that move within its index', () =>
  simulate({ seed: 1, partitions: 8, clients: 2 }, async ({ clients: [kv, other] }) => {
    const { db } = await fill(kv, SPREAD, 20)
    const { cards } = await openTables(other, { cards: SPREAD })
    for (const id of range(40)) {
      const moving = db.cards.update({ ...TEAM, id: id % 20 }, { rank: 100 + id })
      await kv.runtime.sleep(id % 8)
      const live = cards.live({ where: TEAM, orderBy: 'rank' })
      expect((await live.next()).value).toHaveLength(20)
      await Promise.all([live.return?.(), moving])
    }
  }))

test('a transaction that catches the error of insertMany keeps none of its rows', () =>
  simulate({ seed: 1, nodes: 1, partitions: 2 }, async ({ clients: [kv] }) => {
    const { db } = await fill(kv, SPREAD, 1)
    const rows = [1, 2, 0].map((rank, i) => ({ ...TEAM, id: i + 1, state: 0, rank, coins: 0 }))
    await db.transaction((tx) => expect(tx.cards.insertMany(rows)).rejects.toThrow('is unique'))
    expect(await db.cards.count()).toBe(1)
    await recount(kv)
  }))
