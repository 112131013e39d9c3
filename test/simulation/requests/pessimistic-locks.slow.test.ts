import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type {
  PessimisticLock,
  Priority
} from '../../../src/base/protocol/commit/pessimistic-lock.ts'
import { LOG_NUMBER_MAX, VALUE_BYTES_MAX } from '../../../src/base/protocol/limits.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import {
  PARKED_BYTES_MAX,
  REQUEST_BOUNDS
} from '../../../src/core/server/requests/admission-control.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection } from '../redis/connection.ts'

// Goal: pessimistic locks are granted in the order of their priority, and keep out exactly what
// conflicts.

const KEY = utf8('k')
const PUT = { type: 'put', key: KEY, value: KEY } as const
const OTHER_PUT = { ...PUT, key: utf8('other') }

function waitingIn({ nodes }: SimulatedCluster): number | undefined {
  const replica = nodes[0]?.server?.nodeReplicas.get(1)
  return replica?.log.pessimisticLocks.waitingIn(replica)
}

function start(seed: string, clients = 3) {
  const cluster = startCluster(seed, 1, 0, { replicas: 1, partitions: 1, clients })
  const ended: string[] = []
  const call = (name: string, operation: CallOperation, client = 0): void => {
    const onOutcome = (outcome: CallOutcome): void => {
      const isWaiting = outcome.ok && outcome.kind === 'lock-set' && !outcome.status?.isGranted
      if (name !== '' && !isWaiting) ended.push(outcome.ok ? name : outcome.failure.code)
    }
    cluster.clients[client]?.router.call(operation, { timeoutMs: 5_000 }, onOutcome)
  }
  /** Returns the calls that have ended since the last `step`. */
  const step = (name: string, operation: CallOperation): readonly string[] => {
    call(name, operation)
    cluster.run(30)
    return ended.splice(0)
  }
  const lock = (name: string, priority: Priority, locks: Partial<PessimisticLock>) => {
    const all = { shared: [], exclusive: [], spans: [], ...locks }
    const request = { type: 'acquire', priority, number: 0, ...all } as const
    return step(name, { kind: 'lock-set', group: 1, request })
  }
  const release = (id: number) =>
    step('', { kind: 'lock-set', group: 1, request: { type: 'release', id } })
  return { cluster, call, step, lock, release }
}

test('a write waits only for older locks, and younger ones wait for the write', () => {
  const { cluster, step, lock, release } = start('order')
  expect(lock('first', { time: 0, id: 1 }, { spans: [spanOfPrefix(KEY)] })).toEqual(['first'])
  expect(step('other', { kind: 'mutate', operation: OTHER_PUT })).toEqual(['other'])
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual([])
  expect(step('get', { kind: 'get', key: KEY, consistency: 'strong' })).toEqual(['get'])
  expect(lock('second', { time: 0, id: 2 }, { shared: [KEY] })).toEqual([])
  expect(waitingIn(cluster)).toBe(2)
  expect(release(1)).toEqual(['put', 'second'])
})

test('an older transaction ignores the locks of a younger one, whose commit waits', () => {
  const { step, lock } = start('wound')
  const [older, younger] = [
    { time: 1, id: 9 },
    { time: 2, id: 1 }
  ]
  const commit = { kind: 'transact', checks: [], writes: [PUT] } as const
  expect(lock('younger', younger, { exclusive: [KEY] })).toEqual(['younger'])
  expect(lock('older', older, { exclusive: [KEY] })).toEqual(['older'])
  expect(step('second', { ...commit, priority: younger })).toEqual([])
  expect(step('first', { ...commit, priority: older })).toEqual(['first', 'second'])
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual(['put'])
})

test('locks are granted only after the writes that the leader accepted before', () => {
  const { cluster, step, lock, release } = start('drain')
  step('', { kind: 'mutate', operation: PUT })
  cluster.nodes[0]?.disk.hangSyncs()
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual([])
  expect(lock('lock', { time: 0, id: 1 }, { shared: [KEY] })).toEqual([])
  cluster.nodes[0]?.disk.resumeSyncs()
  expect(release(2)).toEqual(['put', 'lock'])
})

