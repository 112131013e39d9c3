import { once } from 'node:events'
import {
  chmodSync,
  closeSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  statSync,
  writeFileSync
} from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import { COMMANDS } from '../../../src/cli/commands.ts'
import { scaled } from '../../scale.ts'
import { type RunOptions, runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// Runs the command against a one-node cluster and checks its output and exit code.

const sandbox = new NodeSandbox()
let seed = ''

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4', '--replicas', '1'])
  await node.ready(READY_MS_MAX)
  seed = await node.listening()
})
afterAll(() => sandbox[Symbol.asyncDispose]())

async function keymesh(args: readonly string[], options: RunOptions = {}) {
  const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s', ...options.environment }
  const { code, stdout, stderr } = await runCommand(args, { ...options, environment })
  return { code, stdout: stdout.toString(), stderr }
}

const output = (code: number, stdout: string, stderr = '') => ({ code, stdout, stderr })

test('put, get and delete print results to stdout and errors to stderr', async () => {
  const steps: readonly (readonly [line: string[], ReturnType<typeof output>])[] = [
    [['put', 'a', 'one'], output(0, 'written at revision 1\n')],
    [['get', 'a'], output(0, 'one')],
    [['get', 'a', '--json'], output(0, '{"key":"a","value":"one","revision":1}\n')],
    [['put', 'a', 'two', '--if-revision', '1', '--json'], output(0, '{"revision":2}\n')],
    [['--seed', seed, 'get', 'a', '--consistency', 'session'], output(0, 'two')],
    [['delete', 'a'], output(0, 'deleted at revision 3\n')],
    [['delete', 'a'], output(1, 'there was no key "a"\n')],
    [['delete', 'a', '--json'], output(1, '{"existed":false}\n')],
    [['get', 'a'], output(1, '', 'keymesh: there is no key "a" (not_found)\n')]
  ]
  for (const [line, expected] of steps)
    expect(await keymesh(line), line.join(' ')).toEqual(expected)
})

test('scan and delete by prefix cover exactly the matching keys, in order', async () => {
  for (const name of ['b', 'a', 'c']) await keymesh(['put', `scan:${name}`, `of ${name}`])
  const steps: readonly (readonly [line: string[], ReturnType<typeof output>])[] = [
    [['scan', '--prefix', 'scan:'], output(0, 'scan:a\tof a\nscan:b\tof b\nscan:c\tof c\n')],
    [
      ['scan', '--start', 'scan:b', '--end', 'scan:z', '--keys-only'],
      output(0, 'scan:b\nscan:c\n')
    ],
    [['scan', '--prefix', 'scan:', '--reverse', '--limit', '1'], output(0, 'scan:c\tof c\n')],
    [['scan', '--prefix', 'no:', '--json'], output(0, '{"entries":[]}\n')],
    [['delete', '--prefix', 'scan:'], output(0, 'deleted 3 keys\n')],
    [['delete', '--prefix', 'scan:', '--json'], output(1, '{"deleted":0}\n')]
  ]
  for (const [line, expected] of steps)
    expect(await keymesh(line), line.join(' ')).toEqual(expected)
  for (const line of [
    ['delete', '--prefix', ''],
    ['delete', 'a', '--prefix', 'a'],
    ['delete'],
    ['scan', '--limit', '0']
  ]) {
    expect((await keymesh(line)).code, line.join(' ')).toBe(2)
  }
})

test('a failed condition exits with 1 and writes nothing', async () => {
  await keymesh(['put', 'cas', 'mine', '--if-absent'])
  const refused = await keymesh(['put', 'cas', 'yours', '--if-absent', '--json'])
  expect(refused).toMatchObject({ code: 1, stderr: '' })
  expect(JSON.parse(refused.stdout)).toEqual({
    error: {
      code: 'conflict',
      message: expect.stringContaining('it was expected not to exist'),
      outcome: 'not_applied',
      retryable: false,
      revision: expect.any(Number),
      key: 'cas'
    }
  })
  expect(await keymesh(['delete', 'cas', '--if-revision', '99'])).toMatchObject({
    code: 1,
    stdout: '',
    stderr: expect.stringMatching(
      /^keymesh: the key is at revision \d+, but revision 99 .*\(conflict\)\n$/
    )
  })
  expect(await keymesh(['get', 'cas'])).toEqual(output(0, 'mine'))
})

