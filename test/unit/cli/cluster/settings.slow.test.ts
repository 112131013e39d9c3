import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import {
  type ClusterMap,
  decodeClusterMap,
  encodeClusterMap
} from '../../../../src/base/protocol/cluster/map.ts'
import { decodeCommand, encodeCommand } from '../../../../src/base/protocol/commands/command.ts'
import { commandSince } from '../../../../src/base/protocol/links/formats.ts'
import { PROTOCOL_VERSION } from '../../../../src/base/protocol/links/handshake.ts'
import {
  type NewSettings,
  SETTINGS,
  type Setting,
  type SettingField,
  type SettingRow,
  settingRows
} from '../../../../src/base/protocol/settings/table.ts'
import { duration, oneOf, onOrOff, zones } from '../../../../src/base/protocol/settings/types.ts'
import { settingOf, settingsOf } from '../../../../src/base/protocol/settings/values.ts'
import { CLUSTER_COMMANDS } from '../../../../src/cli/cluster/commands.ts'
import { parseSetting } from '../../../../src/cli/cluster/set.ts'
import { createBootstrapMap } from '../../../../src/core/mesh/membership/membership.ts'
import { NODE_DEFAULTS } from '../../../../src/core/runtime/limits.ts'
import { applyClusterChange } from '../../../../src/core/state/cluster-map/cluster.ts'
import { API } from '../../../../src/interfaces/http/api/table.ts'
import { messageOf, sendRequest } from '../../../support/http/http-client.ts'
import { NOTHING_KNOWN, nodeRecord } from '../../../support/state/cluster-maps.ts'
import { startTestServer } from '../../interfaces/http/fake-backend.ts'

const NEW_CLUSTER = createBootstrapMap(
  ['a', 'b', 'c'].map((id) => nodeRecord(id, { zone: id })),
  { ...NODE_DEFAULTS, bootstrap: true },
  { random: seededRandom('settings'), wallMs: 0, version: PROTOCOL_VERSION }
)

const viewOf = (map: ClusterMap) => ({ map, leaders: [], ...NOTHING_KNOWN })
const operationOf = (settings: NewSettings) =>
  ({ type: 'change-cluster', change: { type: 'set', settings } }) as const
const HEADER = { session: '0'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 0 }
const encode = (settings: NewSettings) =>
  encodeCommand({ ...HEADER, operation: operationOf(settings) })
const HEADER_BYTES = encodeCommand({ ...HEADER, operation: { type: 'tick' } }).length

/** A valid value that is not the default. */
function sampleOf({ type, default: initial }: Setting): unknown {
  const [min = 0] = type.range ?? []
  const { enum: choices = [] } = type.schema as { enum?: string[] }
  const values = [min, min + 1, true, false, ...choices, ['a', 'c']]
  return values.find((value) => type.isValid(value) && value !== initial)
}

function invalidValuesOf({ type: { range } }: Setting): readonly unknown[] {
  return range === undefined ? [7] : [range[0] - 1, range[1] + 1].filter((value) => value >= 0)
}

function changed(settings: NewSettings): ClusterMap {
  const map = applyClusterChange(NEW_CLUSTER, { type: 'set', settings })
  if (typeof map === 'string') throw new Error(map)
  return map
}

/** Follows a setting from the command line to the clients of all versions. */
function testPath(row: SettingRow): void {
  const { field, name, since, type } = row
  const value = sampleOf(row)
  const settings = { [field]: value }

  test('the command line reads what it prints, and refuses other values', () => {
    expect(parseSetting(name, type.format(value))).toEqual(settings)
    expect(parseSetting(name, type.format(row.default))).toEqual({ [field]: row.default })
    const beyond = type.range ? invalidValuesOf(row).map(type.format) : []
    for (const text of [undefined, ',', ...beyond])
      expect(() => parseSetting(name, text)).toThrow(`${name} must be ${type.expected}, not`)
  })

  test('a change round-trips, and waits for the version of the setting', () => {
    expect(decodeCommand(encode(settings)).operation).toEqual(operationOf(settings))
    expect(commandSince(decodeCommand(encode(settings)))).toBe(since)
  })

  test('a change affects only this setting, and the stored map keeps it', () => {
    expect(settingOf(NEW_CLUSTER, field)).toEqual(row.default)
    const map = changed(settings)
    expect(settingsOf(map)).toEqual({ ...settingsOf(NEW_CLUSTER), ...settings })
    expect(decodeClusterMap(encodeClusterMap(map))).toEqual(map)
    const change = decodeCommand(encode(settings)).operation as ReturnType<typeof operationOf>
    expect(applyClusterChange(map, change.change)).toBe(map)
    for (const invalid of type.range ? invalidValuesOf(row) : [])
      expect(() => changed({ [field]: invalid })).toThrow(`bad_setting: ${field} is from`)
  })
}

