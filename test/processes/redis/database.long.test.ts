import { Redis } from 'ioredis'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('a database can be spread before its first write, but not after it', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', '--bootstrap --partitions 4 --redis 0'.split(' '))
  const http = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '30s' }
  const keymesh = (line: string) => runCommand(line.split(' '), { environment })
  expect((await keymesh('redis database 1 --spread')).code).toBe(0)

  const redis = new Redis(await node.listening('redis'))
  await redis.pipeline().set('k', 'single').select(1).set('k', 'spread').exec()
  redis.disconnect()
  expect(String((await keymesh('get redis:1:k')).stdout)).toBe('spread')
  expect((await keymesh('redis database 1 --spread')).code).toBe(0)
  expect(await keymesh('redis database 0 --spread')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('database 0 has been written to')
  })
  expect((await keymesh('redis database 16')).code).toBe(2)
  expect((await keymesh('redis database --spread')).code).toBe(2)

  const { databases } = JSON.parse(String((await keymesh('redis database --json')).stdout))
  expect(databases.slice(0, 3)).toMatchObject([
    { placement: 'single', oversized: false },
    { placement: 'spread' },
    { placement: 'unset' }
  ])
  const metrics = async (): Promise<string> => (await fetch(`${http}/metrics`)).text()
  await expect
    .poll(metrics, { timeout: READY_MS_MAX, interval: 500 })
    .toContain('keymesh_redis_database_oversized{database="0"} 0')
})
