import { expect, test } from 'vitest'
import { recordProbes } from '../../../src/base/platform/code-probe.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type {
  OperatorChange,
  PlacementStatus
} from '../../../src/base/protocol/cluster/operation.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { NewSettings } from '../../../src/base/protocol/settings/table.ts'
import { endsWait, isPlacementSettled, MoveProgress } from '../../../src/cli/cluster/change.ts'
import { MoveEstimate } from '../../../src/cli/cluster/move-estimate.ts'
import { obstacleToWait, summarizeView } from '../../../src/cli/cluster/status.ts'
import type { PlacementStatusOutcome } from '../../../src/client/operations/cluster/cluster-admin.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, requestChange } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { limitStore } from '../faults/disk-space.ts'
import { startSettled } from '../links/fixture.ts'
import { nodeOf, poll, statusAt } from './fixture.ts'
import { ledBy, setSyncMs, writeFor } from './slow-disks.ts'

const ONE_LOG: OperatorChange = { type: 'set', settings: { logs: 1 } }

function placementOf(cluster: SimulatedCluster): PlacementStatus {
  const { router } = cluster.clients[0] as SimulatedClient
  const outcome = awaitResult<PlacementStatusOutcome>(cluster, (done) =>
    router.call({ kind: 'prospect' }, { timeoutMs: 10_000 }, done)
  )
  if (!outcome.ok) throw new Error(outcome.failure.message)
  return outcome.placement
}

function putLargeValues(cluster: SimulatedCluster): void {
  for (let i = 0; i < 40; i++) {
    const operation = { type: 'put', key: utf8(`${i}`), value: new Uint8Array(40_000) } as const
    const outcome = awaitResult(cluster, (done) =>
      cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, done)
    )
    expect(outcome).toMatchObject({ ok: true })
  }
}

test.each([3, 6])('on %i nodes, merges wait for a slow disk, and writes do not', (nodes) => {
  const cluster = startSettled(nodes, { clients: 1, logs: 4 })
  setSyncMs([nodeOf(cluster, 3)], 600)
  cluster.run(20_000)
  expect(requestChange(cluster, ONE_LOG)).toBe('')
  const probes = recordProbes()
  expect(writeFor(cluster, nodeOf(cluster, 1), 20_000)).toBeLessThan(450)
  expect(probes).not.toContain('placement: a merge is cancelled before its release')
  const delays = [{ work: 'merge', cause: 'slow-disk', node: 'node3', blocked: true }]
  expect(summarizeView(poll(cluster))).toMatchObject({ state: 'healthy', delays })
  for (const node of [1, 2, 3]) expect(statusAt(cluster, node).delays).toMatchObject(delays)
  expect(obstacleToWait(poll(cluster))).toBeUndefined()
  expect(endsWait(ONE_LOG, placementOf(cluster))).toBe(false)
  expect(endsWait({ type: 'weight', node: 'node1', weight: 1 }, placementOf(cluster))).toBe(false)
  setSyncMs(cluster.nodes, 0)
  cluster.run(40_000)
  expect(endsWait(ONE_LOG, placementOf(cluster))).toBe(true)
  expect(statusAt(cluster, 1).delays).toBeUndefined()
})

test('a merge that times out for no known reason is reported, and holds no wait', () => {
  const cluster = startSettled(3, { clients: 1, logs: 2 })
  for (const { store } of cluster.nodes) store.delayMs = 1_500
  expect(requestChange(cluster, ONE_LOG)).toBe('')
  cluster.run(500)
  expect(obstacleToWait(poll(cluster))).toBeDefined()
  cluster.run(25_000)
  expect(statusAt(cluster, 1).delays).toMatchObject([{ work: 'merge', cause: 'timed-out' }])
  expect(obstacleToWait(poll(cluster))).toBeUndefined()
})

test('a drain ends when its node is empty, although merges are blocked', () => {
  const cluster = startSettled(4, { clients: 1 })
  const drain = { type: 'drain', node: 'node4' } as const
  setSyncMs([nodeOf(cluster, 3)], 300)
  cluster.run(20_000)
  expect(requestChange(cluster, drain)).toBe('')
  expect(endsWait(drain, placementOf(cluster))).toBe(false)
  cluster.run(30_000)
  const placement = placementOf(cluster)
  expect([placement.isSettled, endsWait(drain, placement)]).toEqual([false, true])
  expect(endsWait(drain, { ...placement, isConfirmed: false })).toBe(false)
  expect(endsWait({ ...drain, node: 'node1' }, placement)).toBe(false)
})

