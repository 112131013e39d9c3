import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, sleep, spawn, suspend } from '../../../base/platform/coroutine.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import {
  encodeWatchQuery,
  LONG_HOLD_MS,
  SHORT_HOLD_MS,
  type WatchQuery
} from '../../../base/protocol/reads/watch.ts'
import type { CallOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'

/** A node may hold an idle poll for `holdMs`; the poll times out `graceMs` later. */
export const POLL_TIMES = { holdMs: SHORT_HOLD_MS, graceMs: 3_000 }
/**
 * Once this many short polls to one node are in flight, further polls with `mayHoldLong` use
 * LONG_HOLD_MS.
 */
const SHORT_POLLS_MAX = 8
const GRACE_MS_MAX = 120_000
/** Makes a node answer an idle poll at its next tick. */
const BRIEF_HOLD_MS = 1

/**
 * The router cannot see a large reply progress behind a relay, or on the WebSocket of an older
 * node. So from the second timeout in a row, each one doubles the grace.
 */
export function pollTimesAfter(timeouts: number): typeof POLL_TIMES {
  const graceMs = POLL_TIMES.graceMs * 2 ** Math.max(0, timeouts - 1)
  return { ...POLL_TIMES, graceMs: Math.min(GRACE_MS_MAX, graceMs) }
}

/** The same poll and timeout, for a watch that must learn soon whether it is current. */
export function withBriefHold(poll: Poll): Poll {
  const graceMs = poll.holdMs + poll.graceMs - BRIEF_HOLD_MS
  return { ...poll, holdMs: BRIEF_HOLD_MS, graceMs, mayHoldLong: false }
}

type Context = Pick<CallContext, 'call' | 'clock' | 'timers'>
type Done = (outcome: CallOutcome<'watch'>) => void

export interface Poll extends WatchQuery {
  readonly node: NodeId
  /** Any one of the polled groups. */
  readonly group: GroupId
  readonly graceMs: number
  /** The caller on whose behalf a node polls. */
  readonly principal?: string
  /** Whether `holdMs` may be raised to LONG_HOLD_MS. */
  readonly mayHoldLong: boolean
  /** The watch needs its new positions soon, even if none of its keys change. */
  readonly isUrgent?: boolean
  /** Called whenever a heartbeat shows that the node still holds the poll. */
  readonly onHeld: () => void
  /** Called if the poll is sent again, because its link was lost. */
  readonly onRepeated?: (() => void) | undefined
}

/** Calls `send` any number of times for `poll`, and `done` with the outcome for the watch. */
export type PollSender = (poll: Poll, send: WatchPolls['send'], done: Done) => Cancel

/** A `PollSender` for any request that returns changes. */
export type Sender = <Request>(
  request: Request,
  send: (request: Request, done: Done) => Cancel,
  done: Done
) => Cancel

export const sendOnce: Sender = (request, send, done) => send(request, done)

interface NodePolls {
  shortCount: number
  readonly long: Map<Poll, Cancel>
  stopHeartbeat?: Cancel | undefined
}

/**
 * Sends the polls of all watches of one client. Short polls reveal an unresponsive node quickly,
 * but thousands of them would keep the node busy. Most polls of a client with many watches are
 * therefore long, and one heartbeat per node checks that the node responds.
 */
export class WatchPolls {
  readonly #context: Context
  readonly #nodes = new Map<NodeId, NodePolls>()

  constructor(context: Context) {
    this.#context = context
  }

  /** `done` is called exactly once: possibly synchronously, and also after cancellation. */
  readonly send = (poll: Poll, done: Done): Cancel => {
    const polls = this.#nodes.get(poll.node) ?? { shortCount: 0, long: new Map() }
    this.#nodes.set(poll.node, polls)
    if (poll.mayHoldLong && polls.shortCount >= SHORT_POLLS_MAX)
      return this.#sendLong(polls, poll, done)
    polls.shortCount++
    return this.#call(poll, (outcome) => {
      polls.shortCount--
      done(outcome)
    })
  }

  #sendLong(polls: NodePolls, poll: Poll, done: Done): Cancel {
    polls.long.set(poll, () => cancel())
    polls.stopHeartbeat ??= spawn(this.#sendHeartbeats(polls))
    const cancel = this.#call({ ...poll, holdMs: LONG_HOLD_MS }, (outcome) => {
      polls.long.delete(poll)
      done(outcome)
      if (polls.long.size > 0) return
      polls.stopHeartbeat?.()
      polls.stopHeartbeat = undefined
    })
    return cancel
  }

  /**
   * A heartbeat is a short poll that watches no groups. If one times out, all long polls to that
   * node fail. An early failure is a rejection, so the node is still responding.
   */
  *#sendHeartbeats(polls: NodePolls): Coroutine {
    const { clock, timers } = this.#context
    for (let lateMs = 0; ;) {
      yield* sleep(timers, Math.max(0, -lateMs))
      const [poll] = polls.long.keys()
      if (poll === undefined) return
      const dueAt = clock.monotonic() + POLL_TIMES.holdMs
      const { ok } = yield* suspend<CallOutcome<'watch'>>((done) =>
        this.#call({ ...poll, ...POLL_TIMES, positions: [] }, done)
      )
      lateMs = clock.monotonic() - dueAt
      if (ok) for (const { onHeld } of polls.long.keys()) onHeld()
      else if (lateMs >= POLL_TIMES.graceMs / 2) for (const fail of [...polls.long.values()]) fail()
    }
  }

  #call(poll: Poll, done: Done): Cancel {
    const { node, group, holdMs, graceMs, principal } = poll
    const query = encodeWatchQuery(poll)
    const repeatedQuery = (): Uint8Array => {
      poll.onRepeated?.()
      return poll.mayHoldLong ? encodeWatchQuery(withBriefHold(poll)) : query
    }
    const operation = { kind: 'watch', node, group, query, repeatedQuery } as const
    const options = { timeoutMs: holdMs + graceMs, ...(principal && { principal }) }
    return this.#context.call(operation, options, done)
  }
}
