import { Redis } from 'ioredis'
import { expect, onTestFinished, test } from 'vitest'
import type { ClusterLoad } from '../../../src/base/protocol/inspection/api.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('the size of the data includes large Redis values that were just written', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '8', '--redis', '127.0.0.1:0'])
  const url = await node.ready(READY_MS_MAX)
  const redis = new Redis(await node.listening('redis'))
  onTestFinished(() => redis.disconnect())
  const items = Array.from({ length: 1_000 }, (_, i) => String(i).padEnd(500, 'x'))
  await redis.rpush('list', ...items)
  await redis.hset('hash', { ...items })
  await redis.set('string', 'x'.repeat(1_500_000))
  const { bytes } = (await (await fetch(`${url}/v1/cluster/load`)).json()) as ClusterLoad
  const total = bytes.reduce<number>((sum, one) => sum + (one ?? 0), 0)
  expect(total).toBeGreaterThan(2_500_000)
  expect(total).toBeLessThan(3_000_000)
})
