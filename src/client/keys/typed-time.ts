import { parseDuration } from '../../base/platform/units.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { momentAt } from '../../base/protocol/history/moment.ts'
import { runOperation } from '../calls/promises.ts'
import type { CallContext } from '../operations/call-context.ts'
import {
  areStampsAhead,
  describeRange,
  findMoment,
  STAMPS_AHEAD
} from '../operations/moments/history-range.ts'
import {
  type At,
  formatMomentCursor,
  parseMomentCursor
} from '../operations/moments/moment-cursor.ts'

/** A moment as people type it, on the command line or in a URL. */
export type TypedTime =
  | { readonly type: 'ago'; readonly ms: number }
  | { readonly type: 'exact'; readonly at: At }
  | { readonly type: 'invalid'; readonly problem: string }

export interface TypedTimeQuery {
  readonly map: ClusterMap
  readonly timeoutMs: number
  readonly signal?: AbortSignal | undefined
  /** The name of the option in messages. */
  readonly name: string
  readonly text: string
}

const TEXT_LENGTH_MAX = 120
const FORMS = 'a duration such as 10m, a time such as 2030-01-31T12:00:00Z, or a cursor'
const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec']
const UNITS = [
  ['ms', /^(msec|millisecond)s?$/],
  ['s', /^(sec|second)s?$/],
  ['m', /^(min|minute)s?$/],
  ['h', /^(hr|hour)s?$/],
  ['d', /^days?$/]
] as const

// All patterns are for text in lower case with single spaces.
const CLOCK = String.raw`(?<hour>\d\d?):?(?<minute>\d\d)(?::?(?<second>\d\d(?:[.,]\d+)?))?`
const TIME = `${CLOCK}(?: ?(?<half>[ap])m)?`
const WEEKDAY = '(?:[a-z]{3},? )?'
const [YEAR, MONTH, DAY] = ['(?<year>\\d{4})', '(?<month>[a-z]{3})', '(?<day>\\d\\d?)']
/** As in ISO 8601, HTTP, `String(new Date())`, and the commands `date` and `git log`. */
const DATES = [
  String.raw`${YEAR}[-/]?(?<month>\d\d)[-/]?(?<day>\d\d)[t _]${TIME}(?<zone>.*)`,
  `${WEEKDAY}${DAY} ${MONTH} ${YEAR} ${TIME}(?<zone>.*)`,
  String.raw`${WEEKDAY}${MONTH} ${DAY},? ${YEAR},? ${TIME}(?<zone>.*?)(?: \(.*\))?`,
  `${WEEKDAY}${MONTH} ${DAY} ${TIME}(?<zone> [^0-9].*) ${YEAR}`,
  `${WEEKDAY}${MONTH} ${DAY} ${TIME} ${YEAR}(?<zone>.*)`
].map((pattern) => new RegExp(`^${pattern}$`))
/**
 * A space counts as a plus sign, because the query of a URL is decoded that way. That and a zone's
 * name need the minutes, or the ends of `13:05 10` and `13:05 -10 min` would pass for offsets.
 */
const OFFSET = /^ ?(?:utc|gmt)?([-+]| (?=\d\d:?\d\d))([01]?\d)(?::?([0-5]\d)(?: [a-z]+)?)?$/
const PART_OF_A_TIME = /^(\d{4}-\d\d-\d\d|\d\d?:\d\d.*|(yesterday|today).*)$/

