import { expect, test } from 'vitest'
import { utf8 } from '../../../src/protocol/bytes.ts'
import { LatencyTracker } from '../../../src/routing/latency.ts'
import { ClientMachine } from '../../../src/routing/request-router.ts'
import { World } from '../../../src/simulation/world.ts'
import { type ModelCluster, NODES } from './model-cluster.ts'
import { groupOf, others, warmCluster } from './warm.ts'

const key = utf8('key')

/** Reads one after another, each answered before the next; where they were sent. */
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

test('goal: eventual reads have all members called and then stay with the nearest', () => {
  const cluster = warmCluster()
  const [near = '', ...extraDelayMs] = others(groupOf(cluster).leader)
  for (const node of [...extraDelayMs, groupOf(cluster).leader]) cluster.extraDelayMs.set(node, 30)
  reads(cluster, 'eventual', 5)
  expect(new Set(reads(cluster, 'eventual', 20))).toEqual(new Set([near]))
})

const IDLE = { randomOffset: 0, preferred: undefined, inFlightTo: () => 0 }

test('goal: where all are as near, clients begin anywhere, and reads go on where they went', () => {
  const began = new Set<string | undefined>()
  for (let randomOffset = 0; randomOffset < 30; randomOffset++) {
    const latencies = new LatencyTracker()
    for (const node of NODES) latencies.record(node, 1, 0)
    const first = latencies.pick(NODES, 1, { ...IDLE, randomOffset })
    began.add(first)
    for (let i = 0; i < 9; i++)
      expect(latencies.pick(NODES, 1, { ...IDLE, randomOffset: i })).toBe(first)
  }
  expect(began).toEqual(new Set(NODES))
})

test('goal: of nodes that are as near none owes much more than the others', () => {
  const random = new World('spread').random
  const latencies = new LatencyTracker()
  for (const node of NODES) latencies.record(node, 1, 0)
  const inFlight = new Map<string | undefined, number>()
  const inFlightTo = (node: string | undefined): number => inFlight.get(node) ?? 0
  for (let i = 0; i < 2_000; i++) {
    // Answers come, of any of them, as long as they are in debt.
    const answering = NODES[random.below(3)]
    if (i > 100 && inFlightTo(answering) > 0) inFlight.set(answering, inFlightTo(answering) - 1)
    const picked = latencies.pick(NODES, 1, {
      randomOffset: random.below(99),
      preferred: undefined,
      inFlightTo
    })
    const least = Math.min(...NODES.map(inFlightTo))
    inFlight.set(picked, inFlightTo(picked) + 1)
    expect(inFlightTo(picked) - least).toBeLessThanOrEqual(17)
  }
})

test('goal: a node that was measured when all were busy gets its share', () => {
  const latencies = new LatencyTracker()
  latencies.record('a', 1, 0)
  latencies.record('b', 7, 0)
  const inFlightTo = (node: string): number => (node === 'a' ? 60 : 0)
  expect(latencies.pick(['a', 'b'], 1, { ...IDLE, inFlightTo })).toBe('a')
  for (let i = 0; i < 6; i++) latencies.record('a', 7, 2)
  expect(latencies.pick(['a', 'b'], 3, { ...IDLE, inFlightTo })).toBe('b')
  // It is near: once nothing is in the way, its answers say so, and those of the other, too.
  latencies.record('b', 1, 4)
  for (let i = 0; i < 6; i++) latencies.record('a', 1, 5)
  expect(latencies.pick(['a', 'b'], 6, { ...IDLE, inFlightTo })).toBe('b')
  // One that stays slow is far in the end.
  for (let i = 0; i < 300; i++) latencies.record('b', 7, 7)
  expect(latencies.pick(['a', 'b'], 8, { ...IDLE, inFlightTo })).toBe('a')
})

