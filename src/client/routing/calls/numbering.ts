import type { Random } from '../../../base/platform/random.ts'
import type { GroupId, SessionId } from '../../../base/protocol/ids.ts'
import type { Call, GroupRoute } from './call.ts'
import { Session, type Ticket } from './session.ts'
import type { CallOutcome } from './types.ts'

/**
 * The minimum time between abandoning sessions. Each abandoned session uses space: its groups keep
 * its last results for at least a million log entries and ten minutes.
 */
const RETIRE_EVERY_MS = 60_000

/** Gives each mutation its session and sequence number, and decides when a session is replaced. */
export class Numbering {
  readonly #random: Random
  #session: Session
  /**
   * For calls with `keepsWaiting`. A group keeps all results of a session since its oldest
   * unfinished call, and rejects further writes once they are too many.
   */
  #waitingSession: Session | undefined
  /** A session that stays in use after a transaction with an unknown outcome. */
  #sessionInDoubt: Session | undefined
  #retireFrom = Number.NEGATIVE_INFINITY

  constructor(random: Random) {
    this.#random = random
    this.#session = new Session(random)
  }

  get session(): SessionId {
    return this.#session.id
  }

  /** The groups that have the session; none if they should keep the outcome of a transaction. */
  get closableGroups(): readonly GroupId[] {
    return this.#session === this.#sessionInDoubt ? [] : this.#session.groups
  }

  begin(call: Call, route: GroupRoute): Ticket {
    const { operation, plan } = call
    const hasParts = plan && operation.kind === 'transact' && !operation.hasOneResult
    return this.#sessionFor(call).begin(hasParts ? plan.map(({ group }) => group) : [route.group])
  }

  /**
   * Releases the call's sequence number, so that groups may discard its result. After a transaction
   * with an unknown outcome, retires its session instead, if it may. The outcome can then be
   * queried until that session expires.
   */
  end({ operation, ticket }: Call, outcome: CallOutcome, now: number): void {
    if (ticket === undefined) return
    const { session } = ticket
    const isUnknown = !outcome.ok && outcome.failure.outcome === 'unknown'
    if (isUnknown && operation.kind === 'transact') {
      this.retire(session, now)
      if (session !== this.#session) return
      this.#sessionInDoubt = session
    }
    session.end(ticket)
  }

  onExpired(ticket: Ticket): void {
    ticket.session.end(ticket)
    if (ticket.session === this.#session) this.#session = new Session(this.#random)
    if (ticket.session === this.#waitingSession) this.#waitingSession = undefined
  }

  /** Gives new mutations another session than this one, unless it is too early for that. */
  retire(session: Session, now: number): void {
    if (session !== this.#session || now < this.#retireFrom) return
    this.#retireFrom = now + RETIRE_EVERY_MS
    this.#session = new Session(this.#random)
  }

  #sessionFor({ options: { session, keepsWaiting } }: Call): Session {
    if (session !== undefined) return session
    if (keepsWaiting === undefined) return this.#session
    this.#waitingSession ??= new Session(this.#random)
    return this.#waitingSession
  }
}
