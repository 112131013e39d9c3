import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, onTestFinished, test } from 'vitest'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { CompactionScheduler } from '../../../../../../src/core/storage/compaction/scheduler.ts'
import { deleteObsoleteTables } from '../../../../../../src/core/storage/leveldb/database/obsolete-tables.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'

const KEY = Uint8Array.of(1, 2, 3)

function temporaryDirectory(): string {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-obsolete-'))
  onTestFinished(() => fs.rmSync(directory, { recursive: true }))
  return directory
}

const tablesIn = (directory: string): readonly string[] =>
  fs.readdirSync(directory).filter((name) => name.endsWith('.ldb'))

test.each(['low', 'full'] as const)(
  'a %s disk gets back the tables that a read has kept beyond their compaction',
  async (diskLevel) => {
    const directory = temporaryDirectory()
    const encodings = { keyEncoding: 'view', valueEncoding: 'view' }
    const level = new ClassicLevel<Uint8Array, Uint8Array>(directory, encodings)
    const rewrite = async (): Promise<void> => {
      await level.put(KEY, KEY)
      await level.compactRange(KEY, KEY)
    }
    await rewrite()
    const read = level.iterator()
    await rewrite()
    await read.close()

    let listing = Promise.resolve('')
    const store: ConstructorParameters<typeof CompactionScheduler>[0] = {
      estimateBytes: (_, done) => done(undefined, 0),
      compact: () => expect.unreachable(),
      deleteObsoleteFiles: (done) => {
        listing = listing
          .then((earlier) => deleteObsoleteTables(level, earlier))
          .finally(() => done(undefined))
      }
    }
    const scheduler = new CompactionScheduler(store, (fault) => expect.unreachable(fault.message))
    const counts: number[] = []
    for (const now of [0, 5_000]) {
      scheduler.tick(now, diskLevel)
      await listing
      counts.push(tablesIn(directory).length)
    }
    expect(counts).toEqual([2, 1])
    expect(await level.get(KEY)).toHaveLength(KEY.length)
    await level.close()
  }
)

test("a node's store writes no table if none is obsolete", async () => {
  const directory = temporaryDirectory()
  const store = await openVerifiedLevel(directory, { migration: OLD_STORES })
  const { deleteObsoleteFiles = () => expect.unreachable() } = store
  const faults = [
    await new Promise((done) => store.write([{ key: KEY, value: KEY }], done)),
    await new Promise(deleteObsoleteFiles),
    await new Promise(deleteObsoleteFiles)
  ]
  await new Promise<void>((done) => store.close(done))
  expect([faults.filter(Boolean), tablesIn(directory)]).toEqual([[], []])
})
