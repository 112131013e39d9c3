import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { START_SETTINGS, startSettings } from '../../../../src/cli/node/start-settings.ts'
import { resolveSettings } from '../../../../src/cli/settings.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-settings-'))
afterAll(() => rmSync(directory, { recursive: true }))

const KEY = '0123456789abcdef'.repeat(4)

function file(name: string, text: string): string {
  const path = join(directory, name)
  writeFileSync(path, text)
  return path
}

const config = (fields: unknown): string => file('config.json', JSON.stringify(fields))
const from = (
  flags: Readonly<Record<string, unknown>>,
  environment: Readonly<Record<string, string>> = {}
) => {
  const sources = { flags, environment }
  const spec = { settings: START_SETTINGS, flags: [], fileSettings: START_SETTINGS }
  return startSettings(resolveSettings(sources, spec), sources)
}

test('the defaults are ./keymesh-data and log level info', () => {
  expect(from({})).toEqual({
    node: { data: './keymesh-data' },
    logLevel: 'info',
    warmsUp: true,
    timeoutMs: 120_000
  })
})

test('flags override the environment, which overrides the file', () => {
  const everywhere = config({ data: 'file', zone: 'file', replicas: 1, expect: 2, bootstrap: true })
  const environment = { KEYMESH_DATA: 'env', KEYMESH_ZONE: 'env', KEYMESH_REPLICAS: '2' }
  const { node } = from({ data: 'flag', config: everywhere }, environment)
  expect(node).toEqual({ data: 'flag', zone: 'env', replicas: 2, expect: 2, bootstrap: true })
  expect(from({}, { KEYMESH_CONFIG: everywhere }).node).toMatchObject({ data: 'file' })
})

test('a list comes from repeated flags, commas or a JSON array', () => {
  const seeds = ['/ip4/127.0.0.1/tcp/1', '/ip4/127.0.0.1/tcp/2']
  expect(from({ seed: seeds }).node.seeds).toEqual(seeds)
  expect(from({}, { KEYMESH_SEED: seeds.join(', ') }).node.seeds).toEqual(seeds)
  expect(from({ config: config({ seed: seeds }) }).node.seeds).toEqual(seeds)
})

test('a switch in the environment must be true, false, 1 or 0', () => {
  expect(from({}, { KEYMESH_BOOTSTRAP: '1', KEYMESH_INSECURE: 'false' }).node).toMatchObject({
    bootstrap: true,
    insecure: false
  })
  expect(() => from({}, { KEYMESH_BOOTSTRAP: 'yes' })).toThrow(/KEYMESH_BOOTSTRAP: must be true/)
})

test('bootstrap accepts auto from every source', () => {
  expect(from({ bootstrap: true }).node.bootstrap).toBe(true)
  expect(from({ bootstrap: 'auto' }).node.bootstrap).toBe('auto')
  expect(from({}, { KEYMESH_BOOTSTRAP: 'auto' }).node.bootstrap).toBe('auto')
  expect(from({ config: config({ bootstrap: 'auto' }) }).node.bootstrap).toBe('auto')
  expect(() => from({ bootstrap: 'soon' })).toThrow('--bootstrap: must be true or false or auto')
  expect(() => from({}, { KEYMESH_INSECURE: 'auto' })).toThrow('must be true or false')
  expect(() => from({ config: config({ bootstrap: 'true' }) })).toThrow('without quotes')
})

test('key and token files are read without the trailing newline', () => {
  const { node } = from({
    clusterKeyFile: file('key', `${KEY}\n`),
    httpTokenFile: file('token', 'a-token\n')
  })
  expect(node).toMatchObject({ clusterKey: KEY, httpToken: 'a-token' })
})

test('KEYMESH_CLUSTER_KEY holds the key itself, and the flag overrides it', () => {
  expect(from({}, { KEYMESH_CLUSTER_KEY: KEY }).node.clusterKey).toBe(KEY)
  const path = file('key', 'of the file')
  expect(from({ clusterKeyFile: path }, { KEYMESH_CLUSTER_KEY: KEY }).node.clusterKey).toBe(
    'of the file'
  )
  const both = { KEYMESH_CLUSTER_KEY: KEY, KEYMESH_CLUSTER_KEY_FILE: path }
  expect(() => from({}, both)).toThrow(/either/)
})

