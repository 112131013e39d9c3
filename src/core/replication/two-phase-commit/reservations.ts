import type { Operation } from '../../../base/protocol/command.ts'
import { isRangeCheck, type LockCheck, type Work } from '../../../base/protocol/transaction.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'

interface Reservation {
  readonly lock: LockCheck
  /**
   * Whether the writer has scanned a range. It then needs range intents, which may be refused
   * because of another writer's reservation.
   */
  readonly hasScanned: boolean
}

/**
 * Keeps overlapping range intents from starving writers. A two-phase write that is blocked by a
 * range cannot wait, so it reserves its keys for as long as it holds pessimistic locks on them. New
 * range intents that cover a reserved key are refused. This affects only liveness. Writers that
 * also scan must not refuse each other forever. Within a group they ignore each other's
 * reservations, and each drops its own once no range blocks it there. Groups are prepared in
 * ascending order, so the writer with a reservation in the lowest group always makes progress.
 */
export class RangeReservations {
  /** By `keyText`. */
  readonly #reservations = new Map<string, Reservation>()

  /**
   * Whether the operation would take a range intent that contains a reserved key. Call before
   * proposing each command. `waitingKeys` returns further reserved keys: those of writes that have
   * waited too often.
   */
  mustRefuse(
    state: StateMachine,
    operation: Operation,
    waitingKeys: () => readonly string[]
  ): boolean {
    if (!('work' in operation)) return false
    for (const [key, { lock }] of this.#reservations)
      if (!state.locks.isHeld(lock, lock.token)) this.#reservations.delete(key)
    const { work } = operation
    const hasScanned = work.checks.some(isRangeCheck)
    if (hasScanned && this.#scansReservedKey(work, waitingKeys())) return true
    if (state.locks.hasLoggedLocks) this.#update(state, work, hasScanned)
    return false
  }

  #scansReservedKey(work: Work, waiting: readonly string[]): boolean {
    // Ignore the keys that this transaction writes: other writes to them may be waiting for this
    // transaction's own pessimistic lock.
    const own = writtenKeys(work)
    const isHolder = [...own].some((key) => this.#reservations.has(key))
    const binding = [...this.#reservations].filter(([, it]) => !(isHolder && it.hasScanned))
    const reserved = [...binding.map(([key]) => key), ...waiting].filter((key) => !own.has(key))
    return work.checks.filter(isRangeCheck).some(({ start, end }) => {
      const [from, to] = [keyText(start), end && keyText(end)]
      return reserved.some((key) => key >= from && (to === undefined || key < to))
    })
  }

  #update({ transactions }: StateMachine, work: Work, hasScanned: boolean): void {
    const blocker = transactions.blockerOfWork(work)
    const isBlocked = blocker !== undefined && Boolean(transactions.part(blocker)?.ranges?.length)
    if (!isBlocked && !hasScanned) return
    const own = writtenKeys(work)
    for (const lock of work.checks) {
      if (lock.type !== 'lock' || !lock.isInternal) continue
      const key = keyText(lock.key)
      if (isBlocked && own.has(key)) this.#reservations.set(key, { lock, hasScanned })
      else this.#reservations.delete(key)
    }
  }
}

const writtenKeys = ({ writes }: Work): Set<string> =>
  new Set(writes.map(({ key }) => keyText(key)))
