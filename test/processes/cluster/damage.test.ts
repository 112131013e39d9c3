import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { metric, NodeSandbox } from '../../support/processes/harness.ts'
import { flipByte, locate } from '../../support/storage/file-damage.ts'

// "Damaged data is repaired", on real files. test/processes/storage has the other kinds of damage.

test('each node finds a different damaged value, and fetches it from another', async () => {
  await using sandbox = new NodeSandbox()
  const environment = { KEYMESH_SCRUB_INTERVAL: '1s' }
  const cluster = await sandbox.cluster({ partitions: 2, environment }).start()
  const values = cluster.urls.map(() => randomBytes(20_000))
  for (const [key, value] of values.entries()) {
    const put = { method: 'PUT', body: new Uint8Array(value) }
    expect((await fetch(`${cluster.urls[0]}/v1/kv/${key}`, put)).status).toBe(200)
  }
  const copies = () =>
    values.flatMap((value, node) => locate(join(cluster.directoryOf(node), 'state'), value) ?? [])
  await expect.poll(copies).toHaveLength(values.length)

  for (const copy of copies()) flipByte(copy)

  const metrics = (name: string) => Promise.all(cluster.urls.map((url) => metric(url, name)))
  await expect.poll(() => metrics('keymesh_rows_repaired_total')).toEqual([1, 1, 1])
  await expect.poll(() => metrics('keymesh_groups_damaged')).toEqual([0, 0, 0])
  await expect.poll(copies).toHaveLength(values.length)
  for (const [key, value] of values.entries()) {
    const response = await fetch(`${cluster.urls[key]}/v1/kv/${key}?consistency=eventual`)
    expect(value.equals(Buffer.from(await response.arrayBuffer()))).toBe(true)
  }
})
