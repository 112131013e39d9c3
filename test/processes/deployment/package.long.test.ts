import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type * as NodeModule from '../../../src/node/index.ts'
import { brokenLinks } from '../../support/pages.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { Consumer } from '../consumer.ts'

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

test('publint and attw report no problems', async () => {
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
    ['./cbor', 'dist/layers/cbor/index.d.ts'],
    ['./copy', 'dist/layers/copy/index.d.ts'],
    ['./files', 'dist/layers/files/index.d.ts'],
    ['./aedes', 'dist/layers/aedes/index.d.ts'],
    ['./node', 'dist/node/index.d.ts'],
    ['./queue', 'dist/layers/queue/index.d.ts'],
    ['./react', 'dist/layers/react/index.d.ts'],
    ['./tables', 'dist/layers/tables/index.d.ts'],
    ['./testing', 'dist/testing/index.d.ts'],
    ['./tokens', 'dist/layers/tokens/index.d.ts'],
    ['./package.json', 'package.json']
  ])
})

const packedFiles = (): string[] =>
  readdirSync(consumer.installed, { recursive: true, encoding: 'utf8' })
const packed = (file: string): string => readFileSync(join(consumer.installed, file), 'utf8')

test('the package contains no test code and no secrets', () => {
  const top = readdirSync(consumer.installed).filter((name) => !/^[A-Z]/.test(name))
  expect(top.sort()).toEqual(['bench', 'bin', 'cluster', 'dist', 'docs', 'package.json'])
  expect(packedFiles().filter((file) => /secrets|simulation.faults/.test(file))).toEqual([])
  const maps = packedFiles().filter((file) => file.endsWith('.js.map'))
  const sources = maps.flatMap((file) => JSON.parse(packed(file)).sources as string[])
  expect(sources).toContain('../../src/testing/simulation/simulator.ts')
  expect(sources.filter((file) => /\.\.\/test\/|simulation\/faults/.test(file))).toEqual([])
})

test('the links of all packed pages lead to files of the package', () => {
  const paths = packedFiles().filter((file) => file.endsWith('.md'))
  expect(paths).toContain('README.md')
  const pages = paths.map((path) => ({ path, text: packed(path) }))
  expect(brokenLinks(pages, (path) => existsSync(join(consumer.installed, String(path))))).toEqual(
    []
  )
})

test('the package names the licenses and the tested versions of what it bundles', () => {
  const { packages } = JSON.parse(readFileSync('package-lock.json', 'utf8'))
  for (const name of ['libp2p', '@libp2p/utils', 'main-event', 'msgpackr', 'commander']) {
    const { version } = packages[`node_modules/${name}`]
    expect(packed('dist/licenses.txt')).toContain(`\n${name} ${version} (`)
  }
})

