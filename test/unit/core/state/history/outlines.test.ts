import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { type Change, startOfBlock } from '../../../../../src/base/protocol/history/block.ts'
import { headerLength } from '../../../../../src/base/protocol/keys/record.ts'
import { decodeWatchQuery, encodeWatchQuery } from '../../../../../src/base/protocol/reads/watch.ts'
import { put } from '../../../../support/state/partition-fixture.ts'
import { HistoryFixture } from './fixture.ts'

const header = (record: Uint8Array | undefined) => record?.subarray(0, headerLength(record))
const NONE = new Uint8Array(0)

function withoutValues(change: Change): Change {
  if (change.type === 'page') return { ...change, after: NONE }
  if (change.type === 'flush') return change
  return { ...change, previous: header(change.previous), record: header(change.record) }
}

test('an outline has all of a block but its values and pages', () => {
  const fixture = new HistoryFixture()
  const { history } = fixture
  const page = { before: undefined, after: new Uint8Array(128), kept: { before: 1, after: 2 } }
  history.recordPage({ rowKey: utf8('page'), ...page })
  history.recordFlush(1, undefined, 2)
  // The length of a record takes one, two or three bytes.
  for (const bytes of [0, 115, 116, 117, 118, 100_000]) fixture.run(put('key', 'x'.repeat(bytes)))
  const whole = history.readAndOutline(0)
  const outline = history.readKeys(0)
  expect(outline.bytes).toBeLessThan(400)
  expect(outline).toEqual({
    ...whole,
    bytes: outline.bytes,
    changes: whole.changes.map(withoutValues)
  })
  expect(history.read(0).bytes).toBe(whole.bytes)
})

test('a small block gets no outline, and a short head has no start', () => {
  const fixture = new HistoryFixture()
  const { history } = fixture
  fixture.fill(1)
  const { start } = history.readAndOutline(0)
  expect(history.outlines.get(0)).toBeUndefined()
  expect(startOfBlock(history.rowOf(0).subarray(0, 40))).toEqual(start)
  expect(startOfBlock(history.rowOf(0).subarray(0, 12))).toBeUndefined()
})

test('a query for keys cannot ask for previous values', () => {
  const history = { since: 1, previous: false, closeUpTo: 0, details: true, keysOnly: true }
  const query = { span: { start: NONE, end: undefined }, bytesMax: 1, holdMs: 0, positions: [] }
  const body = encodeWatchQuery({ ...query, history })
  expect(decodeWatchQuery(body).history).toEqual(history)
  const invalid = encodeWatchQuery({ ...query, history: { ...history, previous: true } })
  expect(() => decodeWatchQuery(invalid)).toThrow('asks for values')
})
