import { expect, test } from 'vitest'
import { AFTER_ALL_KEYS } from '../../../../../../src/core/storage/layout/store-keys.ts'
import { awaitSmallBacklog } from '../../../../../../src/core/storage/leveldb/database/backlog.ts'

/** Simulates LevelDB during a bulk load. A real backlog takes seconds to write. */
class LoadedLevel {
  level1Mib = 100
  readonly compacted: Uint8Array[] = []

  getProperty(): string {
    return `  1  50  ${this.level1Mib}  0  0  0\n`
  }

  compactRange(first: Uint8Array): Promise<void> {
    this.compacted.push(first)
    return Promise.resolve()
  }
}

test("a range waits for LevelDB's backlog, but emptying the write-ahead log does not", async () => {
  const level = new LoadedLevel()
  const key = Uint8Array.of(1)
  const compactions = [key, AFTER_ALL_KEYS].map((at) =>
    awaitSmallBacklog(level as never, at).then(() => level.compactRange(at))
  )
  await new Promise(setImmediate)
  const early = [...level.compacted]
  level.level1Mib = 10
  await Promise.all(compactions)
  expect(early).toEqual([AFTER_ALL_KEYS])
  expect(level.compacted).toEqual([AFTER_ALL_KEYS, key])
})
