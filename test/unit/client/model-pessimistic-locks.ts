import type { Cancel } from '../../../src/base/platform/clock.ts'
import {
  PESSIMISTIC_LOCK_REQUEST,
  PESSIMISTIC_LOCK_STATUS,
  type PessimisticLockRequest,
  type PessimisticLockStatus
} from '../../../src/base/protocol/commit/pessimistic-lock.ts'
import type { Work } from '../../../src/base/protocol/commit/transaction.ts'
import { HeldRequests } from '../../../src/core/replication/partition/held-requests.ts'
import type { IntentResolver } from '../../../src/core/replication/partition/intent-resolver.ts'
import type { Write } from '../../../src/core/replication/partition/write.ts'
import type { Responder } from '../../../src/core/replication/replies.ts'
import {
  type LockedLog,
  type LockedReplica,
  LockTable
} from '../../../src/core/replication/two-phase-commit/lock-table.ts'
import { PessimisticLocks } from '../../../src/core/replication/two-phase-commit/pessimistic-locks.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'

const TICK_MS = 100

/** The real pessimistic locks of a leader that has neither prepared parts nor writes under way. */
export class ModelPessimisticLocks {
  readonly #server: Process
  readonly #replica: LockedReplica
  readonly #table: LockTable
  readonly #sets: PessimisticLocks
  #stopTicking: Cancel | undefined

  constructor(server: Process) {
    const now = (): number => server.clock.monotonic()
    const clock = { peek: () => Math.ceil(now()), now: () => Math.ceil(now()) }
    const replica = {
      group: 1,
      mayServe: true,
      held: new HeldRequests(1, now),
      tryPeek: () => undefined,
      state: { applied: { index: 0 }, transactions: { blockerOfPessimisticLock: () => undefined } }
    } as unknown as LockedReplica
    const log = {
      clock,
      isCurrent: true,
      unapplied: [],
      get: () => replica,
      replicaOf: () => replica,
      replicas: () => [replica]
    } as unknown as LockedLog
    this.#server = server
    this.#replica = replica
    this.#table = new LockTable(log, {} as IntentResolver, now)
    this.#sets = new PessimisticLocks(log, this.#table, now)
  }

  handle(
    request: PessimisticLockRequest,
    done: (status: PessimisticLockStatus | undefined) => void
  ): void {
    this.#sets.handle(this.#replica, PESSIMISTIC_LOCK_REQUEST.encode(request), {
      respond: ({ body }) =>
        done(body.length === 0 ? undefined : PESSIMISTIC_LOCK_STATUS.decode(body)),
      isExpired: () => false
    })
    this.#tickWhileHeld()
  }

  /**
   * Calls `commit` once no older pessimistic lock conflicts with `work`, unless the call ends
   * before.
   */
  admit(work: Work, isExpired: Responder['isExpired'], commit: () => void): void {
    const submit = (write: Write): void => {
      if (isExpired(this.#server.clock.monotonic())) return
      const blocker = this.#table.blockerOf(work, write.responder)
      if (blocker !== undefined) return this.#table.waitForSet(this.#replica, blocker, write)
      commit()
      this.#sets.onProposed(write.command)
    }
    const parts = [{ ...work, group: 1, knownApplied: 0 }]
    const operation = { type: 'transact', parts } as const
    const command = { session: '', seq: 0, ackedUpTo: 0, knownApplied: 0, operation }
    submit({
      bytes: new Uint8Array(0),
      command,
      responder: { respond: () => {}, isExpired },
      submit
    })
  }

  #tickWhileHeld(): void {
    this.#stopTicking ??= this.#server.timers.after(TICK_MS, () => {
      this.#stopTicking = undefined
      this.#replica.held.dropExpired()
      this.#table.tick()
      this.#sets.tick()
      if (this.#table.sets.size > 0) this.#tickWhileHeld()
    })
  }
}
