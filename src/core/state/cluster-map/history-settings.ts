import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { settingsOf } from '../../../base/protocol/settings/values.ts'

/** Call after a change of the history's settings in `map`, so that the partitions follow it. */
export function withNextHistoryVersion(map: ClusterMap): ClusterMap {
  const { historyMs, historyBytes } = settingsOf(map)
  const settings = { ...map.settings, historyMs, historyBytes }
  const before = map.history ?? { version: 0, since: 0, lastOff: 0 }
  const version = before.version + 1
  const since = historyMs === 0 ? 0 : before.since || version
  const lastOff = since === 0 && before.since > 0 ? version : before.lastOff
  return { ...map, settings, history: { version, since, lastOff } }
}
