import { expect, test } from 'vitest'
import { StateDamaged } from '../../../../../src/core/state/rows/damage.ts'
import { ALL_STATES, subKeyOf } from '../../../../../src/core/storage/layout/store-keys.ts'
import { runsOf } from '../../../../../src/core/storage/values/value-runs.ts'
import { numbers, put, recordOf } from './records.ts'
import { keyOf, LIMITS, SeparatedHarness } from './store-harness.ts'

const RECORD_BYTES = 1_000

function withRecords(count: number): SeparatedHarness {
  const limits = { ...LIMITS, valueFileBytes: 1024 * 1024 }
  const harness = new SeparatedHarness('runs', { limits })
  put(harness, numbers(count), 'new')
  return harness
}

const readAll = (harness: SeparatedHarness) =>
  harness.page(harness.store.view(ALL_STATES), ALL_STATES, 500)

test('a run ends at another file, a long gap and a long value', () => {
  const at = (file: number, offset: number, length = 100) => ({ file, offset, length })
  const all = [at(2, 0), at(1, 300), at(1, 0), at(1, 100), at(1, 501), at(1, 601, 64_000)]
  expect(runsOf(all)).toMatchObject([at(1, 0, 400), at(1, 501), at(1, 601, 64_000), at(2, 0)])
})

test('a page reads neighbouring records in one call, and has verified them', () => {
  const harness = withRecords(100)
  const read = harness.disk.read.bind(harness.disk)
  let reads = 0
  harness.disk.read = (...args) => {
    reads++
    return read(...args)
  }
  const page = readAll(harness)
  expect([page.length, reads]).toEqual([100, 1])
  for (const [key, ...rest] of page) expect(rest).toEqual([recordOf(key, 'new'), 'record'])
})

test.each([
  ['a flipped bit', recordOf(keyOf('3'), 'new').with(500, 0)],
  ['an earlier record of its key', recordOf(keyOf('3'), 'old')],
  ['the record of another key', recordOf(keyOf('4'), 'new')]
])('a page names the row whose place in a run has %s', (_, wrong) => {
  const harness = withRecords(9)
  const [file = ''] = harness.disk.list()
  const bytes = harness.disk.read(file, 0, 9 * RECORD_BYTES).slice()
  bytes.set(wrong, 3 * RECORD_BYTES)
  harness.disk.replace(file, bytes)
  expect(() => readAll(harness)).toThrow(StateDamaged)
  expect(() => readAll(harness)).toThrow(
    expect.objectContaining({ place: { row: subKeyOf(keyOf('3')) } })
  )
})
