import { canRewind, REWIND_BLOCKS_MAX } from '../../state/backup/rewind.ts'
import type { Replica } from '../replica.ts'
import type { Step, SweepJob } from '../sweeping/sweeper.ts'

/**
 * Takes the backups with a stamp back to their moment. The progress is replicated, so any leader
 * continues it. The budget counts blocks of the history.
 */
export const REWINDS: SweepJob = {
  rowsInFlightMax: 2 * REWIND_BLOCKS_MAX,
  rowsPerTick: 16 * REWIND_BLOCKS_MAX,
  begin: (replica) => (dueBackups(replica).length === 0 ? undefined : rewind(replica, 0))
}

const dueBackups = ({ state: { backups, history, time } }: Replica) =>
  backups.all.filter((backup) => time < backup.expiresAt && canRewind(backup, history))

/** The backups take turns, so that a long rewind does not hold up a short one. */
const rewind = (replica: Replica, turn: number): Step => ({
  limit: REWIND_BLOCKS_MAX,
  plan() {
    const due = dueBackups(replica)
    const backup = due[turn % due.length]
    if (backup === undefined) return { next: [] }
    const operation = { type: 'rewind-backup', position: backup.position } as const
    const rows = Math.min(backup.blocksLeft, REWIND_BLOCKS_MAX)
    return { deletion: { operation, rows }, next: [rewind(replica, turn + 1)] }
  }
})
