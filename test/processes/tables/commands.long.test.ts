import { afterAll, beforeAll, expect, test } from 'vitest'
import { z } from 'zod'
import { connect } from '../../../src/client/connect.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { range } from '../../support/tables/bank.ts'

const orders = defineTable({
  schema: z.object({ id: z.number(), status: z.string(), due: z.date().optional() }),
  key: 'id',
  indexes: { byStatus: 'status', byDue: { on: 'due', unique: true } }
})
const loose = defineTable({ schema: z.looseObject({ id: z.number() }), key: 'id', shards: 1 })
const ODD = {
  id: 1,
  ID: true,
  'a"b': '\x1b[2J',
  at: new Date(0),
  big: 2n ** 62n,
  raw: Uint8Array.of(255),
  list: [7]
}

const sandbox = new NodeSandbox()
let seed = ''

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  seed = await node.listening()
  await using kv = await connect({ seeds: seed, timeout: 30_000 })
  const db = await openTables(kv, { orders, loose })
  await Promise.all(
    range(300).map((id) => db.orders.insert({ id, status: id % 3 ? 'open' : 'paid' }))
  )
  await db.loose.insert(ODD)
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function keymesh(...args: string[]) {
  const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '30s' }
  const { code, stdout, stderr } = await runCommand(args, { environment })
  return { code, out: stdout.toString(), error: stderr.replace(/^keymesh: waiting for .*\n/m, '') }
}

test('indexes are listed and dropped', async () => {
  expect((await keymesh('table', 'list')).out).toMatch(
    /^orders +id +id +8 +byStatus\(status\)\n +byDue\(due\) unique$/m
  )
  expect(await keymesh('table', 'drop-index', 'orders', 'byStatus')).toMatchObject({
    code: 0,
    error: ''
  })
  expect(await keymesh('table', 'drop-index', 'orders', 'byStatus')).toMatchObject({
    code: 1,
    error: expect.stringContaining('it has byDue')
  })
  const { tables } = JSON.parse((await keymesh('table', 'list', '--json')).out)
  expect(tables[1].indexes).toEqual([{ name: 'byDue', on: ['due'], unique: true, state: 'ready' }])
})

test('a table is dropped only after a confirmation', async () => {
  await using kv = await connect({ seeds: seed, timeout: 30_000 })
  await (await openTables(kv, { loose }, { prefix: 'dropped/' })).loose.insert({ id: 1 })
  const table = (...args: string[]) => keymesh('table', ...args, 'loose', '--prefix', 'dropped/')
  expect(await table('drop')).toMatchObject({ code: 2, error: expect.stringContaining('--yes') })
  expect(await table('rows')).toMatchObject({ code: 0, out: '{"id":1}\n' })
  expect(await table('drop', '--yes')).toMatchObject({ code: 0, out: 'dropped the table loose\n' })
  for (const args of [['drop', '--yes'], ['rows'], ['check']]) {
    expect(await table(...args)).toMatchObject({
      code: 1,
      error: expect.stringMatching(/not exist/)
    })
  }
})

test('a check exits with 1 until the table is repaired', async () => {
  await using kv = await connect({ seeds: seed, timeout: 30_000 })
  const db = await openTables(kv, { orders }, { prefix: 'other tables/' })
  await db.orders.insert({ id: 1, status: 'open' })
  for await (const { keyBytes } of kv.scan({
    prefix: 'other tables/i/orders/1/',
    keysOnly: true
  })) {
    await kv.delete(keyBytes)
  }
  const check = (...args: string[]) =>
    keymesh('table', 'check', '--prefix', 'other tables/', ...args)
  expect(await check()).toMatchObject({
    code: 1,
    out:
      'the index byStatus of the table orders lacks the row { id: 1 }\n' +
      'checked 1 row: 1 problem; --repair corrects 1\n'
  })
  const { code, out } = await check('orders', '--repair', '--json')
  const problems = [{ kind: 'missing_entry', index: 'byStatus', isRepaired: true }]
  expect([code, JSON.parse(out)]).toMatchObject([0, { found: 1, repaired: 1, problems }])
  expect(await check()).toMatchObject({ code: 0, out: 'checked 1 row: no problems\n' })
  expect((await check('nothing')).code).toBe(1)
})

test('rows are printed as JSON', async () => {
  expect((await keymesh('table', 'rows', 'orders', '--limit', '2', '--reverse')).out).toBe(
    '{"id":299,"status":"open"}\n{"id":298,"status":"open"}\n'
  )
  expect(JSON.parse((await keymesh('table', 'rows', 'loose', '--json')).out).rows).toEqual([
    { ...ODD, at: '1970-01-01T00:00:00.000Z', big: '4611686018427387904', raw: { base64: '/w==' } }
  ])
  expect((await keymesh('table', 'rows', 'orders', '--prefix', 'other/')).code).toBe(1)
})

test('SQL groups and joins, and says that it reads a copy', async () => {
  const groups =
    '/* größe */ select status, count(*) n, max(due) due from ORDERS group by 1; -- end'
  expect(await keymesh('sql', groups)).toEqual({
    code: 0,
    out: 'status    n  due\nopen    200  NULL\npaid    100  NULL\n',
    error: expect.stringMatching(
      /^keymesh: .*read-only and a moment behind the cluster; 300 rows copied\n$/
    )
  })
  const join = `SELECT o.id, l.id, "a""b", date(at) day, big, list ->> 0 item
    FROM orders o JOIN loose l USING (id)`
  const { out, error } = await keymesh('sql', '--json', join)
  expect(error).toContain('read-only and a moment behind the cluster')
  expect(JSON.parse(out).rows).toEqual([
    { id: 1, 'id:1': 1, 'a"b': '\x1b[2J', day: '1970-01-01', big: `${ODD.big}`, item: 7 }
  ])
})

test.each([
  ['DELETE FROM orders', 'read-only'],
  ['WITH x AS (SELECT 1) DELETE FROM orders', 'read-only'],
  ['SELECT 1; SELECT 2', 'several statements'],
  ['SELECT * FROM order_', 'are: loose, orders'],
  ['SELECT FROM', 'syntax error']
])('SQL refuses %s', async (query, message) => {
  expect(await keymesh('sql', query)).toEqual({
    code: 2,
    out: '',
    error: expect.stringContaining(message)
  })
})
