import { expect, test } from 'vitest'
import { barrierOfSeal } from '../../../src/base/protocol/backup/seal.ts'
import {
  CURSOR_KEY,
  encodeCursor,
  type StandbyCursor
} from '../../../src/base/protocol/backup/standby.ts'
import { NO_PROBLEMS } from '../../../src/base/protocol/health/report.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { statusResult, summarizeView } from '../../../src/cli/cluster/status.ts'
import type { CallOf } from '../../../src/client/routing/calls/types.ts'
import { standbyOf } from '../../../src/core/placement/status/standby-status.ts'
import { STANDBY_METRICS } from '../../../src/core/server/metrics/standby.ts'
import { DiskCounts } from '../../../src/core/storage/disk/disk-metrics.ts'
import { metricsText } from '../../../src/interfaces/http/metrics.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { poll, serverOf, startHealthy, statusAt } from './fixture.ts'

const SOURCE = 'ab'.repeat(16)
const GROUP = groupOfPartition(0)

/** One of the four nodes has no replica of partition 0. The metrics are those of that node. */
function start() {
  const cluster = startHealthy(4)
  const other = 1 + cluster.nodes.findIndex(({ server }) => !server?.nodeReplicas.get(GROUP))
  const server = serverOf(cluster, other)
  const mutate = (operation: CallOf<'mutate'>['operation'], epoch = 0): void => {
    const options = { timeoutMs: 5_000, ...(epoch > 0 && { barrier: barrierOfSeal(epoch) }) }
    const call = { kind: 'mutate', group: GROUP, operation } as CallOf<'mutate'>
    expect(
      awaitResult(cluster, (done) => cluster.clients[0]?.router.call(call, options, done))
    ).toMatchObject({ ok: true })
    cluster.run(1_500)
  }
  return {
    cluster,
    now: () => Math.floor(server.calendar.now()),
    seal: (epoch: number) => mutate({ type: 'seal', epoch }),
    write(epoch: number, fields: Partial<StandbyCursor>): void {
      const value = encodeCursor({
        cluster: statusAt(cluster, 1).clusterId,
        epoch,
        source: SOURCE,
        phase: 'following',
        stamp: 0,
        time: 0,
        counter: 0,
        pieces: 0,
        incompletePeriods: 0,
        wholeAt: 0,
        shiftMs: 0,
        ownUsers: [],
        writeId: '',
        ...fields
      })
      mutate({ type: 'put', key: CURSOR_KEY, value }, epoch)
    },
    status: () => statusAt(cluster, other),
    text: () => statusResult(summarizeView(poll(cluster))).plain(),
    metrics: () =>
      metricsText(STANDBY_METRICS, {
        server,
        traffic: [],
        logLinesDropped: 0,
        disk: new DiskCounts()
      })
  }
}

test('the status and the metrics follow a standby from its seal to its promotion', () => {
  const { cluster, now, seal, write, status, text, metrics } = start()
  write(0, { time: now() })
  expect(status().standby).toBeUndefined()
  seal(1)
  expect(status().standby).toEqual({ phase: 'sealed', incomplete: true })

  write(1, { pieces: 1 })
  expect(status().standby).toEqual({ phase: 'following', incomplete: true, source: SOURCE })
  expect(text()).toContain(`${SOURCE}; read-only, incomplete\nhint        the first copy is`)
  expect(metrics()).toMatch(/^keymesh_standby_incomplete 1/m)
  expect(metrics()).not.toMatch(/^keymesh_standby_lag_seconds/m)

  const time = now() - 56_000
  write(1, { time })
  expect(status().standby).toMatchObject({ incomplete: false, time })
  expect(status().warnings).toBeUndefined()
  expect(text()).toContain(`read-only\nlag         58s; copied up to ${new Date(time).toJSON()}`)
  cluster.run(5_000)
  expect(status()).toMatchObject({ health: 'healthy', warnings: [{ type: 'standby-lag' }] })
  expect(metrics()).toMatch(/^keymesh_standby_lag_seconds 6[12]\b/m)
  expect(metrics()).toContain(`keymesh_standby_info{source="${SOURCE}",phase="following"} 1`)

  // The clocks of the source may be ahead.
  write(1, { time: now() + 10_000 })
  expect(status().standby?.lagMs).toBe(0)
  seal(2)
  expect(text()).not.toContain('standby')
  expect(metrics().match(/^keymesh.*/gm)).toEqual(['keymesh_standby_incomplete 0'])
})

test('a standby that has lost its majority still shows its moment', () => {
  const { cluster, now, seal, write, status } = start()
  seal(1)
  const time = now()
  write(1, { time })
  const holders = cluster.nodes.filter(({ server }) => server?.nodeReplicas.get(GROUP))
  for (const node of holders.slice(1)) node.kill()
  cluster.run(5_000)
  expect(status()).toMatchObject({ health: 'unavailable', standby: { time } })
})

test('a replica that lags hides neither a later moment nor a promotion', () => {
  const at = (time: number) => ({
    ...NO_PROBLEMS,
    standby: { phase: 'following', incomplete: false, time } as const
  })
  const reports = new Map(Object.entries({ a: at(1), b: at(2), c: NO_PROBLEMS }))
  expect(standbyOf({ reports, leaders: ['', ''] })?.time).toBe(2)
  expect(standbyOf({ reports, leaders: ['', 'c'] })).toBeUndefined()
})
