import type { Cancel, TimeDeps } from '../../base/platform/clock.ts'
import { operationBytes } from '../../base/protocol/commands/command.ts'
import type { SingleWrite, WriteBatches } from '../../client/operations/write-batches.ts'
import { CANCELLED } from '../../client/routing/calls/call.ts'

/*
 * Makes larger log entries from the single writes of a node's callers.
 *
 * A caller on a busy connection writes again as soon as it has its answer. If the node sent each
 * write as it arrived, the callers would form several small groups, and each group would cost an
 * entry and a sync on every replica. So the next group *lingers*: it waits until the callers of the
 * previous group have been answered and have written again. The wait is short, and it is left out
 * for a while after it has been in vain.
 */

/** Nobody waits for a group with fewer writes, so a few callers are never delayed. */
const GROUP_WRITES_MIN = 4
/** The share of a group's callers that must write again. The slowest ones would delay all others. */
const AWAITED_SHARE = 0.9
const WAIT_MS_MAX = 12
/** A write with a shorter timeout ends the wait. */
const TIMEOUT_MS_MIN = 100 * WAIT_MS_MAX
/** If under a quarter of the callers write again in time, this many groups do not wait. */
const GROUPS_WITHOUT_WAIT = 4

/** The writes that were sent in one turn. */
interface Group {
  readonly sentAt: number
  size: number
  answered: number
  answeredAt: number
  /** The writes that have arrived after an answer, and so may come from the answered caller. */
  returned: number
}

interface Waiting {
  readonly write: SingleWrite
  /** Set when the write is sent. */
  cancel?: Cancel | undefined
}

export class LingeringWrites {
  readonly #deps: TimeDeps
  readonly #batches: Pick<WriteBatches, 'fits' | 'send'>
  readonly #waiting = new Set<Waiting>()
  #waitingBytes = 0
  #previous: Group = { sentAt: 0, size: 0, answered: 0, answeredAt: 0, returned: 0 }
  /** Set until the end of a turn in which writes are sent. Its further writes join them. */
  #current: Group | undefined
  /** How long the last group took until its first answer. */
  #roundTripMs = 0
  #groupsWithoutWait = 0
  #stopTimer: Cancel | undefined

  constructor(deps: TimeDeps, batches: Pick<WriteBatches, 'fits' | 'send'>) {
    this.#deps = deps
    this.#batches = batches
  }

  /** Like `WriteBatches.send`, for one write. Writes are passed on in the order of their calls. */
  send(write: SingleWrite): Cancel {
    if (this.#current !== undefined) return this.#join(this.#current, write)
    const previous = this.#previous
    if (previous.returned < previous.answered) previous.returned++
    this.#waitingBytes += operationBytes(write.operation)
    if (!this.#mayWait(write)) return this.#join(this.#release(), write)
    const waiting: Waiting = { write }
    this.#waiting.add(waiting)
    this.#stopTimer ??= this.#deps.timers.after(this.#waitMs, () => this.#onTimeout())
    return () => {
      if (this.#waiting.delete(waiting)) write.done({ ok: false, failure: CANCELLED })
      else waiting.cancel?.()
    }
  }

  get #waitMs(): number {
    return Math.min(WAIT_MS_MAX, 2 * this.#roundTripMs)
  }

  #mayWait({ options }: SingleWrite): boolean {
    const { size, answered, answeredAt, returned } = this.#previous
    if (size < GROUP_WRITES_MIN || returned >= AWAITED_SHARE * size) return false
    if (this.#groupsWithoutWait > 0 || options.timeoutMs < TIMEOUT_MS_MIN) return false
    if (answered === size && this.#deps.clock.monotonic() - answeredAt > this.#waitMs) return false
    return this.#batches.fits(this.#waiting.size + 2, this.#waitingBytes)
  }

  #onTimeout(): void {
    const isInVain = this.#previous.returned < this.#previous.size / 4
    this.#release()
    if (isInVain) this.#groupsWithoutWait = GROUPS_WITHOUT_WAIT
  }

  /** Begins the next group with the waiting writes. */
  #release(): Group {
    const sentAt = this.#deps.clock.monotonic()
    const group: Group = { sentAt, size: 0, answered: 0, answeredAt: 0, returned: 0 }
    this.#stopTimer?.()
    this.#stopTimer = undefined
    this.#groupsWithoutWait = Math.max(0, this.#groupsWithoutWait - 1)
    this.#previous = this.#current = group
    this.#deps.timers.soon(() => {
      this.#current = undefined
    })
    for (const waiting of this.#waiting) waiting.cancel = this.#join(group, waiting.write)
    this.#waiting.clear()
    this.#waitingBytes = 0
    return group
  }

  #join(group: Group, { operation, options, done }: SingleWrite): Cancel {
    group.size++
    const onOutcome: SingleWrite['done'] = (outcome) => {
      group.answeredAt = this.#deps.clock.monotonic()
      if (++group.answered === 1) this.#roundTripMs = group.answeredAt - group.sentAt
      done(outcome)
    }
    return this.#batches.send([{ operation, options, done: onOutcome }])[0] as Cancel
  }
}
