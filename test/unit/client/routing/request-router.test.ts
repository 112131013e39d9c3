import { expect, test } from 'vitest'
import type { Reply } from '../../../../src/base/protocol/links/request.ts'
import { ModelCluster, NO_FAULTS, NODES } from './model-cluster.ts'
import { groupOf, others, warmCluster } from './warm.ts'

test('a new client fetches the map and the applied index only once', () => {
  const cluster = warmCluster()
  for (let call = 2; call < 10; call++) cluster.put(call, 'key')
  cluster.run(100)
  const kinds = cluster.sent.map(({ request }) => request.kind)
  expect(kinds.filter((kind) => kind === 'map')).toHaveLength(1)
  expect(kinds.filter((kind) => kind === 'basis')).toHaveLength(1)
  expect(kinds.filter((kind) => kind === 'mutate')).toHaveLength(9)
  expect(cluster.commands().map(({ seq }) => seq)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9])
})

test('a command acknowledges earlier replies and uses their applied index', () => {
  const cluster = warmCluster()
  cluster.put(2, 'key')
  cluster.run(50)
  const [first, second] = cluster.commands()
  expect(second?.knownApplied).toBeGreaterThan(first?.knownApplied ?? 0)
  expect(second?.ackedUpTo).toBe(1)
})

test('a leader hint is followed immediately', () => {
  const cluster = warmCluster()
  groupOf(cluster).leader = others(groupOf(cluster).leader)[0] as string
  cluster.put(2, 'key')
  cluster.run(30)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
})

test('circular leader hints cause back-off', () => {
  const cluster = warmCluster()
  const group = groupOf(cluster)
  const sent = cluster.sent.length
  Object.defineProperty(group, 'leader', {
    get: () => NODES[cluster.sent.length % 3],
    configurable: true
  })
  cluster.faults = { ...NO_FAULTS, reject: 100 }
  cluster.put(2, 'key', 3_000)
  cluster.run(3_100)
  expect(cluster.outcome(2)).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(cluster.sent.length - sent).toBeLessThan(60)
})

test('a group without a leader gets one probe at a time', () => {
  const cluster = warmCluster()
  const sent = cluster.sent.length
  groupOf(cluster).leader = 'nobody'
  for (let call = 2; call < 202; call++) cluster.put(call, 'key', 2_000)
  cluster.run(1_000)
  // All 200 calls go to the old leader first; only probes follow.
  expect(cluster.sent.length - sent).toBeLessThan(200 + 40)
  groupOf(cluster).leader = NODES[0] as string
  cluster.run(900)
  for (let call = 2; call < 202; call++) expect(cluster.outcome(call)).toMatchObject({ ok: true })
})

test('a call fails over from an unresponsive leader whose link stays up', () => {
  const cluster = warmCluster()
  const group = groupOf(cluster)
  const old = group.leader
  cluster.frozen.add(old)
  cluster.put(2, 'key', 5_000)
  cluster.run(500)
  group.leader = others(old)[0] as string
  cluster.run(3_000)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  const copies = cluster.sent.filter(({ request }) => request.kind === 'mutate').slice(1)
  expect(new Set(copies.map(({ request }) => `${request.body}`)).size).toBe(1)
  expect(copies.filter(({ node }) => node === old)).toHaveLength(1)
})

test('an unanswered probe does not block the other calls of its group', () => {
  const cluster = warmCluster()
  const group = groupOf(cluster)
  const [frozen, next] = [group.leader, others(group.leader)[0] as string]
  cluster.dropLink(frozen)
  cluster.link(frozen)
  group.leader = next
  for (const node of NODES) if (node !== next) cluster.frozen.add(node)
  for (let call = 2; call < 20; call++) cluster.put(call, 'key', 5_000)
  cluster.run(4_000)
  for (let call = 2; call < 20; call++) expect(cluster.outcome(call)).toMatchObject({ ok: true })
})

test('a write retried after a lost link returns its original result', () => {
  const cluster = warmCluster()
  const group = groupOf(cluster)
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.put(2, 'key')
  cluster.run(20)
  cluster.faults = NO_FAULTS
  cluster.dropLink(group.leader)
  cluster.run(200)
  expect(cluster.outcome(2)).toMatchObject({ ok: true, result: { revision: 2 } })
  expect(cluster.applications(2)).toBe(1)
})

test('without any node, calls fail as unavailable and not applied', () => {
  const cluster = new ModelCluster('nobody')
  for (const node of NODES) cluster.alive.delete(node)
  cluster.start()
  cluster.put(1, 'key', 500)
  cluster.get(2, 'key')
  cluster.run(3_000)
  for (const call of [1, 2]) {
    const expected = { code: 'unavailable', outcome: 'not_applied' }
    expect(cluster.outcome(call)).toMatchObject({ ok: false, failure: expected })
  }
  expect(cluster.endedAt.get(1)).toBe(500)
})

