import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Hosts } from './hosts.ts'

// Nodes on separate hosts use DNS names, as in cluster/deploy. Their IP addresses change on
// restart.

const NAMES = ['node-1', 'node-2', 'node-3'] as const
type Name = (typeof NAMES)[number]

const sandbox = new NodeSandbox()
const nodes = new Map<Name, NodeProcess>()
let hosts: Hosts | string

const addressOf = (name: Name): string => `${name}:7101`

beforeAll(async () => {
  writeFileSync(join(sandbox.directory, 'key'), 'ab'.repeat(32))
  hosts = await Hosts.open(sandbox.directory)
  if (typeof hosts === 'string') return
  for (const name of NAMES) hosts.add(name)
})
afterAll(async () => {
  await sandbox[Symbol.asyncDispose]()
  if (typeof hosts !== 'string') await hosts[Symbol.asyncDispose]()
})

/** The environment of both nodes and commands on the host `name`. */
const settings = (name: Name): Readonly<Record<string, string>> => ({
  KEYMESH_DATA: join(sandbox.directory, name),
  KEYMESH_LISTEN: '0.0.0.0:7101',
  KEYMESH_ANNOUNCE: addressOf(name),
  KEYMESH_HTTP: '0.0.0.0:8101',
  KEYMESH_HTTP_TOKEN_FILE: join(sandbox.directory, 'key'),
  KEYMESH_CLUSTER_KEY_FILE: join(sandbox.directory, 'key'),
  KEYMESH_SEED: NAMES.map(addressOf).join(',')
})

/** Gives the host a new IP address and starts its node. */
function start(network: Hosts, name: Name, args: readonly string[] = []): NodeProcess {
  network.move(name)
  const options = { environment: settings(name), launcher: network.launcher(name) }
  const node = sandbox.run(name, args, options)
  nodes.set(name, node)
  return node
}

/** Runs `keymesh` on the host `name`. */
async function keymesh(network: Hosts, name: Name, ...words: string[]): Promise<string> {
  const environment = { ...settings(name), KEYMESH_TIMEOUT: '60s' }
  const run = await runCommand(words, { environment, launcher: network.launcher(name) })
  return `${run.stdout}${run.stderr}`
}

const exited = (name: Name): Promise<unknown> | undefined => nodes.get(name)?.exited()

test('nodes find each other by names that do not resolve at first', async (context) => {
  if (typeof hosts === 'string') return context.skip(hosts)
  const bootstrapArgs = ['--bootstrap', '--expect', '3', '--partitions', '8']
  const first = start(hosts, 'node-1', bootstrapArgs)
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
  const network = hosts
  network.move('node-2')
  nodes.get('node-2')?.kill('SIGKILL')
  await exited('node-2')
  await start(network, 'node-2').ready(READY_MS_MAX)
  const status = (): Promise<string> => keymesh(network, 'node-1', 'status')
  await expect.poll(status, { timeout: READY_MS_MAX }).toMatch(/^healthy/)
})

test('the cluster recovers when all nodes change their addresses', async (context) => {
  if (typeof hosts === 'string') return context.skip(hosts)
  const network = hosts
  for (const name of NAMES) nodes.get(name)?.kill('SIGTERM')
  await Promise.all(NAMES.map(exited))
  const again = NAMES.map((name) => start(network, name))
  await Promise.all(again.map((node) => node.ready(READY_MS_MAX)))
  expect(await keymesh(network, 'node-2', 'get', 'a')).toBe('one')
})
