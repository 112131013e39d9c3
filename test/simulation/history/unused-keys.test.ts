import { expect, test } from 'vitest'
import { z } from 'zod'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { bytes } from '../../../src/client/codecs/codecs.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES } from '../../../src/layers/files/layout.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import { StoredTable } from '../../../src/layers/tables/stored-table.ts'
import { deleteUnusedKeys } from '../../../src/node/unused-keys.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { toArray } from '../../support/files/workload.ts'

// Goal: the first step of an erasure deletes what killed programs have left, and nothing in use.

const OPTIONS = { seed: 1, nodes: 1, partitions: 1 }
/** A short lease keeps the run short. Without an erasure, it still outlasts the test. */
const GRACE_MS = 60_000

const erase = (kv: KeyMesh) => deleteUnusedKeys(kv, silentLogger, new AbortController().signal)

test('a killed upload is deleted, and one that only pauses goes on', async () => {
  await simulate(OPTIONS, async ({ clients: [kv, other], cluster, sleep }) => {
    const doomed = await cluster.connect()
    const { promise: resumed, resolve: resume } = Promise.withResolvers<void>()
    const upload = async (client: KeyMesh, path: string, pause: Promise<void>) => {
      async function* source() {
        yield new Uint8Array(CHUNK_BYTES + 1)
        await pause
      }
      return await (await openFiles(client, { grace: GRACE_MS })).write(path, source())
    }
    void upload(doomed, 'killed', new Promise(() => {}))
    const paused = upload(other, 'paused', resumed)
    const chunks = () => kv.count({ prefix: 'files/c/' })
    while ((await chunks()) < 2) await sleep(10)
    cluster.killClient(doomed)
    expect(await erase(kv)).toBe(true)
    expect(await chunks()).toBe(1)
    resume()
    await paused
    const file = await (await openFiles(kv)).open('paused')
    expect(await file?.bytes()).toHaveLength(CHUNK_BYTES + 1)
  })
})

test('the keys of an index are deleted if its drop was interrupted', async () => {
  await simulate(OPTIONS, async ({ clients: [kv] }) => {
    const schema = z.object({ id: z.number(), email: z.string() })
    const indexes = { kept: ['id'], dropped: ['email'] } as const
    const db = await openTables(kv, { users: defineTable({ schema, key: 'id', indexes }) })
    await db.users.insert({ id: 1, email: 'secret' })
    const table = await StoredTable.open(kv.namespace('tables/', { codec: bytes }), 'users', {})
    await table.change((stored) => {
      const marked = stored.indexes.map((index) =>
        index.name === 'dropped' ? ({ ...index, state: 'dropping' } as const) : index
      )
      return { ...stored, indexes: marked }
    }, {})
    await db.users.insert({ id: 2, email: 'other' })
    expect(await erase(kv)).toBe(true)
    const keys = await toArray(kv.scan({ prefix: 'tables/i/', keysOnly: true }))
    expect(keys.map(({ key }) => key.includes('secret'))).toEqual([false, false])
  })
})
