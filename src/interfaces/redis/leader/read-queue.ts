import type { Timers } from '../../../base/platform/clock.ts'
import { type BeginRound, Rounds } from '../../../base/platform/rounds.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { Responder } from '../../../core/replication/replies.ts'

interface Read {
  readonly responder: Responder
  run(): void
}

/**
 * Confirms the leadership for the reads of one partition, one round at a time. Redis commands
 * arrive in small groups from all nodes, and a round for each would cost more than the commands.
 */
export class ReadQueue {
  readonly #leader: Pick<Replica, 'read'>
  readonly #rounds: Rounds<ReadQueue, Read>

  constructor(leader: Pick<Replica, 'read'>, timers: Pick<Timers, 'soon'>) {
    this.#leader = leader
    this.#rounds = new Rounds((begin) => timers.soon(begin))
  }

  /** Runs the read once the state is known to be current, or sends the failure to its responder. */
  add(read: Read): void {
    this.#rounds.join(this, read, this.#confirm)
  }

  tick(now: number): void {
    const waiting = this.#rounds.waiting(this)
    for (const read of waiting ?? []) if (read.responder.isExpired(now)) waiting?.delete(read)
  }

  readonly #confirm: BeginRound<Read> = (reads, end) => {
    const respond: Responder['respond'] = (failure) => {
      for (const { responder } of reads) responder.respond(failure)
      end()
    }
    const park = (): void => {
      for (const { responder } of [...reads, ...(this.#rounds.waiting(this) ?? [])])
        responder.park?.()
    }
    this.#leader.read('strong', { respond, park, isExpired: () => false }, () => {
      for (const read of reads) read.run()
      end()
    })
  }
}
