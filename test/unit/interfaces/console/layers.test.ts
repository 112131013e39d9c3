import { expect, test } from 'vitest'
import { axisLabels, axisTop } from '../../../../src/interfaces/console/overview/axis.ts'
import { cellOf, cellText, columnsOf } from '../../../../src/interfaces/console/tables/cells.ts'

test('an axis ends at a round number that is not below the values', () => {
  expect([0, 1.1, 45, 1_000, 8_001].map(axisTop)).toEqual([1, 2, 60, 1_000, 10_000])
  expect(axisLabels(1)).toEqual(['1', '0.5', '0'])
  expect(axisLabels(1e6)).toEqual(['1\u00a0M', '500\u00a0k', '0'])
  expect(axisLabels(400, 'ms')).toEqual(['400 ms', '200', '0'])
  expect(axisLabels(4_000, 'ms')).toEqual(['4 s', '2', '0'])
})

test('the columns are the key, the declared ones, and then those of the rows', () => {
  const table = {
    name: 't',
    key: ['id'],
    shardBy: [],
    shards: 1,
    columns: ['a', 'id'],
    indexes: []
  }
  expect(columnsOf(table, [{ b: 1, id: 1 }])).toEqual(['id', 'a', 'b'])
  expect(cellOf({}, 'constructor')).toBeUndefined()
})

test('a cell tells missing, null and empty apart, and is cut between characters', () => {
  expect([undefined, null, '', [1]].map(cellText)).toEqual(['', 'null', '""', '[1]'])
  expect(cellText(`a${'😀'.repeat(50)}`)).toBe(`a${'😀'.repeat(39)}…`)
})
