import { isSealedEpoch, NEVER_SEALED } from '../../base/protocol/backup/seal.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import type { StateMachine } from '../state/state-machine.ts'

/**
 * Gives lost and outdated partitions the latest seal, so that the whole cluster is either a standby
 * or open. `counter` is the one with which all partitions restart.
 *
 * The last promotion is dropped. It would let the old source rejoin, and overwrite data that this
 * cluster may have lost.
 */
export function unifySeals(states: readonly StateMachine[], counter: number): void {
  const all = states.filter(({ group }) => group !== SYSTEM_GROUP)
  const latest = all.reduce(
    (a, { barriers: { seal } }) => (seal.epoch > a.epoch ? seal : a),
    NEVER_SEALED
  )
  const since = isSealedEpoch(latest.epoch) ? 0 : counter
  if (latest.epoch === 0) return
  for (const { backups, barriers } of all) {
    backups.releaseHeld()
    const seal = barriers.seal.epoch < latest.epoch ? { ...latest, since } : barriers.seal
    barriers.seal = { ...seal, promotion: undefined }
  }
}
