import type { PurgeBackup } from '../../../base/protocol/backup/operation.ts'
import { CUT_ROW, originalKey, savedKey } from '../../state/backup/rows.ts'
import type { Step, SweepJob } from './sweeper.ts'

/** The most rows in one purge. */
const ROWS_MAX = 256
/** A purge counts as at least this many rows. That of a brief snapshot often has only one. */
const ROWS_MIN = 8
/** The most full purges at a time, and per tick. A backup ends in all partitions at once. */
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
  deletesCopies: true,
  begin({ state: { backups, restores, time }, clock }) {
    // Purge a backup only once its lease has expired by the state machine's time. Until then,
    // writes can still save rows for it.
    const ended = backups.all.filter(({ expiresAt }) => expiresAt <= time)
    if (ended.length > 0) return purgeInTurn(ended.map(({ position }) => position))[0]
    const now = clock.peek()
    const isDue = backups.all.some(({ expiresAt }) => expiresAt <= now)
    if (!isDue && !restores.hasAbandonedPages(now)) return undefined
    const deletion = { operation: END_LEASES, rows: ROWS_MAX }
    return { limit: ROWS_MAX, plan: () => ({ deletion, next: [] }) }
  }
}

const purgeInTurn = ([first, ...later]: readonly number[]): readonly Step[] =>
  first === undefined ? [] : [purge(first, savedKey(first, CUT_ROW), later)]

const purge = (position: number, gte: Uint8Array, later: readonly number[]): Step => ({
  range: { gte, lt: savedKey(position + 1, CUT_ROW), isHeadEnough: () => true },
  limit: ROWS_MAX,
  plan({ entries, next }) {
    const rows = entries.map(([key]) => originalKey(key))
    const operation = { type: 'purge-backup', position, rows, isLast: next === undefined } as const
    return {
      deletion: {
        operation,
        rows: next === undefined ? Math.max(rows.length, ROWS_MIN) : ROWS_MAX
      },
      next: next === undefined ? purgeInTurn(later) : [purge(position, next, later)]
    }
  }
})
