import { Cron } from 'croner'
import { errorMessage } from '../../base/platform/errors.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { describeArgument } from '../../client/arguments.ts'

/** By default, croner would run `30 2,14 * * *` twice or not at all when the clocks change. */
const DIALECT = { mode: '5-or-6-parts', fixedTimeRule: 'no-wildcard' } as const

/** The times of a cron expression, in Unix ms. It reads no clock and starts no timer. */
export class CronTimes {
  readonly #cron: Cron

  /** Throws invalid_argument. */
  constructor(expression: string, timeZone: string) {
    checkTimeZone(timeZone)
    const problem = `the cron expression ${describeArgument(expression)} is invalid`
    // croner takes text with a colon for a single date.
    if (typeof expression !== 'string' || expression === '' || expression.includes(':'))
      throw invalid(`${problem}: it needs five or six fields, as in "30 2 * * *"`)
    try {
      this.#cron = new Cron(expression, { ...DIALECT, timezone: timeZone })
    } catch (error) {
      throw invalid(`${problem}: ${errorMessage(error)}`)
    }
    if (this.after(0) === Infinity) throw invalid(`${problem}: no date matches it`)
  }

  /** The first time after `time`, or Infinity. */
  after(time: number): number {
    return this.#cron.nextRun(new Date(time))?.getTime() ?? Infinity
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
