import { MOVE_RATE_AUTO, REPLICAS_MAX } from '../limits.ts'
import { count, duration, oneOf, onOrOff, rate, type SettingType, size, zones } from './types.ts'

export interface Setting<T = unknown, Type = SettingType<T, object>> {
  /** The name on the command line, in the console and in the manual. */
  readonly name: string
  /** The first cluster version that has the setting. */
  readonly since: number
  readonly type: Type
  /** The value in a new cluster. */
  readonly default: T
  /** What a change moves. `--wait` waits for it, and moves of replicas can be previewed. */
  readonly moves?: 'replicas' | 'leaders' | 'logs'
  /** At most 57 characters, for the help. The console and the HTTP reference add `note`. */
  readonly meaning: string
  readonly note?: string
}

const setting = <T>(row: Setting<NoInfer<T>, SettingType<T>>) => row

/** The settings of earlier versions have fixed places in their formats. */
const BY_NAME_SINCE = 7

const [MIB, GIB, DAY_MS] = [1024 ** 2, 1024 ** 3, 24 * 3_600_000]

/**
 * The settings that an operator can change, by their field in JSON and in the cluster map. The
 * field, type, default and order of a released row must not change: the encoding and the state
 * machine depend on them.
 */
export const SETTINGS = {
  replicas: setting({
    name: 'replicas',
    since: 1,
    type: count(1, REPLICAS_MAX),
    default: 3,
    moves: 'replicas',
    meaning: 'replicas of each partition',
    note: '3 survive one failure, 5 survive two. A cluster with fewer nodes keeps one on each.'
  }),
  replaceAfterMs: setting({
    name: 'replace-after',
    since: 1,
    type: duration(10_000, 30 * DAY_MS),
    default: 5 * 60_000,
    meaning: 'downtime after which the replicas of a node are replaced',
    note: 'Keep it longer than a reboot.'
  }),
  movesMax: setting({
    name: 'moves',
    since: 1,
    type: count(1, 1_000),
    default: 8,
    meaning: 'most logs that move at the same time'
  }),
  moveBytesPerSecond: setting({
    name: 'move-rate',
    since: 1,
    type: rate(64 * 1024, 16 * GIB, 5),
    default: MOVE_RATE_AUTO,
    meaning: 'bytes per second that each node sends for moves',
    note: 'With auto, moves are as fast as the latency of requests allows.'
  }),
  logs: setting({
    name: 'logs',
    since: 3,
    type: count(1, 4_096, 'the number of partitions'),
    default: 1,
    moves: 'logs',
    meaning: 'least number of Raft logs that the partitions share',
    note: 'Fewer make writes cheaper, more spread the leaders.'
  }),
  splitBytes: setting({
    name: 'split-size',
    since: 4,
    type: size(256 * MIB, 1024 * GIB),
    default: 4 * GIB,
    moves: 'logs',
    meaning: 'amount of data at which a log is split',
    note: 'It bounds what a replica must copy at once when it moves, or has fallen far behind.'
  }),
  historyMs: setting({
    name: 'history',
    since: 4,
    type: duration(0, 3_650 * DAY_MS),
    default: 0,
    meaning: 'how long changes are kept; 0 deletes the history'
  }),
  historyBytes: setting({
    name: 'history-size',
    since: 4,
    type: size(MIB, 1024 * GIB),
    default: 4 * GIB,
    meaning: 'most history that one log keeps'
  }),
  leaderZones: setting({
    name: 'leader-zones',
    since: 3,
    type: zones,
    default: [],
    moves: 'leaders',
    meaning: 'zones whose replicas lead if they can',
    note: 'With none, all zones lead.'
  }),
  placement: setting({
    name: 'placement',
    since: 4,
    type: oneOf('sets', 'partitions'),
    default: 'sets',
    moves: 'replicas',
    meaning: 'whether sets of nodes or single partitions are placed',
    note: 'Sets need fewer logs, partitions move less data.'
  }),
  spares: setting({
    name: 'spares',
    since: 4,
    type: onOrOff,
    default: false,
    moves: 'replicas',
    meaning: 'nodes beyond a whole number of sets stay empty',
    note: 'They take over when another node fails.'
  }),
  balance: setting({
    name: 'balance',
    since: 5,
    type: oneOf('size', 'count'),
    default: 'size',
    moves: 'replicas',
    meaning: 'whether partitions are spread by size or by count'
  })
}

export type SettingField = keyof typeof SETTINGS
export type SettingValues = { readonly [F in SettingField]: (typeof SETTINGS)[F]['default'] }
export type NewSettings = Partial<SettingValues>
export type SettingRow = Setting & { readonly field: SettingField }

export const settingRows = (): readonly SettingRow[] =>
  (Object.keys(SETTINGS) as SettingField[]).map((field) => ({ ...SETTINGS[field], field }))

/** The rows of the settings that have a value in `settings`, each with that value. */
export const rowsOf = (settings: { readonly [F in SettingField]?: unknown }) =>
  settingRows().flatMap((row) => {
    const value = settings[row.field]
    return value === undefined ? [] : { ...row, value }
  })

/** The cluster version that a change of `settings` needs. */
export const settingsSince = (settings: NewSettings): number =>
  Math.max(1, ...rowsOf(settings).map(({ since, type, value }) => type.since?.(value) ?? since))

/** The part of `settings` that is encoded by name, or undefined if there is none. */
export function encodedByName(settings: object): object | undefined {
  const rows = rowsOf(settings).filter(({ since }) => since >= BY_NAME_SINCE)
  return rows.length === 0
    ? undefined
    : Object.fromEntries(rows.map((row) => [row.field, row.value]))
}
