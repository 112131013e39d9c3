import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { homeLeader } from '../redis/connection.ts'
import { runProgram, startSettled } from './fixture.ts'
import { link } from './shapes.ts'

// Goal: a value that takes longer than any limit on silence crosses the thin link of a client.

const LARGE = 'x'.repeat(1_000_000)
const THIN = link(40, 0.5, 4 * 1024 * 1024)

function startBehindThinLink() {
  const cluster = startSettled(1, { replicas: 1 })
  cluster.network.shape(['client1'], ['node1'], THIN)
  return { cluster, copiesSent: () => Math.round(cluster.network.sent.bytes / LARGE.length) }
}

/** Returns the keys that the watch of `kv` has delivered a while after two puts. */
async function watchPuts(kv: KeyMesh, writer: KeyMesh, waitMs: number): Promise<string[]> {
  const watch = kv.watch({ prefix: '' })[Symbol.asyncIterator]()
  await watch.next()
  await writer.put('{a}large', LARGE)
  await writer.put('{a}small', 1)
  const late = kv.runtime.sleep(waitMs)
  const keys: string[] = []
  while (keys.length < 2) {
    const next = await Promise.race([watch.next(), late])
    if (next === undefined) break
    if (next.value.type === 'put') keys.push(next.value.key)
  }
  await watch.return?.()
  return keys
}

test('a put and a get each send the value once', async () => {
  const { cluster, copiesSent } = startBehindThinLink()
  await runProgram(cluster, async (kv) => {
    await kv.put('large', LARGE)
    expect(await kv.get('large')).toHaveLength(LARGE.length)
  })
  expect(copiesSent()).toBe(2)
})

test('full batches of puts arrive in time, and are sent once', async () => {
  const { cluster } = startBehindThinLink()
  const value = 'x'.repeat(1_000)
  await runProgram(cluster, async (kv) => {
    await Promise.all(Array.from({ length: 250 }, (_, i) => kv.put(`key${i}`, value)))
  })
  expect(cluster.network.sent.bytes).toBeLessThan(1.3 * 250 * value.length)
})

test('a watch downloads the value once', async () => {
  const { cluster, copiesSent } = startBehindThinLink()
  await runProgram(cluster, async (kv, { connect }) => {
    expect(await watchPuts(kv, await connect(), 20_000)).toEqual(['{a}large', '{a}small'])
  })
  expect(copiesSent()).toBe(2)
})

test('a watch gets past the value if the thin link is behind a relay', async () => {
  const cluster = startSettled(2, { replicas: 1, partitions: 1 })
  cluster.network.setFirewall('client1', [homeLeader(cluster).leader.name])
  cluster.network.shape(['node1'], ['node2'], link(40, 1, 32 * 1024))
  await runProgram(cluster, async (kv, { connect }) => {
    expect(await watchPuts(kv, await connect(), 90_000)).toEqual(['{a}large', '{a}small'])
  })
})
