import { Semaphore, type Slot } from '../../base/platform/semaphore.ts'
import { clockOffsetOf } from '../../base/protocol/history/dates.ts'
import { type GroupId, groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import type { ClientInternals } from '../../client/calls/internals.ts'
import { toPromise } from '../../client/calls/promises.ts'
import { awaitMap, partitionCount } from '../../client/keys/scan.ts'
import type { OnOutcome } from '../../client/routing/calls/types.ts'
import type { WarningTimes } from './error-reporter.ts'

/** The steps that run at once. More would delay the program's timers and its other calls. */
export const STEPS_MAX = 32
/** A longer step stops counting, so that a slow callback or partition does not block the others. */
const STEP_MS_MAX = 250
const DATE_AGE_MS_MAX = 1_000

type Client = Pick<ClientInternals<unknown>, 'context' | 'timeoutMs' | 'watches'>

interface DateReading {
  /** The cluster's date minus the client's monotonic time. */
  readonly offsetMs: Promise<number>
  readonly stopper: AbortController
  expiresAt: number
}

const pools = new WeakMap<object, SchedulePool>()

/** What the running schedules of one client share, so that there can be thousands of them. */
export class SchedulePool {
  readonly warnedAt: WarningTimes = new Map()
  readonly #client: Client
  /** Grouped by the caller's signal, to which adding a listener takes linear time. */
  readonly #stoppers = new Map<AbortSignal | undefined, Stoppers>()
  readonly #steps = new Semaphore(STEPS_MAX)
  readonly #readings = new Map<GroupId, DateReading>()
  #size = 0

  static of(client: Client): SchedulePool {
    return pools.get(client.watches) ?? new SchedulePool(client)
  }

  constructor(client: Client) {
    this.#client = client
  }

  get size(): number {
    return this.#size
  }

  /** Aborts `stopper` when `signal` aborts or the client closes. Returns the function to leave. */
  join(stopper: AbortController, signal: AbortSignal | undefined): () => void {
    const { watches, context } = this.#client
    const stoppers = this.#stoppers.get(signal) ?? new Stoppers()
    this.#size++
    pools.set(watches, this)
    this.#stoppers.set(signal, stoppers)
    stoppers.all.add(stopper)
    signal?.addEventListener('abort', stoppers.abort)
    context.locks.onClose.add(stoppers.abort)
    return () => {
      this.#size--
      stoppers.all.delete(stopper)
      if (stoppers.all.size > 0) return
      this.#stoppers.delete(signal)
      signal?.removeEventListener('abort', stoppers.abort)
      context.locks.onClose.delete(stoppers.abort)
      if (this.#size > 0) return
      pools.delete(watches)
      for (const reading of this.#readings.values()) reading.stopper.abort()
    }
  }

  /** Runs `step` after those that have waited longer. */
  async inTurn<R>(step: () => Promise<R>, signal: AbortSignal): Promise<R> {
    const granted = Promise.withResolvers<void>()
    const slot = this.#steps.acquire(granted.resolve) as Slot
    const leave = (): void => this.#steps.leave(slot)
    try {
      if (slot.state === 'queued') await unlessAborted(granted.promise, signal)
      const cancel = this.#client.context.timers.after(STEP_MS_MAX, leave)
      return await step().finally(cancel)
    } finally {
      leave()
    }
  }

  /**
   * The date in the partition of `key`. With its own clock, one process that is ahead would use up
   * future times for all.
   */
  async date(key: Uint8Array, signal: AbortSignal): Promise<number> {
    signal.throwIfAborted()
    const { context, timeoutMs } = this.#client
    if (!context.map) await awaitMap(context, { timeoutMs, signal })
    const group = groupOfPartition(partitionOf(key, partitionCount(context)))
    const known = this.#readings.get(group)
    const reading = known && context.clock.monotonic() < known.expiresAt ? known : this.#read(group)
    return Math.floor((await unlessAborted(reading.offsetMs, signal)) + context.clock.monotonic())
  }

  #read(group: GroupId): DateReading {
    const { context, timeoutMs } = this.#client
    const stopper = new AbortController()
    const read = async (): Promise<number> => {
      const { range } = await toPromise(stopper.signal, (done: OnOutcome<'history-range'>) =>
        context.call({ kind: 'history-range', group }, { timeoutMs }, done)
      ).finally(() => {
        reading.expiresAt = -Infinity
      })
      const readAt = context.clock.monotonic()
      reading.expiresAt = readAt + DATE_AGE_MS_MAX
      return range.time + (range.unrecordedOffsetMs ?? clockOffsetOf(range)) - readAt
    }
    const reading: DateReading = { offsetMs: read(), stopper, expiresAt: Infinity }
    this.#readings.set(group, reading)
    return reading
  }
}

class Stoppers {
  readonly all = new Set<AbortController>()
  readonly abort = (): void => {
    // Without a reason, each call would create an error with a stack.
    const reason = new Error('the schedule has ended')
    for (const stopper of this.all) stopper.abort(reason)
  }
}

function unlessAborted<R>(promise: Promise<R>, signal: AbortSignal): Promise<R> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal.reason)
    if (signal.aborted) onAbort()
    signal.addEventListener('abort', onAbort)
    void promise.then(resolve, reject).then(() => signal.removeEventListener('abort', onAbort))
  })
}