describe.each(settingRows())('$name', (row) => {
  const { field, name, type, meaning, moves } = row
  testPath(row)

  test('the help lists it, and it can be previewed if it moves replicas', () => {
    const command = (title: string) => CLUSTER_COMMANDS.find((one) => one.name === title)
    const lines = command('cluster set')?.description.split('\n') ?? []
    const line = lines.find((one) => one.startsWith(`  ${name} ${type.placeholder} `))
    expect(line).toContain(meaning)
    expect(line?.length).toBeLessThanOrEqual(80)
    const flags = command('cluster plan')?.flags?.map((flag) => flag.name.toLowerCase())
    expect(flags?.includes(name.replaceAll('-', ''))).toBe(
      moves === 'replicas' || moves === 'leaders'
    )
    expect(field in API.plan.query).toBe(moves === 'replicas')
  })

  test('HTTP changes and shows it, and refuses other values', async ({ onTestFinished }) => {
    const { server, backend } = await startTestServer()
    onTestFinished(() => server.stop(0))
    backend.clusterView = viewOf(NEW_CLUSTER)
    const patch = (value: unknown) =>
      sendRequest(server.url, 'PATCH /v1/cluster', { body: JSON.stringify({ [field]: value }) })
    for (const invalid of invalidValuesOf(row)) {
      const response = await patch(invalid)
      expect([response.status, messageOf(response)]).toEqual([400, expect.stringContaining(field)])
    }
    expect(backend.clusterView.map).toBe(NEW_CLUSTER)
    const shown = { settings: { [field]: sampleOf(row) } }
    expect(JSON.parse((await patch(sampleOf(row))).text)).toMatchObject(shown)
    expect(JSON.parse((await sendRequest(server.url, 'GET /v1/cluster')).text)).toMatchObject(shown)
  })
})

describe('new rows', () => {
  const types = {
    pauseMs: [duration(5, 9_000), 1_000],
    isQuiet: [onOrOff, false],
    mood: [oneOf('calm', 'eager'), 'calm'],
    quietZones: [zones, []]
  } as const
  const rows = Object.entries(types).map(([field, [type, initial]]): SettingRow => {
    return {
      field: field as SettingField,
      name: field,
      since: 7,
      type,
      default: initial,
      meaning: ''
    }
  })
  beforeAll(() => {
    for (const row of rows) Reflect.set(SETTINGS, row.field, row)
  })
  afterAll(() => {
    for (const { field } of rows) Reflect.deleteProperty(SETTINGS, field)
  })

  describe.each(rows)('$name', testPath)

  test('they travel and are stored together with the settings of all earlier versions', () => {
    const all = Object.fromEntries(settingRows().map((row) => [row.field, sampleOf(row)]))
    const settings = { ...all, placement: 'sets' } as const
    expect(decodeCommand(encode(settings)).operation).toEqual(operationOf(settings))
    expect(settingsOf(decodeClusterMap(encodeClusterMap(changed(settings))))).toEqual(settings)
  })

  test('a value of another type is refused', () => {
    expect(() => changed({ isQuiet: 'yes' } as NewSettings)).toThrow(
      'bad_setting: isQuiet is invalid'
    )
  })

  test.each(['pauseXx', 'balance'])('a change with the name %s is malformed', (name) => {
    const bytes = Buffer.from(encode({ pauseMs: 5, isQuiet: true } as NewSettings))
    bytes.set(utf8(name), bytes.indexOf('pauseMs'))
    expect(() => decodeCommand(bytes)).toThrow('unknown cluster setting')
  })
})

test('the changes of released versions keep their bytes', () => {
  const bytesOf = (settings: NewSettings) => [...encode(settings).subarray(HEADER_BYTES)]
  const first = { replicas: 1, replaceAfterMs: 2, movesMax: 3, moveBytesPerSecond: 4 }
  const numbers = { ...first, logs: 5, splitBytes: 6, historyMs: 7, historyBytes: 8 }
  expect(bytesOf(first)).toEqual([4, 2, 3, 4, 5])
  expect(bytesOf({ ...first, logs: 5 })).toEqual([14, 2, 3, 4, 5, 6])
  expect(bytesOf({ logs: 5, leaderZones: ['a'] })).toEqual([15, 0, 0, 0, 0, 6, 1, 1, 97])
  expect(
    bytesOf({ ...numbers, placement: 'partitions', spares: false, leaderZones: ['a'] })
  ).toEqual([17, 2, 3, 4, 5, 6, 7, 8, 9, 2, 1, 1, 1, 1, 97])
  expect(bytesOf({ balance: 'count', movesMax: 3 })).toEqual([22, 1, 4, 0, 0, 4, 0])
})
