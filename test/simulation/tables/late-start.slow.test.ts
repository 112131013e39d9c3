import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { CallOptions } from '../../../src/client/api/key-api.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { lockAll } from '../../../src/client/locks/locks.ts'
import { liveConnection, refreshToken } from '../../../src/client/watches/connection.ts'
import { liveKey } from '../../../src/client/watches/live-keys.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import { copy } from '../../../src/layers/copy/copy.ts'
import { openFiles } from '../../../src/layers/files/index.ts'
import {
  bindTables,
  defineTable,
  liveQuery,
  openTables,
  within
} from '../../../src/layers/tables/index.ts'
import { IDENTITY_KEY, tokenOf, userOf } from '../../support/server/users.ts'
import { runShop, type Shop } from './visitors-fixture.ts'

// Clients and tables that are created before the cluster or a token is there.

const schema = z.object({ owner: z.string(), id: z.number() })
const notes = defineTable({ schema, key: ['owner', 'id'], shardBy: 'owner', shards: 2 })
const where = { owner: 'ada' }
const row = { ...where, id: 1 }
const prefix = 'k/'
const OWN = 'tables/own/'
const bind = (kv: KeyMesh) => bindTables(kv, { notes })

const cutOff = ({ secured }: Shop, name: string) =>
  secured.clientNetwork.partition(
    [name],
    secured.cluster.nodes.map((node) => node.name)
  )

async function firstOf<T>(items: AsyncIterable<T>): Promise<T | undefined> {
  for await (const item of items) return item
  return undefined
}

type Use = (kv: KeyMesh, call: CallOptions) => Promise<unknown>

/** Each resolves with a truthy value. */
const USES: Readonly<Record<string, Use>> = {
  get: (kv, call) => kv.get('k/a', call),
  getMany: (kv, call) => kv.getMany(['k/a', 'k/b'], call),
  put: (kv, call) => kv.put('put', 1, call),
  batch: (kv, call) => kv.batch([{ put: 'x', value: 1 }, { delete: 'y' }], call),
  transaction: (kv, call) => kv.transaction((tx) => firstOf(tx.scan({ prefix })), call),
  scan: (kv, call) => firstOf(kv.scan({ prefix, ...call })),
  count: (kv, call) => kv.count({ prefix, ...call }),
  clear: (kv, call) => kv.clear({ prefix: 'none/', ...call }),
  snapshot: (kv, call) => kv.snapshot({ prefix, ...call }),
  lock: (kv, call) => kv.lockStatus('lock', call),
  mirror: (kv, call) => mirror(kv, { prefix, ...call }),
  files: (kv, call) => openFiles(kv, call),
  find: (kv, call) => bind(kv).notes.find({ where }, call),
  grant: (kv, call) => bind(kv).notes.grant(where, call),
  live: (kv, call) => firstOf(bind(kv).notes.live({ where }, call)),
  rows: (kv, call) => bind(kv).transaction((tx) => tx.notes.upsert(row), call),
  within: (kv, call) => kv.transaction((tx) => within(tx, bind(kv)).notes.upsert(row), call)
}

test.each(Object.entries(USES))('%s waits for the first connection', (seed, use) =>
  runShop(
    seed,
    async (shop) => {
      await shop.backend.put(`${OWN}k/a`, 1)
      const { kv: root, name } = await shop.create()
      const kv = root.namespace(OWN)
      const { monotonic } = kv.runtime
      const heal = cutOff(shop, name)
      const startedAt = monotonic()
      await expect(use(kv, { timeout: 1_000 })).rejects.toMatchObject({ retryable: true })
      expect(monotonic() - startedAt).toBeCloseTo(1_000, -2)

      const controller = new AbortController()
      kv.runtime.after(100, () => controller.abort('stopped'))
      await expect(use(kv, { signal: controller.signal })).rejects.toBe('stopped')

      const [result] = await Promise.all([
        use(kv, { timeout: 30_000 }),
        kv.runtime.sleep(6_000).then(heal)
      ])
      expect(result).toBeTruthy()
    },
    1
  )
)

test.each(['watch', 'changes'] as const)('%s waits for the first connection', (method) =>
  runShop(
    method,
    async (shop) => {
      await shop.backend.put(`${OWN}a`, 1)
      const follow = (kv: KeyMesh, from = ''): AsyncIterable<{ type: string; cursor: string }> =>
        kv[method]({ prefix: OWN, initial: true, ...(from && { from }) })
      let cursor = ''
      for await (const event of follow(shop.backend)) {
        cursor = event.cursor
        if (event.type === 'synced') break
      }
      await shop.backend.put(`${OWN}b`, 1)
      for (const from of ['', cursor]) {
        const { kv, name } = await shop.create()
        const heal = cutOff(shop, name)
        await expect(firstOf(follow(kv, from))).rejects.toMatchObject({ code: 'unavailable' })
        kv.runtime.after(500, heal)
        expect((await firstOf(follow(kv, from)))?.type === 'reset').toBe(from === '')
      }
    },
    1
  )
)

