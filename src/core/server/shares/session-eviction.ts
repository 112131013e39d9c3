import { issuerOf } from '../../../base/protocol/access/principal.ts'
import { SESSION_EVICTION_SINCE } from '../../../base/protocol/formats.ts'
import type { SessionId } from '../../../base/protocol/ids.ts'
import { EVICTION_BATCH_MAX } from '../../../base/protocol/limits.ts'
import type { Replica } from '../../replication/replica.ts'
import { leaderCommand } from '../../replication/replies.ts'
import { CLOSED_MS_MIN, type Session } from '../../state/sessions.ts'
import type { StateMachine } from '../../state/state-machine.ts'

/** How full idle sessions may keep the table. With users, that must be less than one's share. */
const KEPT_SHARE = { withUsers: 0.4, withoutUsers: 0.75 } as const
/** A user with at most this part of the sessions and of the results is not why they run out. */
const SMALL_SHARE = 0.02
/** The idle sessions of all such users are spared up to this part of the table. */
const SPARED_SHARE = 0.2

/**
 * Evicts idle sessions before the table is full, because a browser tab that is closed does not
 * close its session. A client that is still there opens a new one. If it has a write in doubt, that
 * fails with an unknown outcome, and never runs twice; see Sessions.
 */
export class SessionEviction {
  readonly #inFlight = new WeakSet<Replica>()

  /** `replica` must lead its partition. */
  tick(replica: Replica, hasUsers: boolean): void {
    const { state } = replica
    const kept = hasUsers ? KEPT_SHARE.withUsers : KEPT_SHARE.withoutUsers
    if (fillOf(state, state.sessions.count, state.sessions.resultCount) <= kept) return
    if (replica.clusterVersion < SESSION_EVICTION_SINCE || this.#inFlight.has(replica)) return
    const sessions = surplusOf(state, kept, replica.clock.peek())
    if (sessions.length === 0) return
    this.#inFlight.add(replica)
    const command = leaderCommand({ type: 'evict-sessions', sessions, index: state.applied.index })
    const respond = (): void => void this.#inFlight.delete(replica)
    replica.propose(command, { respond, isExpired: () => false })
  }
}

/** The sessions to evict, least recently used first. */
function surplusOf(state: StateMachine, kept: number, time: number): readonly SessionId[] {
  const { sessions, limits } = state
  const surplus: SessionId[] = []
  const spared = { sessions: 0, results: 0 }
  let results = sessions.resultCount
  for (const session of sessions.all()) {
    const idleMs = time - session.lastUsed.time
    if (idleMs <= CLOSED_MS_MIN || surplus.length === EVICTION_BATCH_MAX) break
    if (fillOf(state, sessions.count - surplus.length, results) <= kept) break
    if (session.pins > 0) continue
    const isInUse = session.closedRank === 0 && idleMs <= limits.unusedMsMin
    const maySpare = isInUse && fillOf(state, spared.sessions, spared.results) < SPARED_SHARE
    if (maySpare && isOfSmallUser(state, session)) {
      spared.sessions++
      spared.results += session.results.size
    } else {
      surplus.push(session.id)
      results -= session.results.size
    }
  }
  return surplus
}

/** The sessions without a known principal, such as those of nodes, count as one user's. */
function isOfSmallUser(state: StateMachine, { principal }: Session): boolean {
  const { count, resultCount, byPrincipal } = state.sessions
  const { sessions, results } = byPrincipal
  if (principal === undefined)
    return fillOf(state, count - sessions.total, resultCount - results.total) <= SMALL_SHARE
  if (issuerOf(principal) !== undefined) return false
  return fillOf(state, sessions.of(principal), results.of(principal)) <= SMALL_SHARE
}

const fillOf = ({ limits }: StateMachine, sessions: number, results: number): number =>
  Math.max(sessions / limits.sessionsMax, results / limits.resultsMax)