test('get reports the remaining TTL in milliseconds', async () => {
  await keymesh(['put', 'brief', 'x', '--ttl', '5m'])
  const { expiresIn } = JSON.parse((await keymesh(['get', 'brief', '--json'])).stdout)
  expect(expiresIn).toBeGreaterThan(200_000)
  expect(expiresIn).toBeLessThanOrEqual(300_000)
  await keymesh(['put', 'brief', 'x', '--ttl', '1ms'])
  expect(await keymesh(['get', 'brief'])).toMatchObject({ code: 1 })
})

test('binary keys and values survive a round trip', async () => {
  const value = Uint8Array.from({ length: 1_048_576 }, (_, i) => (i * 7) % 256)
  expect(await keymesh(['put', 'bytes', '-'], { stdin: value })).toMatchObject({ code: 0 })
  const { stdout } = await runCommand(['get', 'bytes'], { environment: { KEYMESH_SEED: seed } })
  expect(stdout.equals(value)).toBe(true)
  const over = await keymesh(['put', 'bytes', '-'], { stdin: new Uint8Array(value.length + 1) })
  expect(over).toMatchObject({ code: 2, stderr: expect.stringContaining('(too_large)') })

  expect(await keymesh(['put', '_w', '-', '--base64url'], { stdin: '' })).toMatchObject({ code: 0 })
  await keymesh(['put', '_w', '-', '--base64url'], { stdin: Uint8Array.of(0xff, 0) })
  const json = await keymesh(['get', '_w', '--base64url', '--json'])
  expect(JSON.parse(json.stdout)).toMatchObject({ key: '_w', value: { base64: '/wA=' } })
  const url = await keymesh(['get', '_w'])
  expect(url).toMatchObject({ code: 1 })
})

test('a directory as standard input is rejected instead of read as empty', async () => {
  const directory = openSync(sandbox.directory, 'r')
  const line = ['put', 'directory', '-']
  const child = spawnCommand(line, { environment: { KEYMESH_SEED: seed }, stdin: directory })
  expect(await once(child, 'close')).toEqual([2, null])
  closeSync(directory)
  expect(await keymesh(['get', 'directory'])).toMatchObject({ code: 1 })
})

test('arguments after -- are not parsed as options', async () => {
  expect(await keymesh(['put', '--', '--json', '-v --x'])).toMatchObject({ code: 0 })
  expect(await keymesh(['get', '--', '--json'])).toEqual(output(0, '-v --x'))
  expect(await keymesh(['put', 'minus', '-5'])).toMatchObject({ code: 0 })
  expect(await keymesh(['put', 'empty', ''])).toMatchObject({ code: 0 })
  expect(await keymesh(['get', 'empty'])).toEqual(output(0, ''))
})

