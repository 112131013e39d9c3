import type { Operation } from '../../protocol/command.ts'
import { isRangeCheck, type LockCheck, type Work } from '../../protocol/transaction.ts'
import { keyText } from '../../state/row-keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'

/**
 * Keeps overlapping range locks from starving writers, by refusing new locks on a range that has a
 * reserved key. A part of a two-phase commit cannot wait for a range, so it reserves the keys on
 * which it holds pessimistic locks, for as long as it holds them. This affects only liveness.
 */
export class RangeReservations {
  /** By `keyText`. */
  readonly #locks = new Map<string, LockCheck>()

  /**
   * Call for each command before it is proposed. `waitingKeys` returns the keys of the starved
   * writes that are waiting in this group.
   */
  mustRefuse(
    state: StateMachine,
    operation: Operation,
    waitingKeys: () => readonly string[]
  ): boolean {
    if (!('work' in operation)) return false
    for (const [key, lock] of this.#locks)
      if (!state.locks.isHeld(lock, lock.token)) this.#locks.delete(key)
    const { work } = operation
    if (!work.checks.some(isRangeCheck)) {
      this.#reserve(state, work)
      return false
    }
    // A waiting write may be waiting for this transaction's own pessimistic lock.
    const own = new Set(work.writes.map(({ key }) => keyText(key)))
    const reserved = [...this.#locks.keys(), ...waitingKeys()].filter((key) => !own.has(key))
    return work.checks.filter(isRangeCheck).some(({ start, end }) => {
      const [from, to] = [keyText(start), end && keyText(end)]
      return reserved.some((key) => key >= from && (to === undefined || key < to))
    })
  }

  #reserve({ locks, transactions }: StateMachine, work: Work): void {
    const blocker = locks.hasPessimisticLocks ? transactions.blockerOfWork(work) : undefined
    if (blocker === undefined || !transactions.part(blocker)?.ranges?.length) return
    for (const check of work.checks) {
      if (check.type === 'lock' && check.guard) this.#locks.set(keyText(check.key), check)
    }
  }
}
