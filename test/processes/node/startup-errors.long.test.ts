import { once } from 'node:events'
import { chmodSync, copyFileSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import process from 'node:process'
import { expect, test } from 'vitest'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'

// `keymesh start` reports a startup error in one line on stderr. The exit code is 2 if an operator
// must act, and 1 if a later attempt may succeed.

const KEY = '0123456789abcdef'.repeat(4)
const OTHER_KEY = 'fedcba9876543210'.repeat(4)
const FREE = '/ip4/127.0.0.1/tcp/0'

/** Returns the lines of stderr that are not JSON log records. */
function plainLines(node: NodeProcess): string[] {
  return node.log.split('\n').filter((line) => line !== '' && !line.startsWith('{'))
}

async function startupError(node: NodeProcess, exitCode = 2): Promise<string> {
  expect(await node.exited()).toBe(exitCode)
  expect(plainLines(node)).toHaveLength(1)
  return plainLines(node)[0] as string
}

/** Waits until the node logs that its start is delayed for `reason`. */
async function waitForDelay(node: NodeProcess, reason: RegExp): Promise<void> {
  const lines = (): string[] =>
    node.log.split('\n').filter((line) => line.includes('start is delayed'))
  await expect.poll(() => lines().at(-1) ?? '').toMatch(reason)
  expect(node.exitStatus).toBeUndefined()
}

test('an invalid flag, value or configuration file is named in the error', async () => {
  await using sandbox = new NodeSandbox()
  const refused: readonly (readonly [args: string[], line: RegExp])[] = [
    [['--nonsense'], /--nonsense/],
    [['--partitions', '48'], /power of two/],
    [['--config', sandbox.directory], /cannot read/]
  ]
  const nodes = refused.map(([args], i) => sandbox.run(`refused-${i}`, args))
  for (const [i, node] of nodes.entries())
    expect(await startupError(node)).toMatch(refused[i]?.[1] ?? '')
})

test('flags override the environment, which overrides the file', async () => {
  await using sandbox = new NodeSandbox()
  const config = join(sandbox.directory, 'config.json')
  writeFileSync(config, JSON.stringify({ partitions: 3, replicas: 0, logLevel: 'warn' }))
  const environment = { KEYMESH_CONFIG: config, KEYMESH_REPLICAS: '1', KEYMESH_HTTP: 'nonsense' }
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'], environment)
  await node.ready(READY_MS_MAX)
  // The file's log level suppresses info lines.
  expect(node.log).toBe('')
})

test('an unavailable address or a missing file exits with 1', async () => {
  await using sandbox = new NodeSandbox()
  const taken = createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  const { port } = taken.address() as AddressInfo
  const listen = (name: string, ...args: string[]): NodeProcess => {
    const own = ['--data', join(sandbox.directory, name), '--start-timeout', '0s', '--insecure']
    return sandbox.run(name, [...own, ...args])
  }
  const p2p = listen('p2p', '--listen', `/ip4/127.0.0.1/tcp/${port}`, '--http', 'off')
  const http = listen('http', '--listen', FREE, '--http', `127.0.0.1:${port}`)
  const unassigned = listen('far', '--listen', '/ip4/192.0.2.1/tcp/0', '--http', 'off')
  const secret = ['--cluster-key-file', join(sandbox.directory, 'missing')]
  const key = listen('key', '--listen', FREE, '--http', 'off', ...secret)
  const config = listen('config', '--config', join(sandbox.directory, 'missing'))
  const inUse = /^keymesh: cannot listen on .* the address is in use$/
  for (const node of [p2p, http]) expect(await startupError(node, 1)).toMatch(inUse)
  expect(await startupError(unassigned, 1)).toMatch(
    /cannot listen on .*: this machine has no such address$/
  )
  for (const node of [key, config])
    expect(await startupError(node, 1)).toMatch(/cannot read .*missing/)
  taken.close()
})

test('a node waits for its key file, its port and its data directory', async () => {
  await using sandbox = new NodeSandbox()
  const taken = createServer().listen(0, '127.0.0.1')
  await once(taken, 'listening')
  const { port } = taken.address() as AddressInfo
  const file = join(sandbox.directory, 'key')
  const bootstrapArgs = ['--bootstrap', '--partitions', '4', '--cluster-key-file', file]
  const first = sandbox.start('node', [...bootstrapArgs, '--http', `127.0.0.1:${port}`])
  await waitForDelay(first, /cannot read/)
  writeFileSync(file, KEY)
  await waitForDelay(first, /the address is in use/)
  taken.close()
  await first.ready(READY_MS_MAX)

  const second = sandbox.run('second', [...first.args])
  await waitForDelay(second, /in use by another process/)
  first.kill('SIGTERM')
  expect(await first.exited()).toBe(0)
  await second.ready(READY_MS_MAX)

  // A waiting node exits cleanly on SIGTERM.
  const third = sandbox.run('third', [...first.args])
  await waitForDelay(third, /in use by another process/)
  third.kill('SIGTERM')
  expect(await third.exited()).toBe(0)
})

test('an unwritable data directory exits with 2', async () => {
  await using sandbox = new NodeSandbox()
  const impossible = sandbox.run('data', ['--data', '/proc/keymesh', '--http', 'off'])
  expect(await startupError(impossible)).toMatch(/cannot create \/proc\/keymesh/)
  if (process.getuid?.() !== 0) return
  // Run as another user, because root may write anywhere.
  const data = join(sandbox.directory, 'node')
  const first = sandbox.start('node', [])
  await first.listening()
  first.kill('SIGKILL')
  await first.exited()
  chmodSync(sandbox.directory, 0o755)
  const args = ['start', '--data', data, '--listen', FREE, '--http', 'off']
  for (const mode of [0o700, 0o755]) {
    chmodSync(data, mode)
    const launcher = ['setpriv', '--reuid', '65534', '--clear-groups']
    const run = await runCommand(args, { launcher })
    expect({ mode, ...run }).toMatchObject({ code: 2 })
    expect(run.stderr).toMatch(/permission denied.*; check that user 65534 has access/i)
  }
})

test('only one process can use a data directory at a time', async () => {
  await using sandbox = new NodeSandbox()
  const first = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await first.ready(READY_MS_MAX)
  const second = sandbox.run('second', [...first.args, '--start-timeout', '0s'])
  expect(await startupError(second, 1)).toMatch(/in use by another process/)
  expect(first.exitStatus).toBeUndefined()
})

test('a data directory that is damaged or belongs to another node is rejected', async () => {
  await using sandbox = new NodeSandbox()
  const first = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await first.ready(READY_MS_MAX)
  for (let i = 0; i < 50; i++) await put(url, `key-${i}`, 'value')
  first.kill('SIGTERM')
  expect(await first.exited()).toBe(0)
  const otherNode = sandbox.start('stranger', [])
  await otherNode.listening()
  otherNode.kill('SIGKILL')
  await otherNode.exited()

  const data = join(sandbox.directory, 'node')
  const own = join(data, 'node.key')
  const key = readFileSync(own)
  copyFileSync(join(sandbox.directory, 'stranger', 'node.key'), own)
  expect(await startupError(sandbox.run('foreign', [...first.args]))).toMatch(/belongs to node/)
  writeFileSync(own, key.subarray(1))
  expect(await startupError(sandbox.run('keyless', [...first.args]))).toMatch(/node.key is damaged/)
  writeFileSync(own, key)

  const state = join(data, 'state')
  const manifest = readdirSync(state).find((name) => name.startsWith('MANIFEST')) ?? ''
  const parts: readonly (readonly [file: string, line: RegExp])[] = [
    [join(state, manifest), /cannot open .*state: .*empty data directory/],
    [join(state, 'CURRENT'), /empty data directory/],
    [join(data, 'log', 'identity.json'), /identity.json .*is damaged/],
    [join(data, 'log', 'cluster-map'), /cluster-map .*cannot be read/]
  ]
  for (const [i, [file, line]] of parts.entries()) {
    const bytes = readFileSync(file)
    const middle = bytes.length >> 1
    writeFileSync(file, bytes.with(middle, (bytes[middle] ?? 0) ^ 3))
    expect(await startupError(sandbox.run(`damaged-${i}`, [...first.args]))).toMatch(line)
    writeFileSync(file, bytes)
  }
})

test('two connected nodes that both have --bootstrap exit', async () => {
  await using sandbox = new NodeSandbox()
  const bootstrapArgs = ['--bootstrap', '--expect', '2', '--partitions', '4']
  const first = sandbox.start('first', bootstrapArgs)
  const second = sandbox.start('second', [...bootstrapArgs, '--seed', await first.listening()])
  for (const node of [first, second]) expect(await startupError(node)).toMatch(/bootstrap/)
})

test('a node cannot join without the cluster key', async () => {
  await using sandbox = new NodeSandbox()
  const first = sandbox.start('first', ['--bootstrap', '--partitions', '4', '--insecure'], {
    KEYMESH_CLUSTER_KEY: KEY
  })
  const url = await first.ready(READY_MS_MAX)
  const seed = ['--seed', await first.listening()]
  const unauthorized = [
    sandbox.start('other', seed, { KEYMESH_CLUSTER_KEY: OTHER_KEY }),
    sandbox.start('none', seed)
  ]
  const authorized = sandbox.start('friend', [...seed, '--insecure'], { KEYMESH_CLUSTER_KEY: KEY })
  expect((await put(await authorized.ready(READY_MS_MAX), 'key', 'value')).status).toBe(200)
  for (const node of unauthorized) expect(node.exitStatus).toBeUndefined()
  const cluster = await fetch(`${url}/v1/cluster`)
  expect(await cluster.json()).toMatchObject({ nodes: { length: 2 } })
})

test('a node starts despite a misspelled variable, and names only that one', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', [], { KEYMESH_SSL_CERT: 'tls.crt', KEYMESH_ZONE: 'west' })
  await node.listening()
  expect(plainLines(node)).toEqual([expect.stringContaining('KEYMESH_SSL_CERT is not a setting')])
})
