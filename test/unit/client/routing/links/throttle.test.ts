import { expect, test } from 'vitest'
import { sum } from '../../../../../src/base/platform/sum.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { NodeId } from '../../../../../src/base/protocol/ids.ts'
import type { Reply } from '../../../../../src/base/protocol/links/request.ts'
import type { RequestOptions } from '../../../../../src/client/routing/calls/types.ts'
import { priorityOf, Throttle } from '../../../../../src/client/routing/links/throttle.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { ModelCluster, NO_FAULTS } from '../model-cluster.ts'
import { groupOf, others, warmCluster } from '../warm.ts'

const REJECTION: Omit<Reply, 'id'> = {
  outcome: 'rejected',
  code: 'overloaded',
  message: 'full',
  applied: 0,
  leader: '',
  epoch: 1,
  waitMs: 50,
  body: new Uint8Array(0)
}
const OVERLOADED = { ok: false, failure: { code: 'overloaded', outcome: 'not_applied' } }

/** Drops all requests, so that the test supplies the replies. Calls do not queue. */
function unanswered(): { cluster: ModelCluster; leader: NodeId } {
  const cluster = warmCluster()
  cluster.queues = false
  cluster.faults = { ...NO_FAULTS, loseRequest: 100 }
  return { cluster, leader: groupOf(cluster).leader }
}

/** Rejects the most recent request. */
function reject(cluster: ModelCluster, node: NodeId, more: Partial<Reply> = {}): void {
  const id = cluster.sent.at(-1)?.request.id ?? 0
  cluster.deliver(node, { ...REJECTION, id, ...more })
}

test('a call that does not queue fails with overloaded and is not retried', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key', 1_000)
  const sent = cluster.sent.length
  reject(cluster, leader)
  const failure = { code: 'overloaded', outcome: 'not_applied', retryAfterMs: 50, message: 'full' }
  expect(cluster.outcome(2)).toMatchObject({ ok: false, failure })
  cluster.run(2_000)
  expect(cluster.sent.length).toBe(sent)
})

test('calls to an overloaded node are rejected locally until the wait ends', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key')
  reject(cluster, leader)
  const sent = cluster.sent.length
  cluster.run(20)
  cluster.put(3, 'key')
  expect(cluster.outcome(3)).toMatchObject(OVERLOADED)
  expect(cluster.sent.length).toBe(sent)
  cluster.run(31)
  cluster.put(4, 'key')
  expect(cluster.sent.length).toBe(sent + 1)
  expect(cluster.outcomes.has(4)).toBe(false)
})

test('throttling is separate for each node and load class', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key')
  reject(cluster, leader)
  const sent = cluster.sent.length
  cluster.get(3, 'key')
  expect(cluster.sent.at(sent)).toMatchObject({ node: leader, request: { kind: 'get' } })
  groupOf(cluster).leader = others(leader)[0] ?? ''
  cluster.updateView(cluster.view())
  cluster.put(4, 'key')
  expect(cluster.sent.at(-1)).toMatchObject({ node: others(leader)[0] })
})

test('a rejection by one group does not throttle its node', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key')
  reject(cluster, leader, { applied: 7, waitMs: 100 })
  expect(cluster.outcome(2)).toMatchObject(OVERLOADED)
  cluster.put(3, 'key')
  expect(cluster.outcomes.has(3)).toBe(false)
})

test('unavailable fails a write immediately, unless the write is in doubt', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key')
  reject(cluster, leader, { code: 'unavailable', message: 'disks are full', waitMs: 0 })
  const failure = { code: 'unavailable', outcome: 'not_applied', message: 'disks are full' }
  expect(cluster.outcome(2)).toMatchObject({ ok: false, failure })
  cluster.put(3, 'key', 1_000)
  reject(cluster, leader, { outcome: 'unknown', code: 'unknown_outcome' })
  cluster.run(100)
  const sent = cluster.sent.length
  reject(cluster, cluster.sent.at(-1)?.node ?? '', { code: 'unavailable', waitMs: 0 })
  expect(cluster.outcomes.has(3)).toBe(false)
  cluster.run(1_000)
  expect(cluster.sent.length).toBeGreaterThan(sent)
  expect(cluster.outcome(3)).toMatchObject({ ok: false, failure: { code: 'unknown_outcome' } })
})

