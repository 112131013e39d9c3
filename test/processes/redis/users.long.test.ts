import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { RawClient } from './raw-client.ts'

const sandbox = new NodeSandbox()
const auditFile = join(sandbox.directory, 'audit.log')
const environment: Record<string, string> = { KEYMESH_TIMEOUT: '30s' }
let url: URL
let http = ''
let token = ''

async function keymesh(line: string): Promise<string> {
  const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
  expect(code, stderr).toBe(0)
  return stdout.toString().trim()
}

beforeAll(async () => {
  const clientAddress = `127.0.0.1:${await freePorts(1)}`
  const args = `--bootstrap --partitions 2 --redis 0 --client-listen ${clientAddress}`.split(' ')
  const node = sandbox.start('node', [...args, '--audit', auditFile, '--audit-writes'])
  http = await node.ready(READY_MS_MAX)
  url = new URL(await node.listening('redis'))
  environment.KEYMESH_SEED = await node.listening()
  await keymesh('role add admin --admin')
  await keymesh('role add app --read {redis:0}app: --write {redis:0}app: --read redis:channel:app:')
  const root = await keymesh('user add root --role admin')
  token = await keymesh('user add ada --role app')
  using client = new RawClient(url)
  await client.send('set other 1; quit').closed
  await keymesh('auth enable')
  Object.assign(environment, { KEYMESH_SEED: clientAddress, KEYMESH_TOKEN: root })
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test('a client must log in', async () => {
  using client = new RawClient(url)
  client.send(`get other; auth ${environment.KEYMESH_TOKEN}; get other`)
  await client.expect(/^-NOAUTH .* \+OK \$1 1$/)
})

test('an old Redis password works as long as no token is required', async () => {
  using client = new RawClient(url)
  await keymesh('auth disable')
  await client.send('auth km1_typo; auth old; get other').expect(/^-WRONGPASS .* \+OK \$1 1$/)
  await keymesh('auth enable')
  await client.send('get other; auth old').expect(/^-NOAUTH .* -WRONGPASS /)
})

test('every user may subscribe to the events of Sentinel, but not publish them', async () => {
  using client = new RawClient(url)
  client.send(`auth ${token}; publish +sdown a; subscribe +switch-master; psubscribe [-+]sdown`)
  await client.expect(/^\+OK -NOPERM .* :1 .* :2$/)
  await client.send('psubscribe +*').expect(/^-NOPERM /)
})

test.each([
  'get other',
  'mset app:a 1 other 2',
  'select 1; get app:a',
  'multi; get other; exec',
  'watch other; multi; exec',
  `eval "return redis.call('get', 'other')" 0`,
  'flushall',
  'publish app:news a',
  'subscribe app:news other',
  'psubscribe ap*',
  'pubsub numsub other',
  'config set notify-keyspace-events KA',
  'client kill type normal',
  'script flush',
  'multi; function flush; exec'
])('a user with one prefix is refused: %s', async (commands) => {
  using client = new RawClient(url)
  await client.send(`auth ${token}; ${commands}`).expect(/-NOPERM user ada lacks/)
})

test('a user sees neither the keys nor the connections of others', async () => {
  using admin = new RawClient(url)
  await admin
    .send(`auth ${environment.KEYMESH_TOKEN}; client setname other; subscribe other`)
    .expect(/:1$/)
  using client = new RawClient(url)
  client.send(`auth ${token}; client list; keys *; scan 0; pubsub channels; info all; ping`)
  await client.expect(/^(?!.*(other|connected_clients|db0:)).*user=ada.*redis_version.*PONG$/s)
})

test('a cursor does not show whether keys of others match a pattern', async () => {
  await keymesh('role add two --read {redis:0}s:b --read {redis:0}s:d')
  const own = await keymesh('user add two --role two')
  using client = new RawClient(url)
  const keys = ['a1', 'a2', 'b', 'c1', 'c2', 'd', 'e'].map((key) => `s:${key} 1`).join(' ')
  await client
    .send(`auth ${environment.KEYMESH_TOKEN}; mset ${keys}; auth ${own}`)
    .expect('+OK +OK +OK')
  for (const prefix of ['s:a', 's:c', 'absent']) {
    await client.send(`scan 0 match ${prefix}* count 1`).expect('*2 $1 0 *0')
  }
  await client.send('scan 0 count 3; dbsize').expect('*2 $1 0 *2 $3 s:b $3 s:d :2')
})

test('each refusal has an audit line, with its keys and a request id', async () => {
  const own = await keymesh('user add eve --role app')
  const file = join(sandbox.directory, 'backup')
  await keymesh(`backup ${file} --prefix b/`)
  for (const line of ['status', 'redis get other', 'redis database 0', `restore ${file}`]) {
    const run = await runCommand(line.split(' '), {
      environment: { ...environment, KEYMESH_TOKEN: own }
    })
    expect(run.stderr).toContain('user eve lacks')
  }
  await fetch(`${http}/v1/redis/0/other`, { headers: { authorization: `Bearer ${own}` } })
  using client = new RawClient(url)
  await client.send(`auth ${own}; get other`).expect(/NOPERM/)
  const refusals = () => {
    const lines = readFileSync(auditFile, 'utf8').match(/.*"refusal","user":"eve".*/g) ?? []
    const events = lines.map((line) => JSON.parse(line)).filter(({ requestId }) => requestId !== '')
    return [
      ...new Set(events.map(({ via, call, keys }) => `${via}: ${call} ${JSON.stringify(keys)}`))
    ]
  }
  await expect
    .poll(refusals)
    .toEqual([
      'client: status []',
      'client: redis read ["{redis:0}other"]',
      'client: redis read []',
      ...['b/', 'b', ''].map((store) => `client: get ["${store}.layer"]`),
      'client: restore [{"prefix":"b/"}]',
      'http: redis read ["{redis:0}other"]',
      'redis: GET ["{redis:0}other"]'
    ])
})

test.each([
  ['rpush app:ids 1; sort app:ids by salary:*', 'SORT {redis:0}salary:1'],
  [`eval "return redis.call('get', 'hidden')" 1 app:a`, 'EVAL {redis:0}hidden'],
  ['mset app:a 1 second 2', 'MSET {redis:0}second'],
  ['multi; set app:a 1; get queued; exec', 'GET {redis:0}queued'],
  ['watch watched; multi; exec', 'EXEC {redis:0}watched'],
  ['publish secret a', 'PUBLISH redis:channel:secret'],
  [`get ${'k'.repeat(300)}`, `GET {redis:0}${'k'.repeat(300)}`]
])('the audit line names the refused key: %s', async (commands, expected) => {
  const before = readFileSync(auditFile, 'utf8').length
  using client = new RawClient(url)
  await client.send(`auth ${token}; ${commands}; del app:last`).expect(/NOPERM.*:0$/)
  const lines = () => readFileSync(auditFile, 'utf8').slice(before)
  await expect.poll(lines, { timeout: 5_000 }).toContain('app:last')
  const refusals = (lines().match(/.*"refusal".*/g) ?? []).map((line) => JSON.parse(line))
  expect(refusals.map(({ call, keys }) => `${call} ${keys}`)).toEqual([expected])
})

test('keyspace events name only keys that the subscriber may read', async () => {
  await keymesh('role add events --read {redis:0}app: --read redis:channel:')
  const own = await keymesh('user add ian --role events')
  using admin = new RawClient(url)
  using watcher = new RawClient(url)
  using subscriber = new RawClient(url)
  const login = `auth ${environment.KEYMESH_TOKEN}`
  await watcher.send(`${login}; subscribe __keyspace@0__:other`).expect(/:1$/)
  await subscriber.send(`auth ${own}; pubsub channels; psubscribe *`).expect(/^\+OK \*0 .*:1$/)
  admin.send(`${login}; config set notify-keyspace-events KE$; set other 1; set app:e 1`)
  await subscriber.expect(/^(?!.*other).*__keyspace@0__:app:e.*__keyevent@0__:set \$5 app:e$/)
  await admin.send('config set notify-keyspace-events ""').expect(/^(\+OK ){4}\+OK$/)
})

test('writes and refusals are audited without values or tokens', async () => {
  using client = new RawClient(url)
  await client
    .send(`auth ${token}; multi; set app:b private; exec; del b`)
    .expect(/\*1 \+OK -NOPERM/)
  const lines = () => readFileSync(auditFile, 'utf8')
  await expect.poll(lines).toMatch(/"refusal".*"ada".*"DEL".*\{redis:0\}b/)
  expect(lines()).toMatch(/"write".*"ada".*"SET".*\{redis:0\}app:b/)
  for (const secret of ['private', token]) expect(lines()).not.toContain(secret)
})

test('renewing a token ends its subscriptions and blocked commands', async () => {
  const old = await keymesh('user add bob --role app')
  using subscriber = new RawClient(url)
  using worker = new RawClient(url)
  await subscriber.send(`auth ${old}; psubscribe app:*`).expect(/:1$/)
  await worker.send(`auth ${old}; blpop app:jobs 0`).expect('+OK')
  await keymesh('user token bob')
  await subscriber.closed
  await worker.expect(/^-NOAUTH /)
})
