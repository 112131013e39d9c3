import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { usedBytes } from '../../../cluster/disk-usage.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const MIB = 1024 * 1024
/** `bytes` is what a key takes on the disk. */
const IN_TABLES = {
  count: 30_000,
  // Only small values stay in the tables. The key is stored in its record and in the key index.
  suffix: randomBytes(3_000).toString('base64url'),
  value: randomBytes(400),
  bytes: 8_400
}
const IN_FILES = { count: 400, suffix: '', value: randomBytes(1_000_000), bytes: 1_000_000 }
const RETURNED_MS_MAX = 120_000

/** Deletes the keys if `body` is null. */
async function send(url: string, keys: readonly string[], body: Buffer | null): Promise<void> {
  const method = body === null ? 'DELETE' : 'PUT'
  const left = keys.values()
  const sendLeft = async (): Promise<void> => {
    for (const key of left) {
      const response = await fetch(`${url}/v1/kv/${key}?timeout=${READY_MS_MAX}`, { method, body })
      expect(response.ok, await response.text()).toBe(true)
    }
  }
  await Promise.all(Array.from({ length: body === IN_FILES.value ? 1 : 16 }, sendLeft))
}

test.concurrent.for([
  { name: 'while the node runs', partitions: '64', isKilled: false, ...IN_TABLES },
  { name: 'after the node was killed', partitions: '1', isKilled: true, ...IN_TABLES },
  { name: 'from value files', partitions: '64', isKilled: false, ...IN_FILES },
  { name: 'from value files after a kill', partitions: '1', isKilled: true, ...IN_FILES }
])('the space of deleted keys returns $name', { timeout: 480_000 }, async (variant, { expect }) => {
  await using sandbox = new NodeSandbox()
  const args = ['--bootstrap', '--replicas', '1', '--partitions', variant.partitions]
  const node = sandbox.start('node', args)
  const url = await node.ready(READY_MS_MAX)
  const nodeBytes = (): number => usedBytes(join(sandbox.directory, 'node'))
  // The node fills its disk reserve of 32 MiB in its first seconds.
  await expect.poll(nodeBytes).toBeGreaterThan(32 * MIB)
  const emptyBytes = nodeBytes()
  const keys = Array.from({ length: variant.count }, (_, i) => `${i}-${variant.suffix}`)
  const deleted = keys.filter((_, i) => i % 10 !== 0)
  await send(url, keys, variant.value)
  await send(url, deleted, null)
  if (variant.isKilled) {
    node.kill('SIGKILL')
    await node.exited()
    await sandbox.start('node', args).ready(READY_MS_MAX)
  }
  const liveBytes = (keys.length - deleted.length) * variant.bytes
  await expect
    .poll(() => nodeBytes() - emptyBytes, { timeout: RETURNED_MS_MAX, interval: 1_000 })
    .toBeLessThan(1.5 * liveBytes + 90 * MIB)
})