test('a write in doubt is retried despite overload', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key')
  const sent = cluster.sent.length
  reject(cluster, leader, { outcome: 'unknown', code: 'unknown_outcome' })
  cluster.run(50)
  expect(cluster.sent.length).toBe(sent + 1)
  reject(cluster, cluster.sent.at(-1)?.node ?? '')
  expect(cluster.outcomes.has(2)).toBe(false)
  cluster.faults = NO_FAULTS
  cluster.run(500)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
  expect(cluster.applications(2)).toBe(1)
})

test('an eventual read tries every replica before it fails as overloaded', () => {
  const { cluster } = unanswered()
  cluster.get(2, 'key', 'eventual')
  const targets: NodeId[] = []
  while (!cluster.outcomes.has(2)) {
    const { node } = cluster.sent.at(-1) ?? { node: '' }
    targets.push(node)
    reject(cluster, node)
  }
  expect(new Set(targets).size).toBe(3)
  expect(targets).toHaveLength(3)
  expect(cluster.outcome(2)).toMatchObject(OVERLOADED)
})

test('eventual reads avoid an overloaded node', () => {
  const { cluster } = unanswered()
  cluster.get(2, 'key', 'eventual')
  const { node } = cluster.sent.at(-1) ?? { node: '' }
  reject(cluster, node)
  for (let call = 3; call < 20; call++) {
    cluster.get(call, 'key', 'eventual')
    expect(cluster.sent.at(-1)?.node).not.toBe(node)
  }
})

test('a call that queues is retried with back-off until its deadline', () => {
  const { cluster, leader } = unanswered()
  cluster.queues = true
  cluster.put(2, 'key', 2_000)
  cluster.get(3, 'key', 'eventual')
  const rejectAll = (): void => {
    for (const { node, request } of cluster.sent) {
      if (!answered.has(request.id)) {
        const reply = { ...REJECTION, id: request.id }
        cluster.deliver(node, reply)
      }
      answered.add(request.id)
    }
  }
  const answered = new Set<number>()
  const sent = cluster.sent.length
  for (let i = 0; i < 199; i++) {
    rejectAll()
    cluster.run(10)
  }
  expect(cluster.outcomes.has(2)).toBe(false)
  expect(cluster.outcomes.has(3)).toBe(false)
  expect(cluster.sent.length - sent).toBeGreaterThan(4)
  expect(cluster.sent.length - sent).toBeLessThan(50)
  cluster.run(20)
  expect(cluster.outcome(2)).toMatchObject(OVERLOADED)
  groupOf(cluster).leader = leader
  cluster.faults = NO_FAULTS
  cluster.run(600)
  expect(cluster.outcome(3)).toMatchObject({ ok: true })
})

test('after an overloaded probe, the next probe goes to another member', () => {
  const { cluster, leader } = unanswered()
  const [first = '', second = ''] = others(leader)
  cluster.get(2, 'key')
  // Without a leader hint, the router probes the next member.
  reject(cluster, leader, { code: 'not_leader' })
  const targets = cluster.sent.at(-1)?.node ?? ''
  expect([first, second]).toContain(targets)
  reject(cluster, targets)
  cluster.get(3, 'key')
  expect(cluster.sent.at(-1)?.node).not.toBe(targets)
})

test('fetches of the map and of applied indexes are not throttled', () => {
  const { cluster, leader } = unanswered()
  cluster.put(2, 'key')
  reject(cluster, leader)
  cluster.faults = NO_FAULTS
  cluster.epoch++
  cluster.run(50)
  cluster.put(3, 'key')
  cluster.run(200)
  expect(cluster.outcome(3)).toMatchObject({ ok: true })
})

test('a rejected large write throttles only large writes', () => {
  const { cluster, leader } = unanswered()
  const key = utf8('key')
  const operation = { type: 'put', key, value: new Uint8Array(20_000) } as const
  cluster.call(2, { kind: 'mutate', operation }, { timeoutMs: 1_000 })
  reject(cluster, leader)
  expect(cluster.router.shedMs('mutate', key)).toBe(0)
  expect(cluster.router.shedMs('large', key)).toBeGreaterThan(0)
})

