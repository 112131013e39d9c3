import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type * as NodeModule from '../../../src/node/index.ts'
import { Consumer } from '../consumer.ts'
import { NodeSandbox } from '../harness.ts'
import { longTest } from '../long-test.ts'

// Tests the packed tarball from a separate project: contents, types, imports and bundling.

/** The fields of `attw --format json` that this test reads. */
interface Attw {
  analysis: {
    entrypoints: Record<
      string,
      { resolutions: Record<string, { resolution?: { fileName: string } }> }
    >
  }
}

const consumer = new Consumer()
beforeAll(async () => {
  await consumer.install()
})
afterAll(() => consumer[Symbol.dispose]())

longTest('publint and attw report no problems', async () => {
  expect(await consumer.check('publint', ['--strict', consumer.tarball])).toContain('All good')
  const config = resolve(import.meta.dirname, '../../../.attw.json')
  // attw exits with 1 for any problem that .attw.json does not ignore. Its text output depends on
  // the terminal, so the test reads JSON.
  const args = ['--format', 'json', '--config-path', config, consumer.tarball]
  const { analysis } = JSON.parse(await consumer.check('attw', args)) as Attw
  const found = Object.entries(analysis.entrypoints).map(
    ([name, { resolutions }]) => [name, resolutions['node16-esm']?.resolution?.fileName] as const
  )
  expect(found.map(([name, file]) => [name, file?.replace('/node_modules/keymesh/', '')])).toEqual([
    ['.', 'dist/client/index.d.ts'],
    ['./files', 'dist/layers/files/index.d.ts'],
    ['./aedes', 'dist/layers/aedes/index.d.ts'],
    ['./node', 'dist/node/index.d.ts'],
    ['./tables', 'dist/layers/tables/index.d.ts'],
    ['./testing', 'dist/testing/index.d.ts'],
    ['./package.json', 'package.json']
  ])
})

test('the package contains no test code', () => {
  const top = readdirSync(consumer.installed).sort()
  expect(top).toEqual(['CHANGELOG.md', 'LICENSE', 'README.md', 'bin', 'dist', 'package.json'])
  const folders = readdirSync(join(consumer.installed, 'dist', 'simulation'))
  expect(folders).not.toContain('faults')
})

