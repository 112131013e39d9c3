// The settings that are in effect in a cluster.

import type { ClusterMap } from '../cluster/map.ts'
import { SETTINGS, type SettingField, type SettingValues, settingRows } from './table.ts'

/** The `size` in the cluster map of a log that has the default of `splitBytes`. */
export const SPLIT_SIZE_DEFAULT = 1_000

/** The settings whose value is not simply the stored one, or else the default. */
const DERIVED: { readonly [F in SettingField]?: (map: ClusterMap) => SettingValues[F] } = {
  logs: (map) => Math.min(map.settings.logs ?? logsDefault(map), map.settings.partitions),
  placement: ({ settings }) => settings.placement ?? 'partitions',
  balance: ({ balance }) => (balance?.isBySize ? 'size' : 'count')
}

export function settingOf<F extends SettingField>(map: ClusterMap, field: F): SettingValues[F] {
  const stored = map.settings as Partial<SettingValues>
  return DERIVED[field]?.(map) ?? stored[field] ?? (SETTINGS[field].default as SettingValues[F])
}

export const settingsOf = (map: ClusterMap) =>
  Object.fromEntries(
    settingRows().map(({ field }) => [field, settingOf(map, field)])
  ) as SettingValues

/** A log whose `size` in the cluster map reaches this value is split. */
export const splitSizeOf = (map: ClusterMap): number =>
  (SPLIT_SIZE_DEFAULT * settingOf(map, 'splitBytes')) / SETTINGS.splitBytes.default

/**
 * A machine runs several processes to get more work done, so each should lead a log. Sets alone
 * would give a log to only one in three.
 */
export function logsDefault({ settings, nodes }: ClusterMap): number {
  const members = nodes.filter(({ state }) => state !== 'removed')
  const hasProcesses = members.some(({ machine }) => machine !== undefined)
  return settings.placement === 'sets' && hasProcesses ? members.length : SETTINGS.logs.default
}
