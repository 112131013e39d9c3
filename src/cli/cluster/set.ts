import { formatDuration } from '../../base/platform/units.ts'
import type { NewSettings } from '../../base/protocol/cluster-operation.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { historyMsOf } from '../../base/protocol/history.ts'
import {
  BALANCE_MODES,
  FIXED_MOVE_RATE_MAX,
  PLACEMENT_MODES,
  SETTING_BOUNDS
} from '../../base/protocol/limits.ts'
import { zonesProblem } from '../../base/protocol/preferences.ts'
import { settingsStatus } from '../../core/placement/status/cluster-status.ts'
import { InvalidOptions } from '../../node/options.ts'
import { setJoining } from '../access/joining.ts'
import { confirm, DECLINED, isInteractive } from '../confirm.ts'
import { permittedView, withRouter } from '../connection.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import { formatTable } from '../table.ts'
import { applyChange } from './change.ts'
import { LEADER_ZONES, RATE, SETTINGS, settingRows } from './setting-table.ts'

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

function parseZones(value: string | undefined): readonly string[] {
  if (value === undefined)
    throw new InvalidOptions(`VALUE: ${LEADER_ZONES} needs zones such as a,b, or '' for all zones`)
  const zones = value === '' ? [] : value.split(',').map((zone) => zone.trim())
  const problem = zonesProblem(zones)
  if (problem === undefined) return zones
  throw new InvalidOptions(`${LEADER_ZONES}: ${problem}`)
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
