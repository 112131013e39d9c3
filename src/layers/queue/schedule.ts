import { formatRoundedDuration } from '../../base/platform/units.ts'
import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import type { Tx } from '../../client/api/api.ts'
import { checkNames, checkSignal, describeArgument } from '../../client/calls/arguments.ts'
import { hasCode, isTemporary } from '../../client/calls/promises.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import type { Queue, ScheduleOptions } from './api.ts'
import { CronTimes } from './cron-times.ts'
import { ErrorReporter } from './error-reporter.ts'
import { encodeJobKey, newJobId } from './names.ts'
import { prepareJob } from './new-job.ts'
import { storeOf } from './queue.ts'
import { SchedulePool, STEPS_MAX } from './schedule-pool.ts'
import type { Store } from './store.ts'

/** A time counts as missed only when it is later than a failover or a restart would make it. */
const MISSED_MS = 60_000
/** Unless the old time was missed too, a change at noon must not start a nightly job. */
const MOVED_LATE_MS_MAX = 3_600_000
/** Timers drift and clocks get set, so the date is read again before a time could be missed. */
const SLEEP_MS_MAX = 30_000
/**
 * A restore can set the progress back, so it is also read while nothing is due. Each schedule of
 * the client adds this to the interval, which bounds the rate of those reads.
 */
const RECHECK_MS_PER_SCHEDULE = 30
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
 * After a change of the expression or the time zone, the run that was next moves to the preceding
 * new time if that is the nearer one, or the only one in the same hour or day. If both times have
 * passed, `missed` applies. If only the new one has, it applies for an hour, unless that time is
 * nearer to the previous run.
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
  const scheduler = new Scheduler(storeOf(jobs, 'schedule()'), options, valueAt)
  await outsideTransactions(() => scheduler.run())
}

/**
 * One call of `schedule`. A job commits together with the progress, so the processes need no
 * leader, and what later happens to a job does not affect the schedule.
 */
class Scheduler<T, V> {
  readonly #store: Store<T, V>
  readonly #options: ScheduleOptions
  readonly #valueAt: ValueAt<T>
  readonly #pool: SchedulePool
  readonly #progressKey: string
  readonly #errors: ErrorReporter
  readonly #stopper = new AbortController()
  /** This process has dealt with the times up to this date, or has started after them. */
  #doneUntil = Infinity
  /** The result of the last transaction, and when it began by the monotonic clock. */
  #known = { next: 0, readAt: -Infinity }
  #failures = 0

  constructor(store: Store<T, V>, options: ScheduleOptions, valueAt: ValueAt<T>) {
    checkOptions(options)
    if (typeof valueAt !== 'function')
      throw invalid('the last argument of schedule must be a function that returns the value')
    store.client.checkOpen()
    const { name, onError } = options
    this.#store = store
    this.#options = { ...options }
    this.#valueAt = valueAt
    this.#progressKey = JOB_KEYS.cron + encodeJobKey(name, 'the name of a schedule')
    this.#pool = SchedulePool.of(store.client)
    this.#errors = new ErrorReporter(store.name, store.client.context, onError, this.#pool.warnedAt)
    // Parsing thousands of expressions here would block the process. Their first steps check them.
    if (this.#pool.size < STEPS_MAX) this.#times()
  }

  async run(): Promise<void> {
    if (this.#options.signal?.aborted) return
    const { signal } = this.#stopper
    const leave = this.#pool.join(this.#stopper, this.#options.signal)
    try {
      for (;;) await this.#store.kv.runtime.sleep(await this.#step(), { signal })
    } catch (error) {
      if (!(signal.aborted || hasCode(error, 'closed'))) throw error
    } finally {
      leave()
    }
  }

  #times(): CronTimes {
    const { cron, timeZone = 'UTC' } = this.#options
    return CronTimes.of(cron, timeZone)
  }

  /** Adds at most one job. Returns the milliseconds until the next step. */
  async #step(): Promise<number> {
    const { raw, namespace } = this.#store
    const { signal } = this.#stopper
    try {
      // The date is read first, so that the wait for other schedules makes no time count as missed.
      const now = await this.#pool.date(namespace.fullKey(this.#progressKey), signal)
      const readAt = raw.runtime.monotonic()
      const msUntil = (date: number): number => date - now - (raw.runtime.monotonic() - readAt)
      this.#doneUntil = Math.min(this.#doneUntil, now)
      const recheckAt = this.#known.readAt + this.#pool.size * RECHECK_MS_PER_SCHEDULE
      if (now >= this.#known.next || readAt >= recheckAt) {
        const advance = () => raw.transaction((tx) => this.#advance(tx, now), { signal })
        const { last, next } = await this.#pool.inTurn(advance, signal)
        this.#known = { next, readAt }
        this.#doneUntil = Math.min(now, next - 1)
        if (msUntil(last) > MISSED_MS) this.#reportSetBack(msUntil(last))
      }
      this.#failures = 0
      return Math.min(SLEEP_MS_MAX, Math.ceil(msUntil(this.#known.next)))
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
      ? { last: time, next: this.#times().after(time) }
      : { ...stored, next: time }
    if (isDue) {
      const newId = () => newJobId({ ...this.#store.kv.runtime, now: () => time }, 0, 0)
      const value = await outsideTransactions(() => this.#valueAt(time))
      const { key } = this.#options
      await prepareJob(this.#store, value, key === undefined ? {} : { key }, { newId })(tx)
    }
    if (isDue || progress.next !== stored.next)
      tx.put(this.#progressKey, utf8(`${progress.last} ${progress.next}`))
    return progress
  }

  /** A new or changed expression has missed no time before this one. */
  #firstOwed({ last, next }: Progress, now: number): number {
    // After the first step, another expression is that of a process which adds its own jobs.
    if (next === Infinity || this.#known.readAt > -Infinity) return next
    const moved = this.#times().replacementOf(next)
    const isTimely = now - moved <= MOVED_LATE_MS_MAX && next - moved < moved - last
    return next <= now || isTimely ? moved : next
  }

  #nextTime({ last, next }: Progress, now: number): number {
    const times = this.#times()
    const owed = this.#firstOwed({ last, next }, now)
    const first = times.after(Math.max(last, Math.min(owed - 1, this.#doneUntil)))
    const missedUntil = now - MISSED_MS
    const { missed } = this.#options
    if (first > missedUntil || missed === 'all') return first
    if (missed === 'none') return times.after(missedUntil)
    return times.lastUntil(first, missedUntil)
  }

  #decode(stored: Uint8Array | undefined): Progress {
    if (stored === undefined) return { last: 0, next: Infinity }
    const [, last, next] = /^(\d{1,15}) (\d{1,15})$/.exec(utf8Text(stored) ?? '') ?? []
    if (last !== undefined) return { last: Number(last), next: Number(next) }
    throw invalid(`the queue's key ${this.#progressKey} was not written by a schedule; delete it`)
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
  if ('key' in options) encodeJobKey(key)
  if (!['latest', 'all', 'none'].includes(missed))
    throw invalid(`missed must be "latest", "all" or "none", not ${describeArgument(missed)}`)
  if (onError !== undefined && typeof onError !== 'function')
    throw invalid('onError must be a function')
}
