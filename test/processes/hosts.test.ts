import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { NodeProcess } from '../../cluster/nodes.ts'
import { runCommand } from './command.ts'
import { READY_MS_MAX, Stage } from './harness.ts'
import { Hosts } from './hosts.ts'

// Nodes on separate hosts use DNS names, as in cluster/deploy. Their IP addresses change on
// restart.

const NAMES = ['node-1', 'node-2', 'node-3'] as const
type Name = (typeof NAMES)[number]

const stage = new Stage()
const nodes = new Map<Name, NodeProcess>()
let hosts: Hosts | string

const addressOf = (name: Name): string => `/dns4/${name}/tcp/7101`

beforeAll(async () => {
  writeFileSync(join(stage.directory, 'key'), 'ab'.repeat(32))
  hosts = await Hosts.open(stage.directory)
  if (typeof hosts === 'string') return
  for (const name of NAMES) hosts.add(name)
})
afterAll(async () => {
  await stage[Symbol.asyncDispose]()
  if (typeof hosts !== 'string') await hosts[Symbol.asyncDispose]()
})

/** The environment of both nodes and commands on the host `name`. */
const settings = (name: Name): Readonly<Record<string, string>> => ({
  KEYMESH_DATA: join(stage.directory, name),
  KEYMESH_LISTEN: '/ip4/0.0.0.0/tcp/7101',
  KEYMESH_ANNOUNCE: addressOf(name),
  KEYMESH_HTTP: '0.0.0.0:8101',
  KEYMESH_HTTP_TOKEN_FILE: join(stage.directory, 'key'),
  KEYMESH_CLUSTER_KEY_FILE: join(stage.directory, 'key'),
  KEYMESH_SEED: NAMES.map(addressOf).join(',')
})

/** Gives the host a new IP address and starts its node. */
function start(on: Hosts, name: Name, args: readonly string[] = []): NodeProcess {
  on.move(name)
  const options = { environment: settings(name), launcher: on.launcher(name) }
  const node = stage.run(name, args, options)
  nodes.set(name, node)
  return node
}

/** Runs `keymesh` on the host `name`. */
async function keymesh(on: Hosts, name: Name, ...words: string[]): Promise<string> {
  const environment = { ...settings(name), KEYMESH_TIMEOUT: '60s' }
  const run = await runCommand(words, { environment, launcher: on.launcher(name) })
  return `${run.stdout}${run.stderr}`
}

const ended = (name: Name): Promise<unknown> | undefined => nodes.get(name)?.ended()

test('nodes find each other by names that do not resolve at first', async (context) => {
  if (typeof hosts === 'string') return context.skip(hosts)
  const forming = ['--bootstrap', '--expect', '3', '--partitions', '8']
  const first = start(hosts, 'node-1', forming)
  await first.listening()
  const others = [start(hosts, 'node-2'), start(hosts, 'node-3')]
  for (const node of [first, ...others]) {
    expect(await node.ready(READY_MS_MAX)).toBe('http://0.0.0.0:8101')
  }
  expect(await keymesh(hosts, 'node-1', 'put', 'a', 'one')).toMatch(/^written/)
  expect(await keymesh(hosts, 'node-3', 'get', 'a')).toBe('one')
})

test('a node that vanished silently rejoins from another address', async (context) => {
  if (typeof hosts === 'string') return context.skip(hosts)
  const on = hosts
  on.move('node-2')
  nodes.get('node-2')?.kill('SIGKILL')
  await ended('node-2')
  await start(on, 'node-2').ready(READY_MS_MAX)
  const status = (): Promise<string> => keymesh(on, 'node-1', 'status')
  await expect.poll(status, { timeout: READY_MS_MAX }).toMatch(/^healthy/)
})

test('the cluster recovers when all nodes change their addresses', async (context) => {
  if (typeof hosts === 'string') return context.skip(hosts)
  const on = hosts
  for (const name of NAMES) nodes.get(name)?.kill('SIGTERM')
  await Promise.all(NAMES.map(ended))
  const again = NAMES.map((name) => start(on, name))
  await Promise.all(again.map((node) => node.ready(READY_MS_MAX)))
  expect(await keymesh(on, 'node-2', 'get', 'a')).toBe('one')
})
