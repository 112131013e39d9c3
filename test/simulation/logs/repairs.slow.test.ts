import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { equalBytes, utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { decodeRead } from '../../../src/base/protocol/reads/read.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { missingKeys } from '../../support/simulation/cluster.ts'
import {
  DAMAGE,
  hasFlushedRelease,
  KEYS,
  keyIn,
  LogsFixture,
  logsOn,
  releasedOn,
  repeatUntil,
  serverOf
} from './fixture.ts'

// Goal: a replica that is damaged, or has missed splits and merges, becomes a voter with all keys.

const SHORT_LOG = { logEntriesKept: 1 }
const CROSSES_MERGE = 'replication: a snapshot has partitions of another log'

const snapshotsAt = (node: SimulatedNode): number =>
  serverOf(node).services.incoming.counts.received

test('a snapshot that crosses a merge replaces the released log', () => {
  repeatUntil(CROSSES_MERGE, 'crosses a merge', (seed) => {
    const fixture = new LogsFixture(seed, 2, SHORT_LOG)
    const { follower, cluster } = fixture
    fixture.setLogs(1)
    fixture.stopWhen(() => cluster.nodes.some((node) => logsOn(node).length === 1))
    expect(logsOn(follower)).toHaveLength(2)
    follower.kill()
    fixture.outrun()
    fixture.expectLogs(1)
    expect(snapshotsAt(follower)).toBeGreaterThan(0)
    return fixture
  })
})

test('a follower that has the entry of a split applies it before a snapshot', () => {
  const fixture = new LogsFixture('split first', 1, SHORT_LOG)
  const { follower } = fixture
  fixture.setLogs(2)
  fixture.stopWhen(() => logsOn(follower).length === 2)
  // The entry is on its disk, but the flush has not begun.
  follower.kill()
  fixture.outrun()
  fixture.expectLogs(2)
  expect(fixture.probes).toContain('replication: a follower applies a split before a snapshot')
  expect(snapshotsAt(follower)).toBeGreaterThan(0)
})

test('a snapshot that takes a partition out of a log ends the reads that began before it', () => {
  const fixture = new LogsFixture('crosses a split', 1, SHORT_LOG)
  const { follower } = fixture
  const replicas = [...(logsOn(follower)[0] as LogReplica).replicas()]
  const heal = fixture.isolate(follower)
  fixture.setLogs(2)
  fixture.outrun()
  heal()
  fixture.expectLogs(2)
  expect(snapshotsAt(follower)).toBeGreaterThanOrEqual(2)
  // A strong read is served only if `moves` is as it was on its arrival.
  const moved = replicas.filter(({ moves }) => moves > 0).map(({ group }) => group)
  expect(moved).toEqual(fixture.logs[1])
})

test('a damaged row of a guest is fetched from a peer, and no read fails', () => {
  const fixture = new LogsFixture('damaged guest', 1)
  const { cluster } = fixture
  // Moves all rows from the caches and write-ahead logs into tables.
  for (const node of cluster.nodes) node.kill(false)
  for (const node of cluster.nodes) node.boot()
  const leader = fixture.leaderOf(3)
  const isRow = (key: Uint8Array) => key[0] === 1 && equalBytes(subKeyOf(key), dataKey(keyIn(3)))
  leader.markDiskLost('rot')
  expect(leader.store.damageTable(seededRandom('rot'), ['value'], isRow)).toBe(true)
  expect(missingKeys(cluster, KEYS)).toEqual([])
  expect(fixture.probes).toContain(DAMAGE)
  const digestsOn = (node: SimulatedNode) =>
    logsOn(node).flatMap(({ states }) => states.partitions.map((state) => state.digest()))
  fixture.stopWhen(() => serverOf(leader).membership.identity.damaged?.length === 0)
  cluster.run(1_000)
  expect([snapshotsAt(leader), serverOf(leader).services.repairs.counts.rows]).toEqual([0, 1])
  for (const node of cluster.nodes) expect(digestsOn(node)).toEqual(digestsOn(leader))
  fixture.expectLogs(1)
})

test('damage that is found while a snapshot is opened does not stop the node', () => {
  const fixture = new LogsFixture('damaged snapshot', 1, { ...SHORT_LOG, largeValueBytes: 12 })
  const { follower } = fixture
  const heal = fixture.isolate(follower)
  fixture.outrun()
  heal()
  fixture.stopWhen(() => logsOn(follower).some(({ installing }) => installing))
  const server = serverOf(follower)
  const { disk } = follower
  follower.markDiskLost('rot')
  for (const name of disk.list().filter(isValueFile)) disk.corrupt(name, 0, disk.size(name))
  fixture.cluster.run(2_000)
  expect(fixture.probes).toContain(DAMAGE)
  expect(follower.server).toBe(server)
  fixture.expectLogs(1)
})

test('a new log that is damaged before its first flush survives a restart', () => {
  const fixture = new LogsFixture('damaged while dormant', 1)
  const { follower, cluster } = fixture
  fixture.setLogs(2)
  fixture.stopWhen(() => logsOn(follower).length === 2)
  const log = logsOn(follower)[1] as LogReplica
  const heal = fixture.isolate(follower)
  serverOf(follower).services.damaged.mark(log.group, 'a row is damaged')
  cluster.run(500)
  expect(log.isDormant).toBe(false)
  follower.kill()
  heal()
  fixture.expectLogs(2)
})

/** Kills a follower that has flushed a release but not offered it, and lets the source resume. */
function missResume(seed: string) {
  const fixture = new LogsFixture(seed, 2)
  const { follower, cluster } = fixture
  fixture.setLogs(1)
  fixture.stopWhen(() => releasedOn(follower) !== undefined)
  const heal = fixture.isolate(follower)
  fixture.stopWhen(() => hasFlushedRelease(follower))
  const { group: source, id, states } = releasedOn(follower) as LogReplica
  follower.kill()
  heal()
  cluster.run(4_000)
  expect(fixture.probes).toContain('placement: a merge is refused')
  const nodes = cluster.nodes.filter((node) => node !== follower).map(({ name }) => name)
  const moveAway = (group: GroupId) =>
    fixture.decide({ type: 'place', targets: [{ group, nodes }] })
  return { fixture, follower, source, id, target: states.release?.target as GroupId, moveAway }
}

test('a released replica that has missed the resume is removed after its log has moved', () => {
  const { fixture, source, moveAway } = missResume('moved away')
  moveAway(source)
  // The log moves back, which needs the node to give up its old replica.
  fixture.expectLogs(1)
})

test('a node that applies a split after the new log has left it deletes its replica', () => {
  const fixture = new LogsFixture('late split', 1)
  const { follower, cluster } = fixture
  const log = logsOn(follower)[0] as LogReplica
  const nodes = cluster.nodes.filter((node) => node !== follower).map(({ name }) => name)
  const heal = fixture.isolate(follower)
  fixture.setLogs(2)
  cluster.run(5_000)
  const group = fixture.logs[1]?.[0] as GroupId
  fixture.decide({ type: 'place', targets: [{ group, nodes }] })
  // The final map arrives before the entry of the split.
  log.receive = () => {}
  heal()
  cluster.run(8_000)
  Reflect.deleteProperty(log, 'receive')
  fixture.expectLogs(2)
})

test('an outdated release does not let a snapshot delete a voter', () => {
  const { fixture, follower, source, id, target, moveAway } = missResume('outdated release')
  const guest = fixture.logs.find(([host]) => host === source)?.[1] as GroupId
  const type = 'begin-log-changes'
  fixture.decide({ type, splits: [{ log: source, parts: [[guest]] }], merges: [] })
  moveAway(guest)
  moveAway(target)
  fixture.decide({ type, splits: [], merges: [{ log: guest, into: target }] })
  follower.boot()
  fixture.stopWhen(() => releasedOn(follower) !== undefined)
  // The source loses its messages until the target's snapshot has come for its guest.
  const log = releasedOn(follower) as LogReplica
  log.receive = () => {}
  fixture.stopWhen(() => fixture.probes.has(CROSSES_MERGE))
  expect(serverOf(follower).nodeReplicas.getLog(source)?.id).toBe(id)
  Reflect.deleteProperty(log, 'receive')
  fixture.expectLogs(1)
})

test('a deferred read is redirected once a snapshot has dropped its partition', () => {
  const fixture = new LogsFixture('deferred read', 1, SHORT_LOG)
  const { follower } = fixture
  const { nodeReplicas } = serverOf(follower)
  const replica = nodeReplicas.get(4) as Replica
  const heal = fixture.isolate(follower)
  fixture.setLogs(2)
  fixture.outrun()
  heal()
  fixture.stopWhen(() => nodeReplicas.get(4) !== replica)
  const codes: string[] = []
  const respond = ({ code, body }: ReplyContent) =>
    codes.push(code || `ok: ${utf8Text(decodeRead(body).record?.value ?? utf8('absent'))}`)
  nodeReplicas.followerReads.readEventual(replica, keyIn(4), { respond, isExpired: () => false })
  expect(codes).toEqual(['not_leader'])
})

/** Splits the log twice while a follower is away for so long that it needs snapshots. */
function missSplits(seed: string) {
  const fixture = new LogsFixture(seed, 1, SHORT_LOG)
  const { follower, cluster } = fixture
  follower.kill()
  fixture.setLogs(2)
  fixture.outrun()
  const group = fixture.logs[1]?.[0] as GroupId
  fixture.setLogs(4)
  fixture.outrun()
  expect(fixture.logs).toHaveLength(4)
  const driver = fixture.leaderOf(SYSTEM_GROUP)
  const third = cluster.nodes.find((node) => node !== follower && node !== driver) as SimulatedNode
  return { fixture, follower, driver, third, group }
}

test('a voter that has missed a split still votes after the map has dropped it', () => {
  const { fixture, follower, driver, third, group } = missSplits('dropped voter')
  // The move cannot finish, so the follower stays one of three voters.
  const log = serverOf(third).nodeReplicas.getLog(group) as LogReplica
  log.receive = () => {}
  fixture.decide({ type: 'place', targets: [{ group, nodes: [driver.name, third.name] }] })
  third.kill()
  follower.boot()
  expect(missingKeys(fixture.cluster, KEYS)).toEqual([])
})

test('a voter that has missed a split keeps its id after the map has given it another', () => {
  const { fixture, follower, third, group } = missSplits('renewed voter')
  fixture.decide({ type: 'renew', node: follower.name, group })
  follower.boot()
  fixture.cluster.run(5_000)
  third.kill()
  expect(missingKeys(fixture.cluster, KEYS)).toEqual([])
})