test('invalid usage prints a one-line message and exits with 2', async () => {
  const refused: readonly (readonly [line: string[], stderr: RegExp])[] = [
    [['set', 'a', '1'], /unknown command 'set' \(Did you mean put\?\)/],
    [['DEL', 'a'], /Did you mean delete\?/],
    [['user', 'del', 'a'], /Did you mean remove\?/],
    [['gte', 'a'], /^keymesh: unknown command 'gte' \(Did you mean get\?\); see keymesh --help\n$/],
    [['get'], /^keymesh: missing required argument 'KEY'; see keymesh get --help\n$/],
    [
      ['get', 'a', 'secret'],
      /^keymesh: too many arguments .* but got 2; see keymesh get --help\n$/
    ],
    [
      ['put', 'a', '-x'],
      /^keymesh: unknown option '-x'; write "--" before an argument that begins with "-",.*\n$/
    ],
    [
      ['put', 'a', 'b', '--ttl', '10'],
      /^keymesh: --ttl: must be a duration such as 500ms, .*, not 10\n$/
    ],
    [['put', 'a', 'b', '--ttl', '0s'], /^keymesh: --ttl: must be from 1ms to 366000d, not 0ms\n$/],
    [['put', 'a', 'b', '--if-absent', '--if-revision', '1'], /^keymesh: .* cannot be combined\n$/],
    [
      ['get', 'a', '--consistency', 'weak'],
      /^keymesh: --consistency: must be one of strong, .*\n$/
    ],
    [
      ['get', ''],
      /^keymesh: the key is empty; it must have at least one byte \(invalid_argument\)\n$/
    ],
    [['get', 'k'.repeat(4_097)], /^keymesh: the key has 4097 bytes.*\(too_large\)\n$/],
    [['get', 'a', '--base64url'], /^keymesh: KEY: "a" is not base64url without padding\n$/],
    [
      ['get', 'a', '--timeout', '1d'],
      /^keymesh: --timeout: must be from 1ms to 10m, not 86400000ms\n$/
    ],
    [['get', 'a', '--seed', 'localhost'], /^keymesh: .*localhost is not a valid node address.*\n$/],
    [['--timeout', '5s', 'start'], /^keymesh: --timeout: this command has no such option\n$/]
  ]
  for (const [line, stderr] of refused) {
    const result = await keymesh(line)
    expect(result, line.join(' ')).toEqual(output(2, '', expect.stringMatching(stderr) as string))
  }
  const json = await keymesh(['get', '--json'])
  expect(json).toMatchObject({ code: 2, stderr: '' })
  expect(JSON.parse(json.stdout)).toMatchObject({ error: { code: 'invalid_argument' } })
})

test('settings are read from the environment and from a file', async () => {
  const config = join(sandbox.directory, 'client.json')
  writeFileSync(config, JSON.stringify({ seed, timeout: 4_000, json: true, data: '/nowhere' }))
  const environment = { KEYMESH_SEED: '', KEYMESH_CONFIG: config }
  const absent = await keymesh(['get', 'nothing'], { environment })
  expect(absent).toMatchObject({ code: 1, stderr: '' })
  expect(JSON.parse(absent.stdout)).toMatchObject({ error: { code: 'not_found' } })
  writeFileSync(config, JSON.stringify({ seed, data: 5 }))
  expect(await keymesh(['get', 'nothing'], { environment })).toEqual(
    output(2, '', `keymesh: data in ${config}: must be text\n`)
  )
})

test('an unreachable seed or a wrong cluster key exits with 3', async () => {
  // Open and close a server to get a port without a listener.
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await once(server.close(), 'close')
  const unreachable = ['--seed', `/ip4/127.0.0.1/tcp/${port}`, '--timeout', '3s']
  expect(await keymesh(['put', 'a', 'b', ...unreachable])).toEqual(
    output(
      3,
      '',
      expect.stringMatching(
        /^keymesh: waiting .*\nkeymesh: .*refused.*\(unavailable\)\n$/
      ) as string
    )
  )
  const environment = { KEYMESH_CLUSTER_KEY: 'ab'.repeat(32) }
  expect(await keymesh(['get', 'a', '--timeout', '1s'], { environment })).toMatchObject({ code: 3 })
})

