import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { DiskFault } from '../../../../../../src/base/platform/disk.ts'
import { OLD_STORES } from '../../../../../../src/core/migration/stores/old-stores.ts'
import { CompactionScheduler } from '../../../../../../src/core/storage/compaction/scheduler.ts'
import { openVerifiedLevel } from '../../../../../../src/core/storage/leveldb/verification/verified-store.ts'

const KEY = Uint8Array.of(1, 2, 3)

test.each(['low', 'full'] as const)(
  'a %s disk gets back the tables that a read has kept beyond their compaction',
  async (level) => {
    const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-obsolete-'))
    const opens = vi.spyOn(ClassicLevel.prototype, 'open')
    const store = await openVerifiedLevel(directory, { migration: OLD_STORES })
    const database = opens.mock.contexts.at(-1) as ClassicLevel
    opens.mockRestore()
    onTestFinished(async () => {
      await new Promise<void>((done) => store.close(done))
      fs.rmSync(directory, { recursive: true })
    })
    const run = async (work: (done: (fault: DiskFault | undefined) => void) => void) =>
      expect(await new Promise(work)).toBeUndefined()
    const tables = () => fs.readdirSync(directory).filter((name) => name.endsWith('.ldb'))
    const value = new Uint8Array(randomBytes(1_000))
    const rewrite = async () => {
      await run((done) => store.write([{ key: KEY, value }], done))
      await run((done) => store.compact(KEY, KEY, done))
    }
    await rewrite()
    const read = database.iterator()
    await rewrite()
    await read.close()
    expect(tables()).toHaveLength(2)

    const scheduler = new CompactionScheduler({ ...store, compact: () => {} }, (fault) =>
      expect.unreachable(fault.message)
    )
    let now = 0
    await vi.waitFor(
      () => {
        now += 5_000
        scheduler.tick(now, level)
        expect(tables()).toHaveLength(1)
      },
      { timeout: 3_000 }
    )
    expect(store.get(KEY)).toEqual(value)
  }
)
