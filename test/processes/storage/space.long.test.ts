import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { usedBytes } from '../../../cluster/disk-usage.ts'
import { NodeSandbox, READY_MS_MAX } from '../harness.ts'

const MIB = 1024 * 1024
const KEYS = 400
const VALUE = randomBytes(1_000_000)
const RETURNED_MS_MAX = 120_000

async function send(url: string, method: 'PUT' | 'DELETE', keys: readonly number[]): Promise<void> {
  const body = method === 'PUT' ? VALUE : null
  for (const key of keys) {
    const response = await fetch(`${url}/v1/kv/${key}?timeout=${READY_MS_MAX}`, { method, body })
    expect(response.ok, await response.text()).toBe(true)
  }
}

test.concurrent.for([
  { name: 'while the node runs', partitions: '64', isKilled: false },
  { name: 'after the node was killed', partitions: '1', isKilled: true }
])('the space of deleted keys returns $name', { timeout: 300_000 }, async (variant, { expect }) => {
  await using sandbox = new NodeSandbox()
  const args = ['--bootstrap', '--replicas', '1', '--partitions', variant.partitions]
  const node = sandbox.start('node', args)
  const url = await node.ready(READY_MS_MAX)
  const nodeBytes = (): number => usedBytes(join(sandbox.directory, 'node'))
  // The node fills its disk reserve of 32 MiB in its first seconds.
  await expect.poll(nodeBytes).toBeGreaterThan(32 * MIB)
  const emptyBytes = nodeBytes()
  const keys = Array.from({ length: KEYS }, (_, i) => i)
  const deleted = keys.filter((key) => key % 10 !== 0)
  await send(url, 'PUT', keys)
  await send(url, 'DELETE', deleted)
  if (variant.isKilled) {
    node.kill('SIGKILL')
    await node.exited()
    await sandbox.start('node', args).ready(READY_MS_MAX)
  }
  const liveBytes = (KEYS - deleted.length) * VALUE.length
  await expect
    .poll(() => nodeBytes() - emptyBytes, { timeout: RETURNED_MS_MAX, interval: 1_000 })
    .toBeLessThan(1.5 * liveBytes + 90 * MIB)
})
