import type { Cancel } from '../../base/platform/clock.ts'
import { TurnLimiter } from '../../base/platform/turn-limiter.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { CallOutcome } from '../routing/types.ts'
import type { CallContext } from './call-context.ts'

const READS_IN_FLIGHT_MAX = 64
/** The maximum number of watches that start in one turn of the event loop. */
const STARTS_PER_TURN = 32

type Context = Pick<CallContext, 'call' | 'timers'>

type Positions =
  | { readonly ok: true; readonly byGroup: ReadonlyMap<GroupId, number> }
  | { readonly ok: false; readonly failure: Failure }

interface PositionQuery {
  /** One group, or all groups in ascending order. */
  readonly groups: readonly GroupId[]
  readonly timeoutMs: number
}

interface Waiter {
  readonly done: (positions: Positions) => void
  stopTimer: Cancel
}

/** One strong read of each group's position, and the watches that start from the result. */
interface Round {
  readonly waiters: Set<Waiter>
  readonly cancels: Cancel[]
  /** The round that starts when this one ends. */
  next?: Round
}

/**
 * Reads the positions from which new watches start. Watches of the same groups share their reads.
 * A watch never joins reads that were already sent, because it must omit every write that was
 * acknowledged before it was requested.
 */
export class PositionReader {
  readonly #context: Context
  readonly #starts: TurnLimiter
  readonly #running = new Map<string, Round>()

  constructor(context: Context) {
    this.#context = context
    this.#starts = new TurnLimiter(context.timers, STARTS_PER_TURN)
  }

  /** `done` may be called synchronously. It is not called after cancellation. */
  read(query: PositionQuery, done: Waiter['done']): Cancel {
    const running = this.#running.get(nameOf(query))
    const round: Round = running?.next ?? { waiters: new Set(), cancels: [] }
    const waiter: Waiter = { done, stopTimer: () => {} }
    const leave = (): void => {
      waiter.stopTimer()
      round.waiters.delete(waiter)
      if (round.waiters.size === 0) this.#end(query, round)
    }
    round.waiters.add(waiter)
    if (running === undefined) this.#start(query, round)
    else {
      running.next = round
      waiter.stopTimer = this.#context.timers.after(query.timeoutMs, () => {
        leave()
        const message = `a watched partition did not respond within ${query.timeoutMs} ms`
        done({ ok: false, failure: failure('timeout', message) })
      })
    }
    return leave
  }

  #start(query: PositionQuery, round: Round): void {
    const { groups, timeoutMs } = query
    const name = nameOf(query)
    const byGroup = new Map<GroupId, number>()
    const unread = groups.values()
    const onOutcome = (outcome: CallOutcome<'position'>): void => {
      if (this.#running.get(name) !== round) return
      if (outcome.ok) byGroup.set(outcome.group, outcome.position)
      if (outcome.ok && byGroup.size < groups.length) readNext()
      else {
        this.#end(query, round)
        this.#deliver(round, outcome.ok ? { ok: true, byGroup } : outcome)
      }
    }
    const readNext = (): void => {
      const { value: group } = unread.next()
      if (group === undefined || this.#running.get(name) !== round) return
      const options = { timeoutMs, queues: true }
      round.cancels.push(this.#context.call({ kind: 'position', group }, options, onOutcome))
    }
    this.#running.set(name, round)
    for (let i = 0; i < READS_IN_FLIGHT_MAX; i++) readNext()
  }

  #end(query: PositionQuery, round: Round): void {
    if (this.#running.get(nameOf(query)) !== round) return
    this.#running.delete(nameOf(query))
    if (round.next !== undefined && round.next.waiters.size > 0) this.#start(query, round.next)
    for (const cancel of round.cancels) cancel()
  }

  #deliver({ waiters }: Round, positions: Positions): void {
    for (const waiter of waiters) {
      waiter.stopTimer()
      this.#starts.run(() => {
        if (waiters.delete(waiter)) waiter.done(positions)
      })
    }
  }
}

const nameOf = ({ groups, timeoutMs }: PositionQuery): string =>
  `${groups[0]} ${groups.length} ${timeoutMs}`
