import { useState } from 'preact/hooks'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { lossesOf } from '../../../base/protocol/settings/losses.ts'
import {
  type NewSettings,
  type SettingRow,
  settingRows
} from '../../../base/protocol/settings/table.ts'
import { Button, Field } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { Notice, Problem, Section } from '../components/layout.tsx'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { membersOf } from './nodes.ts'
import { isPlanned, Plan, usePlan } from './plan.tsx'

const capitalized = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1)

const labelOf = ({ name }: SettingRow): string => capitalized(name.replaceAll('-', ' '))

const textOf = ({ type }: SettingRow, value: unknown): string =>
  type.parse('off') === value ? 'off' : type.format(value)

const valueIn = ({ settings }: ClusterStatus, row: SettingRow): string =>
  textOf(row, settings[row.field] ?? row.default)

/** Amounts may also be written as the console prints them elsewhere, such as `64 MiB/s`. */
function parseInput({ type }: SettingRow, input: string): unknown {
  const amount = input.toLowerCase().replace('min', 'm').replace('bytes', 'b').replace('/s', '')
  const value = type.parse((type.range ? amount : input).trim())
  return type.isValid(value) ? value : undefined
}

export function Settings({ cluster }: { cluster: ClusterStatus }) {
  const { admin } = useSession().identity
  const [edited, edit] = useState<SettingRow>()
  return (
    <Section title="Settings">
      <table class="list">
        <tbody>
          {settingRows().map((setting) => (
            <tr>
              <th scope="row">
                {labelOf(setting)}
                <small class="below">{capitalized(setting.meaning)}</small>
              </th>
              <td class={Array.isArray(setting.default) ? 'zones' : 'number'}>
                <b>
                  <UserText text={valueIn(cluster, setting) || 'all'} />
                </b>
              </td>
              <td class="number acts">
                {admin && (
                  <Button
                    kind="quiet"
                    label={`Change: ${labelOf(setting)}`}
                    onClick={() => edit(setting)}
                  >
                    Change…
                  </Button>
                )}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      {edited && (
        <SettingDialog setting={edited} cluster={cluster} onClose={() => edit(undefined)} />
      )}
    </Section>
  )
}

function SettingDialog({
  setting,
  cluster,
  onClose
}: Closable & { setting: SettingRow; cluster: ClusterStatus }) {
  const { api } = useSession()
  const { field, type, moves, note = capitalized(setting.meaning) } = setting
  const [text, setText] = useState(valueIn(cluster, setting))
  const value = parseInput(setting, text)
  const replicas = field === 'replicas' && typeof value === 'number' ? value : undefined
  const movesData = value !== undefined && moves === 'replicas'
  const plan = usePlan(movesData ? { [field]: String(value) } : undefined)
  const change = { [field]: value }
  const save = () => api.call('/v1/cluster', { method: 'PATCH', body: JSON.stringify(change) })
  return (
    <Dialog
      title="Change a setting"
      confirm={`Set to ${value === undefined ? '…' : textOf(setting, value) || 'all'}`}
      isBlocked={value === undefined || !isPlanned(plan)}
      isDangerous={lossesOf(change, cluster).length > 0}
      onConfirm={save}
      onClose={onClose}
    >
      <Field label={labelOf(setting)} note={note} value={text} onValue={setText} />
      {value === undefined && <Problem message={`the value must be ${type.expected}`} />}
      {replicas !== undefined && (
        <>
          {replicas < 3 && (
            <Notice tone="warn">
              With fewer than 3 replicas, one failed node makes data unavailable.
            </Notice>
          )}
          {replicas > membersOf(cluster).length && (
            <Notice tone="warn">Until you add nodes, there is only one replica per node.</Notice>
          )}
        </>
      )}
      <Losses change={change} />
      {movesData && <Plan plan={plan} />}
    </Dialog>
  )
}

/** The browser does not submit the surrounding form until the user has accepted each loss. */
export function Losses({ change }: { change: NewSettings }) {
  const { cluster } = useSession().live
  return (cluster ? lossesOf(change, cluster) : []).map((loss) => (
    <Notice key={loss} tone="warn">
      {loss}
      <label class="below">
        <input type="checkbox" required /> I accept this loss
      </label>
    </Notice>
  ))
}
