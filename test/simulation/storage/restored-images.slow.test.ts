import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { decodeClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import { type Identity, readIdentity } from '../../../src/core/mesh/identity/identity.ts'
import { acceptRestoredImage } from '../../../src/core/mesh/identity/restored-image.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { RecordingLogger } from '../../support/server/recording-logger.ts'
import {
  awaitResult,
  fill,
  missingKeys,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import { statusAt } from '../health/fixture.ts'

const KEYS = 10
const NEW_ID = 'ab'.repeat(16)

function accept(sim: Simulator, { disk, name }: SimulatedNode): void {
  disk.attach(sim.spawn(`recover ${name}`))
  acceptRestoredImage(disk, readIdentity(disk) as Identity, NEW_ID)
}

test('images of all nodes, taken at different times, restore as the manual says', () => {
  const cluster = startCluster('snapshots', 5, 0, { partitions: 4, checksInvariants: false })
  const images = cluster.nodes.map((node) => {
    fill(cluster, KEYS)
    cluster.run(2_000)
    return { node, disk: node.disk.image(), store: node.store.image() }
  })
  for (const { node, disk, store } of images) {
    node.kill()
    node.disk.restore(disk)
    node.store.restore(store)
    node.markDiskLost('old image')
  }
  for (const node of cluster.nodes) node.boot()
  cluster.run(3_000)
  expect(cluster.nodes[0]?.fault?.message).toMatch('keymesh recover --restored-images')
  for (const node of cluster.nodes) {
    node.kill(false)
    accept(cluster.sim, node)
  }
  for (const node of cluster.nodes) {
    node.boot()
    cluster.run(10_000)
  }
  expect(statusAt(cluster, 1).health).toBe('healthy')
  cluster.clients[0]?.restart()
  expect(missingKeys(cluster, KEYS)).toEqual([])

  expect(requestChange(cluster, { type: 'set', settings: { movesMax: 3 } })).toBe('')
  cluster.run(1_000)
  const latest = awaitResult<Uint8Array | undefined>(cluster, (done) =>
    cluster.clients[0]?.call({ kind: 'policy' }, 5_000, (it) => done(it.ok ? it.body : undefined))
  )
  const maps = cluster.nodes.map(({ server }) => server?.membership.map)
  for (const map of [latest && decodeClusterMap(latest), ...maps])
    expect(map).toMatchObject({ clusterId: NEW_ID, settings: { movesMax: 3 } })
})

function putLargeValues(cluster: ReturnType<typeof startCluster>, count: number): void {
  for (let i = 0; i < count; i++) {
    const operation = {
      type: 'put',
      key: utf8(`large${i}`),
      value: new Uint8Array(100_000)
    } as const
    const isStored = awaitResult<boolean>(cluster, (done) =>
      cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, ({ ok }) => done(ok))
    )
    expect(isStored).toBe(true)
  }
}

/** Only the image of the last node has the keys and the large values. No node runs. */
function restoredCluster(seed: string, largeValues = 0) {
  const logger = new RecordingLogger()
  const limits = { logEntriesKept: 10, flushMs: 100, segmentBytes: 2 ** 16, logBytesMax: 2 ** 18 }
  const options = { partitions: 4, checksInvariants: false, limits, logger }
  const cluster = startCluster(seed, 3, 0, options)
  const images = cluster.nodes.map((node, i) => {
    if (i === 2) fill(cluster, KEYS)
    if (i === 2) putLargeValues(cluster, largeValues)
    cluster.run(2_000)
    return { node, disk: node.disk.image(), store: node.store.image() }
  })
  for (const { node, disk, store } of images) {
    node.kill()
    node.disk.restore(disk)
    node.store.restore(store)
    node.markDiskLost('old image')
    accept(cluster.sim, node)
  }
  const [first, second, latest] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  const leaderCount = (): number =>
    cluster.nodes
      .flatMap(({ server }) => [...(server?.nodeReplicas.logs() ?? [])])
      .filter(({ isLeader }) => isLeader).length
  return { cluster, first, second, latest, leaderCount, logger }
}

test('older images wait for the latest, also after a restart, and then a majority suffices', () => {
  const { cluster, first, second, latest, leaderCount } = restoredCluster('order')
  for (let start = 0; start < 2; start++) {
    for (const node of [first, second]) {
      node.kill()
      node.boot()
    }
    cluster.run(30_000)
    expect(leaderCount()).toBe(0)
  }
  expect(first.server?.readiness.reasons.join()).toContain('wait up to ten minutes for all nodes')
  latest.boot()
  cluster.run(15_000)
  expect(statusAt(cluster, 1).health).toBe('healthy')
  for (const node of cluster.nodes) node.kill()
  for (const node of [first, second]) node.boot()
  cluster.run(15_000)
  cluster.clients[0]?.restart()
  expect(missingKeys(cluster, KEYS)).toEqual([])
})

test('older images that know a leader still wait until they have its entries', () => {
  const { cluster, first, second, latest } = restoredCluster('catch-up', 100)
  for (const node of [first, second, latest]) node.boot()
  const waits = ({ server }: SimulatedNode): boolean => server?.restoreWait.needsAllVotes !== false
  cluster.runTo(20_000, () => !waits(first) && !waits(second))
  latest.kill(false)
  cluster.run(5_000)
  latest.boot()
  cluster.run(30_000)
  cluster.clients[0]?.restart()
  expect(missingKeys(cluster, KEYS)).toEqual([])
})

test('after ten minutes, a majority of the images serves without the others', () => {
  const { cluster, second, latest, leaderCount, logger } = restoredCluster('lost')
  for (const node of [second, latest]) node.boot()
  cluster.run(595_000)
  expect(leaderCount()).toBe(0)
  cluster.run(20_000)
  // Each of the two nodes has warned once a minute.
  expect(logger.of('waiting for all restored nodes')).toHaveLength(20)
  cluster.clients[0]?.restart()
  expect(missingKeys(cluster, KEYS)).toEqual([])
})
