import { formatDuration, formatSize, parseDuration, parseSize } from '../../base/platform/units.ts'
import type { SettingName } from '../../base/protocol/cluster-map.ts'
import type { NewSettings } from '../../base/protocol/cluster-operation.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { historyMsOf } from '../../base/protocol/history.ts'
import {
  BALANCE_MODES,
  FIXED_MOVE_RATE_MAX,
  MOVE_RATE_AUTO,
  PLACEMENT_MODES,
  SETTING_BOUNDS
} from '../../base/protocol/limits.ts'
import { zonesProblem } from '../../base/protocol/preferences.ts'
import { settingsStatus } from '../../core/placement/cluster-status.ts'
import { candidateNodes } from '../../core/state/cluster.ts'
import { InvalidOptions } from '../../node/options.ts'
import { setJoining } from '../access/joining.ts'
import { confirm, DECLINED, isInteractive } from '../confirm.ts'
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
const TIME_OR_OFF: ValueFormat = {
  description: 'a duration such as 30m, 24h or 7d, or 0 for none',
  parse: (text) => (text === '0' || text === 'off' ? 0 : parseDuration(text)),
  format: (ms) => (ms === 0 ? '0' : formatDuration(ms))
}
const SIZE: ValueFormat = {
  description: 'a size such as 64KiB, 32MiB or 32MB',
  parse: parseSize,
  format: formatSize
}
const RATE: ValueFormat = {
  description: `${SIZE.description}, or auto`,
  parse: (text) => (text === 'auto' ? MOVE_RATE_AUTO : parseSize(text)),
  format: (bytes) => (bytes === MOVE_RATE_AUTO ? 'auto' : formatSize(bytes))
}

/** Keyed by the name used on the command line. */
export const SETTINGS: Readonly<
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
  },
  'split-size': {
    setting: 'splitBytes',
    type: SIZE,
    help: 'amount of data at which a log is split'
  },
  history: {
    setting: 'historyMs',
    type: TIME_OR_OFF,
    help: 'how long changes are kept; 0 turns history off and deletes it'
  },
  'history-size': { setting: 'historyBytes', type: SIZE, help: 'most history that one log keeps' }
}

const LEADER_ZONES = 'leader-zones'
const NAMES = [...Object.keys(SETTINGS), LEADER_ZONES, 'placement', 'spares', 'balance', 'joining']

/** Without arguments, lists the current settings. */
export async function set(invocation: Invocation): Promise<CommandResult> {
  const [name, value] = invocation.args
  const { values, connection, signal } = invocation
  const fetchView = () =>
    withRouter(connection, signal, (router) => permittedView(router, connection))
  if (name === undefined) return settingsResult(await fetchView())
  if (name === 'joining')
    return setJoining(parseChoice(name, value, ['open', 'approved'] as const), invocation)
  const settings = parseSetting(name, value)
  if (isInteractive(values) && (settings.historyMs === 0 || settings.replicas === 1)) {
    const loss = describeLoss(settings, await fetchView())
    if (loss !== undefined && !(await confirm(`${loss}. Continue?`, signal))) return DECLINED
  }
  const { view } = await applyChange(invocation, () => ({ type: 'set', settings }))
  return settingsResult(view)
}

/** Returns undefined if the change deletes nothing from this cluster. */
function describeLoss(settings: NewSettings, { map }: ClusterView): string | undefined {
  if (settings.historyMs === 0 && historyMsOf(map) > 0) {
    return (
      `This erases the history of up to ${formatDuration(historyMsOf(map))}. No earlier change ` +
      'can then be undone, and standbys and continuous backups stop'
    )
  }
  if (settings.replicas === 1 && map.placements.some(({ members }) => members.length > 1))
    return 'This deletes all copies of each partition but one. The loss of one disk then loses data'
  return undefined
}

export function parseSetting(name: string, value: string | undefined): NewSettings {
  if (name === LEADER_ZONES) return { leaderZones: parseZones(value) }
  if (name === 'placement') return { placement: parseChoice(name, value, PLACEMENT_MODES) }
  if (name === 'balance') return { balance: parseChoice(name, value, BALANCE_MODES) }
  if (name === 'spares') return { spares: parseChoice(name, value, ['on', 'off']) === 'on' }
  const definition = SETTINGS[name]
  if (definition === undefined) {
    throw new InvalidOptions(
      `NAME: must be one of ${NAMES.join(', ')}, not ${JSON.stringify(name)}`
    )
  }
  const { setting, type } = definition
  const [min, highest] = SETTING_BOUNDS[setting]
  const max = type === RATE && value !== 'auto' ? FIXED_MOVE_RATE_MAX : highest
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

function parseChoice<T>(name: string, value: string | undefined, choices: readonly T[]): T {
  const choice = choices.find((one) => one === value)
  if (choice !== undefined) return choice
  throw new InvalidOptions(
    `VALUE: ${name} must be ${choices.join(' or ')}, not ${value || 'empty'}`
  )
}

/** Says so if the setting is on, but has no effect at present. */
function describeSpares({ map }: ClusterView): string {
  const help = 'nodes beyond a whole number of sets stay empty'
  const { spares, replicas } = map.settings
  const { length } = candidateNodes(map.nodes)
  const hasNone = length < replicas || length % replicas === 0
  return spares && hasNone ? `${help}; there are none now` : help
}

function parseZones(value: string | undefined): readonly string[] {
  if (value === undefined)
    throw new InvalidOptions(`VALUE: ${LEADER_ZONES} needs zones such as a,b, or '' for all zones`)
  const zones = value === '' ? [] : value.split(',').map((zone) => zone.trim())
  const problem = zonesProblem(zones)
  if (problem === undefined) return zones
  throw new InvalidOptions(`${LEADER_ZONES}: ${problem}`)
}

export function settingRows(view: ClusterView): { name: string; value: string; help: string }[] {
  const settings = settingsStatus(view)
  const rows = Object.entries(SETTINGS).map(([name, { setting, type, help }]) => {
    return { name, value: type.format(settings[setting]), help }
  })
  const zones = settings.leaderZones?.join(',') ?? '(all)'
  rows.push(
    { name: LEADER_ZONES, value: zones, help: 'zones whose replicas lead if they can' },
    {
      name: 'placement',
      value: settings.placement,
      help: 'whether sets of nodes or single partitions are placed'
    },
    { name: 'spares', value: settings.spares ? 'on' : 'off', help: describeSpares(view) },
    {
      name: 'balance',
      value: settings.balance,
      help: 'whether partitions are spread by size or by count'
    }
  )
  return rows
}

function settingsResult(view: ClusterView): CommandResult {
  return {
    json: () => ({ epoch: view.map.epoch, settings: settingsStatus(view) }),
    plain: () =>
      formatTable(
        [
          { header: 'SETTING', cell: ({ name }) => name },
          { header: 'VALUE', cell: ({ value }) => value },
          { header: 'MEANS', cell: ({ help }) => help }
        ],
        settingRows(view)
      ),
    exitCode: EXIT.done
  }
}
