import { expect, test } from 'vitest'
import { z } from 'zod'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { claimPrefix } from '../../../src/client/keys/claim-prefix.ts'
import { RemoteRedis } from '../../../src/client/redis/remote-call.ts'
import type { Argv } from '../../../src/client/redis/reply.ts'
import { LAYOUT as MQTT_LAYOUT } from '../../../src/layers/aedes/layout.ts'
import { checkStore } from '../../../src/layers/files/check.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { MultipartUpload } from '../../../src/layers/files/multipart.ts'
import { Store, StoreState } from '../../../src/layers/files/store.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { schedule } from '../../../src/layers/queue/schedule.ts'
import { checkTables } from '../../../src/layers/tables/check/check-tables.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { dropTable } from '../../../src/layers/tables/drop-table.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { HOUR_MS, setHistory } from '../../support/backup/snapshot-fixture.ts'
import { endUploadLeases } from '../../support/backup/stores-fixture.ts'
import { contentOf, recount, toArray } from '../../support/files/workload.ts'
import { type MomentOptions, momentOf, restoreToMoment } from './moment-fixture.ts'

const unindexed = {
  schema: z.object({ id: z.number(), email: z.string() }),
  key: 'id',
  shards: 2
} as const
const users = defineTable({
  ...unindexed,
  indexes: { byEmail: { on: ['email'], unique: true } }
})

function scenario(name: string, run: (kv: KeyMesh, s: Simulation) => Promise<void>) {
  test(name, async () => {
    await simulate({ seed: 1, nodes: 1, partitions: 2 }, async (s) => {
      await setHistory(s.clients[0], HOUR_MS)
      await run(s.clients[0], s)
    })
  })
}

/** Also checks that the dry run was right, and that a repetition changes nothing. */
async function expectChanges(kv: KeyMesh, options: MomentOptions, changes: readonly string[]) {
  const { undoCursor, ...outcome } = await restoreToMoment(kv, options)
  expect(outcome).toEqual({ planned: changes, changes, skipped: [] })
  const before = await revisionsOf(kv)
  expect(await restoreToMoment(kv, options)).toMatchObject({ planned: [], changes: [] })
  expect(await revisionsOf(kv)).toEqual(before)
  return undoCursor
}

const revisionsOf = async (kv: KeyMesh) =>
  (await toArray(kv.scan({ keysOnly: true }))).map(({ key, revision }) => `${key} ${revision}`)

const valuesOf = async (kv: KeyMesh) =>
  Object.fromEntries((await toArray(kv.scan())).map(({ key, value }) => [key, value]))

scenario('only the keys that differ are written, and the undo can be undone', async (kv, s) => {
  await kv.batch(['a/changed', 'a/gone', 'a/same', 'a/ttl', 'b'].map((put) => ({ put, value: 1 })))
  await kv.put('a/expired', 1, { ttl: 1_000 })
  await kv.increment('a/counter')
  const at = await momentOf(kv)
  await kv.batch(['a/changed', 'a/new'].map((put) => ({ put, value: 2 })))
  await kv.put('b', 2)
  await kv.batch([
    { delete: 'a/gone' },
    { put: 'a/same', value: 1 },
    { put: 'a/counter', value: 1 }
  ])
  await kv.touch('a/ttl', HOUR_MS)
  await s.sleep(1_500)
  const later = await valuesOf(kv)
  const undo = await expectChanges(kv, { at, prefix: 'a/' }, [
    'create key a/gone',
    'delete key a/new',
    ...['changed', 'counter', 'ttl'].map((name) => `replace key a/${name}`)
  ])
  const earlier = { changed: 1, counter: 1, gone: 1, same: 1, ttl: 1 }
  expect(await valuesOf(kv.namespace('a/'))).toEqual(earlier)
  await restoreToMoment(kv, { at: undo, prefix: 'a/' })
  expect(await valuesOf(kv)).toEqual(later)
  await restoreToMoment(kv, { at, prefix: 'a/', toPrefix: 'copy/' })
  expect(await valuesOf(kv.namespace('copy/'))).toEqual(earlier)
  const mistyped = restoreToMoment(kv, { at, prefix: 'x/', toPrefix: 'copy/' })
  await expect(mistyped).rejects.toMatchObject({ code: 'not_found' })
})

