import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { z } from 'zod'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { IndexedBackup } from '../../../src/layers/loading/indexed-backup.ts'
import { defineTable } from '../../../src/layers/tables/definition.ts'
import { openTables } from '../../../src/layers/tables/open-tables.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { sourceOf } from '../../support/backup/fixture.ts'
import { restore } from '../../support/backup/stores-fixture.ts'
import { recount } from '../../support/files/workload.ts'

// Commit d96e6599 wrote these files. A file was being uploaded during the incremental backup.
const CHAIN = ['full', 'increment'].map((name) =>
  sourceOf(new Uint8Array(readFileSync(new URL(`released/${name}.backup`, import.meta.url))))
)

test('the backups of the first version with backups can be restored', async () => {
  const backup = await IndexedBackup.open(CHAIN)
  expect((await backup.get(utf8('plain')))?.value).toEqual(utf8('"second"'))
  expect(backup.users.map(Boolean)).toEqual([true, false])
  await simulate({ seed: 1, nodes: 1, partitions: 2 }, async ({ clients: [kv] }) => {
    expect(await restore(kv, backup)).toMatchObject({ files: 3, rows: 2, skipped: [] })
    const files = await openFiles(kv)
    const read = async (path: string) => (await files.open(path))?.text()
    const texts = await Promise.all(['large', 'replaced', 'small', 'uploading'].map(read))
    expect(texts).toEqual(['l'.repeat(300_000), 'n'.repeat(5_000), 's', undefined])
    await recount(kv)
    const schema = z.object({ id: z.number(), email: z.string() })
    const indexes = { byEmail: { on: ['email'], unique: true } } as const
    const definitions = { users: defineTable({ schema, key: 'id', indexes }) }
    const { users } = await openTables(kv, definitions, { migrate: false })
    const rows = await Promise.all(['a', 'b', 'c'].map((email) => users.get({ email })))
    expect(rows.map((row) => row?.id)).toEqual([3, undefined, 1])
  })
})
