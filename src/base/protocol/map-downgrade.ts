import type { ClusterMap, ClusterSettings } from './cluster-map.ts'
import { rowsOf, SETTINGS } from './settings/table.ts'
import { logsDefault, SPLIT_SIZE_DEFAULT, splitSizeOf } from './settings/values.ts'

/** Omits what a receiver of protocol `version` cannot read. */
export function mapFor(version: number, full: ClusterMap): ClusterMap {
  let map = full
  if (version < 5) map = withoutFiguresAndClocks(map)
  if (version < 4) map = withoutSets(map)
  if (version < 3) map = withoutLogs(map)
  const settings: Record<string, unknown> = { ...map.settings }
  for (const { field, since } of rowsOf(settings)) if (since > version) delete settings[field]
  return { ...map, settings: settings as ClusterSettings }
}

const withoutFiguresAndClocks = ({ balance: _, clockCorrections: _clocks, ...map }: ClusterMap) =>
  map

/** The receiver plans with its own defaults, and must arrive at the same splits and merges. */
function withoutSets(full: ClusterMap): ClusterMap {
  const {
    destinations: _,
    wantsRegrouping: _wants,
    lastBackupAt: _at,
    history: _history,
    ...map
  } = full
  const { settings } = map
  const logs = logsDefault(map)
  const limit = splitSizeOf(map)
  // Rounds up, so that no merge seems possible, but never up to the size of a split.
  const scaled = (size: number): number => {
    const rounded = Math.ceil((size * SPLIT_SIZE_DEFAULT) / limit)
    return size < limit ? Math.min(rounded, SPLIT_SIZE_DEFAULT - 1) : rounded
  }
  return {
    ...map,
    settings: logs === SETTINGS.logs.default ? settings : { logs, ...settings },
    placements: map.placements.map((one) =>
      one.size === undefined ? one : { ...one, size: scaled(one.size) }
    )
  }
}

/** The receiver sees one log per partition. */
function withoutLogs(map: ClusterMap): ClusterMap {
  const nodes = map.nodes.map(({ weight: _weight, ...node }) => node)
  const placements = map.placements.map(({ group, members }) => ({ group, members }))
  return { ...map, nodes, placements }
}
