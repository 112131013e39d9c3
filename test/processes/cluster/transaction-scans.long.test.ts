import { connect, type Tx } from 'keymesh'
import { expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'

const LONG = { timeout: 100_000 }

async function count(tx: Tx, prefix: string): Promise<number> {
  let keys = 0
  for await (const _ of tx.scan({ prefix, keysOnly: true })) keys++
  return keys
}

test('scans in transactions reach their limit, and see no phantom when a node dies', async () => {
  await using sandbox = new NodeSandbox()
  const { nodes } = await sandbox.cluster({ partitions: 8 }).start()
  const seeds = await Promise.all(nodes.map((node) => node.listening()))
  await using kv = await connect({ seeds, ...LONG })
  for (let batch = 0; batch < 10; batch++) {
    await kv.batch(
      Array.from({ length: 1_000 }, (_, i) => ({ put: `{big}${batch}/${i}`, value: i }))
    )
  }
  await kv.transaction(async (tx) => tx.put('{big}count', await count(tx, '{big}')), LONG)
  expect(await kv.get('{big}count')).toBe(10_000)
  await expect(kv.transaction((tx) => count(tx, '{big}'))).rejects.toThrow('maximum of 10000 keys')

  const keys = Array.from({ length: 10 }, (_, i) => `ticket/${i}`)
  const buyers = keys.map((key) =>
    kv.transaction(async (tx) => tx.put(key, await count(tx, 'ticket/')), LONG)
  )
  await Promise.race(buyers)
  nodes[0]?.kill('SIGKILL')
  await Promise.all(buyers)
  expect(new Set(await kv.getMany(keys))).toEqual(new Set(keys.keys()))
})
