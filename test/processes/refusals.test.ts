import { once } from 'node:events'
import { chmodSync, copyFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import process from 'node:process'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../cluster/nodes.ts'
import { runCommand } from './command.ts'
import { put, READY_MS_MAX, Stage } from './harness.ts'

// `keymesh start` reports a startup error in one line on stderr. The exit code is 2 if an operator
// must act, and 1 if a later attempt may succeed.

const KEY = '0123456789abcdef'.repeat(4)
const OTHER_KEY = 'fedcba9876543210'.repeat(4)
const FREE = '/ip4/127.0.0.1/tcp/0'

/** Returns the lines of stderr that are not JSON log records. */
function said(node: NodeProcess): string[] {
  return node.log.split('\n').filter((line) => line !== '' && !line.startsWith('{'))
}

async function refusal(node: NodeProcess, exitCode = 2): Promise<string> {
  expect(await node.ended()).toBe(exitCode)
  expect(said(node)).toHaveLength(1)
  return said(node)[0] as string
}

/** Waits until the node logs that its start is delayed for `reason`. */
async function delayed(node: NodeProcess, reason: RegExp): Promise<void> {
  const lines = (): string[] =>
    node.log.split('\n').filter((line) => line.includes('start is delayed'))
  await expect.poll(() => lines().at(-1) ?? '').toMatch(reason)
  expect(node.ending).toBeUndefined()
}

test('an invalid flag, value or configuration file is named in the error', async () => {
  await using stage = new Stage()
  const refused: readonly (readonly [args: string[], line: RegExp])[] = [
    [['--nonsense'], /--nonsense/],
    [['--partitions', '48'], /power of two/],
    [['--config', stage.directory], /cannot read/]
  ]
  const nodes = refused.map(([args], i) => stage.run(`refused-${i}`, args))
  for (const [i, node] of nodes.entries())
    expect(await refusal(node)).toMatch(refused[i]?.[1] ?? '')
})

test('flags override the environment, which overrides the file', async () => {
  await using stage = new Stage()
  const config = join(stage.directory, 'config.json')
  writeFileSync(config, JSON.stringify({ partitions: 3, replicas: 0, logLevel: 'warn' }))
  const environment = { KEYMESH_CONFIG: config, KEYMESH_REPLICAS: '1', KEYMESH_HTTP: 'nonsense' }
  const node = stage.start('node', ['--bootstrap', '--partitions', '4'], environment)
  await node.ready(READY_MS_MAX)
  // The file's log level suppresses info lines.
  expect(node.log).toBe('')
})

test('an unavailable address or a missing file exits with 1', async () => {
  await using stage = new Stage()
  const taken = createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  const { port } = taken.address() as AddressInfo
  const listen = (name: string, ...args: string[]): NodeProcess => {
    const own = ['--data', join(stage.directory, name), '--start-timeout', '0s', '--insecure']
    return stage.run(name, [...own, ...args])
  }
  const p2p = listen('p2p', '--listen', `/ip4/127.0.0.1/tcp/${port}`, '--http', 'off')
  const http = listen('http', '--listen', FREE, '--http', `127.0.0.1:${port}`)
  const far = listen('far', '--listen', '/ip4/192.0.2.1/tcp/0', '--http', 'off')
  const secret = ['--cluster-key-file', join(stage.directory, 'missing')]
  const key = listen('key', '--listen', FREE, '--http', 'off', ...secret)
  const config = listen('config', '--config', join(stage.directory, 'missing'))
  const inUse = /^keymesh: cannot listen on .* the address is in use$/
  for (const node of [p2p, http]) expect(await refusal(node, 1)).toMatch(inUse)
  expect(await refusal(far, 1)).toMatch(/cannot listen on .*: this machine has no such address$/)
  for (const node of [key, config]) expect(await refusal(node, 1)).toMatch(/cannot read .*missing/)
  taken.close()
})

test('a node waits for its key file, its port and its data directory', async () => {
  await using stage = new Stage()
  const taken = createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  const { port } = taken.address() as AddressInfo
  const file = join(stage.directory, 'key')
  const forming = ['--bootstrap', '--partitions', '4', '--cluster-key-file', file]
  const first = stage.start('node', [...forming, '--http', `127.0.0.1:${port}`])
  await delayed(first, /cannot read/)
  writeFileSync(file, KEY)
  await delayed(first, /the address is in use/)
  taken.close()
  await first.ready(READY_MS_MAX)

  const second = stage.run('second', [...first.args])
  await delayed(second, /in use by another process/)
  first.kill('SIGTERM')
  expect(await first.ended()).toBe(0)
  await second.ready(READY_MS_MAX)

  // A waiting node exits cleanly on SIGTERM.
  const third = stage.run('third', [...first.args])
  await delayed(third, /in use by another process/)
  third.kill('SIGTERM')
  expect(await third.ended()).toBe(0)
})

test('an unwritable data directory exits with 2', async () => {
  await using stage = new Stage()
  const impossible = stage.run('data', ['--data', '/proc/keymesh', '--http', 'off'])
  expect(await refusal(impossible)).toMatch(/cannot create \/proc\/keymesh/)
  if (process.getuid?.() !== 0) return
  // Run as another user, because root may write anywhere.
  const data = join(stage.directory, 'node')
  const first = stage.start('node', [])
  await first.listening()
  first.kill('SIGKILL')
  await first.ended()
  chmodSync(stage.directory, 0o755)
  const args = ['start', '--data', data, '--listen', FREE, '--http', 'off']
  for (const mode of [0o700, 0o755]) {
    chmodSync(data, mode)
    const launcher = ['setpriv', '--reuid', '65534', '--clear-groups']
    const run = await runCommand(args, { launcher })
    expect({ mode, ...run }).toMatchObject({ code: 2 })
    expect(run.stderr).toMatch(/permission denied/i)
  }
})

test('only one process can use a data directory at a time', async () => {
  await using stage = new Stage()
  const first = stage.start('node', ['--bootstrap', '--partitions', '4'])
  await first.ready(READY_MS_MAX)
  const second = stage.run('second', [...first.args, '--start-timeout', '0s'])
  expect(await refusal(second, 1)).toMatch(/in use by another process/)
  expect(first.ending).toBeUndefined()
})

test('a data directory that is damaged or belongs to another node is rejected', async () => {
  await using stage = new Stage()
  const first = stage.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await first.ready(READY_MS_MAX)
  for (let i = 0; i < 50; i++) await put(url, `key-${i}`, 'value')
  first.kill('SIGTERM')
  expect(await first.ended()).toBe(0)
  const stranger = stage.start('stranger', [])
  await stranger.listening()
  stranger.kill('SIGKILL')
  await stranger.ended()

  const data = join(stage.directory, 'node')
  const own = join(data, 'node.key')
  const key = readFileSync(own)
  copyFileSync(join(stage.directory, 'stranger', 'node.key'), own)
  expect(await refusal(stage.run('foreign', [...first.args]))).toMatch(/belongs to node/)
  writeFileSync(own, key.subarray(1))
  expect(await refusal(stage.run('keyless', [...first.args]))).toMatch(/node.key is damaged/)
  writeFileSync(own, key)

  const state = join(data, 'state')
  const manifest = readdirSync(state).find((name) => name.startsWith('MANIFEST')) ?? ''
  const parts: readonly (readonly [file: string, line: RegExp])[] = [
    [join(state, manifest), /cannot open .*state: .*empty data directory/],
    [join(state, 'CURRENT'), /empty data directory/],
    [join(data, 'log', 'identity.json'), /identity.json .*is damaged/],
    [join(data, 'log', 'cluster-map'), /cluster-map .*cannot be read/],
    [join(data, 'log', 'log-000000000001.segment'), /damaged at byte/]
  ]
  for (const [i, [file, line]] of parts.entries()) {
    const bytes = readFileSync(file)
    const middle = bytes.length >> 1
    writeFileSync(file, bytes.with(middle, (bytes[middle] ?? 0) ^ 1))
    expect(await refusal(stage.run(`damaged-${i}`, [...first.args]))).toMatch(line)
    writeFileSync(file, bytes)
  }
})

test('two connected nodes that both have --bootstrap exit', async () => {
  await using stage = new Stage()
  const forming = ['--bootstrap', '--expect', '2', '--partitions', '4']
  const first = stage.start('first', forming)
  const second = stage.start('second', [...forming, '--seed', await first.listening()])
  for (const node of [first, second]) expect(await refusal(node)).toMatch(/bootstrap/)
})

test('a node cannot join without the cluster key', async () => {
  await using stage = new Stage()
  const first = stage.start('first', ['--bootstrap', '--partitions', '4'], {
    KEYMESH_CLUSTER_KEY: KEY
  })
  const url = await first.ready(READY_MS_MAX)
  const seed = ['--seed', await first.listening()]
  const strangers = [
    stage.start('other', seed, { KEYMESH_CLUSTER_KEY: OTHER_KEY }),
    stage.start('none', seed)
  ]
  const friend = stage.start('friend', seed, { KEYMESH_CLUSTER_KEY: KEY })
  expect((await put(await friend.ready(READY_MS_MAX), 'key', 'value')).status).toBe(200)
  for (const node of strangers) expect(node.ending).toBeUndefined()
  const cluster = await fetch(`${url}/v1/cluster`)
  expect(await cluster.json()).toMatchObject({ nodes: { length: 2 } })
})