test('status, nodes and partitions describe a one-node cluster', async () => {
  const status = await keymesh(['status'])
  expect(status).toMatchObject({ code: 0, stderr: '' })
  expect(status.stdout).toMatch(/^healthy: .*partitions {2}4 of 4 have a leader\n/ms)
  expect(JSON.parse((await keymesh(['status', '--json'])).stdout)).toMatchObject({
    state: 'healthy',
    nodes: { total: 1, up: 1, down: [] },
    partitions: { total: 4, withLeader: 4 }
  })
  await expect
    .poll(async () => (await keymesh(['status'])).stdout, { timeout: 40_000 })
    .toMatch(/^load +\w{8} +\d+% busy, [\d.]+ requests\/s$/m)
  const id = seed.replace(/^.*\/p2p\//, '')
  const { stdout } = await keymesh(['cluster', 'nodes'])
  expect(
    stdout
      .trimEnd()
      .split('\n')
      .map((line) => line.split(/ {2,}/))
  ).toEqual([
    ['NODE', 'STATE', 'DISK', 'ZONE', 'LEADS', 'REPLICAS', 'HTTP', 'ADDRESS', 'VERSION'],
    [
      ...[id.slice(-8), 'up', 'ok', '-', '4', '4', expect.anything()],
      ...[seed.replace(/\/p2p\/.*$/, ''), String(PROTOCOL_VERSION)]
    ]
  ])
  const nodes = JSON.parse((await keymesh(['cluster', 'nodes', '--json'])).stdout)
  expect(nodes).toMatchObject({ nodes: [{ id, state: 'up', leads: 4, replicas: 4 }] })
  const partitions = await keymesh(['cluster', 'partitions', '--json'])
  expect(JSON.parse(partitions.stdout).partitions).toEqual(
    [0, 1, 2, 3].map((partition) => {
      return {
        partition,
        log: 0,
        leader: id,
        replicas: [{ node: id, voter: true }],
        liveReplicas: 1,
        state: 'serving'
      }
    })
  )
})

test('the last running node reports that the cluster has no majority', async () => {
  await using clusterSandbox = new NodeSandbox()
  const cluster = await clusterSandbox.cluster({ partitions: 4 }).start()
  const environment = { KEYMESH_SEED: (await cluster.nodes[0]?.listening()) ?? '' }
  expect(await keymesh(['status'], { environment })).toMatchObject({ code: 0 })
  await Promise.all([cluster.kill(1), cluster.kill(2)])
  await expect
    .poll(async () => (await keymesh(['status'], { environment })).stdout, { timeout: 40_000 })
    .toMatch(/^unavailable: 4 partitions have no leader; 2 nodes are down; the system group/)
  expect(await keymesh(['status', '--json'], { environment })).toMatchObject({ code: 1 })
  const table = (await keymesh(['cluster', 'partitions'], { environment })).stdout
  expect(table.match(/\(down\)/g)).toHaveLength(8)
  const put = await keymesh(['put', 'a', 'b', '--timeout', '2s', '--json'], { environment })
  const { error } = JSON.parse(put.stdout)
  expect([put.code, error.outcome]).toEqual(
    error.code === 'unknown_outcome' ? [4, 'unknown'] : [3, 'not_applied']
  )
})

test('a closed output pipe exits with 0, and SIGINT exits with 130', async () => {
  await keymesh(['put', 'large', '-'], { stdin: new Uint8Array(1_048_576) })
  const unread = spawnCommand(['get', 'large'], { environment: { KEYMESH_SEED: seed } })
  unread.stdout?.destroy()
  unread.stdin?.end()
  let stderr = ''
  unread.stderr?.on('data', (chunk: Buffer) => {
    stderr += chunk.toString()
  })
  expect([...(await once(unread, 'close')), stderr]).toEqual([0, null, ''])

  const environment = { KEYMESH_SEED: seed }
  const watching = spawnCommand(['watch', '--prefix', '', '--json'], { environment })
  await once(watching.stdout as NodeJS.ReadableStream, 'data')
  watching.stdout?.destroy()
  while (watching.exitCode === null) await keymesh(['put', 'tick', 'tock'])
  expect(watching.exitCode).toBe(0)

  // This server accepts connections and never responds.
  const silent = createServer().listen(0, '127.0.0.1')
  await once(silent, 'listening')
  const { port } = silent.address() as AddressInfo
  const waiting = spawnCommand(['get', 'a', '--seed', `/ip4/127.0.0.1/tcp/${port}`])
  const [socket] = await once(silent, 'connection')
  waiting.kill('SIGINT')
  expect(await once(waiting, 'close')).toEqual([130, null])
  socket.destroy()
  silent.close()
})

/**
 * Prints all loaded modules to stderr on exit. In the bundle, a module is a function that is named
 * after its file.
 */
const PRINT_MODULES = preloaded(`
import { writeSync } from 'node:fs'
import { Session } from 'node:inspector'
process.env.NODE_DISABLE_COMPILE_CACHE = '1'
const session = new Session()
session.connect()
session.post('Profiler.enable')
session.post('Profiler.startPreciseCoverage', { callCount: true })
process.on('exit', () => session.post('Profiler.takePreciseCoverage', (_error, { result }) => {
  const called = result.flatMap(({ functions }) => functions).filter((f) => f.ranges[0].count > 0)
  const names = [...result.map(({ url }) => url), ...called.map((f) => f.functionName)]
  writeSync(2, names.filter((name) => name.endsWith('.js')).join(' '))
}))`)

/** Arguments of Node.js that run `code` before the command. */
function preloaded(code: string): readonly string[] {
  return ['--import', `data:text/javascript,${encodeURIComponent(code)}`]
}

test('a client command loads no server modules', async () => {
  const execArguments = PRINT_MODULES
  const { stderr: getModules } = await keymesh(['get', 'nothing'], { execArguments })
  expect(getModules).toMatch(/\/libp2p\//)
  for (const serverModule of ['classic-level', 'pino', 'start.js', 'machine.js']) {
    const loaded = getModules.split(' ').filter((url) => url.includes(serverModule))
    expect(
      loaded.filter((url) => !url.includes('/client/')),
      serverModule
    ).toEqual([])
  }
  const { stderr: usageModules } = await keymesh(['get', '--nonsense'], { execArguments })
  expect(usageModules).toMatch(/unknown option.*node_modules/s)
  expect(usageModules).not.toContain('libp2p')
})

test('the code cache is reused, and replaced if it is damaged or not private', async () => {
  const directory = mkdtempSync(join(sandbox.directory, 'cache-'))
  const get = async (TMPDIR = directory) => {
    const environment = { TMPDIR, NODE_DISABLE_COMPILE_CACHE: '' }
    const result = await keymesh(['get', 'nothing'], { environment })
    expect(result).toEqual(output(1, '', 'keymesh: there is no key "nothing" (not_found)\n'))
  }
  await get(join(directory, 'missing'))
  await get()
  const file = join(directory, readdirSync(directory).join())
  const isReplaced = async () => {
    const { ino } = statSync(file)
    await get()
    return statSync(file).ino !== ino
  }
  expect(await isReplaced()).toBe(false)
  writeFileSync(file, readFileSync(file).fill(0, 1_000, 9_000))
  expect(await isReplaced()).toBe(true)
  chmodSync(file, 0o666)
  expect(await isReplaced()).toBe(true)
})

test('an unsupported Node.js version is reported in one line', async () => {
  const execArguments = preloaded(`
    const versions = { ...process.versions, node: '24.18.1' }
    Object.defineProperty(process, 'versions', { value: versions })`)
  expect(await keymesh(['get', 'a'], { execArguments })).toEqual(
    output(2, '', 'keymesh needs Node.js 26 or newer; this is 24.18.1\n')
  )
})

test('help is printed for --help and when the command is missing', async () => {
  const help = await keymesh(['--help'])
  expect(help).toMatchObject({ code: 0, stderr: '' })
  expect(await keymesh([])).toEqual(output(2, '', help.stdout))
  expect(await keymesh(['--json'])).toEqual(output(2, '', help.stdout))
  for (const command of COMMANDS.filter((_, i) => i % scaled(12, 1) === 0)) {
    const { code, stdout } = await keymesh([...command.name.split(' '), '--help'])
    expect(code).toBe(0)
    expect(stdout).toContain('Examples:')
    expect(stdout).toContain('KEYMESH_')
  }
  expect(await keymesh(['--version'])).toMatchObject({ code: 0 })
})

test('a flag that takes one value must not be repeated', async () => {
  expect(await keymesh(['scan', '--prefix', 'twice/a', '--prefix', 'twice/b'])).toEqual(
    output(2, '', expect.stringContaining('--prefix was given more than once'))
  )
})

test('the deletion of a prefix may take longer than the timeout of one request', async () => {
  const lines = Array.from({ length: 100_000 }, (_, i) => `{"key":"many/${i}","value":""}`)
  await keymesh(['import'], { stdin: lines.join('\n') })
  expect(await keymesh(['delete', '--prefix', 'many/', '--timeout', '3s'])).toEqual(
    output(0, 'deleted 100000 keys\n')
  )
}, 120_000)
