import { formatRoundedDuration } from '../../base/platform/units.ts'
import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { clockOffsetOf } from '../../base/protocol/dates.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/partitioning.ts'
import { JOB_KEYS } from '../../base/protocol/queue.ts'
import type { Tx } from '../../client/api.ts'
import { checkNames, checkSignal, describeArgument } from '../../client/arguments.ts'
import { hasCode, isTemporary, toPromise } from '../../client/promises.ts'
import type { OnOutcome } from '../../client/routing/types.ts'
import { awaitMap, partitionCount } from '../../client/scan.ts'
import type { Queue, ScheduleOptions } from './api.ts'
import { CronTimes } from './cron-times.ts'
import { ErrorReporter } from './error-reporter.ts'
import { encodeJobKey, newJobId } from './names.ts'
import { prepareJob } from './new-job.ts'
import { storeOf } from './queue.ts'
import type { Store } from './store.ts'

/** A time counts as missed only when it is later than a failover or a restart would make it. */
const MISSED_MS = 60_000
/** Timers drift and clocks get set, so the date is read again before a time could be missed. */
const SLEEP_MS_MAX = 30_000
const RETRY_MS = 500

type ValueAt<T> = (time: number) => T | Promise<T>

/** What the processes of a schedule share, in Unix ms. */
interface Progress {
  /** The latest time that has got its job, or 0. It never decreases. */
  readonly last: number
  /** The first time that still needs a job, by the expression of the process that wrote it. */
  readonly next: number
}

/**
 * Adds a job at each time of a cron expression, until `signal` aborts or the client closes. Each
 * time gives one job, however many processes run the schedule. `valueAt` gets the time in Unix ms,
 * and may be called more than once for it. If it throws, the call rejects.
 *
 * While processes have different expressions for one name, the times of both get jobs, and a common
 * time gets one. The progress is stored in the key `queue/{QUEUE}/cron/NAME`, so no time is
 * repeated when the clocks are set back. A restore sets the progress back together with the jobs.
 * @example
 * const nightly = { name: 'nightly', cron: '30 2 * * *', timeZone: 'Europe/Berlin', signal }
 * await schedule(reports, nightly, (time) => ({ until: time }))
 */
export async function schedule<T, V>(
  jobs: Queue<T, V>,
  options: ScheduleOptions,
  valueAt: (time: number) => NoInfer<T> | Promise<NoInfer<T>>
): Promise<void> {
  await new Scheduler(storeOf(jobs, 'schedule()'), options, valueAt).run()
}

/**
 * One call of `schedule`. A job commits together with the progress, so the processes need no
 * leader, and what later happens to a job does not affect the schedule.
 */
class Scheduler<T, V> {
  readonly #store: Store<T, V>
  readonly #options: ScheduleOptions
  readonly #valueAt: ValueAt<T>
  readonly #times: CronTimes
  readonly #progressKey: string
  readonly #errors: ErrorReporter
  readonly #stopper = new AbortController()
  /** This process has dealt with the times up to this date, or has started after them. */
  #doneUntil = Infinity
  #failures = 0

  constructor(store: Store<T, V>, options: ScheduleOptions, valueAt: ValueAt<T>) {
    checkOptions(options)
    if (typeof valueAt !== 'function')
      throw invalid('the last argument of schedule must be a function that returns the value')
    store.client.checkOpen()
    const { name, cron, timeZone = 'UTC', onError } = options
    this.#store = store
    this.#options = { ...options }
    this.#valueAt = valueAt
    this.#progressKey = JOB_KEYS.cron + encodeJobKey(name, 'the name of a schedule')
    this.#times = new CronTimes(cron, timeZone)
    this.#errors = new ErrorReporter(store.name, store.client.context, onError)
  }

