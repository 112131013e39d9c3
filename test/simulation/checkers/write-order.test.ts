import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { checkWriteOrder, type OrderedWrite } from './write-order.ts'

const key = utf8('key')
const put = (revision: number): OrderedWrite => ({
  operation: { type: 'put', key, value: utf8('1') },
  result: { type: 'written', revision }
})
const ABSENT: OrderedWrite = { operation: { type: 'delete', key }, result: { type: 'absent' } }
const UNKNOWN: OrderedWrite = { ...ABSENT, result: 'unknown' }
const counted = (value: number, isShared: boolean): OrderedWrite => ({
  operation: { type: 'increment', key, by: 1 },
  result: { type: 'counted', value, revision: value },
  isShared
})

test('accepts shared increments in any order, but no other write among them', () => {
  expect(checkWriteOrder([counted(2, true), counted(1, true), counted(3, false)])).toBeUndefined()
  expect(checkWriteOrder([counted(2, true), counted(1, false)])).toContain('"counted 2"')
  expect(checkWriteOrder([counted(1, true), counted(3, false), counted(2, true)])).toBeDefined()
})

test('accepts writes in order, and any effect of an unknown outcome', () => {
  expect(checkWriteOrder([ABSENT, put(1), { ...put(2), existed: true }])).toBeUndefined()
  expect(checkWriteOrder([put(1), UNKNOWN, ABSENT, put(3)])).toBeUndefined()
})

test.each([
  [[put(2), put(1)], 'revision 1'],
  [[put(2), UNKNOWN, put(1)], 'revision 1'],
  [[put(1), ABSENT], 'got "absent"'],
  [[put(1), { ...put(2), existed: false }], 'the condition']
])('finds a write that overtook another (%#)', (writes, message) => {
  expect(checkWriteOrder(writes)).toContain(message)
})
