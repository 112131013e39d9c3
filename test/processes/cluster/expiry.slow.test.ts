import { connect } from 'keymesh'
import { expect, test } from 'vitest'
import { scaled } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const LONG = { timeout: 60_000 }
const BATCH = 1_000

test('expiry starves no transaction, and a mass expiry fails no reader', async () => {
  await using sandbox = new NodeSandbox()
  const cluster = await sandbox.cluster({ partitions: 8, logs: 3 }).start()
  const seeds = await Promise.all(cluster.nodes.map((node) => node.listening()))
  await using kv = await connect({ seeds, ...LONG })
  const putAll = async (prefix: string, count: number, ttlOf: (i: number) => number) => {
    for (let from = 0; from < count; from += BATCH) {
      const numbers = Array.from({ length: BATCH }, (_, i) => from + i)
      await kv.batch(numbers.map((i) => ({ put: prefix + i, value: 1, ttl: ttlOf(i) })))
    }
  }

  await putAll('visit/', 5_000, (i) => 10 * (i + 1))
  const { online, runs } = await kv.transaction(async (tx) => {
    const { length } = await toArray(tx.scan({ prefix: 'visit/', keysOnly: true }))
    tx.put('online', length)
    return { online: length, runs: tx.attempt }
  }, LONG)
  expect(online).toBeGreaterThan(1_024)
  expect(runs).toBeLessThan(10)

  await putAll('session/', scaled(20_000, 100_000), () => 1)
  await kv.put('session/z', 1)
  const page = await fetch(`${cluster.urls[1]}/v1/kv?prefix=session/&limit=10&timeout=60000`)
  expect(await page.json()).toMatchObject({ entries: [{ key: 'session/z' }] })
  expect(await kv.count({ prefix: 'session/' })).toBe(1)
  const first = await kv.transaction((tx) => toArray(tx.scan({ prefix: 'session/', limit: 1 })))
  expect(first).toMatchObject([{ key: 'session/z' }])
})
