import { expect, test } from 'vitest'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES } from '../../../src/layers/files/layout.ts'
import { FIRST_GROUP } from '../../../src/layers/moments/cluster.ts'
import { queue } from '../../../src/layers/queue/queue.ts'
import { schedule } from '../../../src/layers/queue/schedule.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import { deleteUnusedKeys } from '../../../src/node/unused-keys.ts'
import { numbered } from '../redis/connection.ts'
import { dropHistory, ELEMENTS, startPair } from './fixture.ts'

// Goal: background work leaves a standby alone without spinning, and resumes after a promotion.

test('workers and schedules wait for the promotion', async () => {
  const { world, source, target, copy, run } = await startPair('workers')
  await run(Promise.all(numbered('', 30).map((job) => queue(source.kv, 'jobs').add(job))))
  await copy()
  const jobs = queue(target.kv, 'jobs')
  const [errors, done]: [unknown[], unknown[]] = [[], []]
  const onError = (error: unknown): void => void errors.push(error)
  world.spawn(jobs.work({ onError }, ({ value }) => void done.push(value)))
  world.spawn(schedule(jobs, { name: 'often', cron: '* * * * * *', onError }, () => 'scheduled'))
  await world.run(2_000)
  expect(`${errors[0]}`).toContain('is a standby')
  expect(errors.length).toBeLessThan(20)
  expect(done).toEqual([])
  await run(promote(target))
  await world.until(() => new Set(done).size === 31)
})

test('a table is read, but a new index is built only after the promotion', async () => {
  const { source, target, copy, run } = await startPair('index')
  const table = { schema: z.object({ id: z.number(), name: z.string() }), key: 'id' } as const
  const plain = { users: defineTable(table) }
  const indexed = { users: defineTable({ ...table, indexes: { byName: ['name'] } }) }
  const row = { id: 1, name: 'ann' }
  await run(openTables(source.kv, plain).then(({ users }) => users.insert(row)))
  await copy()
  expect(await run(openTables(target.kv, plain).then(({ users }) => users.get({ id: 1 })))).toEqual(
    row
  )
  await expect(run(openTables(target.kv, indexed))).rejects.toThrow('is a standby')
  await run(promote(target))
  await run(openTables(target.kv, indexed))
})

test('expired keys in a standby add no entries, and do not hold up an erasure', async () => {
  const { east, west, world, copy, redis } = await startPair('erasure')
  redis(east).pipeline([
    ['rpush', 'list', ...ELEMENTS],
    'pexpire list 2500',
    'hset h a 1 b 2',
    'hpexpire h 2500 fields 1 a'
  ])
  await copy()
  await world.run(3_000)
  const server = west.cluster.nodes[0]?.server
  const counters = () => [1, 2].map((group) => server?.nodeReplicas.get(group)?.state.counter)
  const before = counters()
  west.cluster.run(3_000)
  expect(counters()).toEqual(before)
  dropHistory(west)
  west.cluster.run(10_000)
  expect(server?.services.erasure.isPending).toBe(false)
  expect(west.changes.historyOf(FIRST_GROUP)).toMatchObject({ isRecording: true, bytes: 0 })
})

test('an erasure leaves the unused chunks of a standby to its source', async () => {
  const { source, target, copy, run } = await startPair('chunks')
  const files = await run(openFiles(source.kv))
  await run(files.write('a', new Uint8Array(CHUNK_BYTES + 1)).then(() => files.delete('a')))
  await copy()
  const logger = { log: (_: string, event: string) => expect.fail(event) }
  const erase = () => deleteUnusedKeys(target.kv as KeyMesh, logger, new AbortController().signal)
  const chunks = () => run(target.kv.count({ prefix: 'files/c/' }))
  expect([await run(erase()), await chunks()]).toEqual([true, 2])
  await run(promote(target))
  expect([await run(erase()), await chunks()]).toEqual([true, 0])
})
