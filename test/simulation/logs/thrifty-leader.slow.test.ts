import { assert, describe, expect, test } from 'vitest'
import { sumOf } from '../../../src/base/platform/sum.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { TICK_MS } from '../../../src/base/protocol/timing.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import { DEFERRAL_MS_MAX, LATE_MS_MAX } from '../../../src/core/replication/log/thrifty-leader.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { Responder } from '../../../src/core/replication/replies.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { PARTITIONS, ReadFixture, serverOf } from '../harness/read-fixture.ts'
import { logsOn } from './fixture.ts'

const KEY = 'key'
const GROUP = groupOf(utf8(KEY), PARTITIONS)
const HOP_MS = 0.2
/** The slowest sync of a simulated disk. */
const SYNC_MS = 2
/** The most that a put takes without faults. */
const PUT_MS = 4 * HOP_MS + SYNC_MS

const logOn = (node: SimulatedNode): LogReplica => logsOn(node)[0] as LogReplica
const replicaOn = (node: SimulatedNode): Replica => logOn(node).get(GROUP) as Replica
const lastIndexOn = (node: SimulatedNode): number => logOn(node).raft.status.lastIndex

/** One log, to which a caller writes without a pause. */
class BusyLog {
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly followers: ReturnType<ReadFixture['followersOf']>
  isWriting = true
  /** The partition's index after the last put. */
  applied = 0
  readonly #fixture: ReadFixture
  #putMs: number[] = []

  constructor(nodes = 3) {
    this.#fixture = new ReadFixture(nodes, { checksInvariants: false })
    this.cluster = this.#fixture.cluster
    this.leader = this.#fixture.leaderOf(KEY)
    this.followers = this.#fixture.followersOf(KEY)
    this.cluster.network.delay = () => HOP_MS
    this.#write()
    this.cluster.run(2 * TICK_MS)
  }

  #write(): void {
    const { sim } = this.cluster
    const startedAt = sim.now
    const operation = { type: 'put', key: utf8(KEY), value: utf8('value') } as const
    this.#fixture.client.call({ kind: 'mutate', operation }, { timeoutMs: 10_000 }, (outcome) => {
      assert(outcome.ok)
      this.#putMs.push(sim.now - startedAt)
      this.applied = outcome.applied
      if (this.isWriting) this.#write()
    })
  }

  /** Runs until the event that makes `condition` true, and returns the time that has passed. */
  msUntil(condition: () => boolean): number {
    const { sim } = this.cluster
    const startedAt = sim.now
    assert(condition() || sim.runWhile(sim.now + 20_000, condition), String(condition))
    return sim.now - startedAt
  }

  /** Runs until `nodes` have just been deferred, and lack a few committed entries. */
  defer(...nodes: readonly SimulatedNode[]): void {
    const { raft } = logOn(this.leader)
    const unsentTo = (node: SimulatedNode): number =>
      raft.commit + 1 - (raft.progress(logOn(node).id)?.next ?? 0)
    this.msUntil(() => nodes.every((node) => unsentTo(node) === 3))
  }

  /** Runs for `ms`, and returns how long each put has taken. */
  measure(ms: number): readonly number[] {
    this.#putMs = []
    this.cluster.run(ms)
    return this.#putMs
  }
}

test.each([3, 5])('of %i replicas, only a majority syncs each entry', (nodes) => {
  const log = new BusyLog(nodes)
  const syncs = () => sumOf(log.followers, (one) => serverOf(one).nodeReplicas.counts.persist.count)
  const before = syncs()
  const puts = log.measure(500).length
  expect((syncs() - before) / puts).toBeLessThan(0.57 * log.followers.length)
})

test('the last entry reaches a deferred follower soon', () => {
  const log = new BusyLog()
  const [follower] = log.followers
  log.defer(follower)
  log.isWriting = false
  log.cluster.run(PUT_MS)
  expect(lastIndexOn(follower)).toBeLessThan(lastIndexOn(log.leader))
  const hasApplied = () => replicaOn(follower).state.applied.index === log.applied
  expect(log.msUntil(hasApplied)).toBeLessThan(DEFERRAL_MS_MAX)
})

