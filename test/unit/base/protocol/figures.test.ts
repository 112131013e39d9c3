import { describe, expect, test } from 'vitest'
import { CLIENT_REPORT } from '../../../../src/base/protocol/access/client-report.ts'
import { USAGE_REPORT } from '../../../../src/base/protocol/access/usage-report.ts'
import { ByteReader, ByteWriter } from '../../../../src/base/protocol/bytes.ts'
import { PARTITION_BYTES } from '../../../../src/base/protocol/cluster/partition-sizes.ts'
import { NODE_LOAD } from '../../../../src/base/protocol/health/load.ts'
import {
  decodeHealthReport,
  encodeHealthReport,
  NO_PROBLEMS
} from '../../../../src/base/protocol/health/report.ts'
import { HISTORY_STATUS } from '../../../../src/base/protocol/history/status.ts'

// Goal: no load, rate, age or size fails an assertion, or makes its receiver reject the message.

describe.each([
  [-3.5, 0],
  [2.4, 2],
  [Number.NaN, 0],
  [Number.NEGATIVE_INFINITY, 0],
  [Number.POSITIVE_INFINITY, Number.MAX_SAFE_INTEGER]
])('the figure %d arrives as %d', (sent, received) => {
  test('in a load', () => {
    const loadOf = (n: number) => ({ busy: n, requests: n, transactions: n, twoPhaseCommits: n })
    const writer = new ByteWriter()
    NODE_LOAD.write(writer, loadOf(sent / 1_000))
    expect(NODE_LOAD.read(new ByteReader(writer.finish()))).toEqual(loadOf(received / 1_000))
  })

  test('in a health report', () => {
    const reportOf = (n: number) => {
      const table = { table: 'locks', user: '', isOfVisitors: false } as const
      const footprint = { dataBytes: n, historyDiskBytes: n, historyBytes: n, copiedBytes: n }
      return {
        ...NO_PROBLEMS,
        syncTime: { leastMs: n, mostMs: n },
        delays: [{ work: 'move', cause: 'queued', count: n } as const],
        fullTables: [{ ...table, capacity: n, used: n, held: n }],
        space: {
          discarded: [],
          footprints: [{ log: 1, ...footprint }],
          historyDrops: [{ node: 'a', bytes: n }]
        }
      }
    }
    const bytes = encodeHealthReport({ ...reportOf(sent), slowSyncMs: sent, flushMs: sent })
    const { slowSyncMs = 0, flushMs = 0, ...rest } = decodeHealthReport(bytes)
    expect(rest).toMatchObject(reportOf(received))
    expect([slowSyncMs, flushMs]).toEqual([received, received])
  })

  test('in the reports of usage and clients', () => {
    const usageOf = (n: number) => ({
      users: [{ user: 'ada', requests: n, denied: n, limited: n }],
      keys: [{ key: Uint8Array.of(1), perMinute: n }]
    })
    const clientsOf = (n: number) => ({
      epoch: 1,
      clients: [{ address: 'a', via: 'http', connections: n, idleMs: n }]
    })
    expect(USAGE_REPORT.decode(USAGE_REPORT.encode(usageOf(sent)))).toEqual(usageOf(received))
    expect(CLIENT_REPORT.decode(CLIENT_REPORT.encode(clientsOf(sent)))).toEqual(clientsOf(received))
  })

  test('in the sizes of partitions and histories', () => {
    expect(PARTITION_BYTES.decode(PARTITION_BYTES.encode(new Map([[1, sent]]))).get(1)).toBe(
      received
    )
    const status = HISTORY_STATUS.encode({ version: 1, bytes: sent, oldest: 1 })
    expect(HISTORY_STATUS.decode(status).bytes).toBe(received)
  })
})
