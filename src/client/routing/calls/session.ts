import type { Random } from '../../../base/platform/random.ts'
import { type GroupId, hex, type SessionId } from '../../../base/protocol/ids.ts'

/** The sequence number of one mutation. It is live until `Session.end`. */
export interface Ticket {
  readonly session: Session
  readonly seq: number
  readonly groups: readonly GroupId[]
  /** Up to this sequence number, the session has no unfinished mutation in any of `groups`. */
  readonly ackedUpTo: number
}

interface LastCommand {
  readonly seq: number
  readonly knownApplied: number
}

/**
 * Numbers mutations, so that groups can detect duplicates. Acknowledgements are tracked per group;
 * otherwise one unavailable group would make all others retain their results.
 *
 * Invariant 1: `ackedUpTo` is below every sequence number that is live in the ticket's groups, so
 * no group discards a result that a call still needs.
 *
 * Invariant 2: in each group, a command's `knownApplied` is at most that of every earlier command
 * from the first live one on. So a forgotten session cannot be reopened and apply a command twice.
 * Proof: let b reopen the session, and let c, applied at index i, be unacknowledged by b. If c is
 * older than b, then b.knownApplied <= c.knownApplied < i. If c is newer, b.knownApplied was
 * applied before c was sent, so it is below i too. A session is forgotten only a full index window
 * after i, so b is outside the window and is rejected with `session_expired`.
 */
export class Session {
  readonly id: SessionId
  #next: number
  /** For each group, the sequence numbers of the unfinished mutations, in ascending order. */
  readonly #live = new Map<GroupId, Set<number>>()
  /**
   * The last command for each group. While it or an earlier one is unfinished, its `knownApplied`
   * caps the next command's.
   */
  readonly #last = new Map<GroupId, LastCommand>()

  /** The id begins with the hex digits of `prefix`. */
  constructor(random: Random, prefix = '', firstSeq = 1) {
    this.#next = firstSeq
    this.id = prefix + hex(random.bytes(16)).slice(prefix.length)
  }

  /** The groups to which it has sent commands. */
  get groups(): readonly GroupId[] {
    return [...this.#last.keys()]
  }

  begin(groups: readonly GroupId[]): Ticket {
    const seq = this.#next++
    let ackedUpTo = seq - 1
    for (const group of groups) {
      const live = this.#live.get(group)
      if (live === undefined) this.#live.set(group, new Set([seq]))
      else live.add(seq)
      ackedUpTo = Math.min(ackedUpTo, this.#ackedIn(group))
    }
    return { session: this, seq, groups, ackedUpTo }
  }

  /**
   * Returns the `knownApplied` to send to `group`: `latest`, capped by that of earlier unfinished
   * commands (invariant 2 of this class). The ticket must be live and include `group`. Tickets must
   * be passed in sequence order.
   */
  knownApplied({ seq }: Ticket, group: GroupId, latest: number): number {
    const last = this.#last.get(group)
    const isCapped = last !== undefined && last.seq > this.#ackedIn(group)
    const knownApplied = isCapped ? Math.min(latest, last.knownApplied) : latest
    this.#last.set(group, { seq, knownApplied })
    return knownApplied
  }

  /** The mutation must not be sent again. */
  end(ticket: Ticket): void {
    for (const group of ticket.groups) this.#live.get(group)?.delete(ticket.seq)
  }

  #ackedIn(group: GroupId): number {
    for (const seq of this.#live.get(group) ?? []) return seq - 1
    return this.#next - 1
  }
}
