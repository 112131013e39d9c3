import type { ClusterMap } from './cluster-map.ts'

/** Bounds what a replica must copy at once when it moves, or has fallen far behind. */
export const SPLIT_BYTES_DEFAULT = 4 * 1024 ** 3
/** The `size` in the cluster map of a log with SPLIT_BYTES_DEFAULT. */
export const SPLIT_SIZE_DEFAULT = 1_000
export const LOGS_DEFAULT = 1

export const splitBytesOf = ({ settings }: ClusterMap): number =>
  settings.splitBytes ?? SPLIT_BYTES_DEFAULT

/** A log whose `size` in the cluster map reaches this value is split. */
export const splitSizeOf = (map: ClusterMap): number =>
  (SPLIT_SIZE_DEFAULT * splitBytesOf(map)) / SPLIT_BYTES_DEFAULT

/**
 * A machine runs several processes to get more work done, so each should lead a log. Sets alone
 * would give a log to only one in three.
 */
export function logsDefault({ settings, nodes }: ClusterMap): number {
  if (settings.placement !== 'sets') return LOGS_DEFAULT
  const members = nodes.filter(({ state }) => state !== 'removed')
  return members.some(({ machine }) => machine !== undefined) ? members.length : LOGS_DEFAULT
}
