import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { checkTables } from '../../../src/layers/tables/check/check-tables.ts'
import { defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { longTest } from '../../long-test.ts'
import { scaled, seeds } from '../../scale.ts'
import {
  copyRawKeys,
  entriesOf,
  rawOf,
  restore,
  save
} from '../../support/backup/stores-fixture.ts'
import { toArray } from '../../support/files/workload.ts'
import { tolerate } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const schema = z.object({ id: z.number(), email: z.string(), team: z.string().default('a') })
const indexes = { byEmail: { on: 'email', unique: true }, byTeam: 'team' } as const
const users = defineTable({ schema, key: 'id', shards: 2, indexes })
const open = async (kv: KeyMesh) => (await openTables(kv, { users })).users
type Users = Awaited<ReturnType<typeof open>>

const ROWS = [1, 2, 3].map((id) => ({ id, email: `e${id}`, team: 'a' }))
const GONE = { code: 'not_found', message: expect.stringMatching(/dropped|does not exist/) }

const dataKeys = async (kv: KeyMesh): Promise<string[]> =>
  (await entriesOf(kv)).map(({ key }) => key).filter((key) => /^tables\/[cir]\/users\b/.test(key))

const problems = async (kv: KeyMesh, repairs = false): Promise<string[]> =>
  (await toArray(checkTables(kv, { prefix: 'tables/', repairs }))).map(({ kind }) => kind)

function scenario(name: string, run: (kv: KeyMesh, old: Users, sim: Simulation) => Promise<void>) {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2 }, async (sim) => {
      const [kv] = sim.clients
      const old = await open(sim.clients[1])
      await old.insertMany(ROWS)
      await run(kv, old, sim)
      expect(await problems(kv)).toEqual([])
      await recount(kv)
    })
  })
}

/** Leaves what a process leaves that dies right after the transaction of its drop. */
async function dropHalfway(kv: KeyMesh): Promise<void> {
  const backup = await save(kv)
  await dropTable(kv, 'users')
  await copyRawKeys(kv, backup, 'tables/r/')
  await copyRawKeys(kv, backup, 'tables/i/')
  const key = 'tables/v/users/{users.0}dropped'
  await kv.put(key, { ...((await kv.get(key)) as object), isPurged: false })
}

async function expectGone(old: Users): Promise<void> {
  const calls = [
    () => old.get({ id: 1 }),
    () => old.get({ email: 'e1' }),
    () => old.find(),
    () => old.find({ where: { id: { in: [1, 2] } } }),
    () => old.count({ where: { team: 'a' } }),
    () => old.insert({ id: 9, email: 'e9' }),
    () => old.upsert({ id: 1, email: 'e9' }),
    () => old.update({ id: 1 }, { team: 'b' }),
    () => old.delete({ id: 1 }),
    () => old.deleteMany({ where: {} }),
    () => old.rewrite(),
    () => old.migrate(),
    () => old.dropIndex('byTeam')
  ]
  for (const call of calls) await expect(call(), String(call)).rejects.toMatchObject(GONE)
}

scenario('a dropped table is gone for its users, also after its name returns', async (kv, old) => {
  const { users2 } = await openTables(kv, { users2: users })
  await users2.insertMany(ROWS)
  const live = old.live()
  await live.next()
  expect([await dropTable(kv, 'users'), await dropTable(kv, 'users')]).toEqual([true, false])
  await expect(live.next()).rejects.toMatchObject(GONE)
  await expect(old.live().next()).rejects.toMatchObject(GONE)
  await expectGone(old)
  expect([await dataKeys(kv), await problems(kv), await users2.count()]).toEqual([[], [], 3])

  const fresh = await open(kv)
  await fresh.insertMany(ROWS)
  await expectGone(old)
  expect((await fresh.find()).rows).toEqual(ROWS)
  await expect(dropTable(kv, users as never)).rejects.toThrow('needs the name of a table')
})

