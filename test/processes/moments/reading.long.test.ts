import { Redis } from 'ioredis'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { z } from 'zod'
import { connect } from '../../../src/client/connect.ts'
import { defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// The commands that read a moment of the history with --at.

const sandbox = new NodeSandbox()
const environment = { KEYMESH_SEED: '', KEYMESH_TIMEOUT: '60s', KEYMESH_CONSISTENCY: 'eventual' }
let at: string

/** Returns standard output, or standard error if the command is to fail. */
async function keymesh(args: string | string[], code = 0): Promise<string> {
  const run = await runCommand(Array.isArray(args) ? args : args.split(' '), { environment })
  expect(run.code, run.stderr).toBe(code)
  return code === 0 ? String(run.stdout) : run.stderr
}

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--redis', '0'])
  await node.ready(READY_MS_MAX)
  environment.KEYMESH_SEED = await node.listening()
  expect(await keymesh('export --at 10m', 2)).toContain('keymesh cluster set history')
  await keymesh('cluster set history 1h')
  await using kv = await connect({ seeds: environment.KEYMESH_SEED, timeout: 60_000 })
  const redis = new Redis(await node.listening('redis'))
  const schema = z.object({ id: z.number(), total: z.number() })
  const { orders } = await openTables(kv, { orders: defineTable({ schema, key: ['id'] }) })
  for (const id of [1, 2]) await orders.insert({ id, total: 10 * id })
  await kv.batch([1, 2, 3].map((value) => ({ put: `k/${value}`, value })))
  await redis.rpush('list', 'a', 'b')
  await using snapshot = await kv.snapshot()
  at = snapshot.cursor as string
  await kv.batch([{ put: 'k/1', value: 0 }, { delete: 'k/2' }, { put: 'k/4', value: 4 }])
  await redis.flushdb()
  redis.disconnect()
  await dropTable(kv, 'orders')
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test('get shows a replaced key, and not a later one', async () => {
  expect(await keymesh(`get k/1 --at ${at}`)).toBe('1')
  expect(await keymesh('get k/1 --at now')).toBe('0')
  expect(await keymesh(`get k/4 --at ${at}`, 1)).toContain('no key "k/4" at that moment')
})

test('scan lists and counts the keys of the moment', async () => {
  expect(await keymesh(`scan --prefix k/ --at ${at}`)).toBe('k/1\t1\nk/2\t2\nk/3\t3\n')
  const last = '--start k/ --end k/9 --reverse --limit 2 --keys-only'
  expect(await keymesh(`scan ${last} --at ${at}`)).toBe('k/3\nk/2\n')
  expect(await keymesh(`scan --prefix k/ --end k/3 --count --at ${at}`)).toBe('2\n')
})

test('export has a flushed Redis list', async () => {
  const line = JSON.parse(await keymesh(`export --prefix {redis:0} --at ${at}`))
  expect(line).toMatchObject({ key: '{redis:0}list', type: 'list', value: ['a', 'b'] })
})

test('sql reads a dropped table', async () => {
  const query = ['sql', 'SELECT sum(total) AS sum FROM orders', '--json']
  expect(JSON.parse(await keymesh([...query, '--at', at]))).toEqual({ rows: [{ sum: 30 }] })
  await keymesh([...query, '--at', 'now'], 2)
})

test.each([
  ['get k/1 --at 10d', 1, 'too old; the history reaches from'],
  ['export --at 10d', 1, 'too old; the history reaches from'],
  ['get k/1 --at now --consistency eventual', 2, '--at cannot be combined with --consistency'],
  ['scan --at now --consistency strong', 2, '--at cannot be combined with --consistency'],
  ['scan --at m1-0123abcd-1', 2, 'another cluster']
])('%s is refused', async (command, code, message) => {
  expect(await keymesh(command, code)).toContain(message)
})
