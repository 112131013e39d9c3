import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Hosts } from './hosts.ts'

// Nodes that have only public addresses find each other without --announce, whether they listen on
// all addresses, on one address, or on a name.

const LISTEN = {
  'node-1': '/ip4/0.0.0.0/tcp/7101',
  'node-2': '/dns4/node-2/tcp/7101',
  'node-3': '/ip4/5.78.0.3/tcp/7101'
} as const
type Name = keyof typeof LISTEN
const NAMES = Object.keys(LISTEN) as Name[]

const sandbox = new NodeSandbox()
let hosts: Hosts | string

beforeAll(async () => {
  writeFileSync(join(sandbox.directory, 'key'), 'ab'.repeat(32))
  hosts = await Hosts.open(sandbox.directory, '5.78.0')
  if (typeof hosts === 'string') return
  for (const name of NAMES) {
    hosts.add(name)
    hosts.move(name)
  }
})
afterAll(async () => {
  await sandbox[Symbol.asyncDispose]()
  if (typeof hosts !== 'string') await hosts[Symbol.asyncDispose]()
})

const settings = (name: Name): Readonly<Record<string, string>> => ({
  KEYMESH_DATA: join(sandbox.directory, name),
  KEYMESH_LISTEN: LISTEN[name],
  KEYMESH_HTTP: '127.0.0.1:0',
  KEYMESH_CLUSTER_KEY_FILE: join(sandbox.directory, 'key'),
  KEYMESH_SEED: '/dns4/node-1/tcp/7101'
})

test('the cluster keeps serving after the seed node is killed', async (context) => {
  if (typeof hosts === 'string') return context.skip(hosts)
  const network = hosts
  const start = (name: Name, args: readonly string[] = []) =>
    sandbox.run(name, args, { environment: settings(name), launcher: network.launcher(name) })
  const first = start('node-1', ['--bootstrap', '--expect', '3', '--partitions', '8'])
  await first.listening()
  const others = [start('node-2'), start('node-3')]
  for (const node of [first, ...others]) await node.ready(READY_MS_MAX)
  first.kill('SIGKILL')
  await first.exited()
  const keymesh = async (name: Name, ...words: string[]): Promise<string> => {
    const environment = {
      ...settings(name),
      KEYMESH_SEED: LISTEN['node-3'],
      KEYMESH_TIMEOUT: '30s'
    }
    const run = await runCommand(words, { environment, launcher: network.launcher(name) })
    return `${run.stdout}${run.stderr}`
  }
  for (const key of ['a', 'b', 'c', 'd']) {
    expect(await keymesh('node-3', 'put', key, 'one')).toMatch(/^written/)
    expect(await keymesh('node-2', 'get', key)).toBe('one')
  }
})
