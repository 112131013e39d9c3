import { formatDuration, formatSize, parseDuration, parseSize } from '../../base/platform/units.ts'
import type { SettingName } from '../../base/protocol/cluster-map.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import { MOVE_RATE_AUTO } from '../../base/protocol/limits.ts'
import { settingsStatus } from '../../core/placement/status/cluster-status.ts'
import { candidateNodes } from '../../core/state/cluster-map/cluster.ts'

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
export const RATE: ValueFormat = {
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

export const LEADER_ZONES = 'leader-zones'

/** Says so if the setting is on, but has no effect at present. */
function describeSpares({ map }: ClusterView): string {
  const help = 'nodes beyond a whole number of sets stay empty'
  const { spares, replicas } = map.settings
  const { length } = candidateNodes(map.nodes)
  const hasNone = length < replicas || length % replicas === 0
  return spares && hasNone ? `${help}; there are none now` : help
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
