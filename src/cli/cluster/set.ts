import { formatDuration, formatSize, parseDuration, parseSize } from '../../base/platform/units.ts'
import type { SettingName } from '../../base/protocol/cluster-map.ts'
import type { NewSettings } from '../../base/protocol/cluster-operation.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { SETTING_BOUNDS } from '../../base/protocol/limits.ts'
import { logsWanted } from '../../base/protocol/log-placement.ts'
import { zonesProblem } from '../../base/protocol/preferences.ts'
import { InvalidOptions } from '../../node/options.ts'
import { permittedView, withRouter } from '../connection.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import { formatTable } from '../table.ts'
import { applyChange } from './change.ts'

interface ValueFormat {
  /** Describes the expected input in error messages. */
  readonly description: string
  /** Returns undefined for invalid text. */
  readonly parse: (text: string) => number | undefined
  readonly format: (amount: number) => string
}

const COUNT: ValueFormat = {
  description: 'a whole number',
  parse: (text) => (/^\d{1,9}$/.test(text) ? Number(text) : undefined),
  format: String
}
const TIME: ValueFormat = {
  description: 'a duration such as 90s, 5m or 1h30m',
  parse: parseDuration,
  format: formatDuration
}
const RATE: ValueFormat = {
  description: 'a size such as 64KiB, 32MiB or 32MB',
  parse: parseSize,
  format: formatSize
}

/** Keyed by the name used on the command line. */
const SETTINGS: Readonly<
  Record<
    string,
    { readonly setting: SettingName; readonly type: ValueFormat; readonly help: string }
  >
> = {
  replicas: { setting: 'replicas', type: COUNT, help: 'replicas of each partition' },
  'replace-after': {
    setting: 'replaceAfterMs',
    type: TIME,
    help: 'downtime after which the replicas of a node are replaced'
  },
  moves: { setting: 'movesMax', type: COUNT, help: 'logs that move at the same time' },
  'move-rate': {
    setting: 'moveBytesPerSecond',
    type: RATE,
    help: 'bytes per second that each node sends for moves'
  },
  logs: {
    setting: 'logs',
    type: COUNT,
    help: 'least number of Raft logs that the partitions share'
  }
}

const LEADER_ZONES = 'leader-zones'

/** Without arguments, lists the current settings. */
export async function set(invocation: Invocation): Promise<CommandResult> {
  const [name, value] = invocation.args
  if (name === undefined) {
    const { connection, signal } = invocation
    const view = await withRouter(connection, signal, (router) => permittedView(router, connection))
    return settingsResult(view)
  }
  const settings = parseSetting(name, value)
  const { view } = await applyChange(invocation, () => ({ type: 'set', settings }))
  return settingsResult(view)
}

export function parseSetting(name: string, value: string | undefined): NewSettings {
  if (name === LEADER_ZONES) return { leaderZones: parseZones(value) }
  const definition = SETTINGS[name]
  if (definition === undefined) {
    throw new InvalidOptions(
      `NAME: must be one of ${Object.keys(SETTINGS).join(', ')}, ${LEADER_ZONES}, not ` +
        JSON.stringify(name)
    )
  }
  const { setting, type } = definition
  const [min, max] = SETTING_BOUNDS[setting]
  const parsed = value === undefined ? undefined : type.parse(value)
  if (value !== undefined && parsed === undefined) {
    throw new InvalidOptions(
      `VALUE: ${name} must be ${type.description}, not ${JSON.stringify(value)}`
    )
  }
  if (parsed === undefined || parsed < min || parsed > max) {
    const limit = setting === 'logs' ? 'the number of partitions' : type.format(max)
    throw new InvalidOptions(
      `VALUE: ${name} must be from ${type.format(min)} to ${limit}, not ${value ?? 'empty'}`
    )
  }
  return { [setting]: parsed }
}

function parseZones(value: string | undefined): readonly string[] {
  if (value === undefined)
    throw new InvalidOptions(`VALUE: ${LEADER_ZONES} needs zones such as a,b, or '' for all zones`)
  const zones = value === '' ? [] : value.split(',').map((zone) => zone.trim())
  const problem = zonesProblem(zones)
  if (problem === undefined) return zones
  throw new InvalidOptions(`${LEADER_ZONES}: ${problem}`)
}

function settingsResult({ map }: ClusterView): CommandResult {
  const settings = { ...map.settings, logs: logsWanted(map) }
  const rows = Object.entries(SETTINGS).map(([name, { setting, type, help }]) => {
    return { name, value: type.format(settings[setting]), help }
  })
  const zones = settings.leaderZones?.join(',') ?? '(all)'
  rows.push({ name: LEADER_ZONES, value: zones, help: 'zones whose replicas lead if they can' })
  return {
    json: () => ({
      epoch: map.epoch,
      settings: { ...settings, clusterVersion: map.clusterVersion }
    }),
    plain: () =>
      formatTable(
        [
          { header: 'SETTING', cell: ({ name }) => name },
          { header: 'VALUE', cell: ({ value }) => value },
          { header: 'MEANS', cell: ({ help }) => help }
        ],
        rows
      ),
    exitCode: EXIT.done
  }
}