scenario('a running schedule adds the jobs again that a restore has deleted', async (kv) => {
  const jobs = queue<number>(kv, 'ticks')
  const stop = new AbortController()
  const options = { name: 's', cron: '* * * * * *', signal: stop.signal }
  const running = schedule(jobs, options, (time) => time)
  await kv.runtime.sleep(2_000)
  const at = await momentOf(kv)
  await kv.runtime.sleep(3_000)
  await restoreToMoment(kv, { at })
  await kv.runtime.sleep(2_000)
  stop.abort()
  await running
  const times: number[] = []
  for await (const { value } of jobs.pendingJobs()) times.push(value)
  expect(times.length).toBeGreaterThan(5)
  expect(times).toEqual(times.map((_, i) => (times[0] ?? 0) + i * 1_000))
})

scenario('locks, leased keys and watches go on, and a worker gets a restored job', async (kv) => {
  const jobs = queue<string>(kv, 'mail')
  await jobs.add('hello', { key: 'first' })
  await kv.batch(['leader', 'mode', 'redis:messages:0'].map((put) => ({ put, value: 1 })))
  const at = await momentOf(kv)
  await jobs.cancel('first')
  await kv.batch(['mode', 'redis:messages:0'].map((put) => ({ put, value: 2 })))
  const lock = await kv.lock('leader')
  await kv.put('leader', 2, { lease: lock })
  const watch = kv.watch({ key: 'mode', initial: true })
  await watch.next()
  const stop = new AbortController()
  const worker = jobs.work({ signal: stop.signal }, ({ value }) => stop.abort(value))
  await restoreToMoment(kv, { at })
  expect(await kv.getMany(['leader', 'redis:messages:0'])).toEqual([2, 2])
  await kv.put('report', 1, { fence: lock })
  for await (const event of watch) if (event.type === 'put' && event.value === 1) break
  await worker
  expect(stop.signal.reason).toBe('hello')
})

scenario('rows and a dropped table come back, and a newer table goes', async (kv) => {
  const open = async () => (await openTables(kv, { users })).users
  const problems = () => toArray(checkTables(kv, { prefix: 'tables/', repairs: false }))
  const table = await open()
  const rows = [...'abc'].map((email, id) => ({ id, email }))
  for (const row of rows) await table.insert(row)
  const options = { at: await momentOf(kv), scope: { kind: 'table', name: 'users' } } as const
  const lines = (...actions: string[]) => actions.map((one, id) => `${one} row users { id: ${id} }`)
  await table.delete({ id: 0 })
  await table.update({ id: 1 }, { email: 'a' })
  await table.insert({ id: 3, email: 'b' })
  const changes = [...lines('create', 'replace'), 'delete row users { id: 3 }'].sort()
  await expectChanges(kv, { at: options.at }, changes)
  expect([await toArray(table.scan({})), await problems()]).toEqual([rows, []])

  await dropTable(kv, 'users')
  const whole = (action: string) => [...lines(action, action, action), `${action} table users`]
  const undo = await expectChanges(kv, options, whole('create'))
  expect([await toArray((await open()).scan({})), await problems()]).toEqual([rows, []])
  expect((await restoreToMoment(kv, { ...options, at: undo })).changes).toEqual(whole('delete'))
  expect([await kv.has('tables/c/users'), await problems()]).toEqual([false, []])
})

scenario('a unique index that the moment violates refuses the restore', async (kv) => {
  const db = await openTables(kv, { users: defineTable(unindexed) })
  for (const id of [1, 2]) await db.users.insert({ id, email: 'a' })
  const at = await momentOf(kv)
  await db.users.delete({ id: 2 })
  await openTables(kv, { users })
  await expect(restoreToMoment(kv, { at })).rejects.toThrow(/\(in the history\) .* is unique/)
})

