import type { Cancel } from '../../../base/platform/clock.ts'
import {
  type Coroutine,
  inParallel,
  suspend,
  Task,
  within
} from '../../../base/platform/coroutine.ts'
import { Rounds } from '../../../base/platform/rounds.ts'
import { TurnLimiter } from '../../../base/platform/turn-limiter.ts'
import { failure, type OrFailure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { CallContext } from '../call-context.ts'
import { request } from '../requests.ts'

const READS_IN_FLIGHT_MAX = 64
/** The maximum number of watches that start in one turn of the event loop. */
const STARTS_PER_TURN = 32

type Context = Pick<CallContext, 'call' | 'timers'>

export interface GroupPositions {
  readonly byGroup: ReadonlyMap<GroupId, number>
  /** The log index at which each position was read. */
  readonly applied: ReadonlyMap<GroupId, number>
}

export type Positions = OrFailure<GroupPositions>

interface PositionQuery {
  /** One group, or all groups in ascending order. */
  readonly groups: readonly GroupId[]
  readonly timeoutMs: number
}

interface Waiter {
  readonly done: (positions: Positions) => void
  /** Set once the waiter's round has begun. */
  endRound?: Cancel
}

/**
 * Reads the positions from which new watches start. Watches of the same groups share a round of
 * strong reads, because a watch must omit every write that was acknowledged before it was
 * requested.
 */
export class PositionReader {
  readonly #context: Context
  readonly #starts: TurnLimiter
  readonly #rounds = new Rounds<string, Waiter>()

  constructor(context: Context) {
    this.#context = context
    this.#starts = new TurnLimiter(context.timers, STARTS_PER_TURN)
  }

  *read(query: PositionQuery): Coroutine<Positions> {
    const { groups, timeoutMs } = query
    const name = `${groups[0]} ${groups.length} ${timeoutMs}`
    const round = suspend<Positions>((done) => this.#join(name, query, { done }))
    // The requests of a round have the same timeout, but a later round begins late.
    const isLate = this.#rounds.waiting(name) !== undefined
    const positions = yield* isLate ? within(this.#context.timers, timeoutMs, round) : round
    if (positions === undefined) {
      const message = `a watched partition did not respond within ${timeoutMs} ms`
      return { ok: false, failure: failure('timeout', message) }
    }
    yield* suspend((done) => this.#starts.run(done))
    return positions
  }

  #join(name: string, query: PositionQuery, waiter: Waiter): Cancel {
    const waiters = this.#rounds.join(name, waiter, (all, onEnd) => {
      const round = new Task<Positions | undefined>(
        fetchPositions(this.#context, query),
        (read) => {
          onEnd()
          if (read !== undefined) for (const { done } of all) done(read)
        }
      )
      for (const one of all) one.endRound = () => round.end(undefined)
      round.start()
    })
    return () => {
      waiters.delete(waiter)
      if (waiters.size === 0) waiter.endRound?.()
    }
  }
}

function* fetchPositions(context: Context, query: PositionQuery): Coroutine<Positions> {
  const byGroup = new Map<GroupId, number>()
  const applied = new Map<GroupId, number>()
  const options = { timeoutMs: query.timeoutMs, queues: true }
  const read = (group: GroupId) => request(context, { kind: 'position', group }, options)
  const failed = yield* inParallel(query.groups, READS_IN_FLIGHT_MAX, read, (outcome) => {
    if (!outcome.ok) return outcome
    byGroup.set(outcome.group, outcome.position)
    applied.set(outcome.group, outcome.applied)
    return undefined
  })
  return failed ?? { ok: true, byGroup, applied }
}
