import type { Random } from '../../base/platform/random.ts'
import { ROUND_SEQS } from '../../base/protocol/commit/round.ts'
import type { TransactionId } from '../../base/protocol/commit/transaction.ts'
import { hex, SESSION_BYTES } from '../../base/protocol/ids.ts'

/** Each takes a place in the session table of every partition that it reaches. */
const SESSIONS_MAX = 4

/** All rounds of the session up to `ackedUpTo` are decided. */
export type RoundId = TransactionId & { readonly ackedUpTo: number }

interface Session {
  readonly id: string
  seq: number
  /** The ids of its undecided rounds, ascending, each with its number among all rounds. */
  readonly undecided: { readonly seq: number; readonly number: number }[]
}

/**
 * Numbers the rounds of one node. An undecided round keeps its session from acknowledging later
 * ones, whose results then pile up. So a new round avoids the sessions of old ones.
 */
export class RoundIds {
  readonly #sessions: Session[] = []
  readonly #random: Random
  #count = 0

  constructor(random: Random) {
    this.#random = random
  }

  /** Call `onDecided` once the round can commit nothing more. */
  take(): { readonly id: RoundId; onDecided(): void } {
    const session = this.#freshest()
    const { undecided } = session
    session.seq += ROUND_SEQS
    const round = { seq: session.seq, number: ++this.#count }
    undecided.push(round)
    const id = { session: session.id, seq: round.seq, ackedUpTo: (undecided[0] ?? round).seq - 1 }
    return { id, onDecided: () => void undecided.splice(undecided.indexOf(round), 1) }
  }

  #freshest(): Session {
    const rankOf = ({ undecided }: Session): number => undecided[0]?.number ?? Infinity
    const [best] = this.#sessions.toSorted((a, b) => rankOf(b) - rankOf(a) || 0)
    if (best && (rankOf(best) === Infinity || this.#sessions.length === SESSIONS_MAX)) return best
    // Sessions whose numbers differ are faster to tell apart; see TransactionMap.
    const seq = this.#random.below(2 ** 16) * ROUND_SEQS
    const session = { id: hex(this.#random.bytes(SESSION_BYTES)), seq, undecided: [] }
    this.#sessions.push(session)
    return session
  }
}
