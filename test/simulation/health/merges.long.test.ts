import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { startSettled } from '../links/fixture.ts'
import { link } from '../links/shapes.ts'
import { logsOn } from '../logs/fixture.ts'
import { statusAt } from './fixture.ts'
import { ledBy, setSyncMs, writeFor } from './slow-disks.ts'

// Goal: a merge pauses no writes for a slow member, but does happen if nothing is wrong.

const PUT_MS_MAX = 100

function start(more: Partial<ClusterOptions> = {}) {
  const cluster = startSettled(3, { clients: 1, logs: 2, checksInvariants: true, ...more })
  const follower = cluster.nodes.find((node) => ledBy(node).length === 0) as SimulatedNode
  const leader = cluster.nodes.find((node) => node !== follower) as SimulatedNode
  const merge = () =>
    expect(requestChange(cluster, { type: 'set', settings: { logs: 1 } })).toBe('')
  const isMerged = () => cluster.nodes.every((node) => logsOn(node).length === 1)
  return { cluster, follower, leader, merge, isMerged }
}

test.each([200, 600, 5_000])('syncs that have just risen to %i ms delay no write', (ms) => {
  const { cluster, follower, leader, merge, isMerged } = start()
  merge()
  setSyncMs([follower], ms)
  expect(writeFor(cluster, leader, 15_000)).toBeLessThan(PUT_MS_MAX)
  setSyncMs([follower], 0)
  expect(cluster.runTo(40_000, isMerged)).toBe(true)
})

test('slow flushes delay no write, and the status names their node', () => {
  const { cluster, follower, leader, merge, isMerged } = start()
  follower.store.delayMs = 800
  writeFor(cluster, leader, 3_000)
  merge()
  expect(writeFor(cluster, leader, 15_000)).toBeLessThan(PUT_MS_MAX)
  expect(statusAt(cluster, 1).delays).toMatchObject([{ cause: 'slow-disk', node: follower.name }])
  follower.store.delayMs = 0
  expect(cluster.runTo(60_000, isMerged)).toBe(true)
})

test('logs merge on equally slow disks', () => {
  const { cluster, leader, merge, isMerged } = start()
  setSyncMs(cluster.nodes, 300)
  merge()
  writeFor(cluster, leader, 10_000)
  expect(isMerged()).toBe(true)
})

test('logs merge although one member is far away', () => {
  const { cluster, follower, merge, isMerged } = start()
  const others = cluster.nodes.filter((node) => node !== follower).map(({ name }) => name)
  cluster.network.shape([follower.name], others, link(600, 10))
  cluster.run(5_000)
  merge()
  expect(cluster.runTo(10_000, isMerged)).toBe(true)
})
