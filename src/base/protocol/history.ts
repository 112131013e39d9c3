import type { ClusterMap } from './cluster-map.ts'

const HISTORY_BYTES_DEFAULT = 4 * 1024 ** 3

/** How long changes are kept; 0 if history is off. */
export const historyMsOf = ({ settings }: ClusterMap): number => settings.historyMs ?? 0

/** The most history that the partitions of one log keep together. */
export const historyBytesOf = ({ settings }: ClusterMap): number =>
  settings.historyBytes ?? HISTORY_BYTES_DEFAULT

export const historySettingsOf = (map: ClusterMap) => ({
  historyMs: historyMsOf(map),
  historyBytes: historyBytesOf(map)
})