test.each([
  [{ seed: [','] }, /--seed: is empty/],
  [{ config: file('comma.json', '{"zone":"a",}') }, /remove the trailing comma/],
  [{ logLevel: 'loud' }, /log-level: must be one of/],
  [{ replicas: 'three' }, /replicas: must be a whole number/],
  [{ replicas: '-1' }, /replicas: must be a whole number/],
  [{ httpTokenFile: join(directory, 'missing') }, /http-token-file: cannot read/],
  [{ httpTokenFile: file('empty', '\n') }, /http-token-file: .* is empty/],
  [{ clusterKeyFile: directory }, /cluster-key-file: cannot read/],
  [{ config: file('text', 'not json') }, /is not JSON/],
  [{ config: file('list.json', '[]') }, /JSON object/],
  [{ config: file('strange.json', '{"datta":"x"}') }, /unknown setting datta/],
  [{ config: file('kind.json', '{"data":5}') }, /data in .*: must be text/],
  [{ config: file('count.json', '{"partitions":"16"}') }, /^partitions in .*: must be a number$/],
  [{ config: file('items.json', '{"seed":[5]}') }, /seed in .*: must be text or a list/]
])('%o is refused', (flags, line) => {
  expect(() => from(flags)).toThrow(line)
})

test('empty text is rejected, but an empty variable counts as unset', () => {
  expect(() => from({ zone: '' })).toThrow(/--zone: is empty/)
  expect(() => from({ config: config({ zone: ' ' }) })).toThrow(/zone in .*: is empty/)
  expect(from({}, { KEYMESH_ZONE: '' }).node).not.toHaveProperty('zone')
})

test.each([
  ['store"', 'a quote'],
  ['“store”', 'a quote'],
  ['store # the data', 'a comment'],
  ['stor\ufffd', 'not UTF-8'],
  ['~/store', 'begins with ~']
])('the new data path %j is rejected', (data, reason) => {
  expect(() => from({}, { KEYMESH_DATA: data })).toThrow(reason)
})

test('an unusual path is used if its unusual part exists', () => {
  const existing = mkdtempSync(join(directory, 'disk #'))
  for (const data of [existing, join(existing, 'new', 'store')]) {
    expect(from({ data }).node.data).toBe(data)
  }
})

test.each([
  [{}, { KEYMESH_DATA: '"store "' }, { data: 'store' }],
  [{}, { KEYMESH_CLUSTER_KEY: `"${KEY}"\r` }, { clusterKey: KEY }],
  [{ clusterKeyFile: file('quoted-key', `"${KEY}"\n`) }, {}, { clusterKey: KEY }],
  [{ seed: ['"a:1"'] }, {}, { seeds: ['a:1'] }],
  [{}, { KEYMESH_SEED: '"a:1","b:1"' }, { seeds: ['a:1', 'b:1'] }],
  [{}, { KEYMESH_SEED: 'a:1,' }, { seeds: ['a:1'] }],
  [{}, { KEYMESH_ZONE: '\r', KEYMESH_CLUSTER_KEY: '\r', KEYMESH_CONFIG: '\r' }, {}]
])('leftovers of env files are removed: %j %j', (flags, environment, expected) => {
  expect(from(flags, environment).node).toEqual({ data: './keymesh-data', ...expected })
})

test('quotes in a token file stay part of the token, with a warning', () => {
  const warnings: string[] = []
  const sources = { flags: {}, environment: {}, warn: (line: string) => warnings.push(line) }
  const values = new Map([['httpTokenFile', file('quoted-token', '"token"\n')]])
  expect(startSettings(values, sources).node.httpToken).toBe('"token"')
  expect(warnings).toEqual([expect.stringContaining('are treated as part of the token')])
})

test('a list in the config file may be empty', () => {
  const { node } = from({ config: config({ seed: [], announce: [] }) })
  expect(node).toMatchObject({ seeds: [], announce: [] })
})

test('a list may have line breaks between its items, but not within one', () => {
  expect(from({}, { KEYMESH_SEED: 'a:1,\n\tb:1\n' }).node.seeds).toEqual(['a:1', 'b:1'])
  expect(() => from({}, { KEYMESH_SEED: 'a:1\nb:1' })).toThrow('has a control character')
})

test('a token file may have the new and the old token', () => {
  const values = new Map([['httpTokenFile', file('two-tokens', 'new,1\r\n\r\nold\r\n')]])
  const { node } = startSettings(values, { flags: {}, environment: {} })
  expect(node.httpToken).toEqual(['new,1', 'old'])
})
