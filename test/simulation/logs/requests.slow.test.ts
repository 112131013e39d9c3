import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { RESULT, type Result } from '../../../src/base/protocol/commands/result.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { openWatch } from '../../../src/client/operations/watches/open-watch.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { keyIn, LogsFixture, releasedOn, serverOf } from './fixture.ts'

// Goal: transactions, backups and strong reads keep their guarantees in a shared log.

const replicaOf = (fixture: LogsFixture, group: GroupId): Replica =>
  serverOf(fixture.leaderOf(group)).nodeReplicas.get(group) as Replica

/** A key with the tag of a key in `group`. */
const counterIn = (group: GroupId): Uint8Array => utf8(`{${utf8Text(keyIn(group))}}n`)
const workIn = (group: GroupId) => ({
  checks: [],
  writes: [{ type: 'increment', key: counterIn(group), by: 1 } as const]
})
const transact = (): Operation => ({
  type: 'transact',
  parts: [1, 2].map((group) => ({ group, knownApplied: 1, ...workIn(group) }))
})

/** Sends a command to the leader, and returns its result if it has one within 200 ms. */
function send(fixture: LogsFixture, group: GroupId, seq: number, operation: Operation) {
  const reply: { result?: Result } = {}
  const command = { session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 1, operation }
  replicaOf(fixture, group).mutate(encodeCommand(command), {
    respond: ({ body }) => {
      reply.result = RESULT.decode(body)
    },
    isExpired: () => false
  })
  fixture.cluster.run(200)
  return reply
}

const countersOf = (fixture: LogsFixture) =>
  [1, 2].map((group) => {
    const record = replicaOf(fixture, group).state.read(counterIn(group))
    return record && utf8Text(record.value)
  })

test('a transaction is one entry, and its retry applies nothing after a split', () => {
  const fixture = new LogsFixture('late prepare', 1)
  const { raft } = replicaOf(fixture, 1)
  const { lastIndex } = raft.status
  expect(send(fixture, 1, 1, transact()).result?.type).toBe('transacted')
  expect(raft.status.lastIndex).toBe(lastIndex + 1)
  const { counts } = serverOf(fixture.leaderOf(1)).transactions
  expect(counts).toMatchObject({ started: 1, committed: 1, oneEntry: 1 })
  fixture.setLogs(4)
  fixture.expectLogs(4)
  expect(send(fixture, 1, 1, transact()).result?.type).toBe('transacted')
  fixture.cluster.run(5_000)
  expect(countersOf(fixture)).toEqual(['1', '1'])
})

test('a transaction waits for the backup pause of a participant other than its anchor', () => {
  const fixture = new LogsFixture('backup pause', 1)
  const backup = { type: 'backup', id: 'b'.repeat(32), prefix: utf8(''), pauseMs: 2_000 } as const
  send(fixture, 2, 1, { ...backup, step: 'begin' })
  const transaction = send(fixture, 1, 2, transact())
  expect(countersOf(fixture)).toEqual([undefined, undefined])
  send(fixture, 2, 3, { ...backup, step: 'confirm' })
  expect(transaction.result?.type).toBe('transacted')
  expect(countersOf(fixture)).toEqual(['1', '1'])
})

test('a strong read that is confirmed by a log is not served after its release', () => {
  const fixture = new LogsFixture('read', 2)
  const source = fixture.logs[1]?.[0] as GroupId
  const leader = fixture.leaderOf(source)
  const replica = replicaOf(fixture, source)
  const { commit } = replica.raft
  // The followers commit the release, which follows the entry of the trial, before the leader has
  // synced and applied it.
  leader.disk.syncDelayMs = 100
  fixture.setLogs(1)
  fixture.stopWhen(() => replica.raft.commit > commit + 1)
  expect(replica.mayServe).toBe(true)
  const ends: string[] = []
  serverOf(leader).nodeReplicas.readIndex.request(replica, {
    run: () => ends.push('served'),
    fail: () => ends.push('redirected'),
    isExpired: () => false
  })
  fixture.stopWhen(() => ends.length > 0)
  expect(releasedOn(leader)?.group).toBe(source)
  expect(ends).toEqual(['redirected'])
  leader.disk.syncDelayMs = 0
  fixture.expectLogs(1)
})

/** Sends a put of each size at once. Returns the sizes and outcomes in the order of the replies. */
function sendPuts(fixture: LogsFixture, sizes: readonly number[]): string[] {
  const replies: string[] = []
  for (const [i, size] of sizes.entries()) {
    const operation = { type: 'put', key: keyIn(1), value: new Uint8Array(size) } as const
    const command = { session: 'a'.repeat(32), seq: i + 1, ackedUpTo: 0, knownApplied: 1 }
    replicaOf(fixture, 1).mutate(encodeCommand({ ...command, operation }), {
      respond: ({ outcome }) => replies.push(`${size} ${outcome}`),
      isExpired: () => false
    })
  }
  return replies
}

test('a small write overtakes large ones, which keep their order', () => {
  const fixture = new LogsFixture('large writes', 1)
  const replies = sendPuts(fixture, [600_001, 600_002, 600_003, 20_000, 1])
  fixture.cluster.run(1_000)
  expect(replies).toEqual(['600001 ok', '600002 ok', '1 ok', '600003 ok', '20000 ok'])
})

test('large writes that wait for their turn are rejected when the leader steps down', () => {
  const fixture = new LogsFixture('large writes', 1)
  const leader = fixture.leaderOf(1)
  const replies = sendPuts(fixture, [600_001, 600_002, 600_003])
  fixture.isolate(leader)
  fixture.cluster.run(5_000)
  expect(replies).toEqual(['600001 unknown', '600002 unknown', '600003 rejected'])
})

test('watches and eventual reads find the leader while a move waits for a dead node', () => {
  const fixture = new LogsFixture('stalled move', 4)
  const { cluster } = fixture
  const [client] = cluster.clients as [SimulatedClient]
  const dead = cluster.nodes.find((node) => node !== fixture.leaderOf(1)) as SimulatedNode
  dead.kill(false)
  cluster.run(3_000)
  fixture.decide({ type: 'place', targets: [{ group: 1, nodes: [dead.name] }] })
  const get = (consistency: 'strong' | 'eventual') =>
    awaitResult(cluster, (done) =>
      client.call({ kind: 'get', key: keyIn(1), consistency }, 2_000, done)
    )
  expect(get('strong')).toMatchObject({ ok: true })
  cluster.run(500)
  expect(get('eventual')).toMatchObject({ ok: true })
  const spec = { span: spanOfPrefix(utf8('')), groupsOf: () => [1], timeoutMs: 2_000 }
  const watcher = openWatch(client.router, spec, () => {})
  watcher.start()
  cluster.run(500)
  send(fixture, 1, 1, { type: 'put', key: keyIn(1), value: utf8('new') })
  cluster.run(2_000)
  expect([watcher.take()?.type, watcher.take()?.type]).toEqual(['progress', 'change'])
})