  async run(): Promise<void> {
    if (this.#options.signal?.aborted) return
    const { signal } = this.#stopper
    const { watches, context } = this.#store.client
    const handle = { return: async () => this.#stopper.abort() }
    this.#options.signal?.addEventListener('abort', handle.return, { once: true })
    watches.add(handle)
    context.workers.running.add(handle)
    try {
      for (;;) await this.#store.kv.runtime.sleep(await this.#step(), { signal })
    } catch (error) {
      if (!(signal.aborted || hasCode(error, 'closed'))) throw error
    } finally {
      watches.delete(handle)
      context.workers.running.delete(handle)
      this.#options.signal?.removeEventListener('abort', handle.return)
    }
  }

  /** Adds at most one job. Returns the milliseconds until the next step. */
  async #step(): Promise<number> {
    const { raw } = this.#store
    const { signal } = this.#stopper
    try {
      const now = await this.#clusterDate()
      const readAt = raw.runtime.monotonic()
      this.#doneUntil = Math.min(this.#doneUntil, now)
      const { last, next } = await raw.transaction((tx) => this.#advance(tx, now), { signal })
      this.#doneUntil = Math.min(now, next - 1)
      const later = now + raw.runtime.monotonic() - readAt
      if (last - later > MISSED_MS) this.#reportSetBack(last - later)
      this.#failures = 0
      return Math.min(SLEEP_MS_MAX, Math.ceil(next - later))
    } catch (error) {
      if (signal.aborted || !(isTemporary(error) || hasCode(error, 'contention'))) throw error
      // One failure is normal when the leader changes.
      if (++this.#failures > 1) this.#errors.report('schedule', error)
      return RETRY_MS
    }
  }

  async #advance(tx: Tx<Uint8Array>, now: number): Promise<Progress> {
    const stored = this.#decode(await tx.get(this.#progressKey))
    const time = this.#nextTime(stored, now)
    const isDue = time <= now
    const progress = isDue
      ? { last: time, next: this.#times.after(time) }
      : { ...stored, next: time }
    if (isDue) {
      const newId = () => newJobId({ ...this.#store.kv.runtime, now: () => time }, 0, 0)
      const value = await this.#valueAt(time)
      await prepareJob(this.#store, value, { key: this.#options.key }, { newId })(tx)
    }
    if (isDue || progress.next !== stored.next)
      tx.put(this.#progressKey, utf8(`${progress.last} ${progress.next}`))
    return progress
  }

  #nextTime({ last, next }: Progress, now: number): number {
    // A new or changed expression has not missed the times before anything was due.
    const first = this.#times.after(Math.max(last, Math.min(next - 1, this.#doneUntil)))
    const missedUntil = now - MISSED_MS
    const { missed } = this.#options
    if (first > missedUntil || missed === 'all') return first
    if (missed === 'none') return this.#times.after(missedUntil)
    return this.#times.lastUntil(first, missedUntil)
  }

  #decode(stored: Uint8Array | undefined): Progress {
    if (stored === undefined) return { last: 0, next: Infinity }
    const [, last, next] = /^(\d{1,15}) (\d{1,15})$/.exec(utf8Text(stored) ?? '') ?? []
    if (last !== undefined) return { last: Number(last), next: Number(next) }
    throw invalid(`the queue's key ${this.#progressKey} was not written by a schedule; delete it`)
  }

  /** With its own clock, one process that is ahead would use up future times for all. */
  async #clusterDate(): Promise<number> {
    const { context, timeoutMs } = this.#store.client
    const key = this.#store.namespace.fullKey(this.#progressKey)
    if (!context.map) await awaitMap(context, { timeoutMs, signal: this.#stopper.signal })
    const group = groupOfPartition(partitionOf(key, partitionCount(context)))
    const { range } = await toPromise(this.#stopper.signal, (done: OnOutcome<'history-range'>) =>
      context.call({ kind: 'history-range', group }, { timeoutMs }, done)
    )
    return range.time + (range.unrecordedOffsetMs ?? clockOffsetOf(range))
  }

  #reportSetBack(aheadMs: number): void {
    const message =
      `the cluster's clocks were set back, so the next ${formatRoundedDuration(aheadMs)} have ` +
      `had their jobs; to repeat them, delete the queue's key ${this.#progressKey}`
    this.#errors.report('schedule', new Error(message))
  }
}

function checkOptions(options: ScheduleOptions): void {
  checkNames(options, ['name', 'cron', 'timeZone', 'missed', 'key', 'signal', 'onError'])
  const { missed = 'latest', key, signal, onError } = options
  checkSignal(signal)
  if (key !== undefined) encodeJobKey(key)
  if (!['latest', 'all', 'none'].includes(missed))
    throw invalid(`missed must be "latest", "all" or "none", not ${describeArgument(missed)}`)
  if (onError !== undefined && typeof onError !== 'function')
    throw invalid('onError must be a function')
}
