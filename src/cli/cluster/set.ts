import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { lossesOf } from '../../base/protocol/settings/losses.ts'
import {
  type NewSettings,
  rowsOf,
  type SettingRow,
  settingRows
} from '../../base/protocol/settings/table.ts'
import { oneOf, type SettingType } from '../../base/protocol/settings/types.ts'
import { settingsOf } from '../../base/protocol/settings/values.ts'
import { clusterStatus, settingsStatus } from '../../core/placement/status/cluster-status.ts'
import { candidateNodes } from '../../core/state/cluster-map/cluster.ts'
import { InvalidOptions } from '../../node/options.ts'
import { setJoining } from '../access/joining.ts'
import { confirm, DECLINED, isInteractive } from '../confirm.ts'
import { permittedView, withRouter } from '../connection.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { formatTable } from '../table.ts'
import { applyChange } from './change.ts'

const JOINING = oneOf('open', 'approved')

/** Without arguments, lists the current settings. */
export async function set(invocation: Invocation): Promise<CommandResult> {
  const [name, value] = invocation.args
  const { values, connection, signal } = invocation
  const fetchView = () =>
    withRouter(connection, signal, (router) => permittedView(router, connection))
  if (name === undefined) return settingsResult(await fetchView())
  if (name === 'joining') return setJoining(readValue(JOINING, value, 'VALUE: joining'), invocation)
  const settings = parseSetting(name, value)
  const losses = isInteractive(values) ? lossesOf(settings, clusterStatus(await fetchView())) : []
  if (losses.length > 0 && !(await confirm(`${losses.join(' ')} Continue?`, signal)))
    return DECLINED
  const { view } = await applyChange(invocation, () => ({ type: 'set', settings }))
  return settingsResult(view)
}

/** `subject` begins the message for an invalid value. */
export function parseSetting(
  name: string,
  text: string | undefined,
  subject = `VALUE: ${name}`
): NewSettings {
  const row = settingRows().find((one) => one.name === name)
  if (row !== undefined) return { [row.field]: readValue(row.type, text, subject) }
  const names = [...settingRows().map((one) => one.name), 'joining'].join(', ')
  throw new InvalidOptions(`NAME: must be one of ${names}, not ${JSON.stringify(name)}`)
}

function readValue<T>(type: SettingType<T, object>, text: string | undefined, subject: string): T {
  const value = text === undefined ? undefined : type.parse(text)
  if (type.isValid(value)) return value
  throw new InvalidOptions(`${subject} must be ${type.expected}, not ${text || 'empty'}`)
}

/** Says so if spares are on, but have no effect at present. */
function meaningOf({ field, meaning }: SettingRow, { settings, nodes }: ClusterMap): string {
  const { length } = candidateNodes(nodes)
  const hasNone = length < settings.replicas || length % settings.replicas === 0
  return field === 'spares' && settings.spares && hasNone
    ? `${meaning}; there are none now`
    : meaning
}

function settingsResult(view: ClusterView): CommandResult {
  const table = formatTable(rowsOf(settingsOf(view.map)), {
    SETTING: ({ name }) => name,
    VALUE: ({ type, value }) => type.format(value) || '(all)',
    MEANS: (row) => meaningOf(row, view.map)
  })
  return doneWith({ epoch: view.map.epoch, settings: settingsStatus(view) }, table)
}
