import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { sealedRow } from '../../../../../src/core/state/rows/record-hash.ts'
import { dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { CacheHarness } from '../cache/cache-harness.ts'

const KEY = dataKey(utf8('key'))

test('a value file outlasts the write-ahead log with the batches that emptied it', () => {
  const harness = new CacheHarness('rollback')
  const { cache, store, disk } = harness
  harness.run(100)
  for (const row of [sealedRow(KEY, [new Uint8Array(992)]), undefined]) {
    cache.table(1).set(KEY, row)
    harness.flush()
  }
  const before = store.logSizes[0] as number
  let atDeletion: number | undefined
  const remove = disk.remove.bind(disk)
  disk.remove = (name) => {
    atDeletion = store.logSizes[0]
    remove(name)
  }
  cache.purge()
  for (let tick = 0; tick < 10 && disk.list().length > 0; tick++) {
    cache.tick(harness.sim.now, 'ok')
    harness.run(100)
  }
  expect(disk.list()).toEqual([])
  expect(atDeletion).toBeLessThan(before / 2)
})
