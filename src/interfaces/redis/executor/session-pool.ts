import type { Random } from '../../../base/platform/random.ts'
import { type GroupId, hex } from '../../../base/protocol/ids.ts'
import { type CommandId, ORIGIN_DIGITS } from '../../../client/redis/messages.ts'
import { Session } from '../../../client/routing/calls/session.ts'

const SESSIONS_MAX = 128

export interface Lease {
  readonly id: CommandId
  /** Returns the session to the pool. No command with this `id` may be sent afterwards. */
  release(): void
}

/**
 * Provides separate sessions for blocking commands. A partition keeps all results after a session's
 * oldest unfinished command, so a long wait in a shared session would pile them up.
 */
export class SessionPool {
  readonly #random: Random
  readonly #origin: string
  readonly #sessions: { readonly session: Session; leases: number }[] = []

  constructor(random: Random) {
    this.#random = random
    this.#origin = hex(random.bytes(ORIGIN_DIGITS / 2))
  }

  /** `applied` is a recent applied index of the group. */
  lease(group: GroupId, applied: number): Lease {
    let chosen = this.#sessions[0]
    for (const other of this.#sessions) if (other.leases < (chosen?.leases ?? 0)) chosen = other
    if (chosen === undefined || (chosen.leases > 0 && this.#sessions.length < SESSIONS_MAX)) {
      chosen = { session: new Session(this.#random, this.#origin), leases: 0 }
      this.#sessions.push(chosen)
    }
    const { session } = chosen
    const ticket = session.begin([group])
    const knownApplied = session.knownApplied(ticket, group, applied)
    chosen.leases++
    return {
      id: { session: session.id, seq: ticket.seq, ackedUpTo: ticket.ackedUpTo, knownApplied },
      release: () => {
        chosen.leases--
        session.end(ticket)
      }
    }
  }
}