test('shedMs predicts throttling, and admitted calls bypass it', () => {
  const { cluster, leader } = unanswered()
  const { router } = cluster
  const shedMs = (kind: 'get' | 'mutate'): number => router.shedMs(kind, utf8('key'))
  expect(router.isShedding).toBe(false)
  expect(shedMs('mutate')).toBe(0)
  cluster.put(2, 'key')
  reject(cluster, leader)
  expect(router.isShedding).toBe(true)
  expect(shedMs('mutate')).toBeGreaterThan(0)
  expect(shedMs('get')).toBe(0)
  const sent = cluster.sent.length
  const operation = { type: 'put', key: utf8('key'), value: utf8('1') } as const
  const call = { kind: 'mutate', operation } as const
  cluster.call(3, call, { timeoutMs: 1_000, admitted: true })
  expect(cluster.sent.length).toBe(sent + 1)
  cluster.run(1_251)
  expect(router.isShedding).toBe(false)
  expect(shedMs('mutate')).toBe(0)
})

test('nothing is throttled before the map is known', () => {
  const { router } = new ModelCluster('mapless')
  expect(router.shedMs('get', utf8('key'))).toBe(0)
})

test('the wait is 50 to 100% of the time that the node requested', () => {
  const throttle = new Throttle(new Simulator('throttle').random)
  const waits = Array.from({ length: 200 }, (_, i) => {
    throttle.onRejected(`node ${i}`, 'get', 50, 1_000)
    return throttle.waitMs(`node ${i}`, 'get', 1_000)
  })
  expect(Math.min(...waits)).toBeGreaterThanOrEqual(25)
  expect(Math.max(...waits)).toBeLessThanOrEqual(50)
  expect(new Set(waits).size).toBeGreaterThan(10)
  expect(throttle.waitMs('node 1', 'mutate', 1_000)).toBe(0)
  expect(throttle.waitMs('node 1', 'get', 1_050)).toBe(0)
  throttle.onRejected('node 1', 'get', 1e9, 2_000)
  expect(throttle.waitMs('node 1', 'get', 2_000)).toBeLessThanOrEqual(1_000)
})

test('an overloaded node is sent little more than it accepts', () => {
  const throttle = new Throttle(new Simulator('surplus').random)
  throttle.onRejected('node', 'mutate', 100, 0)
  let sent = 0
  let answered = 0
  // The node accepts 3 of the 50 calls per millisecond.
  for (let now = 1; now <= 2_000; now++) {
    const before = sent
    for (let i = 0; i < 50; i++) if (throttle.waitMs('node', 'mutate', now) === 0) sent++
    for (let i = 0; i < 3; i++) throttle.onAccepted('node', 'mutate')
    answered += 3
    for (let i = before + 3; i < sent; i++) throttle.onRejected('node', 'mutate', 100, now)
  }
  expect(sent).toBeGreaterThan(answered)
  expect(sent).toBeLessThan(1.5 * answered)
  expect(throttle.isShedding('node', 'mutate', 2_101)).toBe(false)
  expect(throttle.isActive(2_101)).toBe(true)
  expect(throttle.isActive(3_301)).toBe(false)
  for (let i = 0; i < 1_000; i++) expect(throttle.waitMs('node', 'mutate', 3_301)).toBe(0)
})

/** Offers 10 calls of each priority per millisecond, of which the node accepts 10 in all. */
function sentOf(priorities: readonly (number | undefined)[]): number[] {
  const throttle = new Throttle(new Simulator('ranks').random)
  throttle.onRejected('node', 'mutate', 100, 0)
  let sent = priorities.map(() => 0)
  for (let now = 1; now <= 1_000; now++) {
    const isSent = (i: number) => throttle.waitMs('node', 'mutate', now, priorities[i]) === 0
    const before = sum(sent)
    for (let i = 0; i < 10; i++) sent = sent.map((count, j) => count + Number(isSent(j)))
    for (let i = 0; i < 10; i++) throttle.onAccepted('node', 'mutate')
    for (let i = before + 10; i < sum(sent); i++) throttle.onRejected('node', 'mutate', 100, now)
  }
  expect(sum(sent)).toBeLessThan(1.2 * 10_000)
  return sent
}

const priority = (attempt: number, leftMs: number, timeoutMs = 5_000): number =>
  priorityOf({ attempt, deadline: leftMs, timeoutMs }, 0)

test('calls with more attempts are sent first', () => {
  const priorities = [0, 1, 3].map((attempt) => priority(attempt, 4_000))
  const [first, second, fourth, unranked] = sentOf([...priorities, undefined])
  expect(first).toBeLessThan(100)
  expect(second).toBeLessThan(1_000)
  expect(fourth).toBeGreaterThan(7_000)
  // A call that is not retried cannot wait for its turn, so it keeps its chance.
  expect(unranked).toBeGreaterThan(2_000)
})

