import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/command.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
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
    cluster.clients[0]?.call(
      { kind: 'transact', checks: [], writes, inOrder: false },
      9_000,
      (end) => decisions.push(end.ok && end.kind === 'transact' ? end.decision.type : end)
    )
    cluster.run(20)
  }
  cluster.run(4_000)
  expect(decisions).toEqual(Array.from({ length: COUNT }, () => 'committed'))
  expect(cluster.nodes.map((node) => serverOf(node).transactions.resolver.pushed)).toEqual([
    0, 0, 0
  ])
})

test('many parts without a coordinator are aborted well before their time limit', () => {
  const fixture = new LogsFixture('orphans', 4)
  const replica = serverOf(fixture.leaderOf(2)).host.get(2) as Replica
  for (let seq = 1; seq <= COUNT; seq++) {
    const work = { checks: [], writes: [putIn(2, seq)] }
    const operation = { type: 'prepare', anchor: 1, anchorKnownApplied: 1, work } as const
    const command = { session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 1, operation }
    replica.mutate(encodeCommand(command), { respond: () => {}, isExpired: () => false })
  }
  fixture.cluster.run(100)
  expect(replica.state.transactions.counts.parts).toBe(COUNT)
  fixture.cluster.run(1_300)
  expect(replica.state.transactions.counts.parts).toBe(0)
})
