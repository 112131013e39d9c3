import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { scaled } from '../../scale.ts'
import { get, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// The node preloads a module that shifts Date.now() by an offset read from a file.

const HOUR_MS = 3_600_000
const CLOCK = `import { readFileSync } from 'node:fs'
const now = Date.now
Date.now = () => now() + Number(readFileSync(process.env.CLOCK_OFF_MS, 'utf8'))`

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

test('a clock jump, with or without a restart, expires no key early', async () => {
  const file = join(sandbox.directory, 'off')
  const preload = join(sandbox.directory, 'clock.mjs')
  writeFileSync(preload, CLOCK)
  const set = (ms: number): void => writeFileSync(file, String(ms))
  set(0)
  const environment = { NODE_OPTIONS: `--import=${preload}`, CLOCK_OFF_MS: file }
  const start = (args: readonly string[] = []) => sandbox.start('node', args, environment)
  let node = start(['--bootstrap', '--partitions', '2', '--replicas', '1'])
  let url = await node.ready(READY_MS_MAX)
  const put = { method: 'PUT', body: 'here' }
  expect((await fetch(`${url}/v1/kv/session?ttl=600000`, put)).status).toBe(200)
  set(HOUR_MS)
  await expect.poll(() => node.log).toMatch(/"byMs":3[56]\d{5},.*"msg":"system clock jumped"/)
  expect(await get(url, 'session')).toEqual({ status: 200, text: 'here' })
  for (const ms of scaled([3 * HOUR_MS], [HOUR_MS, 3 * HOUR_MS, 0])) {
    node.kill('SIGTERM')
    await node.exited()
    set(ms)
    node = start()
    url = await node.ready(READY_MS_MAX)
    expect(await get(url, 'session')).toEqual({ status: 200, text: 'here' })
  }
  // Keys still expire after the jumps.
  expect((await fetch(`${url}/v1/kv/short?ttl=500`, put)).status).toBe(200)
  await expect.poll(async () => (await get(url, 'short')).status).toBe(404)
}, 120_000)