test('without a reply, a write has an unknown outcome and a read times out', () => {
  const cluster = warmCluster()
  for (const node of NODES) cluster.frozen.add(node)
  cluster.put(2, 'key', 800)
  cluster.get(3, 'key')
  cluster.run(3_000)
  const unknown = { code: 'unknown_outcome', outcome: 'unknown' }
  expect(cluster.outcome(2)).toMatchObject({ ok: false, failure: unknown })
  expect(cluster.outcome(3)).toMatchObject({ ok: false, failure: { code: 'timeout' } })
  expect(cluster.endedAt.get(2)).toBe(900)
})

test('calls beyond the limit of 100,000 fail immediately', () => {
  const cluster = new ModelCluster('limit')
  const operation = { kind: 'await-map' } as const
  for (let i = 1; i < 100_000; i++) cluster.router.call(operation, { timeoutMs: 5_000 }, () => {})
  for (const call of [1, 2]) cluster.put(call, 'key')
  const failure = { code: 'overloaded', outcome: 'not_applied' }
  expect(cluster.outcome(2)).toMatchObject({ failure })
  cluster.router.startOnDemand()
  cluster.run(1_000)
  expect(cluster.outcome(1)).toMatchObject({ ok: true })
  expect(cluster.router.inFlight).toBe(0)
})

test('held calls are sent as their node gets room, or time out', () => {
  const cluster = warmCluster({ nodeWeightMax: 3 })
  const before = cluster.commands().length
  for (let call = 2; call < 12; call++) cluster.put(call, 'key')
  expect(cluster.commands().length - before).toBe(3)
  cluster.run(500)
  for (let call = 2; call < 12; call++) expect(cluster.outcome(call)).toMatchObject({ ok: true })
  expect(cluster.commands().length - before).toBe(10)
  for (const node of NODES) cluster.frozen.add(node)
  for (let call = 12; call < 17; call++) cluster.put(call, 'key', call === 16 ? 300 : 5_000)
  cluster.run(400)
  expect(cluster.outcome(16)).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(cluster.router.inFlight).toBe(4)
})

test('held calls cancelled in the same turn are never sent', () => {
  const cluster = warmCluster({ nodeWeightMax: 3 })
  for (const node of NODES) cluster.frozen.add(node)
  const before = cluster.commands().length
  for (let call = 2; call < 12; call++) cluster.put(call, 'key')
  for (let call = 2; call < 11; call++) cluster.cancel(call)
  expect(cluster.commands().length - before).toBe(3)
  for (let call = 5; call < 11; call++) {
    expect(cluster.outcome(call)).toMatchObject({ failure: { outcome: 'not_applied' } })
  }
  cluster.run(10)
  expect(cluster.commands().length - before).toBe(4)
})

test('the calls of a stalled partition hold back neither other partitions nor urgent calls', () => {
  const cluster = warmCluster({ nodeWeightMax: 3 })
  for (const group of cluster.groups) group.leader = 'nodeA'
  cluster.updateView(cluster.view())
  cluster.frozen.add('nodeA')
  const position = (call: number, group: number, isUrgent = false): void =>
    cluster.call(call, { kind: 'position', group }, { timeoutMs: 1_000, queues: true, isUrgent })
  const before = cluster.sent.length
  for (let call = 2; call < 12; call++) position(call, 1)
  position(12, 2)
  position(13, 1, true)
  expect(cluster.sent.slice(before).map(({ request }) => request.group)).toEqual([1, 1, 1, 2, 1])
})

test('a call is retried in a new session after its session expires', () => {
  const cluster = warmCluster()
  const before = cluster.router.session
  for (const group of cluster.groups) group.age()
  cluster.put(2, 'key')
  cluster.run(500)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  expect(cluster.router.session).not.toBe(before)
  const [, refused, again] = cluster.commands()
  expect(refused?.session).toBe(before)
  expect(again).toMatchObject({ session: cluster.router.session, seq: 1 })
  expect(again?.knownApplied).toBeGreaterThan(2_000_000)
})

test('a new session opens although only a stale replica tells its applied index', () => {
  const cluster = warmCluster()
  cluster.staleBasis = groupOf(cluster).applied
  for (const group of cluster.groups) group.age()
  cluster.put(2, 'key')
  cluster.run(500)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  expect(cluster.applications(2)).toBe(1)
})