scenario('files come back after their chunks were collected, also at a second try', async (kv) => {
  const files = await openFiles(kv)
  const textOf = (name: string): string => contentOf(name, 3_000).toString('hex')
  const names = ['gone', 'newt', 'replaced']
  for (const name of names) await files.write(name, textOf(name))
  const at = await momentOf(kv)
  const spoil = async (): Promise<void> => {
    await files.delete('gone')
    for (const name of ['new', 'newer', 'replaced']) await files.write(name, textOf('other'))
    await files.collect({ immediate: true })
  }
  await spoil()
  const one = await restoreToMoment(kv, { at, scope: { kind: 'file', name: 'new' } })
  expect(one.changes).toEqual(['delete file new'])
  const changes = ['create file gone', 'delete file newer', 'replace file replaced']
  await expectChanges(kv, { at, prefix: 'files/m/' }, changes)
  await spoil()
  const stop = new AbortController()
  const interrupted = restoreToMoment(kv, { at, signal: stop.signal, onChange: () => stop.abort() })
  await expect(interrupted).rejects.toThrow()
  await restoreToMoment(kv, { at })
  await endUploadLeases(kv)
  await files.collect({ immediate: true })
  for (const name of names) expect(await (await files.open(name))?.text()).toBe(textOf(name))
  const store = new Store(kv, new StoreState('files/'))
  expect(await toArray(checkStore(store, { repairs: false }))).toEqual([])
  await recount(kv)
})

scenario('a multipart upload that was running returns, and a newer one ends', async (kv) => {
  const files = await openFiles(kv)
  const store = new Store(kv, new StoreState('files/'))
  const upload = await MultipartUpload.create(store, 'old', { type: 'a/b' })
  const at = await momentOf(kv)
  await upload.abort()
  await files.collect({ immediate: true })
  await MultipartUpload.create(store, 'new', { type: 'a/b' })
  await expectChanges(kv, { at }, ['create upload old', 'delete upload new'])
})

scenario('an MQTT store gets only the messages that differ', async (kv) => {
  await claimPrefix(kv, 'mqtt/', MQTT_LAYOUT)
  await kv.batch(['mqtt/r/gone', 'mqtt/r/same'].map((put) => ({ put, value: 1 })))
  const at = await momentOf(kv)
  await kv.batch([{ delete: 'mqtt/r/gone' }, { put: 'mqtt/r/new', value: 2 }])
  await expectChanges(kv, { at }, ['create key mqtt/r/gone', 'delete key mqtt/r/new'])
})

scenario('a Redis list is restored if only one of its pages differs', async (kv) => {
  const remote = new RemoteRedis(internalsOf(kv, 'the test').context)
  const write = (argv: Argv) =>
    new Promise((resolve) => {
      const request = { database: 0, key: 'list', commands: [argv], isWrite: true }
      spawn(remote.call(request, { timeoutMs: 5_000 }), resolve)
    })
  const items = Array.from({ length: 300 }, (_, i) => String(i).padEnd(100))
  await write(['rpush', 'list', ...items])
  const at = await momentOf(kv)
  await write(['lset', 'list', '150', 'x'.repeat(100)])
  await expectChanges(kv, { at }, ['replace key {redis:0}list'])
  expect(await kv.redis().get('list')).toEqual(items)
})

scenario("a duration counts from the cluster's clock, and errors name the range", async (kv, s) => {
  await kv.put('key', 1)
  await s.sleep(3_000)
  await kv.put('key', 2)
  await expectChanges(kv, { at: await momentOf(kv, '1 second ago') }, ['replace key key'])
  for (const text of ['1h', '99999999d', '2200-01-01T00:00Z', '12:00', 'soon']) {
    const restore = momentOf(kv, text).then((at) => restoreToMoment(kv, { at }))
    await expect(restore).rejects.toThrow('the history reaches from')
  }
})