test('locks and a copy can be the first use of a client', () =>
  runShop(
    'others',
    async (shop) => {
      await lockAll((await shop.create(async () => ({ subject: 'ada', lock: [OWN] }))).kv, [
        `${OWN}a`,
        `${OWN}b`
      ])
      await shop.backend.put(`${OWN}a`, 1)
      const { kv, name } = await shop.create()
      kv.runtime.after(8_000, cutOff(shop, name))
      await copy(kv, (await shop.create()).kv, { prefix: OWN, toPrefix: 'tables/to/', once: true })
      expect(await kv.get('tables/to/a')).toBe(1)
    },
    1
  ))

test('tables that open in a transaction commit its calls in order, even if not awaited', () =>
  runShop(
    'within',
    async ({ create }) => {
      const { kv } = await create()
      const db = bind(kv)
      await kv.transaction((tx) => {
        void within(tx, db).notes.insertMany([row, { ...row, id: 2 }])
        void within(tx, db).notes.delete({ ...row, id: 2 })
        return Promise.resolve()
      })
      expect((await db.notes.find()).rows).toEqual([row])
      const again = kv.transaction((tx) => within(tx, bind(kv)).notes.insert(row))
      await expect(again).rejects.toMatchObject({ code: 'conflict', table: 'notes' })
    },
    1
  ))

test('a failure to open the tables is not kept, and an abort ends only its own call', () =>
  runShop(
    'again',
    async (shop) => {
      const { kv, name } = await shop.create()
      const db = bindTables(kv, { notes }, { migrate: false })
      await expect(db.notes.count()).rejects.toMatchObject({ code: 'not_found' })
      await openTables(shop.backend, { notes })
      kv.runtime.after(8_000, cutOff(shop, name))
      const controller = new AbortController()
      kv.runtime.after(100, () => controller.abort('stopped'))
      const calls = [{ signal: controller.signal }, { timeout: 500 }, { timeout: 40_000 }]
      expect(await Promise.allSettled(calls.map((call) => db.notes.count({}, call)))).toMatchObject(
        [{ reason: 'stopped' }, { reason: { code: 'timeout' } }, { value: 0 }]
      )
    },
    1
  ))

test.each([
  ['nothing', 'connected', 'live'],
  ['the cluster', 'disconnected', 'loading'],
  ['the backend', 'disconnected', 'loading'],
  ['a login', 'unauthenticated', 'failed']
])('a page that lacks %s at first is %s and %s, and then live', (lack, connection, status) =>
  runShop(
    lack,
    async (shop) => {
      const db = await openTables(shop.backend, { notes })
      await db.notes.insert(row)
      let [lacks, tokens] = [lack, 0]
      const { kv, name } = await shop.create(async () => {
        tokens++
        if (lacks === 'the backend') throw new Error('status 502')
        if (lacks === 'a login') return null
        return { subject: 'ada', read: [OWN, ...(await db.notes.grant(where))] }
      })
      const heal = lack === 'the cluster' ? cutOff(shop, name) : undefined
      const rows = liveQuery(bindTables(kv, { notes }, { lazy: true }).notes, { where })
      const sources = [liveConnection(kv), liveKey(kv, OWN), rows]
      const statuses = () => sources.map(({ current }) => current.status)
      await kv.runtime.sleep(1_000)
      expect([tokens, ...statuses()]).toEqual([0, 'connecting', 'loading', 'loading'])
      for (const source of sources) source.subscribe(() => {})
      expect(rows.current.error).toBeUndefined()
      await kv.runtime.sleep(40_000)
      expect(statuses()).toEqual([connection, status, status])
      if (lack === 'the backend') expect(rows.current.error?.message).toContain('status 502')
      else expect(tokens).toBe(1)
      lacks = 'nothing'
      heal?.()
      if (lack === 'a login') await refreshToken(kv)
      await kv.runtime.sleep(20_000)
      expect([...statuses(), rows.current.data]).toEqual(['connected', 'live', 'live', [row]])
      expect(internalsOf(kv, '').links.tokens?.isFirstCaller).toBe(lack !== 'a login')
    },
    1
  )
)

test("a subscription drops one user's data at the login of another, also in an outage", () =>
  runShop(
    'users',
    async (shop) => {
      const user = { ...userOf('eve'), roles: [] }
      expect(shop.secured.change({ type: 'user add', user, identityKey: IDENTITY_KEY })).toBe('')
      await shop.backend.put(OWN, 'private')
      let login = 'shop'
      const { kv, name } = await shop.create(async () => formatToken(tokenOf(login)))
      const source = liveKey(kv, OWN)
      source.subscribe(() => {})
      await kv.runtime.sleep(1_000)
      await refreshToken(kv)
      expect(source.current.data).toBe('private')
      const heal = cutOff(shop, name)
      login = 'eve'
      await expect(refreshToken(kv)).rejects.toMatchObject({ code: 'timeout' })
      expect(source.current.data).toBeUndefined()
      heal()
      await kv.runtime.sleep(20_000)
      expect(source.current).toMatchObject({ status: 'failed', error: { code: 'forbidden' } })
    },
    1
  ))
