import { expect, test } from 'vitest'
import type { StateLimits } from '../../../src/core/state/state-limits.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, homeLeader, numbered } from './connection.ts'

// Goal: while the store is behind, large writes wait beyond their timeout, and small ones pass.

/** Starts twelve large writes, of which the store takes one every two seconds. */
function overload(stateLimits: Partial<StateLimits> = {}) {
  const limits = { unflushedBytesMax: 300_000, flushBytes: 50_000 }
  const options = { replicas: 1, partitions: 1, limits, stateLimits }
  const cluster = startCluster('large writes', 1, 0, options)
  const small = new Connection(cluster)
  const ok = small.run('set small 0')
  for (const { store } of cluster.nodes) store.delayMs = 2_000
  const writes = numbered('large', 12).map((key) => {
    const connection = new Connection(cluster)
    const pending = connection.send(['set', key, 'x'.repeat(150_000)])
    cluster.run(10)
    return { connection, pending }
  })
  return { cluster, small, ok, writes }
}

test('small writes pass, and all large ones succeed', () => {
  const { cluster, small, ok, writes } = overload()
  for (let i = 0; i < 20; i++) {
    const pending = small.send('set small 1')
    cluster.run(200)
    expect(pending.reply).toEqual(ok)
  }
  cluster.run(60_000)
  for (const { pending } of writes) expect(pending.reply).toEqual(ok)
})

test('a waiting write does not fill the session of small ones', () => {
  const { cluster, small, ok } = overload({ sessionResultsMax: 15 })
  for (let i = 0; i < 40; i++) {
    const pending = small.send('set small 1')
    cluster.run(50)
    expect(pending.reply).toEqual(ok)
  }
})

test('another node repeats a rejected write at no more than 2 MB a second', () => {
  const limits = { unflushedBytesMax: 100_000 }
  const cluster = startCluster('repeats', 2, 0, { replicas: 1, partitions: 1, limits })
  const { leader, others } = homeLeader(cluster)
  const redis = new Connection(cluster, others[0])
  redis.run('set small 0')
  leader.store.delayMs = 20_000
  redis.run(['set', 'unflushed', 'x'.repeat(200_000)])
  cluster.runTo(1_000, () => serverOf(leader).diskMonitor.isBehind)
  redis.send(['set', 'large', 'x'.repeat(4_000_000)])
  cluster.run(5_000)
  expect(serverOf(leader).requestLog.shed).toBe(3)
})

test('the write of a closed connection does not run after its timeout', () => {
  const { cluster, small, writes } = overload()
  for (const { connection } of writes) connection.session.close()
  cluster.run(11_000)
  const count = small.run('dbsize')
  expect(count).toBeLessThan(writes.length)
  cluster.run(20_000)
  expect(small.run('dbsize')).toBe(count)
})