test('the command loads its hash functions and libp2p from its bundle', () => {
  const bundle = readFileSync(join(consumer.installed, 'dist', 'cli', 'bundle.js'), 'latin1')
  const loaded = Array.from(bundle.matchAll(/require\("([^"]+)"\)/g), ([, name = '']) => name)
  expect(loaded).toContain('classic-level')
  expect(loaded.filter((name) => /^@noble|libp2p/.test(name))).toEqual([])
})

/** Maps every package file reachable from `entry` to its external imports. */
function importGraph(entry: string): Map<string, string[]> {
  const found = new Map<string, string[]>()
  const open = [entry]
  for (let file = open.pop(); file !== undefined; file = open.pop()) {
    if (found.has(file)) continue
    const external: string[] = []
    found.set(file, external)
    const source = readFileSync(file, 'utf8')
    for (const [, name = ''] of source.matchAll(/(?:\bfrom|\bimport)\s*\(?\s*'([^']+)'/g)) {
      if (name.startsWith('.')) open.push(resolve(dirname(file), name))
      else external.push(name)
    }
  }
  return found
}

test('the client imports no Node.js module or addon, and TCP in one file only', () => {
  const dist = join(consumer.installed, 'dist')
  const graph = importGraph(join(dist, 'client', 'index.js'))
  expect(graph.size).toBeGreaterThan(30)
  const external = [...graph].flatMap(([file, names]) => names.map((name) => [name, file] as const))
  expect(external.filter(([name]) => name.startsWith('node:'))).toEqual([])
  expect(external.map(([name]) => name)).not.toContain('classic-level')
  // `msgpackr` itself would load its string extractor, an addon; this entry does not.
  const packers = external.filter(([name]) => name.startsWith('msgpackr'))
  expect(new Set(packers.map(([name]) => name))).toEqual(new Set(['msgpackr/pack']))
  const sockets = external.filter(([name]) => /tcp|websockets|quic|webrtc/.test(name))
  expect(sockets.map(([name, file]) => [name, file.slice(dist.length + 1)])).toEqual([
    ['@libp2p/tcp', expect.stringMatching(/^transport\/libp2p/)]
  ])
})

const LOADER = `
import { connect } from 'keymesh'
const opened: string[] = []
const dlopen = process.dlopen
process.dlopen = (module, file, ...rest) => {
  opened.push(String(file))
  return dlopen.call(process, module, file, ...rest)
}
await import('keymesh')
const [seed = ''] = process.argv.slice(2)
const kv = await connect({ seeds: seed })
await kv.put('a', 1)
await kv.close()
const report = process.report.getReport() as unknown as { sharedObjects: string[] }
const shared = report.sharedObjects.filter((file) => file.endsWith('.node'))
console.log(JSON.stringify({ opened, shared }))
`

const PROGRAM = `
import { bytes, ConflictError, connect, json, KeyMeshError, msgpack, text } from 'keymesh'
import type { Entry, KeyMesh } from 'keymesh'
import type { NodeOptions } from 'keymesh/node'

interface User {
  name: string
}
const [seed = ''] = process.argv.slice(2)
const say = (...words: unknown[]): void => console.log(words.join(' '))
const options: NodeOptions = { data: 'unused' }
say(options.data)
{
  await using kv: KeyMesh = await connect({ seeds: [seed], timeout: 20_000 })
  const users = kv.namespace('user:', { codec: json<User>() })
  const { revision } = await users.put('1', { name: 'Ada' }, { ifRevision: 0 })
  const entry: Entry<User> | undefined = await users.getEntry('1')
  say(entry?.value.name, entry?.revision === revision)
  try {
    await users.put('1', { name: 'Eve' }, { ifRevision: 0 })
  } catch (error) {
    say(error instanceof ConflictError, error instanceof KeyMeshError, (error as Error).name)
  }
  await kv.namespace('m:', { codec: msgpack() }).put('d', new Date(5))
  say((await kv.namespace('m:', { codec: msgpack<Date>() }).get('d'))?.getTime())
  await kv.namespace('t:', { codec: text }).put('t', 'plain', { ttl: 60_000 })
  await kv.namespace('t:').touch('t', null)
  say(new TextDecoder().decode(await kv.namespace('t:', { codec: bytes }).get('t')))
}
say('disposed')
`

/** Uses both entries: a node in this process, and a client of it. */
const COMMONJS = `
const { connect } = require('keymesh')
const { createNode } = require('keymesh/node')
async function main() {
  const [data] = process.argv.slice(2)
  const options = { data, bootstrap: true, partitions: 4, replicas: 1, http: 'off' }
  const node = await createNode({ ...options, listen: ['/ip4/127.0.0.1/tcp/0'] })
  await node.ready
  const kv = await connect({ seeds: node.p2p })
  await kv.put('a', 1)
  console.log(await kv.get('a'))
  await kv.close()
  await node.stop()
}
void main()
`

const CLIENT_MODULE = `
import { connect } from 'keymesh'
const [seeds] = process.argv.slice(2)
const kv = await connect({ seeds })
console.log(await kv.get('nothing'))
await kv.close()
`

const { createNode } = (await import(
  new URL('../../../dist/node/index.js', import.meta.url).href
)) as typeof NodeModule

test('a strict TypeScript program compiles, runs and exits', async () => {
  await using sandbox = new NodeSandbox()
  const listen = ['/ip4/127.0.0.1/tcp/0']
  const node = await createNode({ data: sandbox.directory, listen, http: 'off', bootstrap: true })
  await node.ready
  try {
    await consumer.compile('program', PROGRAM)
    const output = await consumer.start('program', [node.p2p])
    expect(output.trim().split('\n')).toEqual([
      'unused',
      'Ada true',
      'true true ConflictError',
      '5',
      'plain',
      'disposed'
    ])
    await consumer.compile('loader', LOADER)
    expect(JSON.parse(await consumer.start('loader', [node.p2p]))).toEqual({
      opened: [],
      shared: []
    })
  } finally {
    await node.stop()
  }
})

longTest('require() and esbuild bundles work for the client and the node', async () => {
  await using sandbox = new NodeSandbox()
  writeFileSync(join(consumer.directory, 'plain.cjs'), COMMONJS)
  expect(await consumer.run('plain.cjs', [join(sandbox.directory, 'plain')])).toBe('1\n')
  const bundle = ['--bundle', '--platform=node', '--log-level=error', '--external:classic-level']
  await consumer.check('esbuild', ['plain.cjs', ...bundle, '--outfile=bundle.cjs'])
  expect(await consumer.run('bundle.cjs', [join(sandbox.directory, 'bundle')])).toBe('1\n')

  const listen = ['/ip4/127.0.0.1/tcp/0']
  const data = join(sandbox.directory, 'node')
  const node = await createNode({ data, listen, http: 'off', bootstrap: true })
  try {
    await node.ready
    writeFileSync(join(consumer.directory, 'client.mjs'), CLIENT_MODULE)
    const outputs = ['--format=esm', '--outfile=client-bundle.mjs']
    await consumer.check('esbuild', ['client.mjs', ...bundle, ...outputs])
    expect(await consumer.run('client-bundle.mjs', [node.p2p])).toBe('undefined\n')
  } finally {
    await node.stop()
  }
})

test('the types compile with the settings of a new project', async () => {
  const plain = `
    import { connect } from 'keymesh'
    import { createNode } from 'keymesh/node'
    export const main = async (): Promise<void> => {
      const kv = await connect()
      await kv.close()
      const node = await createNode({ data: 'data' })
      await node.stop()
    }`
  const options = { strict: true, target: 'ES2022', module: 'NodeNext', noEmit: true }
  await expect(consumer.compile('plain-settings', plain, options)).resolves.toBeUndefined()
})

longTest('a node runs in an ESM bundle with the documented banner', async () => {
  await using sandbox = new NodeSandbox()
  writeFileSync(join(consumer.directory, 'plain.cjs'), COMMONJS)
  const banner =
    "import { createRequire } from 'node:module'; const require = createRequire(import.meta.url);"
  const bundle = ['--bundle', '--platform=node', '--external:classic-level', '--format=esm']
  await consumer.check('esbuild', [
    'plain.cjs',
    ...bundle,
    `--banner:js=${banner}`,
    '--outfile=node.mjs'
  ])
  expect(await consumer.run('node.mjs', [join(sandbox.directory, 'node')])).toBe('1\n')
})

test('an import under the jsdom environment of Jest names the cause', async () => {
  const program = `
    delete globalThis.TextEncoder
    delete globalThis.TextDecoder
    await import('keymesh').catch((error) => console.log(error.message))`
  writeFileSync(join(consumer.directory, 'jsdom.mjs'), program)
  expect(await consumer.run('jsdom.mjs', [])).toContain('@jest-environment node')
})
