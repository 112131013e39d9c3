import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { ModelCluster, NODES } from './model-cluster.ts'
import { groupOf, warmCluster } from './warm.ts'

function setRoundTrip(cluster: ModelCluster, ms: number): void {
  for (const node of NODES) cluster.extraDelayMs.set(node, ms / 2)
}

function codesOf(cluster: ModelCluster, calls: readonly number[]): Set<string> {
  const outcomes = calls.map((call) => cluster.outcome(call))
  return new Set(outcomes.map((outcome) => (outcome.ok ? 'ok' : outcome.failure.code)))
}

test.each([400, 20_000])('a blocked process reads its replies before a timeout: %i ms', (ms) => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 60)
  cluster.put(2, 'key', 300)
  cluster.stall(ms)
  cluster.run(ms + 300)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
})

test('a write is not sent long after its timeout', () => {
  const cluster = new ModelCluster('scenario')
  cluster.start()
  cluster.put(1, 'key')
  cluster.stall(3_600_000)
  cluster.run(3_610_000)
  expect(cluster.outcome(1)).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(cluster.commands()).toEqual([])
})

test('a call times out in a process that always stalls', () => {
  const cluster = warmCluster()
  for (const node of NODES) cluster.frozen.add(node)
  cluster.put(2, 'key', 300)
  for (let i = 0; i < 40; i++) {
    cluster.stall(200)
    cluster.run(201)
  }
  expect(cluster.outcome(2)).toMatchObject({ failure: { code: 'unknown_outcome' } })
})

test('a held write is not sent if its reply would come too late', () => {
  const cluster = warmCluster({ nodeWeightMax: 1 })
  setRoundTrip(cluster, 350)
  for (const call of [2, 3, 4]) cluster.put(call, 'key', 1_000)
  cluster.run(1_000)
  expect(codesOf(cluster, [2, 3])).toEqual(new Set(['ok']))
  expect(cluster.outcome(4)).toMatchObject({ failure: { code: 'overloaded' } })
  expect(cluster.applications(4)).toBe(0)
})

function putPatiently(cluster: ModelCluster, calls: readonly number[]): void {
  const options = { timeoutMs: 1_000, queues: true, isPatient: true }
  for (const call of calls) {
    const operation = { type: 'put', key: utf8('key'), value: utf8(`value ${call}`) } as const
    cluster.call(call, { kind: 'mutate', operation }, options)
  }
}

test('a default timeout does not run while a write is held behind answered ones', () => {
  const cluster = warmCluster({ nodeWeightMax: 1 })
  const calls = [2, 3, 4, 5, 6, 7, 8, 9]
  setRoundTrip(cluster, 350)
  putPatiently(cluster, calls)
  cluster.run(4_000)
  expect(codesOf(cluster, calls)).toEqual(new Set(['ok']))
})

test('a default timeout runs while a write is held behind unanswered ones', () => {
  const cluster = warmCluster({ nodeWeightMax: 1 })
  for (const node of NODES) cluster.frozen.add(node)
  putPatiently(cluster, [2, 3, 4])
  cluster.run(cluster.now + 1_100)
  expect(cluster.outcome(4)).toMatchObject({ failure: { outcome: 'not_applied' } })
})

test('a write that finds its leader too late for a reply is not sent', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 200)
  for (const call of [10, 11]) cluster.put(call, 'key')
  cluster.run(300)
  const { leader } = groupOf(cluster)
  for (const node of NODES) cluster.kill(node)
  cluster.put(3, 'key', 1_000)
  cluster.run(900)
  for (const node of NODES) cluster.alive.add(node)
  cluster.link(leader)
  cluster.run(1_000)
  expect(cluster.outcome(3)).toMatchObject({ failure: { outcome: 'not_applied' } })
})

test('a timeout is not moved while other writes succeed slowly', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 400)
  for (let i = 0; i < 20; i++) cluster.put(10 + i, 'key', 600)
  setRoundTrip(cluster, 2_000)
  const deadline = cluster.now + 600
  cluster.put(3, 'key', 600)
  cluster.run(3_000)
  expect([codesOf(cluster, [3]), cluster.endedAt.get(3)]).toEqual([
    new Set(['unknown_outcome']),
    deadline
  ])
})

test('the last write of an operation is not sent if its reply would come too late', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 200)
  for (const call of [10, 11]) cluster.put(call, 'key')
  cluster.run(300)
  const operation = { type: 'put', key: utf8('key'), value: utf8('value 3') } as const
  const options = { timeoutMs: 150, wholeTimeoutMs: 2_000, queues: true }
  cluster.call(3, { kind: 'mutate', operation }, options)
  expect(cluster.outcome(3)).toMatchObject({ failure: { code: 'timeout', outcome: 'not_applied' } })
})

test('few large batches are in flight at a time, and small calls overtake the others', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 100)
  const [key, value] = [utf8('key'), utf8('value')]
  const writes = Array.from({ length: 1_024 }, () => ({ type: 'put', key, value }) as const)
  const batch = { kind: 'transact', checks: [], writes } as const
  for (let call = 10; call < 30; call++)
    cluster.call(call, batch, { timeoutMs: 3_000, queues: true })
  cluster.put(2, 'key')
  const sent = cluster.commands().map(({ operation }) => operation.type)
  expect(sent).toEqual(['put', ...Array(8).fill('transact'), 'put'])
})