test('a call with a long timeout does not outrank those with short ones', () => {
  const sent = sentOf([priority(50, 10_000, 30_000), priority(5, 4_000), priority(1, 500, 1_000)])
  expect(Math.min(...sent)).toBeGreaterThan(3_000)
})

test('a new call with a short timeout does not outrank other new calls', () => {
  const sent = sentOf([priority(0, 1_500, 1_500), priority(0, 5_000)])
  expect(Math.min(...sent)).toBeGreaterThan(4_500)
})

test('after the wait, the rate ramps up fully in just over a second', () => {
  const throttle = new Throttle(new Simulator('opening').random)
  const sentIn = (from: number, calls: number): number => {
    let sent = 0
    for (let i = 0; i < calls; i++) {
      const now = from + (100 * i) / calls
      if (throttle.waitMs('node', 'mutate', now) === 0) sent++
    }
    return sent
  }
  throttle.onRejected('node', 'mutate', 100, 0)
  // Five calls per millisecond, none of them accepted.
  expect(sentIn(0, 500)).toBeLessThan(50)
  const sent = Array.from({ length: 13 }, (_, i) => sentIn(100 + 100 * i, 500))
  expect(sent[0]).toBeGreaterThan(0)
  expect(sent[0]).toBeLessThan(50)
  expect(sent.at(-1)).toBe(500)
})

const PUT = {
  kind: 'mutate',
  operation: { type: 'put', key: utf8('key'), value: utf8('v') }
} as const
const LANES = ['plain', 'transactions', 'lock-holders'] as const

/** Starts a put that queues, and rejects its first request. */
function refusedPut(options: Partial<RequestOptions>, more: Partial<Reply> = {}) {
  const { cluster, leader } = unanswered()
  const before = cluster.commands().length
  cluster.call(2, PUT, { timeoutMs: 1_000, queues: true, ...options })
  reject(cluster, leader, { applied: 1, ...more })
  return { cluster, leader, attempts: () => cluster.commands().length - before }
}

test.each(LANES)('a refused write is repeated after the requested time: %s', (lane) => {
  const { cluster, attempts } = refusedPut({ lane }, { waitMs: 100 })
  cluster.run(99)
  expect(attempts()).toBe(1)
  cluster.faults = NO_FAULTS
  cluster.run(100)
  expect([attempts(), cluster.outcome(2)]).toMatchObject([2, { ok: true }])
})

test.each(LANES)('a refused write is not repeated too late for a reply: %s', (lane) => {
  const { cluster, attempts } = refusedPut({ lane }, { waitMs: 950 })
  cluster.run(2_000)
  expect([attempts(), cluster.outcome(2)]).toMatchObject([1, OVERLOADED])
})

test.each(LANES)('a refused write ends when it is cancelled or not needed: %s', (lane) => {
  const cancelled = refusedPut({ lane, outlivesCancel: true })
  cancelled.cluster.cancel(2)
  const notApplied = { ok: false, failure: { outcome: 'not_applied' } }
  expect(cancelled.cluster.outcome(2)).toMatchObject(notApplied)
  const unneeded = refusedPut({ lane, isNeeded: () => false })
  for (const { cluster, attempts } of [cancelled, unneeded]) {
    cluster.run(500)
    expect([attempts(), cluster.outcome(2)]).toMatchObject([1, notApplied])
  }
})

test('a write with outlivesCancel gets its reply although it is cancelled in flight', () => {
  const cluster = warmCluster()
  cluster.call(2, PUT, { timeoutMs: 1_000, outlivesCancel: true })
  cluster.cancel(2)
  cluster.run(200)
  expect(cluster.outcome(2)).toMatchObject({ ok: true })
})

test('each lane has its own slots, and a call that gets none is not applied', () => {
  const cluster = warmCluster({ concurrencyMax: 1, transactionCallsMax: 1 })
  cluster.faults = { ...NO_FAULTS, loseRequest: 100 }
  const before = cluster.commands().length
  for (let i = 0; i < 9; i++)
    cluster.call(2 + i, PUT, { timeoutMs: 100, queues: true, lane: LANES[i % 3] ?? 'plain' })
  expect(cluster.commands().length - before).toBe(4)
  cluster.run(200)
  for (const call of [5, 6, 8, 9, 10])
    expect(cluster.outcome(call)).toMatchObject({ failure: { outcome: 'not_applied' } })
})
