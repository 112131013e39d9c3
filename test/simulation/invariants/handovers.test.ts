import { expect, test } from 'vitest'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import { longTest } from '../../long-test.ts'
import { fill } from '../../support/simulation/cluster.ts'
import { KEYS, LogsFixture, logsOn, serverOf } from '../logs/fixture.ts'

// Goal: the invariants notice if a power cut would lose data of partitions that have changed their
// log. Method: plant a bug in a split or a merge, and cut no power.

const NOT_DURABLE = /with which it entered log \d+, is not durable on a majority/

longTest('detects a merge whose source is not flushed', () => {
  const fixture = new LogsFixture('offered early', 2, { flushMs: 60_000 })
  for (const node of fixture.cluster.nodes) {
    const { flusher } = serverOf(node).services
    const durableIndex = flusher.durableIndex.bind(flusher)
    flusher.durableIndex = (log) => log.states.release?.index ?? durableIndex(log)
    flusher.truncator.truncate = () => {}
    node.store.delayMs = 2_000
  }
  fixture.setLogs(1)
  expect(() => fixture.cluster.run(5_000)).toThrow(NOT_DURABLE)
})

test('detects a merged log that is deleted before the adoption is flushed', () => {
  const fixture = new LogsFixture('deleted early', 2)
  const { cluster } = fixture
  for (const node of cluster.nodes) {
    const { nodeReplicas, log } = serverOf(node).services
    const close = nodeReplicas.close.bind(nodeReplicas)
    nodeReplicas.close = (source, reason) => {
      close(source, reason)
      node.store.delayMs = 2_000
      log.tombstone(source.group, source.id + 1)
      log.commit(() => {})
    }
  }
  fixture.setLogs(1)
  expect(() => cluster.run(5_000)).toThrow(NOT_DURABLE)
})

longTest('detects a split whose partitions a majority has dropped', () => {
  const fixture = new LogsFixture('dropped', 1)
  const { cluster } = fixture
  fixture.setLogs(2)
  fixture.expectLogs(2)
  cluster.run(2_000)
  for (const node of cluster.nodes.slice(1)) {
    const { states } = logsOn(node)[1] as LogReplica
    serverOf(node).services.cache.drop(states.groups.slice(1), () => {})
  }
  expect(() => cluster.run(2_000)).toThrow(NOT_DURABLE)
})

test('detects an entry that is answered before it is committed', () => {
  const fixture = new LogsFixture('answered early', 1)
  const { raft } = logsOn(fixture.leaderOf(1))[0] as LogReplica
  const take = raft.ready.bind(raft)
  raft.ready = () => {
    const ready = take()
    return ready && { ...ready, committed: ready.entries }
  }
  // The leader's disk is not at fault here.
  fixture.cluster.invariants.markDiskLost(fixture.leaderOf(1).name)
  expect(() => fill(fixture.cluster, KEYS)).toThrow(/applies entry \d+, but the commit index is/)
})
