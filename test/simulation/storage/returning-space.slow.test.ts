import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { awaitResult, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { limitStore } from '../faults/disk-space.ts'
import { SMALL_DISK_LIMITS } from '../faults/small-disks.ts'
import { startSettled } from '../links/fixture.ts'
import { checkRecoveryFromRefusedWrites } from './progress.ts'

// Goal: the remedies for a lack of space work, with no further help.

const { diskLowBytes: LOW_BYTES } = SMALL_DISK_LIMITS

test.each([0, 64 * 1024])('nodes with a reserve of %i bytes recover when a quota ends', (bytes) => {
  const limits = { ...SMALL_DISK_LIMITS, diskReserveBytes: bytes }
  const cluster = startSettled(3, { limits, checksInvariants: true })
  checkRecoveryFromRefusedWrites(cluster, cluster.nodes)
})

test('a move off low disks ends while puts renew TTLs', () => {
  const options = {
    limits: SMALL_DISK_LIMITS,
    logs: 1,
    partitions: 2,
    moves: { moveBytesPerSecond: 64 * 1024 }
  }
  const cluster = startCluster('renewals', 4, 1, options)
  const { router } = cluster.clients[0] as SimulatedClient
  const random = cluster.sim.random.fork('values')
  const renew = (key: string): boolean => {
    const value = random.bytes(2_000)
    const operation = { type: 'put', key: utf8(key), value, ttlMs: 600_000 } as const
    return awaitResult<CallOutcome>(cluster, (done) =>
      router.call({ kind: 'mutate', operation }, { timeoutMs: 5_000, queues: true }, done)
    ).ok
  }
  // Each value file has sessions, and values that stay.
  for (let i = 0; i < 400; i++) renew(i % 20 === 0 ? `session${i / 20}` : `data${i}`)
  cluster.run(2_000)
  const [old, , , spare] = cluster.nodes
  for (const node of cluster.nodes.slice(0, 3)) limitStore(node, 0.9 * LOW_BYTES)
  spare?.boot()
  cluster.run(3_000)
  expect(requestChange(cluster, { type: 'drain', node: old?.name ?? '' })).toBe('')
  const hasMoved = (): boolean => old?.server?.nodeReplicas.get(1) === undefined
  for (let i = 0; i < 200 && !hasMoved(); i++) {
    expect(renew(`session${i % 20}`)).toBe(true)
    cluster.run(200)
  }
  expect(hasMoved()).toBe(true)
})
