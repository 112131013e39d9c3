import { expect, test } from 'vitest'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { fill, missingKeys, requestChange } from '../../support/simulation/cluster.ts'
import {
  DAMAGE,
  hasFlushedRelease,
  LogsFixture,
  logsOn,
  releasedOn,
  repeatUntil,
  serverOf
} from './fixture.ts'

// Goal: a split or a merge loses no key and no voter, wherever it is interrupted.

const REFUSED = 'placement: a merge is refused'

const isDormant = (node: SimulatedNode): boolean => logsOn(node).some((log) => log.isDormant)
const hasAdopted = (node: SimulatedNode): boolean => logsOn(node).length === 1

function hasFlushedAdoption(node: SimulatedNode): boolean {
  const [log] = logsOn(node) as [LogReplica]
  return hasAdopted(node) && serverOf(node).services.flusher.durableIndex(log) >= log.changedAt
}

const MOMENTS: readonly (readonly [
  name: string,
  logsAfter: number,
  isReached: (node: SimulatedNode) => boolean,
  probe?: string
])[] = [
  ['before the flush of a split', 2, isDormant],
  [
    'after the flush of a split',
    2,
    (node) => logsOn(node).length === 2 && !isDormant(node),
    'local-replicas: finishes a split after a restart'
  ],
  ['before the flush of a release', 1, (node) => releasedOn(node) !== undefined],
  ['after the flush of a release', 1, hasFlushedRelease],
  ['before the flush of an adoption', 1, hasAdopted],
  [
    'after the flush of an adoption',
    1,
    hasFlushedAdoption,
    'local-replicas: finishes a merge after a restart'
  ]
]

for (const victims of ['a follower', 'all nodes']) {
  for (const [name, logs, isReached, probe] of MOMENTS) {
    test(`a power cut of ${victims} ${name}`, () => {
      repeatUntil(probe, `${victims} ${name}`, (seed) => {
        const fixture = new LogsFixture(seed, 3 - logs)
        const watched = victims === 'all nodes' ? fixture.leaderOf(1) : fixture.follower
        fixture.setLogs(logs)
        fixture.stopWhen(() => isReached(watched))
        for (const node of victims === 'all nodes' ? fixture.cluster.nodes : [watched]) node.kill()
        fixture.cluster.run(2_000)
        fixture.expectLogs(logs)
        return fixture
      })
    })
  }
}

test.each([
  ['the flush of a split', 1_000],
  ['its first flush, with a split,', 20_000]
])('a node whose store has lost %s gets both logs back', (_, flushMs) => {
  const fixture = new LogsFixture('lost split', 1, { logEntriesKept: 1_000, flushMs })
  const { follower, cluster } = fixture
  cluster.run(2_000)
  const before = follower.store.image()
  fixture.setLogs(2)
  fixture.expectLogs(2)
  follower.kill()
  follower.store.restore(before)
  follower.boot()
  fixture.expectLogs(2)
  expect(fixture.probes).toContain(DAMAGE)
})

test('a new log takes no part in Raft on a node that has not flushed the split', () => {
  const fixture = new LogsFixture('dormant', 1)
  const { follower, cluster } = fixture
  follower.store.delayMs = 2_000
  fixture.setLogs(2)
  fixture.stopWhen(() => logsOn(follower).length === 2)
  const { raft } = logsOn(follower)[1] as LogReplica
  const { term, lastIndex } = raft.status
  fill(cluster, 4)
  cluster.run(500)
  expect(raft.status).toMatchObject({ term, lastIndex })
  follower.store.delayMs = 0
  fixture.expectLogs(2)
})

test('a merge is refused while a member has not flushed the release, and is tried again', () => {
  const fixture = new LogsFixture('refused', 2)
  const { follower, cluster } = fixture
  fixture.setLogs(1)
  fixture.stopWhen(() => cluster.nodes.some(releasedOn))
  follower.store.delayMs = 1_500
  fixture.stopWhen(() => releasedOn(follower) !== undefined)
  cluster.run(1_000)
  expect(fixture.probes).toContain(REFUSED)
  expect(cluster.nodes.map((node) => logsOn(node).length)).toEqual([2, 2, 2])
  expect(cluster.nodes.flatMap((node) => releasedOn(node) ?? [])).toHaveLength(0)
  follower.store.delayMs = 0
  fixture.expectLogs(1)
})

test('an offer that arrives after the source has resumed adopts nothing', () => {
  const fixture = new LogsFixture('late offer', 2)
  const { follower, cluster } = fixture
  fixture.setLogs(1)
  fixture.stopWhen(() => releasedOn(follower) !== undefined)
  const target = releasedOn(follower)?.states.release?.target as number
  cluster.network.clog(follower.name, fixture.leaderOf(target).name, 900)
  cluster.run(1_200)
  expect(fixture.probes).toContain(REFUSED)
  expect(fixture.probes).not.toContain(DAMAGE)
  expect(fixture.logs).toHaveLength(2)
  fixture.expectLogs(1)
})

test('a log is split at its size limit, and the halves are not merged again', () => {
  const fixture = new LogsFixture('size', 1, { sharedKeysMax: 40 })
  const { cluster } = fixture
  cluster.run(11_000)
  expect(fixture.logs).toHaveLength(1)
  fill(cluster, 44)
  fixture.expectLogs(2)
  cluster.run(25_000)
  expect(fixture.logs.map(({ length }) => length)).toEqual([2, 2])
  expect(fixture.probes).not.toContain('local-replicas: a log is merged into another')
  expect(missingKeys(cluster, 44)).toEqual([])
})

test('the split size decides at what size logs are split and merged', () => {
  const fixture = new LogsFixture('split size', 1, { sharedKeysMax: 100 })
  const { cluster } = fixture
  fill(cluster, 60)
  for (const [gibibytes, logs] of [
    [2, 2],
    [8, 1]
  ] as const) {
    const settings = { splitBytes: gibibytes * 1024 ** 3 }
    expect(requestChange(cluster, { type: 'set', settings })).toBe('')
    fixture.expectLogs(logs)
  }
  expect(missingKeys(cluster, 60)).toEqual([])
})
