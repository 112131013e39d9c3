import type { Cancel } from '../../../src/base/platform/clock.ts'
import {
  PESSIMISTIC_LOCK_REQUEST,
  PESSIMISTIC_LOCK_STATUS,
  type PessimisticLockRequest,
  type PessimisticLockStatus
} from '../../../src/base/protocol/commit/pessimistic-lock.ts'
import type { Work } from '../../../src/base/protocol/commit/transaction.ts'
import { ExpiryHolds } from '../../../src/core/replication/partition/expiry-holds.ts'
import type { Write } from '../../../src/core/replication/partition/write.ts'
import type { Responder } from '../../../src/core/replication/replies.ts'
import { PessimisticLocks } from '../../../src/core/replication/two-phase-commit/pessimistic-locks.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'

const TICK_MS = 100

/** The real pessimistic locks of a leader that has neither prepared parts nor writes under way. */
export class ModelPessimisticLocks {
  readonly #server: Process
  readonly #sets: PessimisticLocks
  #stopTicking: Cancel | undefined

  constructor(server: Process) {
    const now = (): number => server.clock.monotonic()
    const clock = { peek: () => Math.ceil(now()), now: () => Math.ceil(now()) }
    const replica = { clock, held: { release: () => {} }, tryPeek: () => undefined }
    const leader = {
      mayServe: true,
      clock,
      log: { isCurrent: true },
      writes: {},
      expiryHolds: new ExpiryHolds(
        replica as unknown as ConstructorParameters<typeof ExpiryHolds>[0]
      ),
      state: {
        applied: { index: 0 },
        locks: {},
        transactions: { blockerOfPessimisticLock: () => undefined }
      }
    }
    this.#server = server
    this.#sets = new PessimisticLocks(
      leader as unknown as ConstructorParameters<typeof PessimisticLocks>[0],
      now
    )
  }

  handle(
    request: PessimisticLockRequest,
    done: (status: PessimisticLockStatus | undefined) => void
  ): void {
    this.#sets.handle(PESSIMISTIC_LOCK_REQUEST.encode(request), {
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
      const blocker = this.#sets.blockerOf(work, write.responder)
      if (blocker !== undefined) return this.#sets.waitFor(blocker, write)
      commit()
      this.#sets.onCommit(work)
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
      this.#sets.tick()
      if (this.#sets.all.length > 0) this.#tickWhileHeld()
    })
  }
}
