import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { ModelCluster, NODES } from '../model-cluster.ts'
import { groupOf, warmCluster } from '../warm.ts'

const ADVISED = { failure: { code: 'overloaded', message: expect.stringContaining('kv.batch') } }

function setRoundTrip(cluster: ModelCluster, ms: number): void {
  for (const node of NODES) cluster.extraDelayMs.set(node, ms / 2)
}

function codesOf(cluster: ModelCluster, calls: readonly number[]): Set<string> {
  const outcomes = calls.map((call) => cluster.outcome(call))
  return new Set(outcomes.map((outcome) => (outcome.ok ? 'ok' : outcome.failure.code)))
}

test.each([290, 400, 20_000])('a write that was sent survives a stall of %i ms', (stallMs) => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 60)
  cluster.put(2, 'key', 300)
  cluster.stall(stallMs)
  cluster.run(stallMs + 300)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
})

test('a burst that outlasts its timeout writes the calls that have a slot', () => {
  const cluster = new ModelCluster('scenario', { concurrencyMax: 2, inFlightMax: 3 })
  cluster.start()
  for (const call of [1, 2, 3, 4]) cluster.put(call, `key${call}`)
  cluster.stall(10_000)
  cluster.run(11_000)
  expect(codesOf(cluster, [1, 2])).toEqual(new Set(['ok']))
  expect([cluster.outcome(3), cluster.outcome(4)]).toMatchObject([ADVISED, ADVISED])
})

test('a write asks again if the cluster is still slow after a long stall', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 2_000)
  cluster.put(2, 'key', 300)
  setRoundTrip(cluster, 0)
  cluster.stall(500)
  cluster.run(1_000)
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

test('a queued write is not sent if its reply would come too late', () => {
  const cluster = warmCluster({ concurrencyMax: 1 })
  setRoundTrip(cluster, 350)
  for (const call of [2, 3, 4]) cluster.put(call, 'key', 1_000)
  cluster.run(1_000)
  expect(codesOf(cluster, [2, 3])).toEqual(new Set(['ok']))
  expect(cluster.outcome(4)).toMatchObject(ADVISED)
  expect(cluster.applications(4)).toBe(0)
})

test('a write that finds its leader too late for a reply is not sent', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 200)
  cluster.put(2, 'key')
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

test.each([
  ['learns its outcome while slow writes succeed', 400, 20, 'ok'],
  ['times out after a single slow write', 400, 1, 'unknown_outcome'],
  ['times out while other writes are quick', 0, 20, 'unknown_outcome']
])('a write without a reply %s', (_, roundTripMs, writes, code) => {
  const cluster = warmCluster()
  setRoundTrip(cluster, roundTripMs)
  for (let i = 0; i < writes; i++) cluster.put(10 + i, 'key', 600)
  setRoundTrip(cluster, 2_000)
  cluster.put(3, 'key', 600)
  setRoundTrip(cluster, roundTripMs)
  cluster.run(3_000)
  expect(codesOf(cluster, [3])).toEqual(new Set([code]))
  expect(cluster.applications(3)).toBe(1)
})

test('few large batches are in flight at a time, and small calls overtake the others', () => {
  const cluster = warmCluster()
  setRoundTrip(cluster, 100)
  const [key, value] = [utf8('key'), utf8('value')]
  const writes = Array.from({ length: 1_024 }, () => ({ type: 'put', key, value }) as const)
  const batch = { kind: 'transact', checks: [], writes } as const
  for (let call = 10; call < 30; call++)
    cluster.call(call, batch, { timeoutMs: 3_000, queues: true, lane: 'transactions' })
  cluster.put(2, 'key')
  const sent = cluster.commands().map(({ operation }) => operation.type)
  expect(sent).toEqual(['put', ...Array(8).fill('transact'), 'put'])
})
