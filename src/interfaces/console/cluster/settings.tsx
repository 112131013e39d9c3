import { useState } from 'preact/hooks'
import { formatDuration, formatSize, parseSize } from '../../../base/platform/units.ts'
import type { SettingName } from '../../../base/protocol/cluster-map.ts'
import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { BALANCE_MODES, MOVE_RATE_AUTO, PLACEMENT_MODES } from '../../../base/protocol/limits.ts'
import { Button, Field } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { Notice, Problem, Section } from '../components/layout.tsx'
import { UserText } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { parseTime } from '../keys/records.ts'
import { membersOf } from './nodes.ts'
import { isPlanned, Plan, usePlan } from './plan.tsx'

type Value = number | string | boolean

interface Setting {
  readonly name: SettingName | 'placement' | 'spares' | 'balance'
  readonly label: string
  readonly note: string
  readonly expected: string
  format(value: Value): string
  parse(text: string): Value | undefined
}

const COUNT = {
  format: String,
  parse: (text: string) => (/^\s*\d+\s*$/.test(text) ? Number(text) : undefined),
  expected: 'a whole number'
}
const TIME = { format: formatDuration, parse: parseTime, expected: 'a duration such as 5m' }
const TIME_OR_OFF = {
  format: (ms: number) => (ms === 0 ? 'off' : formatDuration(ms)),
  parse: (text: string) => (/^\s*(0|off)\s*$/.test(text) ? 0 : parseTime(text)),
  expected: 'a duration such as 24h, or off'
}
const SIZE = {
  format: formatSize,
  parse: (text: string) => parseSize(text.replace(/\/s\s*$/, '').replace('bytes', 'B')),
  expected: 'a size such as 32MiB'
}
const RATE = {
  format: (bytes: number) => (bytes === MOVE_RATE_AUTO ? 'auto' : formatSize(bytes)),
  parse: (text: string) => (text.trim() === 'auto' ? MOVE_RATE_AUTO : SIZE.parse(text)),
  expected: `${SIZE.expected}, or auto`
}

const oneOf = (modes: readonly string[]) => ({
  format: String,
  parse: (text: string) => modes.find((mode) => mode === text.trim()),
  expected: modes.join(' or ')
})
const SWITCH = {
  format: (isOn: boolean) => (isOn ? 'on' : 'off'),
  parse: (text: string) => (/^\s*(on|off)\s*$/.test(text) ? text.trim() === 'on' : undefined),
  expected: 'on or off'
}

const SETTINGS: readonly Setting[] = [
  { name: 'replicas', label: 'Replicas', note: '3 survive one failure, 5 survive two', ...COUNT },
  {
    name: 'replaceAfterMs',
    label: 'Replace a node after',
    note: 'Keep it longer than a reboot',
    ...TIME
  },
  {
    name: 'logs',
    label: 'Raft logs, at least',
    note: 'Fewer make writes cheaper, more spread the leaders',
    ...COUNT
  },
  { name: 'splitBytes', label: 'Split a log at', note: 'Larger logs take longer to copy', ...SIZE },
  { name: 'historyMs', label: 'History', note: 'Turning it off deletes it', ...TIME_OR_OFF },
  { name: 'historyBytes', label: 'History size', note: 'At most, for each log', ...SIZE },
  { name: 'movesMax', label: 'Concurrent moves', note: 'Logs that move at once', ...COUNT },
  { name: 'moveBytesPerSecond', label: 'Move rate', note: 'Per second, for each node', ...RATE },
  {
    name: 'placement',
    label: 'Placement',
    note: 'Sets need fewer logs, partitions move less data',
    ...oneOf(PLACEMENT_MODES)
  },
  { name: 'spares', label: 'Spares', note: 'Nodes beyond whole sets stay empty', ...SWITCH },
  {
    name: 'balance',
    label: 'Balance',
    note: 'Spread partitions by size or by count',
    ...oneOf(BALANCE_MODES)
  }
]

export function Settings({ cluster }: { cluster: ClusterStatus }) {
  const { admin } = useSession().identity
  const [edited, edit] = useState<Setting>()
  return (
    <Section title="Settings">
      <table class="list">
        <tbody>
          {SETTINGS.map((setting) => (
            <tr>
              <th scope="row">
                {setting.label}
                <small class="below">{setting.note}</small>
              </th>
              <td class="number">
                <b>{setting.format(cluster.settings[setting.name])}</b>
              </td>
              <td class="number acts">
                {admin && (
                  <Button
                    kind="quiet"
                    label={`Change: ${setting.label}`}
                    onClick={() => edit(setting)}
                  >
                    Change…
                  </Button>
                )}
              </td>
            </tr>
          ))}
          <LeaderZones zones={cluster.settings.leaderZones ?? []} />
        </tbody>
      </table>
      {edited && (
        <SettingDialog setting={edited} cluster={cluster} onClose={() => edit(undefined)} />
      )}
    </Section>
  )
}

function LeaderZones({ zones }: { zones: readonly string[] }) {
  return (
    <tr>
      <th scope="row">
        Leader zones
        <small class="below">Their replicas lead if they can</small>
      </th>
      <td class="zones">
        <b>
          <UserText text={zones.join(', ') || 'all'} />
        </b>
      </td>
      <td />
    </tr>
  )
}

function SettingDialog({
  setting,
  cluster,
  onClose
}: Closable & { setting: Setting; cluster: ClusterStatus }) {
  const { api } = useSession()
  const { name, label, note, format, parse, expected } = setting
  const [text, setText] = useState(format(cluster.settings[name]))
  const value = parse(text)
  const replicas = name === 'replicas' && typeof value === 'number' ? value : undefined
  const movesData =
    value !== undefined && ['replicas', 'placement', 'spares', 'balance'].includes(name)
  const plan = usePlan(movesData ? { [name]: String(value) } : undefined)
  const save = () =>
    api.call('/v1/cluster', { method: 'PATCH', body: JSON.stringify({ [name]: value }) })
  return (
    <Dialog
      title="Change a setting"
      confirm={`Set to ${value === undefined ? '…' : format(value)}`}
      isBlocked={value === undefined || !isPlanned(plan)}
      onConfirm={save}
      onClose={onClose}
    >
      <Field label={label} note={note} value={text} onValue={setText} />
      {value === undefined && <Problem message={`the value must be ${expected}`} />}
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
      {movesData && <Plan plan={plan} />}
    </Dialog>
  )
}
