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

test('a report survives its encoding, also with a section of a later version', () => {
  const bytes = encodeHealthReport(REPORT)
  expect(decodeHealthReport(bytes)).toEqual(REPORT)
  expect(decodeHealthReport(Uint8Array.of(...bytes, 99, 1, 9))).toEqual(REPORT)
})

test('a truncated report or an unknown node is malformed', () => {
  const bytes = encodeHealthReport(REPORT)
  for (let length = 0; length < bytes.length; length++)
    expect(() => decodeHealthReport(bytes.subarray(0, length))).toThrow(Malformed)
  expect(() => decodeHealthReport(Uint8Array.of(0, 0, 1, 0, 0, 0))).toThrow('invalid node index')
})

test('times, delays, snapshots and full tables are reported', () => {
  const delays = [
    { work: 'merge', count: 300, cause: 'slow-disk', node: 'a' },
    { work: 'move', count: 1, cause: 'queued' }
  ] as const
  const times = { syncTime: { leastMs: 0, mostMs: 500 }, slowSyncMs: 400, flushMs: 900 }
  const fullTables = [
    {
      table: 'locks',
      group: 3,
      capacity: 200,
      used: 190,
      user: 'ada',
      isOfVisitors: true,
      held: 150
    },
    { table: 'watches', capacity: 10, used: 9, user: '', isOfVisitors: false, held: 8 }
  ] as const
  const report = {
    ...REPORT,
    ...times,
    delays,
    fullTables,
    snapshots: [{ id: 200, log: 7, node: 'e' }]
  }
  expect(decodeHealthReport(encodeHealthReport(report))).toMatchObject(report)
})

test.each([undefined, 'frozen', 0, 2 ** 40] as const)(
  'disk space is reported, with the history limit %s',
  (historyLimit) => {
    const sizes = { dataBytes: 2 ** 40, historyDiskBytes: 300, historyBytes: 900, copiedBytes: 5 }
    const space = {
      discarded: [1, 300],
      footprints: [{ log: 7, ...sizes }],
      historyDrops: [{ node: 'e', bytes: 70_000 }],
      historyLimit
    }
    const report = { ...REPORT, space }
    expect(decodeHealthReport(encodeHealthReport(report))).toEqual(report)
  }
)

test('the progress of snapshots is reported', () => {
  const transfer = { id: 200, log: 7, node: 'e' }
  const progress = { index: 2 ** 40, acknowledgedBytes: 2 ** 33, partitions: 3, bytes: 9 }
  const pace = { isAtLowestRate: false, isSlowedByTransfers: true }
  const old = { ...REPORT, fullTables: [], snapshots: [transfer] }
  const report = { ...old, ...pace, snapshots: [{ ...transfer, progress }] }
  expect(decodeHealthReport(encodeHealthReport(report))).toEqual(report)
})

test.each([
  { phase: 'sealed', incomplete: true },
  { phase: 'promoting', incomplete: false, source: 'a'.repeat(32), time: 2 ** 41, lagMs: 0 }
] as const)('a standby in the phase $phase is reported', (standby) => {
  const report = { ...REPORT, standby }
  expect(decodeHealthReport(encodeHealthReport(report))).toEqual(report)
})
