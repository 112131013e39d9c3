import type { PurgeBackup } from '../../../base/protocol/backup/operation.ts'
import { CUT_ROW, originalKey, savedKey } from '../../state/backup/rows.ts'
import type { Step, SweepJob } from './sweeper.ts'

/** The most rows in one purge. Every purge counts as this many. */
const ROWS_MAX = 256
/** The most purges at a time, and per tick. A backup ends in all partitions at once. */
const PURGES_MAX = 8
/**
 * An empty purge. It only commits the current time, so that overdue leases of backups and restores
 * expire.
 */
const END_LEASES: PurgeBackup = { type: 'purge-backup', position: 0, rows: [], isLast: false }

/** Deletes the old row versions that were saved for a backup once that backup has ended. */
export const ENDED_BACKUPS: SweepJob = {
  rowsInFlightMax: PURGES_MAX * ROWS_MAX,
  rowsPerTick: PURGES_MAX * ROWS_MAX,
  begin({ state: { backups, restores, time }, clock }) {
    // Purge a backup only once its lease has expired by the state machine's time. Until then,
    // writes can still save rows for it.
    const ended = backups.all.find(({ expiresAt }) => expiresAt <= time)
    if (ended !== undefined) return purge(ended.position, savedKey(ended.position, CUT_ROW))
    const now = clock.peek()
    const isDue = backups.all.some(({ expiresAt }) => expiresAt <= now)
    if (!isDue && !restores.hasAbandonedPages(now)) return undefined
    const deletion = { operation: END_LEASES, rows: ROWS_MAX }
    return { limit: ROWS_MAX, plan: () => ({ deletion, next: [] }) }
  }
}

const purge = (position: number, gte: Uint8Array): Step => ({
  range: { gte, lt: savedKey(position + 1, CUT_ROW) },
  limit: ROWS_MAX,
  plan({ entries, next }) {
    const rows = entries.map(([key]) => originalKey(key))
    const operation = { type: 'purge-backup', position, rows, isLast: next === undefined } as const
    return {
      deletion: { operation, rows: ROWS_MAX },
      next: next === undefined ? [] : [purge(position, next)]
    }
  }
})
