import type { ClusterMap } from './cluster-map.ts'
import { LOGS_DEFAULT, logsDefault, SPLIT_SIZE_DEFAULT, splitSizeOf } from './log-settings.ts'

/** Omits what a receiver of protocol `version` cannot read. */
export function mapFor(version: number, full: ClusterMap): ClusterMap {
  if (version >= 5) return full
  const { clockCorrections: _, balance: _balance, ...map } = full
  if (version === 4) return map
  const older = withoutSets(withoutHistory(map))
  return version === 3 ? older : withoutLogs(older)
}

function withoutHistory({ history: _, ...map }: ClusterMap): ClusterMap {
  const { historyMs: _ms, historyBytes: _bytes, ...settings } = map.settings
  return { ...map, settings }
}

/** The receiver plans with its own defaults, and must arrive at the same splits and merges. */
function withoutSets(full: ClusterMap): ClusterMap {
  const { destinations: _, wantsRegrouping: _wants, lastBackupAt: _at, ...map } = full
  const { placement: _placement, spares: _spares, splitBytes: _bytes, ...settings } = map.settings
  const logs = logsDefault(map)
  const limit = splitSizeOf(map)
  // Rounds up, so that no merge seems possible, but never up to the size of a split.
  const scaled = (size: number): number => {
    const rounded = Math.ceil((size * SPLIT_SIZE_DEFAULT) / limit)
    return size < limit ? Math.min(rounded, SPLIT_SIZE_DEFAULT - 1) : rounded
  }
  return {
    ...map,
    settings: logs === LOGS_DEFAULT ? settings : { logs, ...settings },
    placements: map.placements.map((one) =>
      one.size === undefined ? one : { ...one, size: scaled(one.size) }
    )
  }
}

/** The receiver sees one log per partition. */
function withoutLogs(map: ClusterMap): ClusterMap {
  const { logs: _, leaderZones: _zones, ...settings } = map.settings
  const nodes = map.nodes.map(({ weight: _weight, ...node }) => node)
  const placements = map.placements.map(({ group, members }) => ({ group, members }))
  return { ...map, settings, nodes, placements }
}
