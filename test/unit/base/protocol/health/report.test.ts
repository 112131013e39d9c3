import { expect, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodeHealthReport,
  encodeHealthReport
} from '../../../../../src/base/protocol/health/report.ts'

const REPORT = {
  isStalled: false,
  isStopping: true,
  unlinked: ['c', 'a'],
  lagging: [0, 4_096],
  verifiedEpoch: 300,
  voters: new Map([
    [
      7,
      [
        ['a', 'b'],
        ['b', 'd']
      ]
    ]
  ])
}

test('a report survives its encoding, also with fields of a later version', () => {
  const bytes = encodeHealthReport(REPORT)
  expect(decodeHealthReport(bytes)).toEqual(REPORT)
  expect(decodeHealthReport(Uint8Array.of(...bytes, 9))).toEqual(REPORT)
})

test('a truncated report or an unknown node is malformed', () => {
  const bytes = encodeHealthReport(REPORT)
  for (let length = 0; length < bytes.length; length++)
    expect(() => decodeHealthReport(bytes.subarray(0, length))).toThrow(Malformed)
  expect(() => decodeHealthReport(Uint8Array.of(0, 0, 1, 0, 0, 0))).toThrow('invalid node index')
})
