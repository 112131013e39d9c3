import type { NewLog } from '../../base/protocol/cluster/log-change.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { LogId } from '../../base/protocol/ids.ts'
import type { Entry } from '../raft/types.ts'
import { INITIAL_POSITION, initialGuests } from '../replication/stored-states.ts'
import { decodeBody, takeCommands } from '../state/log/log-entry.ts'
import { type Guest, type LogLayout, newLayout } from '../state/log/log-layout.ts'
import type { NodeLog, RecoveredGroup } from '../storage/log/log.ts'

const PAGE_BYTES = 1024 * 1024

type Layout = Pick<LogLayout, 'applied' | 'epoch'> & { guests: readonly Pick<Guest, 'group'>[] }

/** The layout with which a log begins again if the store has none of its flushes. */
export function initialLayout(bootstrapMap: ClusterMap | undefined, host: LogId): Layout {
  const groups = bootstrapMap ? initialGuests(bootstrapMap, host) : []
  return { ...newLayout(INITIAL_POSITION), guests: groups.map((group) => ({ group })) }
}

/**
 * Whether the store has lost the flush of a split, as when LevelDB drops a damaged record of its
 * own log. A guest then has a log of its own, just as after an interrupted merge. The difference is
 * that the entry that created this log comes after the `stored` state.
 */
export function hasLostSplit(
  log: NodeLog,
  groups: ReadonlyMap<LogId, RecoveredGroup>,
  host: LogId,
  stored: Layout
): boolean {
  const start = groups.get(host)?.start
  const live = new Set(stored.guests.flatMap(({ group }) => groups.get(group)?.replica || []))
  if (start === undefined || live.size === 0) return false
  const isLive = ({ members }: NewLog): boolean => members.some(({ replica }) => live.has(replica))
  let next = Math.max(stored.applied.index, start.snapshot.index) + 1
  while (next <= start.lastIndex) {
    const entries = log.entries(host, next, start.lastIndex + 1, PAGE_BYTES)
    if (entries.some((entry) => logsCreatedBy(entry, stored).some(isLive))) return true
    next += entries.length
  }
  return false
}

function logsCreatedBy({ kind, data }: Entry, { epoch }: Layout): readonly NewLog[] {
  if (kind !== 'command') return []
  return takeCommands(data, decodeBody(data)).flatMap((command) => {
    const change = command?.operation.type === 'change-log' ? command.operation : undefined
    return change?.step === 'split' && change.epoch > epoch ? change.logs : []
  })
}
