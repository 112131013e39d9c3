import {
  CURSOR_KEY,
  decodeCursor,
  isAuthentic,
  isIncomplete
} from '../../../base/protocol/backup/standby.ts'
import type { StandbyStatus } from '../../../base/protocol/inspection/api.ts'
import type { Replica } from '../../replication/replica.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'

/**
 * What a replica of partition 0 knows at `date`. The seal decides whether the cluster is a standby,
 * because in any other, users can write the cursor's key.
 */
export function standbyReportOf(replica: Replica, date: number): StandbyStatus | undefined {
  return resultUnlessDamaged((): StandbyStatus | undefined => {
    const view = replica.tryPeek()
    if (view === undefined || !replica.state.barriers.isSealed) return undefined
    const { seal } = replica.state.barriers
    const { value, revision = 0 } = view.peek(CURSOR_KEY) ?? {}
    const cursor = decodeCursor(value)
    if (cursor?.epoch !== seal.epoch || !isAuthentic(cursor, revision, seal))
      return { phase: 'sealed', incomplete: true }
    const { phase, source, time } = cursor
    const moment = time > 0 && { time, lagMs: Math.max(0, Math.round(date - time)) }
    return { phase, incomplete: isIncomplete(cursor), source, ...moment }
  })
}