/** Never uses this machine's time zone, which need not be that of whoever noted the time. */
export function parseTypedTime(typed: string): TypedTime {
  if (typed.length > TEXT_LENGTH_MAX) return refuse(`is too long; give ${FORMS}`)
  const text = typed
    .toLowerCase()
    .replace(/[\s"']+/g, ' ')
    .trim()
  if (parseMomentCursor(text)) return { type: 'exact', at: text }
  if (/^@?\d+(\.\d+)?$/.test(text)) return parseUnixTime(Number(text.replace('@', '')))
  if (/^\D*[\d.]+ ?M\b\D*$/.test(typed))
    return refuse('is ambiguous, because M may mean months; write minutes as m')
  const ms = text === 'now' ? 0 : parseSpelledDuration(text.replace(/^(now ?)?- ?| ?ago$/g, ''))
  if (ms !== undefined) return { type: 'ago', ms }
  const fields = DATES.map((pattern) => pattern.exec(text)?.groups).find(Boolean)
  if (fields !== undefined) return parseDate(fields)
  if (/^(in |(now ?)?\+)/.test(text)) return refuse('is in the future')
  return refuse(`is ${PART_OF_A_TIME.test(text) ? 'ambiguous' : 'not a time'}; give ${FORMS}`)
}

/**
 * Counts a duration back from the cluster's clock. Rejects with KeyMeshError if the text is
 * invalid, but leaves it to `findMoment` whether the history has that moment.
 */
export async function resolveTypedTime(
  context: Pick<CallContext, 'call' | 'timers'>,
  { map, timeoutMs, signal, name, text }: TypedTimeQuery
): Promise<At> {
  const time = parseTypedTime(text)
  if (time.type === 'exact') return time.at
  const { range } = await runOperation(findMoment(context, { map, timeoutMs }), signal)
  const quoted = JSON.stringify(text.slice(0, TEXT_LENGTH_MAX))
  const refusal = (problem: string) =>
    invalid(`${name}: ${quoted} ${problem}; ${describeRange(range)}`)
  if (time.type === 'invalid') throw refusal(time.problem)
  // The start of the current millisecond would miss the writes in it.
  if (time.ms === 0) return formatMomentCursor(map, range.now)
  if (areStampsAhead(range)) throw refusal(`is ${STAMPS_AHEAD}`)
  // Unlike a date, a cursor stays exact when the wall clocks are set.
  return formatMomentCursor(map, momentAt(Math.max(1, range.time - time.ms)))
}

const refuse = (problem: string): TypedTime => ({ type: 'invalid', problem })

/** From 2001 to 2286, seconds have 10 digits and milliseconds 13. */
function parseUnixTime(number: number): TypedTime {
  const ms = [number, number * 1_000].find((one) => one >= 1e12 && one < 1e13)
  if (ms === undefined) return refuse(`is ambiguous without a unit; give ${FORMS}`)
  return { type: 'exact', at: new Date(ms) }
}

function parseSpelledDuration(text: string): number | undefined {
  const short = text
    .replace(/^an? /, '1')
    .replace(/,? and |, /g, ' ')
    .replace(/^(\d+) ?(w|weeks?)$/, (_, weeks) => `${7 * Number(weeks)}d`)
    .replace(/[a-z]+/g, (word) => UNITS.find(([, names]) => names.test(word))?.[0] ?? word)
  return parseDuration(short)
}

function parseDate(fields: Readonly<Record<string, string | undefined>>): TypedTime {
  const { year, month = '', day, hour, half, minute, second = '00', zone = '' } = fields
  const offsetMs = parseZone(zone)
  if (offsetMs === undefined)
    return refuse('is ambiguous; end it with Z for UTC, or with an offset such as +01:00')
  const pad = (number: unknown): string => String(number).padStart(2, '0')
  const hours = half ? (Number(hour) % 12) + (half === 'p' ? 12 : 0) : hour
  const date = `${year}-${pad(MONTHS.indexOf(month) + 1 || month)}-${pad(day)}`
  const time = new Date(`${date}T${pad(hours)}:${minute}:${second.replace(',', '.')}Z`)
  // A Date turns February 30 into a day in March.
  if (time.getUTCDate() !== Number(day) || (half && Number(hour) > 12))
    return refuse('is not a valid date and time')
  return { type: 'exact', at: new Date(time.getTime() - offsetMs) }
}

/** Returns the offset in ms. Abbreviations such as CST and IST stand for several zones. */
function parseZone(zone: string): number | undefined {
  if (/^ ?(z|utc|gmt)$/.test(zone)) return 0
  const [, sign, hours, minutes = '0'] = OFFSET.exec(zone) ?? []
  if (sign === undefined) return undefined
  return (sign === '-' ? -60_000 : 60_000) * (60 * Number(hours) + Number(minutes))
}
