import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { decodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import { hex } from '../../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../../src/base/protocol/keys/partitioning.ts'
import type { Request } from '../../../../src/base/protocol/links/request.ts'
import { ModelCluster, NO_FAULTS, NODES } from './model-cluster.ts'

// A transaction is one command with one sequence number, like any other mutation.

/** Keys in group 1 and in group 2 of the model. */
const inGroup = (group: number): string[] =>
  Array.from({ length: 40 }, (_, i) => `k${i}`).filter(
    (key) => partitionOf(utf8(key), 2) === group - 1
  )
const [A = '', A2 = ''] = inGroup(1)
const [B = ''] = inGroup(2)

function startCluster(): ModelCluster {
  const cluster = new ModelCluster('transact')
  cluster.start()
  cluster.run(50)
  return cluster
}

const transactions = (cluster: ModelCluster): Request[] =>
  cluster.sent
    .map(({ request }) => request)
    .filter(
      ({ kind, body }) => kind === 'mutate' && decodeCommand(body).operation.type === 'transact'
    )

test('a transaction fetches each applied index once and goes to its anchor', () => {
  const cluster = startCluster()
  cluster.putAll(1, [B, A, A2])
  cluster.run(50)
  const fetches = cluster.sent.filter(({ request }) => request.kind === 'basis')
  expect(fetches.map(({ request }) => request.group).sort()).toEqual([1, 2])
  const [request, ...more] = transactions(cluster)
  expect(more).toEqual([])
  expect(request).toMatchObject({ group: 1, consistency: 'strong' })
  const { operation, knownApplied } = decodeCommand(request?.body ?? new Uint8Array(0))
  expect(operation).toMatchObject({ parts: [{ group: 1 }, { group: 2 }] })
  expect(knownApplied).toBe(
    operation.type === 'transact' ? operation.parts[0]?.knownApplied : undefined
  )
})

test('results are in write order, with the applied index of every group', () => {
  const cluster = startCluster()
  cluster.put(1, B)
  cluster.run(50)
  cluster.putAll(2, [B, A, A2])
  cluster.run(50)
  const outcome = cluster.outcome(2)
  const [one, two] = [cluster.groups[1], cluster.groups[2]]
  expect(outcome).toEqual({
    ok: true,
    kind: 'transact',
    id: { session: cluster.router.session, seq: 2, anchor: 1 },
    decision: {
      type: 'committed',
      results: [2, 1, 2].map((revision) => ({ type: 'written', revision }))
    },
    groups: [
      { group: 1, applied: one?.applied },
      { group: 2, applied: two?.applied }
    ]
  })
})

test('a commit advances the session in all its groups', () => {
  const cluster = startCluster()
  cluster.putAll(1, [A, B])
  cluster.run(50)
  const applied = cluster.groups[2]?.applied
  cluster.get(2, B, 'session')
  cluster.run(50)
  cluster.put(3, B)
  cluster.run(50)
  const read = cluster.sent.find(({ request }) => request.kind === 'get')
  expect(read?.request.minApplied).toBe(applied)
  expect(cluster.commands().at(-1)).toMatchObject({ seq: 2, ackedUpTo: 1, knownApplied: applied })
  expect(cluster.outcome(2)).toMatchObject({ ok: true, record: { revision: 1 } })
})

test('a transaction is retried with the same bytes after a lost reply', () => {
  const cluster = startCluster()
  for (const [call, key] of [A, B].entries()) cluster.put(8 + call, key)
  cluster.run(50)
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.putAll(1, [A, B], 6_000)
  cluster.run(100)
  cluster.dropLink(cluster.groups[1]?.leader ?? '')
  cluster.faults = NO_FAULTS
  cluster.run(4_000)
  expect(cluster.outcome(1)).toMatchObject({ decision: { type: 'committed' } })
  const bodies = transactions(cluster).map(({ body }) => hex(body))
  expect(bodies.length).toBeGreaterThan(1)
  expect(new Set(bodies).size).toBe(1)
  expect(cluster.applications(1)).toBe(2)
})

test('only a failure with an unknown outcome has a transaction id', () => {
  const cluster = startCluster()
  cluster.put(2, A)
  cluster.put(3, B)
  cluster.run(50)
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.putAll(4, [A, B], 200)
  cluster.run(250)

  const last = decodeCommand(transactions(cluster).at(-1)?.body ?? new Uint8Array(0))
  expect(cluster.outcome(4)).toMatchObject({
    failure: { code: 'unknown_outcome', outcome: 'unknown' },
    id: { session: last.session, seq: last.seq, anchor: 1 }
  })
  cluster.faults = NO_FAULTS
  for (const node of NODES) cluster.kill(node)
  cluster.putAll(5, [A, B], 200)
  cluster.run(250)
  expect(cluster.outcome(5)).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(cluster.outcome(5)).not.toHaveProperty('id')
})

test('a transaction is retried in a new session after its session expires', () => {
  const cluster = startCluster()
  cluster.putAll(1, [A, B])
  cluster.run(50)
  const before = cluster.router.session
  for (const group of cluster.groups) group.age()
  cluster.putAll(2, [A, B])
  cluster.run(300)
  expect(cluster.outcome(2)).toMatchObject({ decision: { type: 'committed' } })
  expect(cluster.router.session).not.toBe(before)
  expect(cluster.applications(2)).toBe(2)
})

test('an applied index that is too old for a participant is fetched again', () => {
  const cluster = startCluster()
  cluster.putAll(1, [A, B])
  cluster.run(50)
  cluster.groups[2]?.age()
  cluster.putAll(2, [A, B])
  cluster.run(100)
  expect(cluster.outcome(2)).toMatchObject({ decision: { type: 'aborted', why: 'ended' } })
  cluster.putAll(3, [A, B])
  cluster.run(100)
  expect(cluster.outcome(3)).toMatchObject({ decision: { type: 'committed' } })
})

test('a failed check in one group aborts the writes in all groups', () => {
  const cluster = startCluster()
  const operation = {
    kind: 'transact',
    checks: [{ type: 'revision', key: utf8(B), revision: 7 }],
    writes: [{ type: 'put', key: utf8(A), value: utf8('value 1') }]
  } as const
  cluster.call(1, operation, { timeoutMs: 500 })
  cluster.run(100)
  expect(cluster.outcome(1)).toMatchObject({
    ok: true,
    id: { anchor: 1 },
    decision: { type: 'aborted', why: 'moved' },
    groups: [{ group: 1 }]
  })
  expect(cluster.applications(1)).toBe(0)
})

test('a transaction cancelled while fetching an applied index is never sent', () => {
  const cluster = startCluster()
  for (const node of NODES) cluster.frozen.add(node)
  cluster.putAll(1, [A, B], 200)
  cluster.run(100)
  cluster.cancel(1)
  for (const node of NODES) cluster.frozen.delete(node)
  cluster.run(5_000)
  expect(cluster.outcome(1)).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(transactions(cluster)).toEqual([])
})

test('a forwarded command is never renumbered', () => {
  const cluster = startCluster()
  cluster.put(1, A)
  cluster.run(50)
  const { session } = cluster.router
  const command = cluster.sent.find(({ request }) => request.kind === 'mutate')?.request.body
  const forward = { kind: 'forward', group: 1, command: command ?? new Uint8Array(0) } as const
  cluster.call(2, forward, { timeoutMs: 500 })
  cluster.run(50)
  expect(cluster.outcome(2)).toMatchObject({ ok: true, kind: 'forward', group: 1 })
  expect(cluster.applications(1)).toBe(1)

  cluster.groups[1]?.age()
  cluster.call(3, forward, { timeoutMs: 500 })
  cluster.run(50)
  const refused = {
    outcome: 'not_applied',
    message: 'the node rejected the request: session_expired'
  }
  expect(cluster.outcome(3)).toMatchObject({ ok: false, failure: refused })
  expect(cluster.router.session).toBe(session)
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.call(4, forward, { timeoutMs: 100 })
  cluster.run(150)
  expect(cluster.outcome(4)).toMatchObject({ failure: { outcome: 'unknown' } })
})

test('an outcome query is a read at the leader of the anchor', () => {
  const cluster = startCluster()
  const of = { session: 'a'.repeat(32), seq: 3, anchor: 2 }
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.call(1, { kind: 'outcome', of }, { timeoutMs: 100 })
  cluster.run(150)
  expect(cluster.outcome(1)).toMatchObject({ failure: { outcome: 'not_applied', code: 'timeout' } })
  const sent = cluster.sent.find(({ request }) => request.kind === 'outcome')
  expect(sent).toMatchObject({
    node: cluster.groups[2]?.leader,
    request: { group: 2, consistency: 'strong' }
  })
  expect(hex(sent?.request.body ?? new Uint8Array(0))).toBe(`${of.session}03`)
})
