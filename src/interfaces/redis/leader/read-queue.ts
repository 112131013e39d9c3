import type { Timers } from '../../../base/platform/clock.ts'
import type { Responder } from '../../../core/replication/commands.ts'
import type { LeaderReads } from '../../../core/replication/leader-reads.ts'

interface Read {
  readonly responder: Responder
  run(): void
}

/**
 * Confirms the leadership for the reads of one partition, one round at a time. Redis commands
 * arrive in small groups from all nodes, and a round for each would cost more than the commands.
 * A read never joins a round that began before the read arrived.
 */
export class ReadQueue {
  readonly #leader: Pick<LeaderReads, 'confirm'>
  readonly #timers: Pick<Timers, 'soon'>
  #waiting: Read[] = []
  #isConfirming = false

  constructor(leader: Pick<LeaderReads, 'confirm'>, timers: Pick<Timers, 'soon'>) {
    this.#timers = timers
    this.#leader = leader
  }

  /** Runs the read once the state is known to be current, or sends the failure to its responder. */
  add(read: Read): void {
    this.#waiting.push(read)
    if (!this.#isConfirming) this.#schedule()
  }

  tick(now: number): void {
    this.#waiting = this.#waiting.filter(({ responder }) => !responder.isExpired(now))
  }

  #schedule(): void {
    this.#isConfirming = this.#waiting.length > 0
    if (this.#isConfirming) this.#timers.soon(() => this.#confirm(this.#waiting.splice(0)))
  }

  #confirm(reads: readonly Read[]): void {
    const respond: Responder['respond'] = (failure) => {
      for (const { responder } of reads) responder.respond(failure)
      this.#schedule()
    }
    this.#leader.confirm({ respond, isExpired: () => false }, () => {
      for (const read of reads) read.run()
      this.#schedule()
    })
  }
}
