import { formatRoundedSize } from '../../../base/platform/units.ts'
import type { KeyCount } from '../../../base/protocol/inspection/api.ts'

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
/** Rounds down, so that estimated parts never exceed their total. */
const ROUGH = new Intl.NumberFormat('en', { maximumSignificantDigits: 2, roundingMode: 'trunc' })
const LIST = new Intl.ListFormat('en-GB')
const UNITS = [
  ['d', 86_400],
  ['h', 3_600],
  ['min', 60],
  ['s', 1]
] as const

export const count = (value: number): string => WHOLE.format(value)

export const plural = (value: number, noun: string): string =>
  `${count(value)} ${noun}${value === 1 ? '' : 's'}`

export function describeCount({ keys, accuracy }: KeyCount, noun: string): string {
  if (accuracy === 'estimate') return `about ${ROUGH.format(keys)} ${noun}s`
  return (accuracy === 'exact' ? '' : 'at least ') + plural(keys, noun)
}

export const list = (items: readonly string[]): string => LIST.format(items)

export function rate(value: number): string {
  if (value >= 1e6) return `${(value / 1e6).toFixed(2)} M`
  if (value >= 1e4) return `${(value / 1e3).toFixed(1)} k`
  return value >= 10 || Number.isInteger(value) ? count(value) : value.toFixed(1)
}

export const size = (bytes: number): string =>
  bytes < 1024 ? `${count(bytes)} B` : formatRoundedSize(bytes)

export const latency = (ms: number): string =>
  ms === 0 ? '–' : `${ms < 10 ? ms.toFixed(1) : count(ms)} ms`

export const percent = (share: number): string => `${Math.round(share * 100)}%`

/** Returns for example `48 s` or `3 min 12 s`, with spaces that do not break. */
export function duration(ms: number, unitsMax = 2): string {
  let seconds = Math.max(0, Math.round(ms / 1_000))
  const first = UNITS.findIndex(([, unit]) => Math.max(seconds, 1) >= unit)
  const parts = UNITS.slice(first, first + unitsMax).flatMap(([name, unit], i) => {
    const amount = Math.floor(seconds / unit)
    seconds %= unit
    return amount > 0 || i === 0 ? [amount, name] : []
  })
  return parts.join('\u00a0')
}

/** The time of day in the viewer's time zone. */
export const clock = (time: number): string => new Date(time).toTimeString().slice(0, 8)

/** The date and time as `YYYY-MM-DD hh:mm`, in the viewer's time zone. */
export function dateTime(time: number): string {
  const local = new Date(time - new Date(time).getTimezoneOffset() * 60_000)
  return (local.toJSON() ?? '').slice(0, 16).replace('T', ' ')
}

/** Turns a message of the API into a sentence. */
export const sentence = (message: string): string =>
  `${message.charAt(0).toUpperCase()}${message.slice(1).replace(/\.?$/, '.')}`

/** Quotes a word for a POSIX command line, if it needs quotes. */
export const quoteArgument = (word: string): string =>
  /^[\w./:@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
