import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import {
  choice,
  count,
  duration,
  flag,
  list,
  path,
  resolveSettings,
  setting,
  variableOf,
  warnOfUnknownVariables
} from '../../../src/cli/settings.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-settings-'))
afterAll(() => rmSync(directory, { recursive: true }))

const settings = [
  setting('zone', 'NAME', ''),
  list('seed', 'MULTIADDR', ''),
  duration('timeout', ''),
  choice('mood', ['good', 'bad'], ''),
  flag('json', '')
]
const flags = [duration('ttl', ''), count('ifRevision', 'R', '')]
const fileSettings = [...settings, setting('data', 'DIR', '')]

function resolve(
  flagValues: Readonly<Record<string, unknown>>,
  environment: Readonly<Record<string, string>> = {}
): Record<string, unknown> {
  const spec = { settings, flags, fileSettings }
  return Object.fromEntries(resolveSettings({ flags: flagValues, environment }, spec))
}

let files = 0
function config(fields: unknown): string {
  const path = join(directory, `${++files}.json`)
  writeFileSync(path, JSON.stringify(fields))
  return path
}

test('every kind of setting is parsed from flags, variables and JSON', () => {
  const input = { zone: 'a', seed: ['x,y', 'z'], timeout: '2s', mood: 'bad', json: true }
  const expected = { ...input, seed: ['x', 'y', 'z'], timeout: 2_000 }
  expect(resolve({ ...input, ttl: '1m', ifRevision: '0' })).toEqual({
    ...expected,
    ttl: 60_000,
    ifRevision: 0
  })
  const fields = { ...input, timeout: 2_000 }
  expect(resolve({ config: config(fields) })).toEqual(expected)
  const texts = { zone: 'a', seed: 'x, y,z', timeout: '2s', mood: 'bad', json: 'true' }
  const variables = Object.entries(texts).map(([name, value]) => [variableOf(name), value])
  expect(resolve({}, Object.fromEntries(variables))).toEqual(expected)
})

test('flag-only options are not read from the environment or the file', () => {
  expect(resolve({}, { KEYMESH_TTL: '1s', KEYMESH_IF_REVISION: '1' })).toEqual({})
  expect(() => resolve({ config: config({ ttl: '1s' }) })).toThrow(/unknown setting ttl/)
})

test('the file may hold settings of other commands, if their types are valid', () => {
  expect(resolve({ config: config({ data: 'd', zone: 'a' }) })).toEqual({ zone: 'a' })
  expect(() => resolve({ config: config({ data: 1 }) })).toThrow(/^data in .*: must be text$/)
})

test('white space and quotes around a setting are removed', () => {
  const texts = ['a\r', ' a ', '"a"', "'a'\r\n", '\ufeffa']
  for (const zone of texts) {
    expect(resolve({ zone }), zone).toEqual({ zone: 'a' })
    expect(resolve({}, { KEYMESH_ZONE: zone })).toEqual({ zone: 'a' })
    expect(resolve({ config: `${config({ zone })}\r` })).toEqual({ zone: 'a' })
  }
  expect(resolve({}, { KEYMESH_JSON: 'true\r', KEYMESH_TIMEOUT: '"2s"' })).toEqual({
    json: true,
    timeout: 2_000
  })
  expect(() => resolve({ zone: 'a\rb' })).toThrow('--zone: has a control character: "a\\rb"')
})

test('a directory that exists under the literal name is used, with a warning', () => {
  const literal = `${join(directory, 'store')} `
  const warnings: string[] = []
  const read = (data: string): unknown => {
    const sources = {
      flags: { data },
      environment: {},
      warn: (line: string) => warnings.push(line)
    }
    return resolveSettings(sources, {
      settings: [path('data', 'DIR', '')],
      flags: [],
      fileSettings: []
    }).get('data')
  }
  expect(read(literal)).toBe(literal.trim())
  mkdirSync(literal)
  expect(read(literal)).toBe(literal)
  expect(warnings).toEqual([expect.stringContaining('exists and will be used')])
})

test.each([
  [{ nonsense: 'x' }, /^--nonsense: this command has no such option$/],
  [{ timeout: '10' }, /^--timeout: must be a duration such as 500ms, .*, not 10$/],
  [{ mood: 'so so' }, /^--mood: must be one of good, bad$/],
  [{ ifRevision: '-1' }, /^--if-revision: must be a whole number, not -1$/],
  [
    { ifRevision: '9007199254740993' },
    /^--if-revision: must be a whole number, not 9007199254740993$/
  ],
  [
    { config: config({ timeout: true }) },
    /^timeout in .*: must be a duration such as "10s", or a number of milliseconds$/
  ],
  [{ config: config({ json: 'true' }) }, /^json in .*: must be true or false, without quotes$/]
])('%o is refused', (flagValues, line) => {
  expect(() => resolve(flagValues)).toThrow(line)
})

test('the largest safe integer is a valid revision', () => {
  expect(resolve({ ifRevision: '9007199254740991' })).toEqual({
    ifRevision: Number.MAX_SAFE_INTEGER
  })
})

test('a misspelled variable causes a warning, unlike a secret or a variable of Kubernetes', () => {
  const names = [
    ...['KEYMESH_DATA', 'KEYMESH_DATTA', 'KEYMESH_CLUSTER_KEY', 'KEYMESH_SSL_CERT', 'HOME'],
    ...['KEYMESH_SERVICE_PORT_HTTP', 'KEYMESH_PORT', 'KEYMESH_PEERS_PORT_7101_TCP_ADDR']
  ]
  const environment = Object.fromEntries(names.map((name) => [name, 'x']))
  const warned: unknown[] = []
  const warn = (message: string) => warned.push(message.split(' ')[0])
  warnOfUnknownVariables({ flags: {}, environment, warn }, fileSettings)
  expect(warned).toEqual(['KEYMESH_DATTA', 'KEYMESH_SSL_CERT'])
})

test('a comment after a value causes a warning', () => {
  const warnings: string[] = []
  const environment = { KEYMESH_ZONE: 'rack-1 # top' }
  const spec = { settings: [setting('zone', 'NAME', '')], flags: [], fileSettings }
  resolveSettings({ flags: {}, environment, warn: (message) => warnings.push(message) }, spec)
  expect(warnings).toEqual([expect.stringMatching(/^KEYMESH_ZONE: seems to end with a comment/)])
})

test.each([setting, path])('a message omits the lines after an unclosed quote', (define) => {
  const environment = { KEYMESH_PLACE: 'here\nKEYMESH_TOKEN=secret' }
  const spec = { settings: [define('place', 'NAME', '')], flags: [], fileSettings }
  expect(() => resolveSettings({ flags: {}, environment }, spec)).toThrow('"here\\n…"')
})