test('goal: 64 reads in flight are shared by all members of the group', () => {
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

test('goal: one call finds out about a node that nobody knows, the others do not wait', () => {
  const latencies = new LatencyTracker()
  const pick = (now: number): string | undefined => latencies.pick(['a', 'b'], now, IDLE)
  latencies.record('a', 2, 0)
  expect([pick(1), pick(1), pick(1)]).toEqual(['b', 'a', 'a'])
  latencies.record('b', 1, 2)
  latencies.recordSilence('a', 500, 3)
  expect(pick(4)).toBe('b')
  // What was measured long ago is measured anew, one node at a time.
  expect([pick(10_500), pick(10_500), pick(10_500)]).toEqual(['a', 'b', 'b'])
})

test('goal: eventual reads go on while any one member answers, whoever it is', () => {
  for (const survivor of NODES) {
    const cluster = warmCluster()
    reads(cluster, 'eventual', 3)
    groupOf(cluster).leader = 'nobody'
    for (const node of others(survivor)) cluster.kill(node)
    expect(reads(cluster, 'eventual', 3)).toEqual([survivor, survivor, survivor])
  }
})

test('goal: a read at a silent node goes on elsewhere soon, the next ones do not go there', () => {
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

test('goal: a session read carries the highest index this client was answered with', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 3)
  cluster.put(2, 'key')
  cluster.run(50)
  cluster.get(3, 'key', 'session')
  cluster.run(50)
  expect(cluster.sent.at(-1)?.request.minApplied).toBe(groupOf(cluster).applied)
  // An older answer, of a replica that is behind, does not lower it.
  for (const node of NODES) cluster.lag.set(node, 1)
  cluster.get(4, 'key', 'eventual')
  cluster.run(50)
  for (const node of NODES) cluster.lag.set(node, 0)
  cluster.get(5, 'key', 'session')
  cluster.run(50)
  expect(cluster.sent.at(-1)?.request.minApplied).toBe(groupOf(cluster).applied)
})

test('goal: a replica that is behind sends the reader to the leader, in two steps at most', () => {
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

test('goal: a session that no replica has reached is unavailable in time, seldom asked', () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 6)
  const minApplied = new Map([1, 2].map((group) => [group, { applied: 1_000_000 }] as const))
  const operation = { kind: 'get', key, consistency: 'session', minApplied } as const
  const sent = cluster.sent.length
  cluster.step({ type: 'call', call: 2, operation, timeoutMs: 3_000 })
  cluster.run(3_100)
  expect(cluster.outcome(2)).toMatchObject({ ok: false, failure: { code: 'unavailable' } })
  expect(cluster.sent.length - sent).toBeLessThan(60)
})

test("goal: a floor of the caller's own takes the place of what the machine has seen", () => {
  const cluster = warmCluster()
  reads(cluster, 'eventual', 3)
  const minApplied = new Map()
  const operation = { kind: 'get', key, consistency: 'session', minApplied } as const
  cluster.step({ type: 'call', call: 2, operation, timeoutMs: 1_000 })
  expect(cluster.sent.at(-1)?.request.minApplied).toBe(0)
})

test('goal: a machine that lives in a node asks that node, and another once it refused', () => {
  const sim = new World('inside')
  const machine = new ClientMachine({ random: sim.random, seeds: [], self: 'nodeB' })
  const { view } = warmCluster().machine
  if (view === undefined) throw new Error('no map')
  machine.step({ type: 'view', view }, 0)
  for (const node of NODES) machine.step({ type: 'link-up', node }, 0)
  const operation = { kind: 'get', key, consistency: 'eventual' } as const
  const [first] = machine.step({ type: 'call', call: 1, operation, timeoutMs: 1_000 }, 1)
  if (first?.type !== 'send') throw new Error('nothing was sent')
  expect(first.node).toBe('nodeB')
  const { id } = first.request
  const rejection = {
    id,
    outcome: 'rejected',
    code: 'not_leader',
    message: '',
    leader: ''
  } as const
  const body = new Uint8Array(0)
  const reply = { ...rejection, applied: 0, epoch: 1, waitMs: 0, body }
  const effects = machine.step({ type: 'reply', node: 'nodeB', reply }, 2)
  const next = effects.find(({ type }) => type === 'send')
  expect(next).toMatchObject({ request: { kind: 'get', consistency: 'eventual' } })
  expect(next).not.toMatchObject({ node: 'nodeB' })
})
