import type { Random } from '../platform/random.ts'
import { type GroupId, hex, type SessionId } from '../protocol/ids.ts'

/** The number of one mutation: equal in all its copies. */
export interface Ticket {
  readonly session: Session
  readonly seq: number
  /** Where it is used. */
  readonly groups: readonly GroupId[]
  /** Every seq up to this one that was used there has its answer or was given up. */
  readonly ackedUpTo: number
}

/** Of a group in which a ticket is used. */
interface LastCommand {
  readonly seq: number
  /** See Command. */
  readonly knownApplied: number
}

/**
 * Numbers the mutations of one session, over all groups. What is acknowledged is counted for each
 * group: else one that is lost would have all others keep every result, until they take no more.
 * Invariant: in each of its groups `ackedUpTo` of a ticket is below every seq that is live when it
 * is drawn, so that no server forgets a result that somebody still waits for.
 * Invariant: in one group, the basis of a ticket is no higher than that of any earlier ticket that
 * is live there, or was drawn after one that is: see docs/decisions/0040.
 */
export class Session {
  readonly id: SessionId
  #next = 1
  /** By group, ascending, because a set keeps the order of insertion. */
  readonly #live = new Map<GroupId, Set<number>>()
  /** Of each group. Each is bound by the one before, so the last one holds the lowest basis. */
  readonly #last = new Map<GroupId, LastCommand>()

  constructor(random: Random) {
    this.id = hex(random.bytes(16))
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
   * The basis of the command `ticket` in `group`, of which `known` is the highest applied index
   * heard of. Requires: `ticket` is live, `group` one of its groups, and no ticket drawn after it
   * has a basis there.
   */
  knownApplied({ seq }: Ticket, group: GroupId, latest: number): number {
    const last = this.#last.get(group)
    const isCapped = last !== undefined && last.seq > this.#ackedIn(group)
    const knownApplied = isCapped ? Math.min(latest, last.knownApplied) : latest
    this.#last.set(group, { seq, knownApplied })
    return knownApplied
  }

  /** The answer is known, or nobody asks for it any more: no copy of it will be sent again. */
  end({ seq, groups }: Ticket): void {
    for (const group of groups) this.#live.get(group)?.delete(seq)
  }

  /** Below the first that is live there. */
  #ackedIn(group: GroupId): number {
    for (const seq of this.#live.get(group) ?? []) return seq - 1
    return this.#next - 1
  }
}