test('the bill of materials lists exactly the packages in the bundles', () => {
  const { packages, version } = JSON.parse(readFileSync('package-lock.json', 'utf8'))
  // esbuild puts the path of each module above its code, except in the minified console.
  const modulePath = /^ *(?:\/\/ |")(?:\.\.\/)*((?:node_modules\/(?:@[^/]+\/)?[^/]+\/)+)/gm
  const directories = packedFiles()
    .filter((file) => /^dist.*\.js$/.test(file))
    .flatMap((file) => Array.from(packed(file).matchAll(modulePath), ([, path = '']) => path))
    .map((path) => path.slice(0, -1))
    .concat('node_modules/preact', 'node_modules/@fontsource-variable/inter')
  const expected = directories.map((directory) => {
    const name = directory.replace(/.*node_modules\//, '').replace('@', '%40')
    return `pkg:npm/${name}@${packages[directory].version}`
  })
  const bom = JSON.parse(packed('dist/sbom.cdx.json'))
  expect(bom).toMatchObject({ bomFormat: 'CycloneDX', metadata: { component: { version } } })
  const listed = bom.components.map(({ purl }: { purl: string }) => purl)
  expect(listed.sort()).toEqual([...new Set(expected)].sort())
})

test('package.json marks exactly the development dependencies that are bundled', () => {
  const { devDependencies, bundledDevDependencies } = JSON.parse(packed('package.json'))
  const components: { name: string }[] = JSON.parse(packed('dist/sbom.cdx.json')).components
  const isBundled = (name: string): boolean => components.some((one) => one.name === name)
  expect(bundledDevDependencies).toEqual(Object.keys(devDependencies).filter(isBundled))
})

test('the package names the code that bundled packages have copied', () => {
  const components: { name: string; pedigree?: { ancestors: { name: string }[] } }[] = JSON.parse(
    packed('dist/sbom.cdx.json')
  ).components
  const listed = components.flatMap(
    ({ name, pedigree }) => pedigree?.ancestors.map((origin) => `${name}: ${origin.name}`) ?? []
  )
  const vendorPath = /^.*node_modules\/((?:@[^/]+\/)?[^/]+)\S*\/vendor\/([\w-]+)/gm
  const vendored = Array.from(
    packed('dist/cli/bundle.js').matchAll(vendorPath),
    ([, name, origin]) => `${name}: ${origin}`
  )
  expect(vendored).toContain('multiformats: base-x')
  expect(listed).toEqual(expect.arrayContaining([...vendored, 'weald: debug']))
  expect(packed('dist/licenses.txt')).toContain('Copyright (c) 2018 base-x contributors')
})

test('the command loads its hash functions and libp2p from its bundle', () => {
  const bundle = readFileSync(join(consumer.installed, 'dist', 'cli', 'bundle.js'), 'latin1')
  const loaded = Array.from(bundle.matchAll(/require\("([^"]+)"\)/g), ([, name = '']) => name)
  expect(loaded).toContain('classic-level')
  expect(loaded.filter((name) => /^@noble|libp2p/.test(name))).toEqual([])
})

/** The source files and the external modules that importing `entry` loads. */
function loadedBy(entry: string): { sources: string[]; external: string[] } {
  const files = new Set([join('dist', entry, 'index.js')])
  const external = new Set<string>()
  for (const file of files) {
    for (const [, name = ''] of packed(file).matchAll(
      /^(?:import|import .* from|} from) "(.+)";$/gm
    )) {
      if (name.startsWith('.')) files.add(join(dirname(file), name))
      else external.add(name)
    }
  }
  const sources = [...files].flatMap(
    (file) => JSON.parse(packed(`${file}.map`)).sources as string[]
  )
  return { sources: sources.map((file) => file.replace(/^(\.\.\/)+/, '')), external: [...external] }
}

test.each(['client', 'layers/files', 'layers/queue', 'layers/tables'])(
  '%s loads no package and no server',
  (entry) => {
    const { sources, external } = loadedBy(entry)
    expect(sources).toContain('src/base/protocol/errors.ts')
    expect(sources.filter((file) => /^src\/(core|interfaces|node)\//.test(file))).toEqual([])
    expect(external.filter((name) => !isBuiltin(name))).toEqual([])
  }
)

test('a node loads LevelDB, Redis, S3 and inspection only when they are used', () => {
  const { sources, external } = loadedBy('node')
  expect(external).toContain('node:fs')
  expect(external).not.toContain('classic-level')
  expect(sources).toContain('src/core/raft/raft.ts')
  const lazy =
    /redis\/(lua|scripting|engine\/commands)\/|s3\/operations\/|inspection\/node\/reporter/
  expect(sources.filter((file) => lazy.test(file))).toEqual([])
  expect(sources.filter((file) => /thread-script|console-assets/.test(file))).toEqual([])
})

const ENTRY_POINTS = `
import { createRequire } from 'node:module'
import { KeyMeshError } from 'keymesh'
import { openFiles } from 'keymesh/files'
import { createNode } from 'keymesh/node'
import { DuplicateError } from 'keymesh/tables'
const require = createRequire(import.meta.url)
for (const path of ['', '/node', '/files', '/queue', '/tables', '/aedes', '/testing']) {
  for (const [name, value] of Object.entries(await import('keymesh' + path))) {
    if (require('keymesh' + path)[name] !== value) console.log(name, 'has two copies')
    if (typeof value === 'function' && value.name !== name) console.log(name, 'was renamed')
  }
}
const options = { data: process.argv[2], bootstrap: true, partitions: 4, replicas: 1 }
const node = await createNode({ ...options, listen: ['/ip4/127.0.0.1/tcp/0'], http: '127.0.0.1:0' })
await node.ready
const kv = await require('keymesh').connect({ seeds: node.p2p })
console.log((await fetch(new URL('/ui/', node.http))).status)
await kv.close()
const errors = [await openFiles(kv).catch((error) => error), DuplicateError.prototype]
console.log(errors.map((error) => error instanceof KeyMeshError).join())
await node.stop()
`

test('all entry points share their classes, with import and with require', async () => {
  await using sandbox = new NodeSandbox()
  writeFileSync(join(consumer.directory, 'entry-points.mjs'), ENTRY_POINTS)
  expect(await consumer.run('entry-points.mjs', [sandbox.directory])).toBe('200\ntrue,true\n')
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
import type {} from 'keymesh/aedes'
import type {} from 'keymesh/files'
import type {} from 'keymesh/queue'
import type {} from 'keymesh/tables'
import type {} from 'keymesh/testing'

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

test('require() and esbuild bundles work for the client and the node', async () => {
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

test('a node runs in an ESM bundle with the documented banner', async () => {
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
