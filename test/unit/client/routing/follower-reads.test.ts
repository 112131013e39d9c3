import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { localRejection } from '../../../../src/client/routing/calls/call.ts'
import type { LocalNode } from '../../../../src/client/routing/calls/types.ts'
import { LatencyTracker } from '../../../../src/client/routing/links/latency.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { ModelCluster, NODES } from './model-cluster.ts'
import { groupOf, others, warmCluster } from './warm.ts'

const key = utf8('key')

/** Reads sequentially and returns the nodes that received the requests. */
function reads(cluster: ModelCluster, kind: 'session' | 'eventual', count: number): string[] {
  const before = cluster.sent.length
  for (let i = 0; i < count; i++) {
    const call = cluster.sent.length + 1_000
    cluster.get(call, 'key', kind)
    cluster.run(150)
    expect(cluster.outcome(call)).toMatchObject({ ok: true, record: { value: utf8('value 1') } })
  }
  const gets = cluster.sent.slice(before).filter(({ request }) => request.kind === 'get')
  return gets.map(({ node }) => node)
}

test('eventual reads probe all members, then stay with the nearest', () => {
  const cluster = warmCluster()
  const [fastest = '', ...slower] = others(groupOf(cluster).leader)
  for (const node of [...slower, groupOf(cluster).leader]) cluster.extraDelayMs.set(node, 30)
  reads(cluster, 'eventual', 5)
  expect(new Set(reads(cluster, 'eventual', 20))).toEqual(new Set([fastest]))
})

const IDLE = { countFor: () => 0 }

test('with equal latencies, a client picks a random node and stays there', () => {
  const began = new Set<string | undefined>()
  for (let seed = 0; seed < 30; seed++) {
    const latencies = new LatencyTracker(seededRandom(`client ${seed}`))
    for (const node of NODES) latencies.record(node, 1, 0)
    const first = latencies.pick(NODES, 1, IDLE)
    began.add(first)
    for (let i = 0; i < 9; i++) expect(latencies.pick(NODES, 1, IDLE)).toBe(first)
  }
  expect(began).toEqual(new Set(NODES))
})

test('requests in flight are balanced over nodes with equal latency', () => {
  const random = new Simulator('spread').random
  const latencies = new LatencyTracker(seededRandom('latencies'))
  for (const node of NODES) latencies.record(node, 1, 0)
  const inFlight = new Map<string | undefined, number>()
  const inFlightTo = (node: string | undefined): number => inFlight.get(node) ?? 0
  for (let i = 0; i < 2_000; i++) {
    // A random node completes one request.
    const answering = NODES[random.below(3)]
    if (i > 100 && inFlightTo(answering) > 0) inFlight.set(answering, inFlightTo(answering) - 1)
    const picked = latencies.pick(NODES, 1, { countFor: inFlightTo })
    const least = Math.min(...NODES.map(inFlightTo))
    inFlight.set(picked, inFlightTo(picked) + 1)
    expect(inFlightTo(picked) - least).toBeLessThanOrEqual(17)
  }
})

test('a node that was measured under load still gets its share', () => {
  const latencies = new LatencyTracker(seededRandom('latencies'))
  latencies.record('a', 1, 0)
  latencies.record('b', 7, 0)
  const inFlightTo = (node: string): number => (node === 'a' ? 60 : 0)
  expect(latencies.pick(['a', 'b'], 1, { countFor: inFlightTo })).toBe('a')
  for (let i = 0; i < 6; i++) latencies.record('a', 7, 2)
  expect(latencies.pick(['a', 'b'], 3, { countFor: inFlightTo })).toBe('b')
  // Without load, both nodes reply equally fast.
  latencies.record('b', 1, 4)
  for (let i = 0; i < 6; i++) latencies.record('a', 1, 5)
  expect(latencies.pick(['a', 'b'], 6, { countFor: inFlightTo })).toBe('b')
  // A node that stays slow eventually counts as distant.
  for (let i = 0; i < 300; i++) latencies.record('b', 7, 7)
  expect(latencies.pick(['a', 'b'], 8, { countFor: inFlightTo })).toBe('a')
})

test('64 concurrent reads are spread over all members of the group', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 10)
  const before = cluster.sent.length
  for (let call = 5_000; call < 5_064; call++) cluster.get(call, 'key', 'eventual')
  const to = cluster.sent.slice(before).map(({ node }) => node)
  for (const node of NODES) expect(to.filter((one) => one === node).length).toBeGreaterThan(10)
  cluster.run(150)
  for (let call = 5_000; call < 5_064; call++) {
    expect(cluster.outcome(call)).toMatchObject({ ok: true })
  }
})

test('only one read probes an unmeasured node', () => {
  const latencies = new LatencyTracker(seededRandom('latencies'))
  const pick = (now: number): string | undefined => latencies.pick(['a', 'b'], now, IDLE)
  latencies.record('a', 2, 0)
  expect([pick(1), pick(1), pick(1)]).toEqual(['b', 'a', 'a'])
  latencies.record('b', 1, 2)
  latencies.recordSilence('a', 500, 3)
  expect(pick(4)).toBe('b')
  // Stale measurements are refreshed with one read per node.
  expect([pick(10_500), pick(10_500), pick(10_500)]).toEqual(['a', 'b', 'b'])
})