describe('the follower that the leader relies on', () => {
  const FAULTS: Record<string, (log: BusyLog, node: SimulatedNode) => void> = {
    dies: (_, node) => node.kill(),
    'cannot sync': (_, { disk }) => disk.hangSyncs(),
    'gets a slow disk': (_, { disk }) => {
      disk.syncDelayMs = 20
    },
    'gets a long link': ({ cluster }, { name }) => {
      cluster.network.delay = (...ends) => (ends.includes(name) ? 40 : HOP_MS)
    }
  }

  test.each(Object.keys(FAULTS))('%s, which delays one write by a few ms', (fault) => {
    const log = new BusyLog()
    const [deferred, winner] = log.followers
    log.defer(deferred)
    FAULTS[fault]?.(log, winner)
    const putMs = log.measure(500)
    const delayed = putMs.filter((ms) => ms > PUT_MS + SYNC_MS)
    expect(delayed.length).toBeLessThanOrEqual(1)
    expect(Math.max(...putMs)).toBeLessThan(PUT_MS + LATE_MS_MAX)
  })
})

test('nobody is deferred while commits take long', () => {
  const log = new BusyLog()
  log.cluster.network.delay = () => LATE_MS_MAX
  log.cluster.run(2 * TICK_MS)
  const { sim } = log.cluster
  expect(sim.runWhile(sim.now + 500, () => logOn(log.leader).raft.defersFollowers)).toBe(false)
})

describe('a deferred follower', () => {
  type Read = (log: BusyLog, node: SimulatedNode, responder: Responder) => void

  const watch: Read = (_, node, responder) => {
    const positions = [{ group: GROUP, after: replicaOn(node).position }]
    const query = { span: spanOfPrefix(utf8('unused')), bytesMax: 1_000, holdMs: 20_000, positions }
    serverOf(node).nodeReplicas.watches.poll(query, responder)
  }
  const READS: Record<string, Read> = {
    strong: (_, node, responder) => {
      const strong = { ...responder, allowsFollower: true } as const
      const replica = replicaOn(node)
      replica.read('strong', strong, () =>
        serverOf(node).nodeReplicas.followerReads.serveStrong(replica, utf8(KEY), strong)
      )
    },
    session: (log, node, responder) => {
      const read = { key: utf8(KEY), index: log.applied }
      serverOf(node).nodeReplicas.followerReads.readSession(replicaOn(node), read, responder)
    },
    eventual: (_, node, responder) =>
      serverOf(node).nodeReplicas.followerReads.readEventual(replicaOn(node), utf8(KEY), responder)
  }

  function expectEveryEntry(log: BusyLog, follower: SimulatedNode, ms: number): void {
    const { sim } = log.cluster
    const lags = () => lastIndexOn(follower) < lastIndexOn(log.leader) - 1
    expect(sim.runWhile(sim.now + ms, lags)).toBe(false)
  }

  test.each(Object.keys(READS))('serves a read (%s) at once, and gets each entry', (level) => {
    const log = new BusyLog()
    const [follower] = log.followers
    log.defer(follower)
    const replies: unknown[] = []
    READS[level]?.(log, follower, {
      respond: (reply) => replies.push(reply),
      isExpired: () => false
    })
    expect(log.msUntil(() => replies.length > 0)).toBeLessThan(PUT_MS)
    expect(replies).toMatchObject([{ outcome: 'ok' }])
    log.cluster.run(3 * HOP_MS)
    expectEveryEntry(log, follower, 1_500)
    log.defer(follower)
  })

  test('gets each entry for as long as a watch waits', () => {
    const log = new BusyLog()
    const [follower] = log.followers
    log.defer(follower)
    watch(log, follower, { respond: () => assert.fail('the poll ends'), isExpired: () => false })
    log.cluster.run(3 * HOP_MS)
    expectEveryEntry(log, follower, 4_500)
  })

  test('takes over the leadership at once, and does not count as lagging', () => {
    const log = new BusyLog()
    const [follower] = log.followers
    log.defer(follower)
    const { id } = logOn(follower)
    expect(logOn(log.leader).raft.progress(id)?.lag).toBe(0)
    logOn(log.leader).transfer(id)
    expect(log.msUntil(() => logOn(follower).isLeader)).toBeLessThan(3 * PUT_MS)
  })

  test.each([3, 5])('does not lengthen a failover among %i replicas', (nodes) => {
    const log = new BusyLog(nodes)
    // These have the first turns to campaign.
    const first = logOn(log.leader)
      .raft.configuration.members.flatMap(({ node }) =>
        log.followers.filter(({ name }) => name === node)
      )
      .slice(0, log.followers.length / 2)
    log.defer(...first)
    log.leader.kill()
    for (const node of log.followers) serverOf(node).nodeReplicas.leaderGone(log.leader.name)
    const hasLeader = () => log.followers.some((node) => logOn(node).isLeader)
    expect(log.msUntil(hasLeader)).toBeLessThan(TICK_MS + 3 * PUT_MS)
  })
})
