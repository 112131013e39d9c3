import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { runCommand } from '../command.ts'
import { NodeSandbox, READY_MS_MAX } from '../harness.ts'
import { RawClient } from './raw-client.ts'

const sandbox = new NodeSandbox()
const auditFile = join(sandbox.directory, 'audit.log')
const environment: Record<string, string> = { KEYMESH_TIMEOUT: '30s' }
let url: URL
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
  await node.ready(READY_MS_MAX)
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
  await client.expect(/^(?!.*(other|connected_clients|db0)).*user=ada.*redis_version.*PONG$/s)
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
