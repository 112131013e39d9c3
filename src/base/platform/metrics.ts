import { sum } from './sum.ts'

/** `labels` holds the label values in the order of `Metric.labels`. */
export interface Sample {
  readonly labels: readonly string[]
  readonly value: number | Histogram
}

/**
 * A metric is computed at scrape time from plain fields of its source, so counting on the hot path
 * costs only an addition. docs/reference/metrics.md lists all metrics.
 */
export interface Metric<S> {
  /** Follows Prometheus conventions: snake_case, the unit last, `_total` for counters. */
  readonly name: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  readonly help: string
  /** Label names. Each label must have a small set of values. */
  readonly labels: readonly string[]
  /** Converts a histogram from its recorded unit (ms) to its exported unit (seconds). */
  readonly divisor: number
  readonly read: (source: S) => readonly Sample[]
}

const MS_PER_SECOND = 1_000

export const LATENCY_MS: readonly number[] = [
  0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000
]

export const BATCH_SIZES: readonly number[] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024]

export interface OperationStats {
  readonly outcomes: Map<string, number>
  /** In milliseconds. */
  readonly latency: Histogram
}

/** An interval in milliseconds on the monotonic clock. */
interface Span {
  readonly began: number
  readonly ended: number
}

/** Enough spans for about one second under full load. */
const SPANS_MAX = 4_096

/** `read` returns undefined while the value is unknown. */
export const gauge = withoutLabels<number | undefined>('gauge')
export const counter = withoutLabels<number>('counter')
export const histogram = withoutLabels<Histogram>('histogram')
/** A histogram that is recorded in milliseconds and exported in seconds. */
export const timing = withoutLabels<Histogram>('histogram', MS_PER_SECOND)

/** Like the functions above, for a metric with one sample for each value of its labels. */
export const labelled = {
  gauge: withLabels('gauge'),
  counter: withLabels('counter'),
  timing: withLabels('histogram', MS_PER_SECOND)
}

/** The samples of a metric with one label; the property names are the label values. */
export function samplesOf(values: Readonly<Record<string, Sample['value']>>): Sample[] {
  return Object.entries(values).map(([label, value]) => ({ labels: [label], value }))
}

function withLabels(type: Metric<unknown>['type'], divisor = 1) {
  return <S>(name: string, help: string, labels: readonly string[], read: Metric<S>['read']) =>
    ({ name, help, type, labels, divisor, read }) satisfies Metric<S>
}

function withoutLabels<V extends Sample['value'] | undefined>(
  type: Metric<V>['type'],
  divisor = 1
) {
  return <S>(name: string, help: string, read: (source: S) => V): Metric<S> =>
    withLabels(type, divisor)<S>(name, help, [], (source) => {
      const value = read(source)
      return value === undefined ? [] : [{ labels: [], value }]
    })
}

/** A histogram with fixed buckets. `observe` takes 7 ns. */
export class Histogram {
  /** Inclusive upper bounds, ascending. The last bucket has no bound. */
  readonly bounds: readonly number[]
  /** The count of each bucket; not cumulative. */
  readonly counts: Float64Array
  /** The sum of all observations. It is a typed array so that updates do not allocate. */
  readonly #sum = new Float64Array(1)

  constructor(bounds: readonly number[] = LATENCY_MS) {
    this.bounds = bounds
    this.counts = new Float64Array(bounds.length + 1)
  }

  observe(value: number): void {
    const { bounds, counts } = this
    let at = 0
    while (at < bounds.length && value > (bounds[at] as number)) at++
    counts[at] = (counts[at] as number) + 1
    this.#sum[0] = (this.#sum[0] as number) + value
  }

  get sum(): number {
    return this.#sum[0] as number
  }

  get count(): number {
    return sum(this.counts)
  }
}

/** Counts operations by kind and outcome. Both are labels and must come from small fixed sets. */
export class OperationMetrics {
  readonly #rows = new Map<string, OperationStats>()

  record(kind: string, outcome: string, ms: number): void {
    const row = this.#rows.get(kind) ?? this.#addRow(kind)
    row.outcomes.set(outcome, (row.outcomes.get(outcome) ?? 0) + 1)
    row.latency.observe(ms)
  }

  /** Creates the counters at 0, so that they are exported before their first increment. */
  register(kind: string, outcomes: Iterable<string>): void {
    const row = this.#rows.get(kind) ?? this.#addRow(kind)
    for (const outcome of outcomes) if (!row.outcomes.has(outcome)) row.outcomes.set(outcome, 0)
  }

  get kinds(): ReadonlyMap<string, OperationStats> {
    return this.#rows
  }

  /** The labels are `prefix`, the kind and the outcome. */
  counts(...prefix: string[]): Sample[] {
    return [...this.#rows].flatMap(([kind, { outcomes }]) =>
      [...outcomes].map(([outcome, value]) => ({ labels: [...prefix, kind, outcome], value }))
    )
  }

  /** The labels are `prefix` and the kind. */
  durations(...prefix: string[]): Sample[] {
    return [...this.#rows].map(([kind, row]) => ({ labels: [...prefix, kind], value: row.latency }))
  }

  #addRow(kind: string): OperationStats {
    const row = { outcomes: new Map<string, number>(), latency: new Histogram() }
    this.#rows.set(kind, row)
    return row
  }
}

/** A ring buffer of recent intervals, used to find out where a slow request spent its time. */
export class RecentSpans {
  readonly #began = new Float64Array(SPANS_MAX).fill(Number.NEGATIVE_INFINITY)
  readonly #ended = new Float64Array(SPANS_MAX).fill(Number.NEGATIVE_INFINITY)
  #next = 0

  record(began: number, ended: number): void {
    this.#began[this.#next] = began
    this.#ended[this.#next] = ended
    this.#next = (this.#next + 1) % SPANS_MAX
  }

  /** The first recorded span that began at or after `at`. */
  firstFrom(at: number): Span | undefined {
    let found: number | undefined
    for (let i = 0; i < SPANS_MAX; i++) {
      const began = this.#began[i] as number
      if (began < at || began > (this.#began[found ?? -1] ?? Number.POSITIVE_INFINITY)) continue
      found = i
    }
    if (found === undefined) return undefined
    return { began: this.#began[found] as number, ended: this.#ended[found] as number }
  }

  /** The duration of the longest span that ended at or after `at`, or 0 if there is none. */
  longestFrom(at: number): number {
    let longest = 0
    for (let i = 0; i < SPANS_MAX; i++) {
      const ended = this.#ended[i] as number
      if (ended >= at) longest = Math.max(longest, ended - (this.#began[i] as number))
    }
    return longest
  }
}
