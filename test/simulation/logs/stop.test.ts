import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { LogsFixture, logsOn, releasedOn } from './fixture.ts'

// Goal: a node stops cleanly although a split or a merge asks for a flush after the final one.
// Method: a slow store keeps the final flush running until the node has applied the change.

test.each([
  ['split', 2, (node: SimulatedNode) => logsOn(node).length === 2],
  ['merge', 1, (node: SimulatedNode) => releasedOn(node) !== undefined]
])('a node stops during a %s', (name, logs, hasApplied) => {
  const fixture = new LogsFixture(`stop during a ${name}`, 3 - logs)
  const { follower } = fixture
  fixture.setLogs(logs)
  const lastIndexes = () => logsOn(follower).map(({ raft }) => raft.status.lastIndex)
  const before = lastIndexes().join()
  fixture.stopWhen(() => lastIndexes().join() !== before)
  follower.store.delayMs = 1_000
  follower.stop()
  fixture.stopWhen(() => hasApplied(follower))
  fixture.stopWhen(() => follower.server === undefined)
  expect(follower.fault).toBeUndefined()
  follower.store.delayMs = 0
  fixture.expectLogs(logs)
})
