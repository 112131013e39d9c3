import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { LockSet, Priority } from '../../../src/base/protocol/lock-set.ts'
import { spanOfPrefix } from '../../../src/base/protocol/scan.ts'
import type { CallContext } from '../../../src/client/operations/call-context.ts'
import { runTransaction } from '../../../src/client/operations/transaction.ts'
import type { TransactionStep } from '../../../src/client/operations/transaction-steps.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/types.ts'
import { REQUEST_BOUNDS } from '../../../src/core/server/requests/admission-control.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { routerContext } from '../harness/callers.ts'
import { startCluster } from '../harness/cluster.ts'
import { Connection } from '../redis/connection.ts'

// Goal: lock sets are granted in the order of their priority, and keep out exactly what conflicts.

const KEY = utf8('k')
const PUT = { type: 'put', key: KEY, value: KEY } as const

function start(seed: string, clients = 3) {
  const cluster = startCluster(seed, 1, 0, { replicas: 1, partitions: 1, clients })
  const ended: string[] = []
  const call = (name: string, operation: CallOperation, client = 0): void => {
    const onOutcome = (outcome: CallOutcome): void => {
      const isWaiting = outcome.ok && outcome.kind === 'lock-set' && !outcome.status?.isGranted
      if (name !== '' && !isWaiting) ended.push(outcome.ok ? name : outcome.failure.code)
    }
    cluster.clients[client]?.router.call(operation, { timeoutMs: 5_000, admitted: true }, onOutcome)
  }
  /** Returns the calls that have ended since the last `step`. */
  const step = (name: string, operation: CallOperation): readonly string[] => {
    call(name, operation)
    cluster.run(30)
    return ended.splice(0)
  }
  const lock = (name: string, priority: Priority, locks: Partial<LockSet>) => {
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
  const other = { ...PUT, key: utf8('other') }
  expect(step('other', { kind: 'mutate', operation: other })).toEqual(['other'])
  expect(step('put', { kind: 'mutate', operation: PUT })).toEqual([])
  expect(step('get', { kind: 'get', key: KEY, consistency: 'strong' })).toEqual(['get'])
  expect(lock('second', { time: 0, id: 2 }, { shared: [KEY] })).toEqual([])
  expect(cluster.nodes[0]?.server?.host.get(1)?.lockSets.waiting).toBe(2)
  expect(release(1)).toEqual(['put', 'second'])
})

test('an older transaction ignores the locks of a younger one, whose commit waits', () => {
  const { step, lock } = start('wound')
  const [older, younger] = [
    { time: 1, id: 9 },
    { time: 2, id: 1 }
  ]
  const commit = { kind: 'transact', checks: [], writes: [PUT], inOrder: false } as const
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

test('a commit is admitted although the writes that wait for it overload the node', () => {
  const { cluster, call, step, lock } = start('admission')
  const priority = { time: 1, id: 1 }
  // A client sends one request at a time until it has found the leader.
  for (const client of [1, 2]) call('', { kind: 'mutate', operation: PUT }, client)
  cluster.run(50)
  lock('lock', priority, { exclusive: [KEY] })
  for (let i = 0; i < REQUEST_BOUNDS.initial + 100; i++)
    call('', { kind: 'mutate', operation: PUT }, 1 + (i % 2))
  cluster.run(50)
  expect(cluster.nodes[0]?.server?.requestHandler.inFlight).toBe(REQUEST_BOUNDS.initial)
  const commit = { kind: 'transact', checks: [], writes: [PUT], inOrder: false } as const
  expect(step('holder', { ...commit, priority })).toEqual(['holder'])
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

test('older and current clients take turns on the same keys', () => {
  const cluster = startCluster('mixed', 1, 0, { replicas: 1, partitions: 8, clients: 6 })
  const steps = ['a', 'b'].map(utf8).flatMap((key): TransactionStep[] => [
    { type: 'get', key },
    { type: 'increment', key, by: 1 }
  ])
  const commits = cluster.clients.map(() => 0)
  const work = (context: CallContext, i: number): void => {
    runTransaction(context, { if: [], steps, otherwise: [] }, { timeoutMs: 5_000 }, ({ ok }) => {
      expect(ok).toBe(true)
      commits[i] = (commits[i] ?? 0) + 1
      work(context, i)
    })
  }
  cluster.clients.forEach(({ router }: SimulatedClient, i) => {
    // Without a view, a context locks keys through the log, as older clients do.
    work(i % 2 === 0 ? routerContext(router) : { ...routerContext(router), view: undefined }, i)
  })
  const hasServedAll = cluster.runTo(1_500, () => commits.every((count) => count >= 8))
  expect(hasServedAll, String(commits)).toBe(true)
})
