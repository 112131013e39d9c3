import { expect, test } from 'vitest'
import { runCoroutine } from '../../../../../src/base/platform/coroutine.ts'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { startsWith, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { sealedRow } from '../../../../../src/core/state/rows/record-hash.ts'
import { dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import {
  prefixRange,
  VALUE_INDEX_PREFIX
} from '../../../../../src/core/storage/layout/store-keys.ts'
import { CacheHarness } from '../cache/cache-harness.ts'

const [KEPT, DELETED] = [dataKey(utf8('kept')), dataKey(utf8('deleted'))]
const RECORD = sealedRow(KEPT, [seededRandom('record').bytes(992)])

/**
 * The index of the only value file has lost a live value. Only a check of its blocks tells that.
 */
function withLostIndexRecord(seed: string, isRepairable = true): CacheHarness {
  const harness = new CacheHarness(seed)
  const { cache, store } = harness
  harness.run(100)
  cache.table(1).set(KEPT, RECORD)
  cache.table(1).set(DELETED, RECORD)
  harness.flush()
  cache.table(1).set(DELETED, undefined)
  harness.flush()
  store.alter(
    store.all(prefixRange(VALUE_INDEX_PREFIX)).map(([key]) => ({ key, value: undefined }))
  )
  const view = store.view.bind(store)
  store.view = () => {
    const rows = view()
    const page: typeof rows.page = (range, limit, done) => {
      if (startsWith(range.gte, VALUE_INDEX_PREFIX)) cache.abandon(1, { isRepairable })
      rows.page(range, limit, done)
    }
    return { ...rows, page }
  }
  return harness
}

function collect(harness: CacheHarness, level: 'ok' | 'low'): void {
  harness.cache.purge()
  for (let tick = 0; tick < 10; tick++) {
    harness.cache.tick(harness.sim.now, level)
    harness.run(100)
  }
}

test.each(['ok', 'low'] as const)(
  'a value file stays until a repair has stored the values that its index has lost (disk %s)',
  (level) => {
    const harness = withLostIndexRecord('repair')
    collect(harness, level)
    const rows = harness.cache.flushedRows(1)
    expect(rows.get(KEPT)).toEqual({ key: KEPT, value: RECORD, condition: 'unlisted' })
    runCoroutine(rows.write([{ key: KEPT, value: RECORD }]))
    harness.run(100)
    harness.cache.revert([1])
    collect(harness, level)
    expect([harness.cache.table(1).get(KEPT), harness.cache.values.fileBytes]).toEqual([
      RECORD,
      1_000
    ])
  }
)

test('a replica that drops its state for a snapshot gets the space of that file', () => {
  const harness = withLostIndexRecord('low')
  collect(harness, 'low')
  harness.wait((done) => harness.cache.drop([1], done))
  collect(harness, 'low')
  expect(harness.disk.list()).toEqual([])
})

test('a low disk does not keep the file for a state that only a snapshot can replace', () => {
  const harness = withLostIndexRecord('discarded', false)
  collect(harness, 'low')
  expect(harness.disk.list()).toEqual([])
})
