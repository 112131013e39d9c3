import { expect, test } from 'vitest'
import { parseMetrics, total } from '../../support/http/metrics-parser.ts'
import { get, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('a warm-up leaves no data or counts in the real node, and can be turned off', async () => {
  await using sandbox = new NodeSandbox()
  const args = ['--bootstrap', '--partitions', '4']
  const cold = sandbox.start('cold', [...args, '--warm-up', 'off'], { KEYMESH_WARM_UP: '' })
  await cold.ready(READY_MS_MAX)
  const node = sandbox.start('warm', args, { KEYMESH_WARM_UP: '' })
  const url = await node.ready(READY_MS_MAX)
  await expect.poll(() => node.log, { timeout: 90_000 }).toContain('"msg":"warm-up')
  expect(node.log).toMatch(/"requests":[1-9].*"warm-up ended"/)
  const metrics = parseMetrics(await (await fetch(`${url}/metrics`)).text())
  expect(total(metrics, 'keymesh_http_requests_total')).toBe(0)
  expect((await get(url, 'warm-up/1')).status).toBe(404)
  for (const one of [node, cold]) one.kill('SIGTERM')
  expect(await Promise.all([node.exited(), cold.exited()])).toEqual([0, 0])
  expect(cold.log).not.toContain('warm-up')
})
