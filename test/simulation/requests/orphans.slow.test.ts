import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { ROUND_SEQS } from '../../../src/base/protocol/commit/round.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { prepareRound } from '../../support/state/rounds.ts'
import { keyIn, LogsFixture, serverOf } from '../logs/fixture.ts'

// Goal: a participant ends the transactions that have lost their coordinator, and only those.

const COUNT = 40
const putIn = (group: GroupId, i: number) =>
  ({ type: 'put', key: utf8(`{${utf8Text(keyIn(group))}}${i}`), value: utf8('v') }) as const

test.each([150, 300])('no transaction counts as abandoned if a sync takes %i ms', (ms) => {
  const { cluster } = new LogsFixture('slow', 4)
  for (const { disk } of cluster.nodes) disk.syncDelayMs = ms
  const decisions: unknown[] = []
  for (let i = 0; i < COUNT; i++) {
    const writes = [putIn(1, i), putIn(2 + (i % 3), i)]
    cluster.clients[0]?.call({ kind: 'transact', checks: [], writes }, 9_000, (end) =>
      decisions.push(end.ok && end.kind === 'transact' ? end.decision.type : end)
    )
    cluster.run(20)
  }
  cluster.run(4_000)
  expect(decisions).toEqual(Array.from({ length: COUNT }, () => 'committed'))
  expect(cluster.nodes.map((node) => serverOf(node).transactions.resolver.pushed)).toEqual([
    0, 0, 0
  ])
})

test('parts without a coordinator are aborted early, also behind a slow transaction', () => {
  const fixture = new LogsFixture('orphans', 4)
  const leaderOf = (group: GroupId) =>
    serverOf(fixture.leaderOf(group)).nodeReplicas.get(group) as Replica
  const workIn = (group: GroupId, i: number) => ({ checks: [], writes: [putIn(group, i)] })
  let seq = 0
  const send = (group: GroupId, operation: Operation): void => {
    const command = {
      session: 'a'.repeat(32),
      seq: ++seq,
      ackedUpTo: 0,
      knownApplied: 1,
      operation
    }
    leaderOf(group).mutate(encodeCommand(command), { respond: () => {}, isExpired: () => false })
  }
  // The pause keeps group 4 from voting.
  send(4, { type: 'backup', step: 'begin', id: 'b'.repeat(32), prefix: utf8(''), pauseMs: 3_000 })
  const parts = [1, 2, 4].map((group) => ({ group, knownApplied: 1, ...workIn(group, 0) }))
  send(1, { type: 'transact', parts })
  fixture.cluster.run(50)
  const chainOf = (i: number) => {
    const parts = [{ group: 2, knownApplied: 1, ...workIn(2, i) }]
    const member = { session: 'c'.repeat(32), seq: i, parts, predecessors: [], refusal: undefined }
    return { seq: i * ROUND_SEQS + 1, members: [member] }
  }
  for (let i = 1; i <= COUNT; i++)
    send(2, { type: 'prepare-round', anchor: 3, anchorKnownApplied: 1, chains: [chainOf(i)] })
  const { transactions } = leaderOf(2).state
  fixture.cluster.run(100)
  expect(transactions.counts.parts).toBe(1 + COUNT)
  fixture.cluster.run(700)
  expect(transactions.counts.parts).toBe(1)
})

test('one check aborts all parts of a transaction, however many partitions it has', () => {
  const partitions = 128
  const cluster = startCluster('wide orphan', 1, 0, { partitions, replicas: 1 })
  const { nodeReplicas, transactions } = serverOf(cluster.nodes[0] as SimulatedNode)
  const keys = Array.from({ length: 20 * partitions }, (_, i) => utf8(`${i}`))
  const keyByGroup = new Map(keys.map((key) => [partitionOf(key, partitions) + 1, key]))
  keyByGroup.delete(1)
  for (const [group, key] of keyByGroup) {
    const work = { checks: [], writes: [{ type: 'put', key, value: key }] } as const
    const operation = prepareRound(group, work, 1)
    const command = { session: 'a'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 1, operation }
    nodeReplicas
      .get(group)
      ?.mutate(encodeCommand(command), { respond: () => {}, isExpired: () => false })
  }
  while (transactions.resolver.pushed === 0 && cluster.sim.now < 20_000) cluster.run(10)
  cluster.run(100)
  expect(transactions.resolver.pushed).toBe(partitions - 1)
})
