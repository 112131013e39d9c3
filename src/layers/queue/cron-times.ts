import { Cron, CronDate, CronPattern } from 'croner'
import { errorMessage } from '../../base/platform/errors.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { describeArgument } from '../../client/arguments.ts'

/** By default, croner would run `30 2,14 * * *` twice or not at all when the clocks change. */
const DIALECT = { mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard' } as const
const DAY_MS = 86_400_000

/** The times of a cron expression, in Unix ms. It reads no clock and starts no timer. */
export class CronTimes {
  readonly #cron: Cron
  readonly #timeZone: string
  /** The expression on a clock that never changes, if its times of day are fixed. */
  readonly #fixed: Cron | undefined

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
    if (this.after(0) === Infinity) throw invalid(`${problem}: no date matches it`)
  }

  /** The first time after `time`, or Infinity. */
  after(time: number): number {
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
  try {
    new Cron('* * * * *', { timezone }).nextRun(new Date(0))
  } catch {
    throw invalid(message)
  }
}
