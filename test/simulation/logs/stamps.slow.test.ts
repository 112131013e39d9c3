import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { RESULT, type Result, type Vote } from '../../../src/base/protocol/commands/result.ts'
import { STAMP_LEAD_MS_MAX, type Stamp, stampAt } from '../../../src/base/protocol/history/stamp.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { addressOf } from '../../../src/testing/simulation/node.ts'
import {
  awaitResult,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { decideRound, prepareRound, ROUND } from '../../support/state/rounds.ts'
import { RecoveryFixture } from '../harness/recovery-fixture.ts'
import { Connection, homeLeader } from '../redis/connection.ts'
import { keyIn, LogsFixture, releasedOn, serverOf } from './fixture.ts'

// Goal: stamps follow causes from node to node, and readers can have any replica closed.

const GROUPS = [1, 2, 3, 4]
const HOUR_MS = 3_600_000

const putIn = (group: GroupId) => ({ type: 'put', key: keyIn(group), value: utf8('v') }) as const
const workIn = (group: GroupId) => ({ checks: [], writes: [putIn(group)] })
const prepareIn = (group: GroupId, anchor: GroupId) => prepareRound(group, workIn(group), anchor)

function propose(replica: Replica, operation: Operation, done: (result: Result) => void): void {
  const command = { session: 'a'.repeat(32), seq: ROUND, ackedUpTo: 0, knownApplied: 1, operation }
  replica.propose(encodeCommand(command), {
    respond: ({ body }) => done(RESULT.decode(body)),
    isExpired: () => false
  })
}

/** Returns the closed stamp at the time of the call back. */
function close(cluster: SimulatedCluster, replica: Replica, stamp: Stamp): Stamp {
  return awaitResult(cluster, (done) =>
    replica.closeUpTo(stamp, { isExpired: () => false, onClosed: () => done(replica.closedStamp) })
  )
}

/** Each partition has one replica on a node of its own, so no stamp spreads through a log. */
class Fixture {
  readonly cluster = startCluster('stamps', 4, 0, {
    partitions: 4,
    replicas: 1,
    placement: 'partitions'
  })
  /** The stamp of the last change in each partition. */
  readonly changed = new Map<GroupId, Stamp>()

  constructor({ hasHistory = false } = {}) {
    const change = { type: 'set', settings: { historyMs: HOUR_MS } } as const
    if (hasHistory) expect(requestChange(this.cluster, change)).toBe('')
    const isSpread = () => Object.values(replicaCounts(this.cluster)).every((count) => count === 1)
    expect(this.cluster.runTo(30_000, isSpread)).toBe(true)
    this.cluster.run(1_500)
    for (const { nodeReplicas } of this.cluster.nodes.map(serverOf))
      nodeReplicas.watches.listeners.add(({ group, state }) =>
        this.changed.set(group, state.stamps.ofChange)
      )
  }

  get router(): RequestRouter {
    return (this.cluster.clients[0] as SimulatedClient).router
  }

  server(group: GroupId): NodeServer {
    return this.cluster.nodes
      .map(serverOf)
      .find(({ nodeReplicas }) => nodeReplicas.get(group)) as NodeServer
  }

  replica(group: GroupId): Replica {
    return this.server(group).nodeReplicas.get(group) as Replica
  }

  /** A client whose requests the node of `group` forwards. */
  routerBehind(group: GroupId): RequestRouter {
    const { sim, network } = this.cluster
    const seeds = [addressOf(this.server(group).localTransport.self)]
    return new SimulatedClient(sim, network, 'behind', { seeds, hasSingleLink: true }).router
  }

  /** Has the effect of a clock that was ahead, and returns the node's new stamp. */
  jump(group: GroupId, ms: number): Stamp {
    const { stamps } = this.server(group).nodeReplicas
    stamps.observe(stamps.next() + stampAt(ms))
    return stamps.highest
  }

  call(call: CallOperation, router = this.router): void {
    const outcome = awaitResult(this.cluster, (done) =>
      router.call(call, { timeoutMs: 5_000 }, done)
    )
    expect(outcome).toMatchObject({ ok: true })
  }

  put(group: GroupId, router = this.router): Stamp {
    this.call({ kind: 'mutate', operation: putIn(group) }, router)
    return this.changed.get(group) as Stamp
  }

  run(group: GroupId, operation: Operation): Result {
    return awaitResult(this.cluster, (done) => propose(this.replica(group), operation, done))
  }
}

test('a commit follows its votes in all parts', () => {
  const fixture = new Fixture()
  const ahead = fixture.jump(2, HOUR_MS)
  const reads = { checks: [{ type: 'exists', key: keyIn(3), exists: false } as const], writes: [] }
  const parts = [workIn(1), workIn(2), reads].map((work, i) => ({
    group: i + 1,
    knownApplied: 1,
    ...work
  }))
  expect(fixture.run(1, { type: 'transact', parts }).type).toBe('transacted')
  fixture.cluster.run(300)
  const commit = fixture.changed.get(1) as Stamp
  expect(commit).toBeGreaterThan(ahead)
  expect(fixture.changed.get(2)).toBe(commit)
  expect(fixture.put(3)).toBeGreaterThan(commit)
  // Without history, no other message has a stamp.
  expect(fixture.put(4)).toBeLessThan(ahead)
})

test.each(['coordinator', 'resolver'])(
  'a %s that takes over uses the stamp of the commit',
  (who) => {
    const fixture = new Fixture()
    const coordinator = fixture.server(1).transactions
    const { ballots } = fixture.run(2, prepareIn(2, 1)) as Extract<Result, { type: 'voted' }>
    fixture.jump(1, 1_000)
    fixture.run(1, decideRound(1, workIn(1), ballots[0] as Vote[]))
    const commit = fixture.changed.get(1) as Stamp
    const [part] = fixture.replica(2).state.transactions.parts()
    if (who === 'resolver' && part) fixture.server(2).transactions.push(part.ref, 2)
    close(fixture.cluster, fixture.replica(2), commit)
    expect(fixture.changed.get(2)).toBe(commit)
    expect(coordinator.counts.recovered).toBe(who === 'coordinator' ? 1 : 0)
  }
)

test('a part that has lost its coordinator delays a reader by less than a second', () => {
  const fixture = new Fixture()
  const { cluster } = fixture
  fixture.run(2, prepareIn(2, 1))
  const startedAt = cluster.sim.now
  close(cluster, fixture.replica(2), fixture.replica(2).stamp)
  expect(cluster.pendingTransaction).toBeUndefined()
  expect(cluster.sim.now - startedAt).toBeLessThan(1_000)
})

test.each<[string, (fixture: Fixture) => RequestRouter]>([
  ['a client', (fixture) => fixture.router],
  ['a client whose requests are forwarded', (fixture) => fixture.routerBehind(4)],
  ['a node', (fixture) => fixture.server(4).localClient]
])('with history, a write of %s follows its writes and reads', (_, routerOf) => {
  const fixture = new Fixture({ hasHistory: true })
  const router = routerOf(fixture)
  for (const group of GROUPS) fixture.put(group, router)
  fixture.jump(1, 2_000)
  const written = fixture.put(1, router)
  expect(fixture.put(2, router)).toBeGreaterThan(written)
  fixture.jump(1, 2_000)
  const read = fixture.put(1, fixture.server(1).localClient)
  fixture.call({ kind: 'get', key: keyIn(1), consistency: 'eventual' }, router)
  expect(fixture.put(3, router)).toBeGreaterThan(read)
})

test('a client moves the stamps only a little, but other nodes move them all the way', () => {
  const fixture = new Fixture({ hasHistory: true })
  fixture.jump(1, HOUR_MS)
  const ahead = fixture.put(1)
  const stamp = fixture.put(2)
  expect(stamp).toBeLessThanOrEqual(stampAt(fixture.server(2).time.now() + STAMP_LEAD_MS_MAX) + 1)
  expect(close(fixture.cluster, fixture.replica(3), ahead)).toBeGreaterThanOrEqual(ahead)
})

test("a node that forwards a request limits the client's stamp", () => {
  const fixture = new Fixture({ hasHistory: true })
  const router = fixture.routerBehind(4)
  const node = fixture.cluster.nodes.find(({ server }) => server === fixture.server(4))
  fixture.put(2, router)
  // Only the client remembers this stamp.
  const ahead = fixture.jump(4, HOUR_MS)
  fixture.call({ kind: 'get', key: keyIn(4), consistency: 'strong' }, router)
  node?.kill(false)
  node?.boot()
  fixture.cluster.run(2_000)
  expect(fixture.put(2, router)).toBeLessThan(ahead)
})

test('a reader that keeps closing a partition does not outdate a large Redis write', () => {
  const limits = { redisInlineUnitsMax: 0, redisChunkRowsMax: 1 }
  const cluster = startCluster('close beside chunks', 3, 0, { partitions: 2, logs: 1, limits })
  const { replica, others } = homeLeader(cluster)
  const redis = new Connection(cluster, others[0])
  const follow = (): void =>
    replica.closeUpTo(replica.stamp + 1, { isExpired: () => false, onClosed: follow })
  follow()
  expect(redis.run(['mset', 'a', '1', 'b', '2'])).toBe('OK')
  cluster.run(100)
  close(cluster, replica, replica.stamp + 1)
})

test('one entry closes all partitions of a follower, once the time of the stamp has come', () => {
  const { cluster, follower } = new LogsFixture('close', 1)
  const { nodeReplicas } = serverOf(follower)
  const { raft } = nodeReplicas.get(1) as Replica
  const { lastIndex } = raft.status
  const stamp = nodeReplicas.stamps.next() + stampAt(1_000)
  const closed: GroupId[] = []
  for (const group of GROUPS) {
    const waiter = { isExpired: () => group === 4, onClosed: () => closed.push(group) }
    nodeReplicas.get(group)?.closeUpTo(stamp, waiter)
  }
  cluster.run(900)
  expect(closed).toEqual([])
  cluster.run(2_000)
  expect(closed).toEqual([1, 2, 3])
  expect(raft.status.lastIndex).toBe(lastIndex + 1)
})

test('a reader waits for a partition that is between two logs', () => {
  const fixture = new LogsFixture('close in a merge', 2)
  const source = fixture.logs[1]?.[0] as GroupId
  const leader = fixture.leaderOf(source)
  const { nodeReplicas } = serverOf(leader)
  const replica = nodeReplicas.get(source) as Replica
  fixture.setLogs(1)
  fixture.stopWhen(() => releasedOn(leader) !== undefined)
  close(fixture.cluster, replica, nodeReplicas.stamps.next())
  expect(replica.log.states.size).toBe(GROUPS.length)
})

test('after a recovery, all partitions continue above the stamps of the old cluster', () => {
  const fixture = new RecoveryFixture('stamps', 3, 1)
  const hostOf = (node: number) => serverOf(fixture.node(node)).nodeReplicas
  fixture.boot(1, 2, 3)
  const ahead = hostOf(1).stamps.next() + stampAt(HOUR_MS)
  for (const node of [1, 2, 3]) hostOf(node).stamps.observe(ahead)
  fixture.call(fixture.client(1), { kind: 'mutate', operation: putIn(2) })
  fixture.run(500)
  for (const node of [1, 2, 3]) fixture.node(node).kill()
  expect(fixture.recover(1)).not.toBeInstanceOf(Error)
  fixture.boot(1)
  fixture.call(fixture.client(1), { kind: 'mutate', operation: putIn(3) })
  expect(hostOf(1).get(3)?.state.stamps.applied).toBeGreaterThan(ahead)
})
