import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { historySettingsOf } from '../../../base/protocol/history.ts'

/** Call after a change of the history's settings in `map`, so that the partitions follow it. */
export function withNextHistoryVersion(map: ClusterMap): ClusterMap {
  const settings = { ...map.settings, ...historySettingsOf(map) }
  const version = (map.history?.version ?? 0) + 1
  const since = settings.historyMs === 0 ? 0 : map.history?.since || version
  return { ...map, settings, history: { version, since } }
}
