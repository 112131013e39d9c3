import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { afterAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { issueToken } from '../../../src/layers/tokens/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { metric, NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// Each node forms its cluster with a wrong clock, which is then corrected.

const YEAR_MS = 365 * 86_400_000
const CLOCK = `import { readFileSync } from 'node:fs'
const now = Date.now
Date.now = () => now() + Number(readFileSync(process.env.CLOCK_OFF_MS, 'utf8'))`

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

async function startCorrected(name: string, errorMs: number) {
  const [file, preload] = [join(sandbox.directory, `${name}.off`), join(sandbox.directory, 'c.mjs')]
  writeFileSync(preload, CLOCK)
  writeFileSync(file, `${errorMs}`)
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const environment = { NODE_OPTIONS: `--import=${preload}`, CLOCK_OFF_MS: file }
  const args = ['--bootstrap', '--partitions', '2', '--redis', address]
  const node = sandbox.start(name, args, environment)
  const [http, seed] = [await node.ready(READY_MS_MAX), await node.listening()]
  const keymesh = async (...words: string[]): Promise<string> => {
    const { code, stdout, stderr } = await runCommand([
      ...words,
      '--seed',
      seed,
      '--timeout',
      '60s'
    ])
    expect(code, stderr).toBe(0)
    return stdout.toString()
  }
  // The node reads the file all the time. An empty one counts as 0 too.
  writeFileSync(file, '0')
  const clock = async () => JSON.parse(await keymesh('status', '--json')).clock
  await expect.poll(clock, { timeout: READY_MS_MAX, interval: 2_000 }).toHaveProperty('correctedAt')
  expect(await metric(http, 'keymesh_cluster_time_offset_seconds')).toBeCloseTo(-errorMs / 1_000, 0)
  const redis = new Redis(`redis://${address}`)
  return { http, keymesh, redis, [Symbol.dispose]: () => redis.disconnect() }
}

/** Expects a date from `start` to the present. */
function expectSince(start: number, date: unknown): void {
  expect(date).toBeGreaterThanOrEqual(start - 1_000)
  expect(date).toBeLessThanOrEqual(Date.now() + 1_000)
}

async function firstEvent(
  url: string
): Promise<{ readonly time: number; readonly events?: [{ time: number }] }> {
  let text = ''
  for await (const chunk of (await fetch(url)).body ?? []) {
    text += Buffer.from(chunk)
    const [, data] = /^event: (?:put|changes)\n.*\ndata: (.*)\n/m.exec(text) ?? []
    if (data !== undefined) return JSON.parse(data)
  }
  throw new Error(`the stream has ended after ${text}`)
}

test('all interfaces have right dates, also after a restore into another cluster', async () => {
  using slow = await startCorrected('slow', -YEAR_MS)
  const { http, keymesh, redis } = slow
  await keymesh('cluster', 'set', 'history', '1h')
  // This waits until all partitions record their changes.
  await keymesh('scan', '--at', 'now')
  const start = Date.now()
  const expiresAt = start + 3_600_000
  await redis.set('k', 'v', 'PXAT', expiresAt)
  await redis.hset('h', 'a', 1, 'b', 2)
  await redis.call('hpexpireat', 'h', expiresAt, 'fields', 1, 'a')
  await keymesh('put', 'plain', 'v')
  expectSince(start, expiresAt - (await redis.pttl('k')))
  expectSince(start, Number((await redis.time())[0]) * 1_000 + 999)
  expectSince(start, Number.parseInt(`${await redis.xadd('s', '*', 'a', 'b')}`, 10))
  expect(await keymesh('export')).toContain(new Date(expiresAt).toISOString())
  const query = `prefix=plain&since=${start}`
  expectSince(start, (await firstEvent(`${http}/v1/watch?${query}`)).time)
  const batch = await firstEvent(`${http}/v1/changes?${query}`)
  for (const time of [batch.time, batch.events?.[0].time]) expectSince(start, time)
  const history = await (await fetch(`${http}/v1/history/plain`)).json()
  expectSince(start, (history as { versions: [{ time: number }] }).versions[0].time)

  const file = join(sandbox.directory, 'slow.backup')
  expectSince(start, Date.parse(JSON.parse(await keymesh('backup', file, '--json')).time))
  // The node adopts the new map after it has answered the command.
  const lastBackup = () => metric(http, 'keymesh_last_backup_timestamp_seconds')
  await expect.poll(lastBackup, { timeout: READY_MS_MAX }).toBeGreaterThan(0)
  expectSince(start, (await lastBackup()) * 1_000)
  using fast = await startCorrected('fast', YEAR_MS)
  await fast.keymesh('restore', file)
  expect(await fast.redis.pexpiretime('k')).toBe(expiresAt)
  expect(await fast.redis.call('hpexpiretime', 'h', 'fields', 2, 'a', 'b')).toEqual([expiresAt, -1])
}, 240_000)

test.each([-YEAR_MS, YEAR_MS])(
  'a token ends on time if the clock was off by %d ms',
  async (ms) => {
    using node = await startCorrected(`tokens${ms}`, ms)
    await node.keymesh('role', 'add', 'web', '--read', 'home/')
    const output = await node.keymesh('user', 'add', 'web', '--role', 'web', '--issuer')
    const issuer = /km1_\S+/.exec(output)?.[0] ?? ''
    const token = await issueToken(issuer, { subject: 'ann', read: ['home/'], ttl: 5_000 })
    const headers = { authorization: `Bearer ${token}` }
    const status = async () => (await fetch(`${node.http}/v1/kv/home/none`, { headers })).status
    await expect.poll(status, { timeout: 4_000 }).toBe(404)
    await expect.poll(status, { timeout: 10_000 }).toBe(401)
  },
  120_000
)
