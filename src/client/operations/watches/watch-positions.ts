import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, inParallel, Task } from '../../../base/platform/coroutine.ts'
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

export interface PositionQuery {
  /** One group, or all groups in ascending order. */
  readonly groups: readonly GroupId[]
  readonly timeoutMs: number
}

interface Waiter {
  readonly done: (positions: Positions) => void
  stopTimer: Cancel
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

  /** `done` may be called synchronously. It is not called after cancellation. */
  read(query: PositionQuery, done: Waiter['done']): Cancel {
    const { groups, timeoutMs } = query
    const name = `${groups[0]} ${groups.length} ${timeoutMs}`
    const waiter: Waiter = { done, stopTimer: () => {} }
    const leave = (): void => {
      waiter.stopTimer()
      waiters.delete(waiter)
      if (waiters.size === 0) waiter.endRound?.()
    }
    if (this.#rounds.waiting(name) !== undefined) {
      waiter.stopTimer = this.#context.timers.after(timeoutMs, () => {
        leave()
        const message = `a watched partition did not respond within ${timeoutMs} ms`
        done({ ok: false, failure: failure('timeout', message) })
      })
    }
    const waiters = this.#rounds.join(name, waiter, (all, end) => this.#begin(query, all, end))
    return leave
  }

  #begin(query: PositionQuery, waiters: Set<Waiter>, onEnd: () => void): void {
    const round = new Task<Positions | undefined>(fetchPositions(this.#context, query), (read) => {
      onEnd()
      if (read !== undefined) this.#deliver(waiters, read)
    })
    for (const waiter of waiters) waiter.endRound = () => round.end(undefined)
    round.start()
  }

  #deliver(waiters: Set<Waiter>, positions: Positions): void {
    for (const waiter of waiters) {
      waiter.stopTimer()
      this.#starts.run(() => {
        if (waiters.delete(waiter)) waiter.done(positions)
      })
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
