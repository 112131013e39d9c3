import { LATENCY_MS, type OperationMetrics } from '../../../base/platform/metrics.ts'
import { OPERATIONS } from '../../../base/protocol/commands/operations.ts'
import { CODES, type Code } from '../../../base/protocol/errors.ts'

export const MINUTE_MS = 60_000
export const MINUTES = 60

/** The index of each field in `Counts`. The histogram buckets of LATENCY_MS begin at `latency`. */
export const FIELD = { ms: 0, reads: 1, writes: 2, transactions: 3, errors: 4, latency: 5 } as const
const FIRST_CODE = FIELD.latency + LATENCY_MS.length + 1
const ERROR_CODES = Object.keys(CODES).filter((code) => code !== 'not_found')
const WIDTH = FIRST_CODE + ERROR_CODES.length
/** Errors with a lower HTTP status, such as `conflict`, are not failures of the cluster. */
const FAILURE_STATUS_MIN = 429

const READ_KINDS = [
  'get',
  'get-many',
  'log-read',
  'get-session',
  'get-eventual',
  'scan',
  'scans',
  'lock',
  'evaluate-read'
]

/** The kinds of requests that applications make, with the field that counts each. */
export const COUNTED_KINDS: ReadonlyMap<string, number> = new Map<string, number>([
  ...READ_KINDS.map((kind) => [kind, FIELD.reads] as const),
  ...Object.entries(OPERATIONS).flatMap(([type, { traffic }]) =>
    traffic === 'none' ? [] : [[type, FIELD[traffic]] as const]
  )
])

/** The requests of one interval, laid out as in FIELD. */
export type Counts = readonly number[]

export interface HourReport {
  /** Oldest first. The list of a minute in which the node did not run is empty. */
  readonly minutes: readonly Counts[]
  readonly errorCodes: Readonly<Record<string, number>>
}

type RequestStats = Readonly<Record<'client' | 'peer' | 'self', OperationMetrics>>

/**
 * One node's request counts for the last hour, which take 21 KiB of memory. They are sampled from
 * the metrics counters, so requests do no extra work.
 */
export class TrafficHistory {
  /** The number of HTTP responses so far, by error code. */
  httpErrors: () => Iterable<readonly [code: string, count: number]> = () => []
  readonly #buffer = new Float64Array(MINUTES * WIDTH)
  /** The minute since the Unix epoch that each row of the buffer belongs to. */
  readonly #minutes = new Float64Array(MINUTES).fill(Number.NaN)
  #totals: Counts | undefined
  #latest: Counts = []

  /** The counts between the last two samples. */
  get latest(): Counts {
    return this.#latest.slice(0, FIRST_CODE)
  }

  /** `now` is monotonic, and `time` is the cluster time. */
  sample(stats: RequestStats, now: number, time: number): void {
    const totals = this.#read(stats, now)
    const before = this.#totals ?? totals
    this.#totals = totals
    this.#latest = totals.map((total, field) => total - (before[field] as number))
    const minute = Math.floor(time / MINUTE_MS)
    const row = this.#rowOf(minute)
    if (this.#minutes[minute % MINUTES] !== minute) row.fill(0)
    this.#minutes[minute % MINUTES] = minute
    addCounts(row, this.#latest)
  }

  hourFrom(firstMinute: number): HourReport {
    const codes: number[] = []
    const minutes = Array.from({ length: MINUTES }, (_, i) => {
      const minute = firstMinute + i
      if (this.#minutes[minute % MINUTES] !== minute) return []
      addCounts(codes, this.#rowOf(minute).subarray(FIRST_CODE))
      return [...this.#rowOf(minute).subarray(0, FIRST_CODE)]
    })
    const seen = ERROR_CODES.flatMap((code, i) => (codes[i] ? [[code, codes[i]]] : []))
    return { minutes, errorCodes: Object.fromEntries(seen) }
  }

  #rowOf(minute: number): Float64Array {
    const start = (minute % MINUTES) * WIDTH
    return this.#buffer.subarray(start, start + WIDTH)
  }

  #read(stats: RequestStats, now: number): Counts {
    const totals = new Array<number>(WIDTH).fill(0)
    totals[FIELD.ms] = Math.round(now)
    for (const metrics of Object.values(stats)) {
      for (const [kind, { outcomes, latency }] of metrics.kinds) {
        const field = COUNTED_KINDS.get(kind)
        if (field === undefined) continue
        addCounts(totals, [outcomes.get('ok') ?? 0], field)
        addCounts(totals, latency.counts, FIELD.latency)
        // Count only the errors of client requests. Nodes retry their own requests, and the final
        // failures are counted as HTTP errors below.
        if (metrics === stats.client) addErrors(totals, outcomes)
      }
    }
    addErrors(totals, this.httpErrors())
    return totals
  }
}

function addErrors(totals: number[], outcomes: Iterable<readonly [string, number]>): void {
  for (const [code, count] of outcomes) {
    const index = ERROR_CODES.indexOf(code)
    if (index < 0) continue
    addCounts(totals, [count], FIRST_CODE + index)
    if (CODES[code as Code].status >= FAILURE_STATUS_MIN) addCounts(totals, [count], FIELD.errors)
  }
}

export function addCounts(
  to: number[] | Float64Array,
  counts: ArrayLike<number>,
  offset = 0
): void {
  for (let i = 0; i < counts.length; i++)
    to[offset + i] = (to[offset + i] ?? 0) + (counts[i] as number)
}
