import { assert, expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Check } from '../../../src/base/protocol/commit/transaction.ts'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { runProgram } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a transaction takes one entry per partition, and the work that is saved or deferred for
// that holds nobody up. Method: count entries and measure virtual time in a quiet cluster.

const PARTITIONS = 8

/** Two keys whose leaders are on different nodes. */
class Pair {
  readonly cluster: SimulatedCluster
  readonly anchorKey: Uint8Array
  readonly otherKey: Uint8Array

  constructor(limits = {}) {
    const knobs = { latencyMs: [1, 1] as const }
    this.cluster = startCluster('commit cost', 3, 0, { partitions: PARTITIONS, knobs, limits })
    this.cluster.run(6_000)
    const keys = Array.from({ length: 40 }, (_, i) => utf8(`key ${i}`))
    const [first, ...rest] = keys.sort((a, b) => groupOf(a, PARTITIONS) - groupOf(b, PARTITIONS))
    const other = first && rest.find((key) => this.leaderOf(key) !== this.leaderOf(first))
    assert(first !== undefined && other !== undefined)
    this.anchorKey = first
    this.otherKey = other
    this.commit('old')
    this.cluster.run(2_000)
  }

  get entries(): number {
    const counts = this.cluster.nodes.map(
      ({ server }) => server?.nodeReplicas.counts.entryCommands.count
    )
    return counts.reduce((sum: number, count = 0) => sum + count, 0)
  }

  get hasIntent(): boolean {
    return this.replicaOf(this.otherKey).state.transactions.intentOn(this.otherKey) !== undefined
  }

  leaderOf(key: Uint8Array): SimulatedNode {
    const group = groupOf(key, PARTITIONS)
    return this.cluster.nodes.find(
      ({ server }) => server?.nodeReplicas.get(group)?.isLeader
    ) as SimulatedNode
  }

  replicaOf(key: Uint8Array, node = this.leaderOf(key)): Replica {
    return node.server?.nodeReplicas.get(groupOf(key, PARTITIONS)) as Replica
  }

  /** Returns the virtual time until `condition` holds. */
  msUntil(condition: () => boolean): number {
    let ms = 0
    for (; !condition(); ms++) {
      assert(ms < 10_000, 'the condition never holds')
      this.cluster.run(1)
    }
    return ms
  }

  call(operation: CallOperation): CallOutcome | undefined {
    const outcomes: CallOutcome[] = []
    this.cluster.clients[0]?.call(operation, 10_000, (outcome) => outcomes.push(outcome))
    this.msUntil(() => outcomes.length > 0)
    return outcomes[0]
  }

  write(value: string, checks: readonly Check[] = []): CallOperation {
    const keys = [this.anchorKey, this.otherKey]
    const writes = keys.map((key) => ({ type: 'put', key, value: utf8(value) }) as const)
    return { kind: 'transact', checks, writes }
  }

  commit(value: string, times = 1): void {
    for (let i = 0; i < times; i++) {
      expect(this.call(this.write(value))).toMatchObject({ decision: { type: 'committed' } })
    }
  }

  /** Starts a transaction on slow disks, and runs until the participant has prepared it. */
  prepare(): void {
    for (const { disk } of this.cluster.nodes) disk.syncDelayMs = 50
    this.cluster.clients[0]?.call(this.write('new'), 10_000, () => {})
    this.msUntil(() => this.hasIntent)
  }

  read(): string | undefined {
    const outcome = this.call({ kind: 'get', key: this.otherKey, consistency: 'strong' })
    assert(outcome?.ok && outcome.kind === 'get' && outcome.record !== undefined)
    return utf8Text(outcome.record.value)
  }
}

test('busy partitions log little more than one entry each per transaction', () => {
  const pair = new Pair()
  pair.commit('busy', 20)
  const before = pair.entries
  pair.commit('counted', 50)
  expect((pair.entries - before) / 50).toBeLessThan(2.2)
  pair.commit('last')
  expect(pair.read()).toBe('last')
  expect(pair.msUntil(() => !pair.hasIntent)).toBeLessThan(130)
})

test('a read does not wait for a transaction that has no record yet', () => {
  const pair = new Pair()
  pair.prepare()
  expect([pair.read(), pair.hasIntent]).toEqual(['old', true])
  pair.msUntil(() => !pair.hasIntent)
  expect(pair.read()).toBe('new')
})

test('a new watch does not wait for an undecided transaction', () => {
  const pair = new Pair()
  pair.prepare()
  const outcome = pair.call({ kind: 'position', group: groupOf(pair.otherKey, PARTITIONS) })
  expect([outcome?.ok, pair.hasIntent]).toEqual([true, true])
})

test('a participant soon notices that client and coordinator died before DECIDE', () => {
  const pair = new Pair()
  pair.prepare()
  pair.leaderOf(pair.anchorKey).kill(false)
  pair.cluster.clients[0]?.restart()
  expect(pair.msUntil(() => !pair.hasIntent)).toBeLessThan(1_500)
  expect(pair.read()).toBe('old')
})

test('the anchor discards the acknowledged results of declined transactions', () => {
  const pair = new Pair()
  const failing = pair.write('new', [{ type: 'exists', key: pair.otherKey, exists: false }])
  const first = pair.call(failing)
  assert(first?.ok && first.kind === 'transact')
  expect(first.decision).toEqual({ type: 'aborted', why: 'moved' })
  pair.call(failing)
  const { transactions } = pair.replicaOf(pair.anchorKey).state
  expect(transactions.outcome(first.id)).toEqual({ type: 'gone' })
})

test('a busy follower applies in batches, but at once for a session read', () => {
  const pair = new Pair({ busyEntriesPerTick: 1 })
  const node = pair.leaderOf(pair.otherKey)
  const follower = pair.replicaOf(pair.anchorKey, node)
  const lag = (): number => follower.raft.commit - follower.state.applied.index
  for (let i = 0; i < 50 && lag() < 2; i++) pair.commit('busy')
  expect(lag()).toBeGreaterThanOrEqual(2)
  const outcomes: string[] = []
  node.server?.nodeReplicas.followerReads.readSession(
    follower,
    { key: pair.anchorKey, index: follower.raft.commit },
    { respond: ({ outcome }) => outcomes.push(outcome), isExpired: () => false }
  )
  pair.cluster.run(2)
  expect(outcomes).toEqual(['ok'])
})

test('a few entries make a follower busy if each concerns many partitions', () =>
  runProgram('shared', { partitions: 16, logs: 1 }, async ({ clients: [kv], cluster, runtime }) => {
    const lagOf = ({ server }: SimulatedNode): number => {
      const log = server?.nodeReplicas.logOf(1)
      return log === undefined ? 0 : log.raft.commit - log.states.applied.index
    }
    const puts = Array.from({ length: 64 }, (_, i) => ({ put: `${i}`, value: 'x'.repeat(64) }))
    let lagMax = 0
    for (let i = 0; i < 60; i++) {
      await kv.batch(puts)
      lagMax = Math.max(lagMax, ...cluster.nodes.map(lagOf))
    }
    expect(lagMax).toBeGreaterThanOrEqual(5)
    await runtime.sleep(300)
    expect(cluster.nodes.map(lagOf)).toEqual([0, 0, 0])
  }))
