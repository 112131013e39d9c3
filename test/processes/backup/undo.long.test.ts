import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { z } from 'zod'
import { connect } from '../../../src/client/connect.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { BANK, Bank } from '../../support/backup/bank-fixture.ts'
import { BIN, runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { RawClient } from '../redis/raw-client.ts'

const sandbox = new NodeSandbox()
const environment = { KEYMESH_SEED: '', KEYMESH_TIMEOUT: '60s' }
let url: URL
let socket: string

/** Returns standard output, or standard error if the command is to fail. */
async function keymesh(args: string[], code = 0, stdin?: string): Promise<string> {
  const run = await runCommand(args, { environment, ...(stdin && { stdin }) })
  expect(run.code, run.stderr).toBe(code)
  return code === 0 ? String(run.stdout) : run.stderr
}

async function redis(commands: string, replies: string): Promise<void> {
  using client = new RawClient(url)
  await client.send(commands).expect(replies)
}

/** Runs the command that ends `output` in a shell. */
async function paste(output: string): Promise<string> {
  const command = output.slice(output.lastIndexOf('keymesh restore') + 'keymesh'.length)
  expect(command).toContain(`--seed ${environment.KEYMESH_SEED}`)
  return (await promisify(execFile)('bash', ['-c', `"$0" "$1"${command}`, process.execPath, BIN]))
    .stdout
}

const cursor = async (): Promise<string> =>
  JSON.parse(await keymesh(['restore', '--at', 'now', '--dry-run', '--json'])).cursor

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--redis', '0'])
  const http = await node.ready(READY_MS_MAX)
  environment.KEYMESH_SEED = await node.listening()
  socket = http.replace('http', 'ws')
  url = new URL(await node.listening('redis'))
  expect(await keymesh(['restore', '--at', '10m'], 2)).toContain('keymesh cluster set history')
  await keymesh(['cluster', 'set', 'history', '1h'])
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test('a flushed Redis database comes back, and the printed commands work', async () => {
  const numbers = Array.from({ length: 2_500 }, (_, i) => i).join(' ')
  const writes = `rpush list ${numbers}; sadd {t}set a; setrange long 6000000 end; hset hash a 1`
  await redis(writes, ':2500 :1 :6000003 :1')
  const at = await cursor()
  await redis('flushdb; set new 1; select 1; set other 1', '+OK +OK +OK +OK')
  const restore = ['restore', '--at', at, '--database', '0']
  expect(await keymesh(restore, 2)).toContain('would create 4 keys, delete 1 key. Nothing was')
  const plan = await keymesh([...restore, '--dry-run', '--limit', '1'])
  expect(plan).toMatch(/^create key \{redis:0\}hash\nand 4 more changes/)
  await redis('dbsize', ':1')
  const report = await paste(`${plan.trim()} --yes`)
  expect(report).toContain('created 4 keys, deleted 1 key')
  const reads = 'dbsize; lindex list -1; scard {t}set; getrange long -3 -1; select 1; dbsize'
  await redis(reads, ':4 $4 2499 :1 $3 end +OK :1')
  await paste(report)
  await redis('dbsize; get new', ':1 $1 1')
})

test('a restore of all keys needs confirmation even if it deletes nothing', async () => {
  await keymesh(['put', 'mode', 'old'])
  const restore = ['restore', '--at', await cursor()]
  await keymesh(['put', 'mode', 'new'])
  for (const selection of [[], ['--prefix', '']])
    expect(await keymesh([...restore, ...selection], 2)).toContain('restoring all keys to')
  expect(await keymesh([...restore, '--yes'])).toContain('replaced 1 key')
})

test('the advice for an interruption keeps the control characters of a prefix', async () => {
  const prefix = "it's \\n\n\u001b7\u200d/"
  await keymesh(['put', `${prefix}1`, 'old'])
  const restore = ['restore', '--at', await cursor(), '--prefix', prefix]
  await keymesh(['put', `${prefix}1`, 'new'])
  const { stdout, stderr } = await runCommand(restore, { environment })
  expect(String(stdout)).not.toContain('\u001b')
  expect(await paste(stderr.slice(0, stderr.lastIndexOf('"')))).toContain('replaced 1 key')
})

test('a copy keeps the other keys of its target, and its undo removes it', async () => {
  const target = "it's $new/"
  for (const key of ['a/1', `${target}own`]) await keymesh(['put', key, 'x'])
  const report = await keymesh(['restore', '--at', 'now', '--prefix', 'a/', '--to-prefix', target])
  expect(report).toContain(': created 1 key\n')
  expect(report).toContain('all later writes to the target')
  await expect(paste(report)).rejects.toThrow('would delete 1 key. Nothing was changed')
  await paste(`${report.trim()} --yes`)
  expect(await keymesh(['scan', '--prefix', target])).toBe(`${target}own\tx\n`)
})

test('a restore names the indexes that its undo keeps', async () => {
  await using kv = await connect({ seeds: environment.KEYMESH_SEED, timeout: 60_000 })
  const schema = z.object({ id: z.number(), email: z.string() })
  const users = defineTable({ schema, key: ['id'], indexes: { byEmail: { on: ['email'] } } })
  await openTables(kv, { users })
  const at = await cursor()
  await keymesh(['table', 'drop-index', 'users', 'byEmail'])
  const report = await keymesh(['restore', '--at', at, '--table', 'users'])
  expect(report).toContain('an undo keeps the index users byEmail')
  await keymesh(['table', 'drop-index', 'users', 'byEmail'])
  const json = await keymesh(['restore', '--at', at, '--table', 'users', '--json'])
  expect(JSON.parse(json).warnings).toEqual([expect.stringContaining('an undo keeps the index')])
})

test('a restore keeps the total of a busy bank', async () => {
  await using kv = await connect({ seeds: environment.KEYMESH_SEED, timeout: 60_000 })
  const bank = new Bank(2_000)
  await bank.setAll(kv)
  const at = await cursor()
  await bank.setAll(kv, 1)
  bank.start(kv, 4, 5)
  await keymesh(['restore', '--at', at, '--prefix', BANK])
  await bank.stop()
  expect(await bank.totalIn(kv)).toBe(bank.total)
})

test('a restore splits a transaction only on request', async () => {
  await using kv = await connect({ seeds: environment.KEYMESH_SEED, timeout: 60_000 })
  const set = (value: number) => kv.batch(['in/a', 'out/a'].map((put) => ({ put, value })))
  await set(1)
  const restore = ['restore', '--at', await cursor(), '--prefix', 'in/', '--yes']
  await set(2)
  expect(await keymesh([...restore, '--dry-run'])).toContain('the restore will be refused')
  expect(await keymesh(restore, 1)).toContain('wrote "in/a" and also "out/a"')
  // A killed process prints no report, so the advice must not depend on the output format.
  const { stderr } = await runCommand([...restore, '--split-transactions', '--json'], {
    environment
  })
  expect(stderr).toMatch(/finish it with "keymesh restore --at \S+ --prefix in\/ --split-trans/)
  expect(await kv.getMany(['in/a', 'out/a'])).toEqual([1, 2])
})

test('a user with one prefix reads its past, and learns what an undo needs', async () => {
  await keymesh(['role', 'add', 'shop', '--read', 'shop/', '--write', 'shop/'])
  const [token = ''] =
    /km1_\S+/.exec(await keymesh(['user', 'add', 'shop', '--role', 'shop'])) ?? []
  await keymesh(['put', 'shop/a', '1'])
  const at = await cursor()
  await keymesh(['txn'], 0, '{"ops":[{"put":"shop/a","value":"2"},{"put":"shop/b","value":"2"}]}')
  const options = { environment: { ...environment, KEYMESH_SEED: socket, KEYMESH_TOKEN: token } }
  const scan = await runCommand(['scan', '--start', 'shop/', '--end', 'shop0', '--at', at], options)
  expect(String(scan.stdout)).toBe('shop/a\t1\n')
  const plan = await runCommand(['restore', '--at', at, '--prefix', 'shop/', '--dry-run'], options)
  expect(String(plan.stdout)).toContain('checking that needs the read permission on all keys')
  const undo = await runCommand(['undo', '--since', at, '--prefix', 'shop/', '--yes'], options)
  expect(undo).toMatchObject({ code: 2, stderr: expect.stringContaining('Nothing was changed') })
})

test('an undo reverts only the mistake, and lists what it skips', async () => {
  await using kv = await connect({ seeds: environment.KEYMESH_SEED, timeout: 60_000 })
  const set = (value: number, ...keys: string[]) => kv.batch(keys.map((put) => ({ put, value })))
  await set(1, 'price/a', 'price/b', 'price/c', 'price/d')
  const since = await cursor()
  await set(0, 'price/a', 'price/b')
  await set(0, 'price/c', 'price/new')
  await set(0, 'price/d', 'sale')
  const undo = ['undo', '--since', since, '--until', await cursor(), '--prefix', 'price/']
  await set(2, 'price/b')
  expect(await keymesh(undo, 2)).toContain('or --yes to confirm')
  expect(JSON.parse(await keymesh([...undo, '--dry-run', '--json']))).toMatchObject({
    dryRun: true,
    reverted: 1,
    skipped: 2,
    replace: { key: 1 },
    delete: { key: 1 },
    skips: [
      { reason: 'outside', name: 'sale', writes: 1 },
      { reason: 'changed', name: 'price/b', writes: 2 }
    ]
  })
  const { code, stdout, stderr } = await runCommand([...undo, '--yes'], { environment })
  expect(stderr).toContain(`finish it with "keymesh undo --since ${since} --until`)
  expect(String(stdout)).toContain('with 2 writes: key price/b has changed since\n')
  expect(String(stdout)).toContain(
    'reverted 1 transaction: replaced 1 key, deleted 1 key; skipped 2'
  )
  expect(code).toBe(1)
  expect(await keymesh(['scan', '--prefix', 'price/'])).toBe(
    'price/a\t0\nprice/b\t2\nprice/c\t1\nprice/d\t0\n'
  )
  await redis('set mistake 1', '+OK')
  expect(await keymesh(['undo', '--since', since], 2)).toContain('the Redis key')
})

test('a backup of the past has a deleted file, and can be the base of an increment', async () => {
  const [past, later] = [join(sandbox.directory, 'past'), join(sandbox.directory, 'later')]
  await keymesh(['files', 'put', '-', 'cat.txt'], 0, 'meow')
  const at = await cursor()
  await keymesh(['files', 'delete', 'cat.txt'])
  expect(await keymesh(['backup', '--at', at, '--file', 'dog.txt', past], 1)).toContain('no file')
  expect(existsSync(past)).toBe(false)
  await keymesh(['backup', '--at', at, '--file', 'cat.txt', past])
  expect(await keymesh(['backup', '--since', past, later])).toContain('and 1 deletion')
  expect(await keymesh(['restore', past])).toContain('restored 1 file')
})

test('an export decodes a Redis value that does not fit into memory', async () => {
  const items = Array.from({ length: 100 }, (_, i) => String(i).padEnd(100_000, 'x'))
  const lines = items.map((item, i) =>
    JSON.stringify({ key: '{redis:2}big', type: 'list', value: [item], append: i > 0 })
  )
  await keymesh(['import'], 0, lines.join('\n'))
  const parts = (await keymesh(['export', '--prefix', '{redis:2}'])).trim().split('\n')
  expect(parts.length).toBeGreaterThan(1)
  expect(parts.flatMap((line) => JSON.parse(line).value).join() === items.join()).toBe(true)
})

test.each([
  ['restore --at -10m', 1, 'too old; the history reaches from'],
  ['restore --at 2027-01-04T12:00', 2, 'ambiguous'],
  ['restore --at 10 min ago', 2, 'put quotes around'],
  ['restore --at now --table typo', 1, 'no table "typo"'],
  ['restore --at now --database 0 --prefix a', 2, 'cannot be combined'],
  ['restore --at now --prefix a --prefix b', 2, '--prefix was given more than once'],
  ['restore --database 5 --database 6 --at now', 2, '--database was given more than once'],
  ['backup --table a --table b file', 2, '--table was given more than once'],
  ['restore --dry-run file', 2, '--dry-run needs --at'],
  ['changes a --from 10m', 2, 'give a time with --since'],
  ['watch a --from m1-0123abcd-1', 2, 'with --since'],
  ['undo', 2, '--since is required'],
  ['undo --since now --prefix typo/', 1, 'no writes of keys below "typo/"'],
  ['undo --since now --until 1s', 2, '--until is earlier than --since'],
  ['restore', 2, 'give a backup FILE'],
  ['backup --at now --since old new', 2, 'cannot be combined']
])('%s is refused', async (command, code, message) => {
  expect(await keymesh(command.split(' '), code)).toContain(message)
})

test('a restore that exceeds the history offers no undo', async () => {
  const value = 'x'.repeat(1_000_000)
  const lines = Array.from({ length: 60 }, (_, i) => JSON.stringify({ key: `large/${i}`, value }))
  await keymesh(['cluster', 'set', 'history-size', '4MiB'])
  await keymesh(['import'], 0, lines.join('\n'))
  const report = await keymesh('restore --at now --prefix large/ --to-prefix copy/'.split(' '))
  expect(report).toContain('created 60 keys\nthis cannot be undone')
})
