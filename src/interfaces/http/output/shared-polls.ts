import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import { TurnLimiter } from '../../../base/platform/turn-limiter.ts'
import { hex } from '../../../base/protocol/ids.ts'
import type { WatchPage } from '../../../base/protocol/reads/watch.ts'
import type { PollSender } from '../../../client/operations/watches/watch-polls.ts'
import type { CallOutcome } from '../../../client/routing/calls/types.ts'

/** The polls of one range and node that others can join. Watches that lag make further ones. */
const SHARED_PER_RANGE_MAX = 4
/** Each watch that gets a reply counts as WATCH_COST changes. */
const CHANGES_PER_TURN = 4_096
const WATCH_COST = 32

type Poll = Parameters<PollSender>[0]
type Done = Parameters<PollSender>[2]

interface SharedPoll {
  readonly positions: ReadonlyMap<number, number>
  readonly receivers: Map<Done, Poll>
  cancel: Cancel
}

/**
 * Lets watches of the same range share their polls, so that a change is fetched and decoded once.
 * A watch can join a poll that began at or before its own positions. Afterwards they have the same
 * positions, so watches that keep up end up in one poll. They all get the same change objects,
 * which nobody may modify.
 */
export class SharedPolls {
  readonly #byRange = new Map<string, Set<SharedPoll>>()
  readonly #limiter: TurnLimiter

  constructor(timers: Timers) {
    this.#limiter = new TurnLimiter(timers, CHANGES_PER_TURN)
  }

  /** `done` is not called after cancellation. */
  readonly send: PollSender = (poll, send, done) => {
    // A poll for no bytes validates a cursor, and only its own answer can do that. An urgent
    // one must not join a poll that the node holds. A page of the history fits only its own query.
    if (poll.bytesMax === 0 || poll.isUrgent || poll.history) return send(poll, done)
    let isCancelled = false
    let cancelOwn: Cancel | undefined
    const receive: Done = (outcome) => {
      if (isCancelled) return
      const own = outcomeFor(poll, outcome, shared)
      if (own === undefined) cancelOwn = send(poll, done)
      else done(own)
    }
    const range = rangeNameOf(poll)
    const joined = this.#find(range, poll)
    const positions = joined?.positions ?? new Map(poll.positions.map((it) => [it.group, it.after]))
    const shared = joined ?? { positions, receivers: new Map(), cancel: () => {} }
    shared.receivers.set(receive, poll)
    const onHeld = (): void => {
      for (const each of shared.receivers.values()) each.onHeld()
    }
    if (joined === undefined)
      this.#start(range, shared, (finish) => send({ ...poll, onHeld }, finish))
    return () => {
      isCancelled = true
      cancelOwn?.()
      if (shared.receivers.delete(receive) && shared.receivers.size === 0) shared.cancel()
    }
  }

  #find(range: string, { positions }: Poll): SharedPoll | undefined {
    for (const shared of this.#byRange.get(range) ?? []) {
      if (positions.every(({ group, after }) => (shared.positions.get(group) ?? 0) <= after))
        return shared
    }
    return undefined
  }

  #start(range: string, shared: SharedPoll, send: (done: Done) => Cancel): void {
    const polls = this.#byRange.get(range) ?? new Set()
    if (polls.size < SHARED_PER_RANGE_MAX) this.#byRange.set(range, polls.add(shared))
    shared.cancel = send((outcome) => {
      if (polls.delete(shared) && polls.size === 0) this.#byRange.delete(range)
      const receivers = [...shared.receivers.keys()]
      shared.receivers.clear()
      let cost = WATCH_COST
      for (const { changes } of pagesOf(outcome)) cost += changes.length
      for (const receive of receivers) {
        this.#limiter.run(() => {
          this.#limiter.spend(cost)
          receive(outcome)
        })
      }
    })
  }
}

export function pagesOf(outcome: CallOutcome<'watch'>): readonly WatchPage[] {
  return outcome.ok ? outcome.pages : []
}

/** A poll with a principal may have to wait for that one's rate. */
function rangeNameOf({ node, span, positions, stamps, principal = '' }: Poll): string {
  const groups = positions.map(({ group }) => group).sort((a, b) => a - b)
  const end = span.end === undefined ? '-' : hex(span.end)
  return `${node} ${hex(span.start)} ${end} ${groups} ${stamps} ${principal}`
}

/**
 * Removes the changes that precede the positions of `poll`. Returns undefined if the reply does
 * not answer `poll`, because a page fails or ends before such a position.
 */
function outcomeFor(
  poll: Poll,
  outcome: CallOutcome<'watch'>,
  shared: SharedPoll
): CallOutcome<'watch'> | undefined {
  if (!outcome.ok) return outcome
  const later = poll.positions.filter(({ group, after }) => after !== shared.positions.get(group))
  if (later.length === 0) return outcome
  const positions = new Map(later.map(({ group, after }) => [group, after]))
  const pages: WatchPage[] = []
  for (const page of outcome.pages) {
    const after = positions.get(page.group)
    if (after === undefined) pages.push(page)
    else if (page.verdict !== 'ok' || page.upTo < after) return undefined
    else pages.push({ ...page, changes: page.changes.filter(({ position }) => position > after) })
  }
  return { ...outcome, pages }
}
