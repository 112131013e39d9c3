import { LruMap } from '../../../base/platform/lru-map.ts'
import { issuerOf } from '../../../base/protocol/access/principal.ts'
import {
  isDecisionType,
  isPrepareType,
  operationTypeOf,
  sessionOf
} from '../../../base/protocol/commands/command.ts'
import type { SessionId } from '../../../base/protocol/ids.ts'
import { EVICTION_BATCH_MAX } from '../../../base/protocol/limits.ts'
import type { Request } from '../../../base/protocol/links/request.ts'
import { CHECK_MS } from '../../../base/protocol/timing.ts'
import type { Caller } from '../../mesh/links/seed-and-member-links.ts'
import type { Replica } from '../../replication/replica.ts'
import { leaderCommand } from '../../replication/replies.ts'
import { CLOSED_MS_MIN, clientSessionsMax, type Session } from '../../state/sessions/sessions.ts'
import type { StateMachine } from '../../state/state-machine.ts'

/** Beyond this part of the table, the idle sessions of visitors are evicted. */
const CROWDED_SHARE = 0.4
/**
 * The oldest sessions are retained up to this part, which is the size of a small table. So only a
 * client that such a table would refuse can lose its session early. It is less than a user's share.
 */
const RETAINED_SHARE = 0.5
/** A user with at most this part of the sessions and of the results is not why they run out. */
const SMALL_SHARE = 0.02
/** The sessions of all such users are retained up to this part of the table. */
const SPARED_SHARE = 0.6

interface Leadership {
  readonly term: number
  /** The group time until which the sender of each session's commands may repeat one. */
  readonly retriesUntil: LruMap<SessionId, number>
  searchAt: number
}

export const isCrowded = (state: StateMachine): boolean =>
  fillOf(state, state.sessions.count, state.sessions.resultCount) > CROWDED_SHARE

/**
 * Evicts idle sessions before the table is full, because a browser tab that is closed does not
 * close its session. A client that is still there opens a new one. If it has a write in doubt, that
 * fails with an unknown outcome, and never runs twice; see Sessions.
 */
export class SessionEviction {
  readonly #leaderships = new WeakMap<Replica, Leadership>()

  /** Keeps the session of a client until the command's timeout, and that of a node while in use. */
  onCommand(replica: Replica, { body, timeoutMs }: Request, sender: Caller): void {
    const [id, type] = [sessionOf(body), operationTypeOf(body)]
    const { retriesUntil } = this.#leaderships.get(replica) ?? {}
    // The steps of a transaction carry its client's session, whose retries go to the anchor.
    if (id === undefined || type === undefined || isPrepareType(type) || isDecisionType(type))
      return
    const keptMs = sender === 'client' ? timeoutMs : replica.state.limits.large.unusedMsMin
    retriesUntil?.set(id, Math.max(retriesUntil.get(id) ?? 0, replica.clock.peek() + keptMs))
  }

  /** `replica` must lead its partition. */
  tick(replica: Replica, now: number): void {
    const { state } = replica
    const leadership = this.#leadershipOf(replica, now)
    if (now < leadership.searchAt || !isCrowded(state)) return
    leadership.searchAt = now + CHECK_MS
    const surplus = surplusOf(state, leadership, replica.clock.peek())
    for (const id of surplus) leadership.retriesUntil.delete(id)
    for (let i = 0; i < surplus.length; i += EVICTION_BATCH_MAX) {
      const sessions = surplus.slice(i, i + EVICTION_BATCH_MAX)
      const { index } = state.applied
      const command = leaderCommand({ type: 'evict-sessions', sessions, index })
      leadership.searchAt = Number.POSITIVE_INFINITY
      const respond = (): void => {
        leadership.searchAt = now + CHECK_MS
      }
      replica.propose(command, { respond, isExpired: () => false })
    }
  }

  #leadershipOf(replica: Replica, now: number): Leadership {
    const { term, state } = replica
    const known = this.#leaderships.get(replica)
    if (known?.term === term) return known
    const retriesUntil = known?.retriesUntil ?? new LruMap(state.limits.large.sessionsMax)
    // After an outage all sessions look idle, so a new leader waits for the retries.
    const leadership = { term, retriesUntil, searchAt: now + CLOSED_MS_MIN }
    this.#leaderships.set(replica, leadership)
    return leadership
  }
}

/** The sessions to evict, least recently used first. */
function surplusOf(
  state: StateMachine,
  { retriesUntil }: Leadership,
  time: number
): readonly SessionId[] {
  const { count, resultCount } = state.sessions
  const isIdle = ({ id, pins, lastUsed, closedRank }: Session): boolean =>
    pins === 0 &&
    time - lastUsed.time > CLOSED_MS_MIN &&
    (closedRank > 0 || time > (retriesUntil.get(id) ?? 0))
  const idle = unretainedOf(state, time).filter(isIdle)
  const surplus: SessionId[] = []
  let results = resultCount
  for (const session of idle.sort((a, b) => a.lastUsed.number - b.lastUsed.number)) {
    const isExpendable = isOfVisitor(session) || isUnused(state, session, time)
    const kept = isExpendable ? CROWDED_SHARE : RETAINED_SHARE
    if (fillOf(state, count - surplus.length, results) <= kept) continue
    surplus.push(session.id)
    results -= session.results.size
  }
  return surplus
}

function unretainedOf(state: StateMachine, time: number): readonly Session[] {
  const unretained: Session[] = []
  const retained = { sessions: 0, results: 0 }
  for (const session of state.sessions.byAge()) {
    const fill = fillOf(state, retained.sessions, retained.results)
    const hasRoom = fill < RETAINED_SHARE || (fill < SPARED_SHARE && isSpared(state, session))
    const isInUse = session.closedRank === 0 && !isUnused(state, session, time)
    if (hasRoom && isInUse && !isOfVisitor(session)) {
      retained.sessions++
      retained.results += session.results.size
    } else unretained.push(session)
  }
  return unretained
}

const isOfVisitor = ({ principal = '' }: Session): boolean => issuerOf(principal) !== undefined

const isUnused = ({ limits }: StateMachine, { lastUsed }: Session, time: number): boolean =>
  time - lastUsed.time > limits.large.unusedMsMin

/** A node's blocked Redis commands have sessions of their own, which `onCommand` does not see. */
function isSpared(state: StateMachine, session: Session): boolean {
  const [result] = session.results.values()
  const isOfRedis = session.principal === undefined && result?.type === 'evaluated'
  return isOfRedis || isOfSmallUser(state, session)
}

/** The sessions without a known principal, such as those of nodes, count as one user's. */
function isOfSmallUser(state: StateMachine, { principal }: Session): boolean {
  const { count, resultCount, byPrincipal } = state.sessions
  const { sessions, results } = byPrincipal
  if (principal === undefined)
    return fillOf(state, count - sessions.total, resultCount - results.total) <= SMALL_SHARE
  return fillOf(state, sessions.of(principal), results.of(principal)) <= SMALL_SHARE
}

const fillOf = ({ limits }: StateMachine, sessions: number, results: number): number =>
  Math.max(sessions / clientSessionsMax(limits.large), results / limits.large.resultsMax)