test('a stuck removal names the node that it needs, and promises no time', () => {
  const cluster = startSettled(4, { clients: 1 })
  const remove = { type: 'remove', node: 'node4' } as const
  nodeOf(cluster, 3).kill()
  cluster.run(5_000)
  expect(requestChange(cluster, remove)).toBe('')
  const progress = new MoveProgress()
  progress.describe(placementOf(cluster), cluster.sim.now)
  cluster.run(20_000)
  const placement = placementOf(cluster)
  expect(progress.describe(placement, cluster.sim.now)).toMatch(
    /^0 moving, \d waiting; \d moves? waits? because node node3 is down \(start it/
  )
  expect(endsWait(remove, placement)).toBe(false)
  expect(endsWait({ type: 'set', settings: { movesMax: 2 } }, placement)).toBe(true)
  nodeOf(cluster, 3).boot()
  cluster.run(30_000)
  expect(endsWait(remove, placementOf(cluster))).toBe(true)
})

test('leader zones take effect although merges are blocked', () => {
  const cluster = startSettled(3, { clients: 1, logs: 4, zones: 3 })
  const change = { type: 'set', settings: { leaderZones: [nodeOf(cluster, 1).zone] } } as const
  setSyncMs([nodeOf(cluster, 3)], 300)
  cluster.run(20_000)
  expect([requestChange(cluster, ONE_LOG), requestChange(cluster, change)]).toEqual(['', ''])
  cluster.run(15_000)
  expect(ledBy(nodeOf(cluster, 1)).length).toBe(4)
  expect(endsWait(change, placementOf(cluster))).toBe(true)
})

test.each(['move', 'catch-up'])('a %s whose snapshot keeps starting over is reported', (work) => {
  const limits = { logEntriesKept: 1 }
  const cluster = startSettled(4, { clients: 1, partitions: 1, limits })
  const set = (settings: NewSettings) =>
    expect(requestChange(cluster, { type: 'set', settings })).toBe('')
  const delays = () => summarizeView(poll(cluster)).delays
  const isFollower = ({ server }: SimulatedNode) =>
    server?.nodeReplicas.get(1)?.isLeader === false &&
    !server.nodeReplicas.get(SYSTEM_GROUP)?.isLeader
  const isEmpty = ({ server }: SimulatedNode) => server?.nodeReplicas.get(1) === undefined
  const receiver = cluster.nodes.find(work === 'move' ? isEmpty : isFollower) as SimulatedNode
  receiver.kill()
  putLargeValues(cluster)
  cluster.run(10_000)
  set({ moveBytesPerSecond: 65_536, ...(work === 'move' && { replicas: 4 }) })
  receiver.boot()
  cluster.run(15_000)
  for (let restarts = 0; restarts < 2; restarts++) {
    expect(delays()).toBeUndefined()
    receiver.kill()
    receiver.boot()
    cluster.run(15_000)
  }
  expect(delays()).toMatchObject([{ work, cause: 'snapshot-restarts', node: receiver.name }])
  set({ moveBytesPerSecond: 10_000_000 })
  cluster.run(10_000)
  expect(delays()).toBeUndefined()
})

test('a regrouping ends when only moves to a low disk remain, and those follow later', () => {
  const cluster = startSettled(6, { clients: 1, partitions: 16, placement: 'partitions' })
  const regroup = { type: 'set', settings: { placement: 'sets' } } as const
  const restore = limitStore(nodeOf(cluster, 3), NODE_LIMITS.diskLowBytes / 2)
  cluster.run(5_000)
  expect(requestChange(cluster, regroup)).toBe('')
  expect(endsWait(regroup, placementOf(cluster))).toBe(false)
  cluster.run(30_000)
  const placement = placementOf(cluster)
  expect([placement.waiting.length > 0, endsWait(regroup, placement)]).toEqual([true, true])
  restore()
  cluster.run(30_000)
  expect(placementOf(cluster)).toMatchObject({ waiting: [], isSettled: true })
})

test('the time that a removal promises is close to the time that it takes', () => {
  const cluster = startSettled(4, { clients: 1 })
  const remove = { type: 'remove', node: 'node4' } as const
  putLargeValues(cluster)
  expect(requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: 65_536 } })).toBe('')
  cluster.run(12_000)
  expect(requestChange(cluster, remove)).toBe('')
  const progress = new MoveProgress()
  const promisedEnds: number[] = []
  const startedAt = cluster.sim.now
  for (let now = startedAt; now < startedAt + 120_000; now = cluster.sim.now) {
    const placement = placementOf(cluster)
    if (placement.view.moving.length + placement.waiting.length === 0) break
    const [, seconds] =
      /% of .+ copied, about (\d+)s left/.exec(progress.describe(placement, now)) ?? []
    if (seconds !== undefined) promisedEnds.push(now + 1_000 * Number(seconds) - startedAt)
    cluster.run(1_000)
  }
  expect(promisedEnds.length).toBeGreaterThan(0)
  for (const ms of promisedEnds) expect(ms / (cluster.sim.now - startedAt)).toBeCloseTo(1, 0)
})

test('the progress does not fall back when partitions are copied a second time', () => {
  const cluster = startSettled(5, { clients: 1 })
  putLargeValues(cluster)
  expect(requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: 65_536 } })).toBe('')
  cluster.run(12_000)
  for (const replicas of [4, 5]) {
    expect(requestChange(cluster, { type: 'set', settings: { replicas } })).toBe('')
    cluster.run(2_000)
  }
  const estimate = new MoveEstimate()
  const shares: number[] = []
  for (let now = placementOf(cluster); !isPlacementSettled(now); now = placementOf(cluster)) {
    shares.push(estimate.update(now, cluster.sim.now).copiedShare ?? shares.at(-1) ?? 0)
    expect(shares.length).toBeLessThan(120)
    cluster.run(1_000)
  }
  expect(shares.at(-1)).toBeGreaterThan(0.9)
  expect(Math.max(...shares.map((share, i) => share - (shares[i + 1] ?? 1)))).toBeLessThan(0.02)
})