test('eventual reads succeed while any member is alive', () => {
  for (const survivor of NODES) {
    const cluster = warmCluster()
    reads(cluster, 'eventual', 3)
    groupOf(cluster).leader = 'nobody'
    for (const node of others(survivor)) cluster.kill(node)
    expect(reads(cluster, 'eventual', 3)).toEqual([survivor, survivor, survivor])
  }
})

test('reads fail over from an unresponsive node and then avoid it', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 6)
  const silent = reads(cluster, 'eventual', 1)[0] ?? ''
  cluster.frozen.add(silent)
  for (const node of others(silent)) cluster.extraDelayMs.set(node, 5)
  const began = cluster.now
  cluster.get(2, 'key', 'eventual')
  for (let call = 3; call < 20; call++) cluster.get(call, 'key', 'session')
  cluster.run(300)
  for (let call = 2; call < 20; call++) {
    expect(cluster.outcome(call)).toMatchObject({ ok: true })
    expect((cluster.endedAt.get(call) ?? Infinity) - began).toBeLessThan(300)
  }
  expect(reads(cluster, 'eventual', 5)).not.toContain(silent)
})

test('an eventual read that waits for every replica does not delay a strong one', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 6)
  for (const node of NODES) cluster.extraDelayMs.set(node, 1_900)
  cluster.get(2, 'key', 'eventual')
  for (let call = 3; call < 90; call++) {
    cluster.run(20)
    const sent = cluster.sent.length
    cluster.get(call, 'key')
    expect(cluster.sent, `call ${call}`).toHaveLength(sent + 1)
  }
})

test('a session read carries the highest applied index seen', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 3)
  cluster.put(2, 'key')
  cluster.run(50)
  cluster.get(3, 'key', 'session')
  cluster.run(50)
  expect(cluster.sent.at(-1)?.request.minApplied).toBe(groupOf(cluster).applied)
  // A reply from a lagging replica does not lower the index.
  for (const node of NODES) cluster.lag.set(node, 1)
  cluster.get(4, 'key', 'eventual')
  cluster.run(50)
  for (const node of NODES) cluster.lag.set(node, 0)
  cluster.get(5, 'key', 'session')
  cluster.run(50)
  expect(cluster.sent.at(-1)?.request.minApplied).toBe(groupOf(cluster).applied)
})

test('a session read rejected by a lagging replica goes to the leader', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 6)
  const { leader } = groupOf(cluster)
  for (const node of others(leader)) cluster.lag.set(node, 5)
  cluster.extraDelayMs.set(leader, 20)
  reads(cluster, 'eventual', 20)
  const steps = reads(cluster, 'session', 1)
  expect(steps.at(-1)).toBe(leader)
  expect(steps.length).toBeLessThanOrEqual(2)
})

test('a session read ahead of all replicas backs off and fails as unavailable', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 6)
  const minApplied = new Map([1, 2].map((group) => [group, { applied: 1_000_000 }] as const))
  const operation = { kind: 'get', key, consistency: 'session', minApplied } as const
  const sent = cluster.sent.length
  cluster.call(2, operation, { timeoutMs: 3_000 })
  cluster.run(3_100)
  expect(cluster.outcome(2)).toMatchObject({ ok: false, failure: { code: 'unavailable' } })
  expect(cluster.sent.length - sent).toBeLessThan(60)
})

test("the caller's minApplied replaces the session of the router", () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 3)
  const minApplied = new Map()
  const operation = { kind: 'get', key, consistency: 'session', minApplied } as const
  cluster.call(2, operation, { timeoutMs: 1_000 })
  expect(cluster.sent.at(-1)?.request.minApplied).toBe(0)
})

test('a router inside a node reads locally first, then from another node', () => {
  const received: Parameters<LocalNode['request']>[] = []
  const request: LocalNode['request'] = (...args) => received.push(args)
  const local = {
    self: 'nodeB',
    request,
    cancel: () => {},
    relayFor: () => undefined,
    stamps: { outgoing: 0, observe: () => {} },
    roundTripMs: () => 0
  }
  const cluster = new ModelCluster('local', { seeds: [], local })
  cluster.start()
  cluster.updateView(cluster.view())
  for (const node of NODES) cluster.link(node)
  cluster.get(1, 'key', 'eventual')
  expect(cluster.sent).toEqual([])
  expect(received).toMatchObject([[{ kind: 'get', body: key }, expect.any(Function)]])
  for (const [{ id }, onReply] of received) {
    onReply({ ...localRejection('not_leader', '', 0), id, epoch: 1 })
  }
  const [next] = cluster.sent
  expect(next).toMatchObject({ request: { kind: 'get', consistency: 'eventual' } })
  expect(next).not.toMatchObject({ node: 'nodeB' })
})