/** Starts a cluster whose clients have found the leader, before which they send one request. */
function startWarm(seed: string) {
  const started = start(seed)
  const { cluster, call } = started
  for (const client of [0, 1, 2]) call('', { kind: 'mutate', operation: PUT }, client)
  cluster.run(50)
  const flood = (operation: typeof PUT, count = REQUEST_BOUNDS.initial + 100): void => {
    for (let i = 0; i < count; i++) call('', { kind: 'mutate', operation }, 1 + (i % 2))
    cluster.run(250)
  }
  return { ...started, flood, handler: cluster.nodes[0]?.server?.requestHandler }
}

test('the commit of a lock holder is admitted although the node is overloaded', () => {
  const { cluster, step, lock, flood, handler } = startWarm('admission')
  const priority = { time: 1, id: 1 }
  lock('lock', priority, { exclusive: [KEY] })
  cluster.nodes[0]?.disk.hangSyncs()
  flood(OTHER_PUT)
  expect(handler?.inFlight).toBe(REQUEST_BOUNDS.initial)
  const commit = { kind: 'transact', checks: [], writes: [PUT] } as const
  step('holder', { ...commit, priority })
  expect(handler?.inFlight).toBe(REQUEST_BOUNDS.initial + 1)
})

test('writes that wait for a pessimistic lock keep no others out', () => {
  const { lock, step, flood, handler } = startWarm('bystander')
  lock('', { time: 0, id: 1 }, { shared: [KEY] })
  flood(PUT)
  expect(handler?.inFlight).toBeGreaterThanOrEqual(REQUEST_BOUNDS.initial)
  expect(step('other', { kind: 'mutate', operation: OTHER_PUT })).toEqual(['other'])
})

test('the writes that wait for locks take bounded memory, and give it back', () => {
  const { cluster, call, step, lock, release, handler } = startWarm('memory')
  const value = new Uint8Array(VALUE_BYTES_MAX)
  lock('', { time: 0, id: 1 }, { shared: [KEY] })
  for (let bytes = 0; bytes < 1.25 * PARKED_BYTES_MAX; bytes += value.length) {
    call('', { kind: 'mutate', operation: { ...PUT, value } }, 1)
    cluster.run(20)
  }
  expect(Math.round((handler?.inFlightBytes ?? 0) / value.length)).toBe(
    PARKED_BYTES_MAX / value.length
  )
  expect(step('other', { kind: 'mutate', operation: OTHER_PUT })).toEqual(['other'])
  cluster.clients[1]?.router.close(() => {}, 0)
  cluster.run(250)
  expect(handler?.inFlightBytes).toBe(0)
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual([])
  expect(waitingIn(cluster)).toBe(1)
  expect(release(1)).toEqual(['put'])
})

test('the leader ends locks that their client renews for ever', () => {
  const { cluster, step, lock } = start('renewals')
  const renew = { kind: 'lock-set', group: 1, request: { type: 'renew', id: 1 } } as const
  lock('', { time: 0, id: 1 }, { shared: [KEY] })
  for (let seconds = 0; seconds < 10; seconds++) {
    expect(
      cluster.nodes[0]?.server?.nodeReplicas
        .get(1)
        ?.lockTable.blockerOf({ checks: [], writes: [PUT] })
    ).toBeDefined()
    step('', renew)
    cluster.run(1_000)
  }
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual(['put'])
})

test('a priority from the far future does not disturb the order of later locks', () => {
  const { step, lock, release } = start('future')
  lock('', { time: LOG_NUMBER_MAX, id: 1 }, { shared: [KEY] })
  release(1)
  expect(lock('first', { time: 0, id: 3 }, { shared: [KEY] })).toEqual(['first'])
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual([])
  expect(lock('second', { time: 0, id: 2 }, { shared: [KEY] })).toEqual([])
  expect(release(3)).toEqual(['put', 'second'])
})

test('a Redis write waits for locks', () => {
  const { cluster, lock, release } = start('redis')
  const redis = new Connection(cluster)
  expect(redis.run('set k old')).toBe('OK')
  lock('all', { time: 0, id: 1 }, { spans: [spanOfPrefix(new Uint8Array(0))] })
  const pending = redis.send('set k new')
  cluster.run(500)
  expect([pending.reply, new Connection(cluster).run('get k')]).toEqual([undefined, 'old'])
  release(1)
  expect(pending.wait()).toBe('OK')
})