test('the outcome is unknown if the session expires after a lost reply', () => {
  const cluster = warmCluster()
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.put(2, 'key')
  cluster.run(20)
  cluster.faults = NO_FAULTS
  for (const group of cluster.groups) group.age()
  cluster.dropLink(groupOf(cluster).leader)
  cluster.run(500)
  expect(cluster.outcome(2)).toMatchObject({ failure: { code: 'unknown_outcome' } })
  expect(cluster.applications(2)).toBe(1)
})

test('cancellation notifies the node; a sent write has an unknown outcome', () => {
  const cluster = new ModelCluster('cancel')
  cluster.put(1, 'key')
  cluster.cancel(1)
  expect(cluster.outcome(1)).toMatchObject({ failure: { outcome: 'not_applied' } })
  const warmed = warmCluster()
  warmed.put(2, 'key')
  warmed.get(3, 'key')
  warmed.cancel(2)
  warmed.cancel(3)
  expect(warmed.outcome(2)).toMatchObject({ failure: { code: 'unknown_outcome' } })
  expect(warmed.outcome(3)).toMatchObject({ failure: { outcome: 'not_applied' } })
  expect(warmed.cancelled).toEqual(warmed.sent.slice(-2).map(({ request }) => request.id))
  warmed.run(100)
  warmed.outcome(2)
})

test('a call rejected for a stale map is retried with the new map', () => {
  const cluster = warmCluster()
  cluster.epoch = 7
  cluster.put(2, 'key')
  cluster.run(300)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  expect(cluster.router.view?.map.epoch).toBe(7)
})

test('an older map and a map of another cluster are ignored', () => {
  const cluster = warmCluster()
  const { map, ...hints } = cluster.view()
  const foreign = { ...map, clusterId: 'f'.repeat(32), epoch: 99 }
  cluster.updateView({ map: foreign, ...hints })
  cluster.updateView({ map: { ...map, epoch: 0 }, ...hints })
  expect(cluster.router.view?.map).toMatchObject({ clusterId: map.clusterId, epoch: 1 })
})

test('a reply from the wrong node or with an unknown id is ignored', () => {
  const cluster = warmCluster()
  cluster.put(2, 'key')
  const { node, request } = cluster.sent.at(-1) as (typeof cluster.sent)[number]
  const reply: Reply = {
    id: request.id,
    outcome: 'rejected',
    code: 'invalid_argument',
    message: '',
    applied: 0,
    leader: '',
    epoch: 1,
    waitMs: 0,
    body: new Uint8Array(0)
  }
  cluster.deliver(others(node)[0] as string, reply)
  cluster.deliver(node, { ...reply, id: request.id + 5 })
  cluster.run(100)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
})

test('a late retry is not applied twice after the group forgot the session', () => {
  const cluster = warmCluster()
  const group = groupOf(cluster)
  cluster.faults = { ...NO_FAULTS, loseReply: 100 }
  cluster.put(2, 'key', 5_000)
  cluster.run(20)
  expect(cluster.applications(2)).toBe(1)
  cluster.faults = NO_FAULTS
  group.age()
  // The read returns a recent applied index; uncapped, it would let put 4 reopen the session.
  cluster.get(3, 'key')
  cluster.run(50)
  cluster.put(4, 'key')
  cluster.run(100)
  cluster.dropLink(group.leader)
  cluster.run(4_000)
  expect(cluster.applications(2)).toBe(1)
  expect(cluster.outcome(2)).toMatchObject({ failure: { code: 'unknown_outcome' } })
  expect(cluster.outcome(4)).toMatchObject({ ok: true })
})

test('a dial ignored because of an existing link does not block later dials', () => {
  const cluster = warmCluster()
  const { leader } = groupOf(cluster)
  cluster.frozen.add(leader)
  for (const node of others(leader)) cluster.dropLink(node)
  for (const node of others(leader)) cluster.alive.delete(node)
  // Without replies, the client dials its seeds. The dial to the linked node is ignored.
  cluster.put(2, 'key', 4_000)
  cluster.run(5_000)
  cluster.dropLink(leader)
  cluster.frozen.delete(leader)
  cluster.put(3, 'key', 1_000)
  cluster.run(1_000)
  expect(cluster.outcome(3)).toMatchObject({ ok: true })
})

test('a flapping node is redialled with back-off', () => {
  const cluster = warmCluster()
  const dialled = cluster.dialled.length
  const sent = cluster.sent.length
  for (const node of NODES) cluster.dropLink(node)
  cluster.faults = { ...NO_FAULTS, dropLink: 100, loseRequest: 0 }
  cluster.put(2, 'key', 10_000)
  cluster.run(10_000)
  expect(cluster.dialled.length - dialled).toBeLessThan(10 * 6 * 3)
  expect(cluster.sent.length - sent).toBeLessThan(10 * 6 * 6)
})