scenario('a transaction that began before the drop writes nothing', async (kv, _old, sim) => {
  const db = await openTables(sim.clients[1], { users })
  const transaction = db.transaction(async (tx, keys) => {
    keys.put('other', 1)
    await tx.users.insert({ id: 9, email: 'e9' })
    await dropTable(kv, 'users')
    await open(kv)
  })
  await expect(transaction).rejects.toMatchObject(GONE)
  expect([await kv.get('other'), await dataKeys(kv)]).toEqual([undefined, ['tables/c/users']])
})

scenario('an interrupted drop shows no part of a result, and is completed', async (kv, old) => {
  await dropHalfway(kv)
  await expect(old.find()).rejects.toMatchObject(GONE)
  await expect(old.update({ id: 1 }, { team: 'b' })).rejects.toMatchObject(GONE)
  expect(await problems(kv)).toEqual(['unfinished_drop'])
  const backup = await save(kv)
  expect([await dropTable(kv, 'users'), await dataKeys(kv)]).toEqual([true, []])
  expect(await restore(kv, backup)).toMatchObject({ rows: 0, skipped: [] })

  await (await open(kv)).insertMany(ROWS)
  await dropHalfway(kv)
  await openTables(kv, { users: defineTable({ schema, key: 'email', shards: 1 }) })
  expect(await dataKeys(kv)).toEqual(['tables/c/users'])
})

scenario('a restore brings a dropped table back', async (kv, old) => {
  const backup = await save(kv)
  await dropHalfway(kv)
  expect(await restore(kv, backup)).toMatchObject({ rows: 3, skipped: [] })
  expect(await (await open(kv)).get({ email: 'e2' })).toEqual(ROWS[1])
  expect((await old.live().next()).value).toEqual(ROWS)
  await expectGone(old)
})

scenario('a repair frees a table that an older program has created again', async (kv) => {
  const descriptor = (await rawOf(kv).get('tables/c/users')) as Uint8Array
  await dropTable(kv, 'users')
  await rawOf(kv).put('tables/c/users', descriptor)
  expect(await problems(kv, true)).toEqual(['shard_version'])
  await (await open(kv)).insertMany(ROWS)
})

/** Runs `step` in one client after another, each of which is killed at a random moment. */
async function runUntilKilled(sim: Simulation, step: (kv: KeyMesh) => Promise<unknown>) {
  for (const end = sim.monotonic() + scaled(4_000, 10_000); sim.monotonic() < end;) {
    const kv = await tolerate(sim.clients[0], sim.cluster.connect())
    if (kv === undefined) continue
    const repeat = async (): Promise<never> => {
      for (;;) await tolerate(kv, step(kv)).then(() => kv.runtime.sleep(50))
    }
    await Promise.race([repeat(), sim.sleep(sim.random() * 2_000)])
    sim.cluster.killClient(kv)
  }
}

for (const seed of seeds(3)) {
  longTest(`drops, creations and writes race, and their clients die: seed ${seed}`, async () => {
    await simulate({ seed, partitions: 4, logs: 4 }, async (sim) => {
      const [kv] = sim.clients
      const counts = { rows: 0, refusals: 0, losses: 0 }
      // A row that was written is found until its own table is dropped.
      const write = async (client: KeyMesh) => {
        const table = await open(client)
        for (;;) {
          const id = ++counts.rows
          await table.upsert({ id, email: `e${id}` })
          await client.runtime.sleep(sim.random() * 100)
          if ((await table.get({ email: `e${id}` })) === undefined) counts.losses++
        }
      }
      const writeUntilDropped = (client: KeyMesh) =>
        write(client).catch((error: { code?: string }) => {
          if (error.code !== 'not_found') throw error
          counts.refusals++
        })
      const drop = (client: KeyMesh) =>
        client.runtime.sleep(600).then(() => dropTable(client, 'users'))
      const steps = [writeUntilDropped, writeUntilDropped, drop, drop]
      await Promise.all(steps.map((step) => runUntilKilled(sim, step)))
      await sim.cluster.heal()
      await sim.sleep(10_000)
      expect([counts.losses, counts.refusals > 0]).toEqual([0, true])
      await open(kv)
      expect(await problems(kv)).toEqual([])
      await recount(kv)
      await dropTable(kv, 'users')
      expect(await dataKeys(kv)).toEqual([])
    })
  })
}
