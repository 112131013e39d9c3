import { expect, test } from 'vitest'
import { startCluster } from '../harness/cluster.ts'
import { Connection, numbered } from './connection.ts'

// Goal: while the store is behind, large writes wait beyond their timeout, and small ones pass.

/** Starts twelve large writes, of which the store takes one every two seconds. */
function overload() {
  const limits = { unflushedBytesMax: 300_000, flushBytes: 50_000 }
  const cluster = startCluster('large writes', 1, 0, { replicas: 1, partitions: 1, limits })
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

test('the write of a closed connection does not run after its timeout', () => {
  const { cluster, small, writes } = overload()
  for (const { connection } of writes) connection.session.close()
  cluster.run(11_000)
  const count = small.run('dbsize')
  expect(count).toBeLessThan(writes.length)
  cluster.run(20_000)
  expect(small.run('dbsize')).toBe(count)
})
