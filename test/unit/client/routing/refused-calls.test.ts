import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { NodeId } from '../../../../src/base/protocol/ids.ts'
import type { Reply } from '../../../../src/base/protocol/links/request.ts'
import type { RequestOptions } from '../../../../src/client/routing/calls/types.ts'
import { type ModelCluster, NO_FAULTS } from './model-cluster.ts'
import { groupOf, others, warmCluster } from './warm.ts'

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
  const cluster = warmCluster()
  for (let call = 100; call < 110; call++) {
    cluster.get(call, 'key', 'eventual')
    cluster.run(20)
  }
  cluster.faults = { ...NO_FAULTS, loseRequest: 100 }
  cluster.get(2, 'key', 'eventual')
  const { node } = cluster.sent.at(-1) ?? { node: '' }
  reject(cluster, node)
  for (let call = 3; call < 20; call++) {
    cluster.get(call, 'key', 'eventual')
    expect(cluster.sent.at(-1)?.node).not.toBe(node)
  }
})

test('a call that queues is retried with back-off while it has time', () => {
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
  for (let i = 0; i < 130; i++) {
    rejectAll()
    cluster.run(10)
  }
  expect(cluster.outcomes.has(2)).toBe(false)
  expect(cluster.outcomes.has(3)).toBe(false)
  expect(cluster.sent.length - sent).toBeGreaterThan(4)
  expect(cluster.sent.length - sent).toBeLessThan(50)
  for (let i = 0; i < 70; i++) {
    rejectAll()
    cluster.run(10)
  }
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

const PUT = {
  kind: 'mutate',
  operation: { type: 'put', key: utf8('key'), value: utf8('v') }
} as const

/** Starts a put that queues, and rejects its first request. */
function refusedPut(options: Partial<RequestOptions>, more: Partial<Reply> = {}) {
  const { cluster, leader } = unanswered()
  const before = cluster.commands().length
  cluster.call(2, PUT, { timeoutMs: 1_000, queues: true, ...options })
  reject(cluster, leader, { applied: 1, ...more })
  return { cluster, leader, attempts: () => cluster.commands().length - before }
}

test('a refused write is repeated after the requested time', () => {
  const { cluster, attempts } = refusedPut({}, { waitMs: 100 })
  cluster.run(99)
  expect(attempts()).toBe(1)
  cluster.faults = NO_FAULTS
  cluster.run(100)
  expect([attempts(), cluster.outcome(2)]).toMatchObject([2, { ok: true }])
})

test('a refused write is not repeated too late for a reply', () => {
  const { cluster, attempts } = refusedPut({}, { waitMs: 950 })
  cluster.run(2_000)
  expect([attempts(), cluster.outcome(2)]).toMatchObject([1, OVERLOADED])
})

test('a refused write ends when it is cancelled or not needed', () => {
  const cancelled = refusedPut({ outlivesCancel: true })
  cancelled.cluster.cancel(2)
  const notApplied = { ok: false, failure: { outcome: 'not_applied' } }
  expect(cancelled.cluster.outcome(2)).toMatchObject(notApplied)
  const unneeded = refusedPut({ isNeeded: () => false })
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
