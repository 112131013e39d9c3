import { canRewind, REWIND_BLOCKS_MAX } from '../../state/backup/rewind.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import type { Replica } from '../replica.ts'
import type { Step, SweepJob } from './sweeper.ts'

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
    // An entry that needs a block without an intact copy would stop the log for good.
    const { backups, history } = replica.state
    const step = resultUnlessDamaged(() => backups.nextRewind(backup, history))
    if (step === undefined) return { next: [], backsOff: true }
    const operation = { type: 'rewind-backup', position: backup.position } as const
    const rows = step.rewoundTo === 0 ? step.blocks : REWIND_BLOCKS_MAX
    return { deletion: { operation, rows }, next: [rewind(replica, turn + 1)] }
  }
})
