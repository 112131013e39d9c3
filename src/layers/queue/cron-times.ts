import { Cron, CronDate, CronPattern } from 'croner'
import { errorMessage } from '../../base/platform/errors.ts'
import { LruMap } from '../../base/platform/lru-map.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { describeArgument } from '../../client/calls/arguments.ts'

/** By default, croner would run `30 2,14 * * *` twice or not at all when the clocks change. */
const DIALECT = { mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard' } as const
const DAY_MS = 86_400_000
const CALENDAR_UNITS_MS = [60_000, 3_600_000, DAY_MS]
/** `Intl` accepts Java's abbreviations. These lack their usual meaning: BST is Bangladesh. */
const MISLEADING_ZONE = /^(ACT|ART|AST|BST|ECT|MIT|NST|SST)$/i
/** A parsed expression takes 160 kB, because croner has a table of all years. */
const PARSED_MAX = 64
const RESULTS_MAX = 16

const parsed = new LruMap<string, CronTimes>(PARSED_MAX)

/** The times of a cron expression, in Unix ms. It reads no clock and starts no timer. */
export class CronTimes {
  readonly #cron: Cron
  readonly #timeZone: string
  /** The expression on a clock that never changes, if its times of day are fixed. */
  readonly #fixed: Cron | undefined
  /** Schedules with the same expression ask for the same times. */
  readonly #results = new LruMap<number, number>(RESULTS_MAX)

  /** Do not keep the result, which is large. Throws invalid_argument. */
  static of(expression: string, timeZone: string): CronTimes {
    const id = [expression, timeZone].map(describeArgument).join()
    return parsed.getOrCreate(id, () => new CronTimes(expression, timeZone))
  }

  /** Throws invalid_argument. */
  constructor(expression: string, timeZone: string) {
    checkTimeZone(timeZone)
    const problem = `the cron expression ${describeArgument(expression)} is invalid`
    checkFields(expression, problem)
    this.#timeZone = timeZone
    try {
      this.#cron = new Cron(expression, { ...DIALECT, timezone: timeZone })
      const { isFixedTime } = new CronPattern(expression, timeZone, DIALECT)
      this.#fixed = isFixedTime ? new Cron(expression, { ...DIALECT, utcOffset: 0 }) : undefined
    } catch (error) {
      throw invalid(`${problem}: ${errorMessage(error)}`)
    }
    if (nextOf(this.#fixed ?? this.#cron, 0) === Infinity)
      throw invalid(`${problem}: no date matches it`)
  }

  /** The first time after `time`, or Infinity. */
  after(time: number): number {
    return this.#results.getOrCreate(Math.floor(time / 1_000), () => this.#findAfter(time))
  }

  /**
   * The time that takes over the run which another expression had at `time`. It is the preceding
   * one if that is nearer, or if the minute, hour or day of `time` would otherwise lose its run.
   */
  replacementOf(time: number): number {
    const following = this.after(time - 1)
    if (following === time || following === Infinity) return following
    const first = this.after(Math.min(2 * time - following, time - 2 * DAY_MS) - 1)
    if (first > time) return following
    const preceding = this.lastUntil(first, time)
    const unitsSharedWith = (other: number): number => {
      const [a, b] = [this.#localOf(time), this.#localOf(other)]
      return CALENDAR_UNITS_MS.filter((ms) => Math.floor(a / ms) === Math.floor(b / ms)).length
    }
    const lead = unitsSharedWith(preceding) - unitsSharedWith(following)
    return lead > 0 || time - preceding < following - time ? preceding : following
  }

  #findAfter(time: number): number {
    const next = nextOf(this.#cron, time)
    if (this.#fixed === undefined) return next
    // croner moves a skipped time to the end of the gap, but drops it if that is midnight.
    const end = next === Infinity ? next : this.#localOf(next)
    let local = nextOf(this.#fixed, this.#localOf(time))
    for (; local < end; local = nextOf(this.#fixed, local)) {
      const isSkipped = this.#localOf(this.#timeOf(local)) !== local
      if (isSkipped) return Math.min(next, this.#timeOf(local - (local % DAY_MS) + DAY_MS))
    }
    return next
  }

  /** The last time up to `end`. `first` is any such time. It bisects, as there may be millions. */
  lastUntil(first: number, end: number): number {
    let [low, high] = [first, end]
    while (this.after(low) <= end) {
      const middle = Math.floor((low + high) / 2)
      const time = this.after(middle)
      if (time <= end) low = time
      else high = middle
    }
    return low
  }

  /** What the zone's clocks show at `time`, in ms as if that were UTC. */
  #localOf(time: number): number {
    const { year, month, day, hour, minute, second } = new CronDate(new Date(time), this.#timeZone)
    const date = new Date(0)
    date.setUTCFullYear(year, month, day)
    return date.setUTCHours(hour, minute, second)
  }

  #timeOf(local: number): number {
    return new CronDate(new Date(local).toISOString().slice(0, 19), this.#timeZone).getTime()
  }
}

const nextOf = (cron: Cron, time: number): number =>
  cron.nextRun(new Date(time))?.getTime() ?? Infinity

function checkFields(expression: string, problem: string): void {
  // croner takes text with a colon for a single date.
  const isText = typeof expression === 'string' && !expression.includes(':')
  const fields = isText ? expression.trim().split(/\s+/) : []
  if (fields.length === 1 && fields[0]?.startsWith('@')) return
  if (fields.length !== 5 && fields.length !== 6)
    throw invalid(`${problem}: it needs five or six fields, as in "30 2 * * *"`)
  // In AWS, `0 12 * * ? *` ends with a year and means noon. croner would run it every hour.
  if ([...fields.slice(0, -3), fields.at(-2)].includes('?'))
    throw invalid(`${problem}: only a day can be "?"; six fields have the seconds, and no year`)
}

function checkTimeZone(timezone: string): void {
  const given = describeArgument(timezone)
  const message = `timeZone must be a name such as "Europe/Berlin", not ${given}`
  if (typeof timezone !== 'string' || timezone === '') throw invalid(message)
  if (MISLEADING_ZONE.test(timezone)) throw invalid(`${message}, which is ambiguous`)
  try {
    new CronDate(new Date(0), timezone).getTime()
  } catch {
    throw invalid(message)
  }
}
