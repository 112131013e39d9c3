/** One value of a metric, with the values of its labels in their order. */
export interface Sample {
  readonly labels: readonly string[]
  readonly value: number | Histogram
}

/** A figure that is read when somebody asks: docs/metrics.md lists all of them. */
export interface Metric<S> {
  /** As Prometheus wants it: snake_case, the unit last, `_total` for counters. */
  readonly name: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  /** One sentence. */
  readonly help: string
  /** Names of the labels; the values of each must come from a small set. */
  readonly labels: readonly string[]
  /** A histogram kept in ms is told in seconds: it is divided by this. */
  readonly divisor: number
  readonly read: (source: S) => readonly Sample[]
}

const MS_PER_SECOND = 1_000

/** A figure that goes up and down. `read` gives undefined while it is not known. */
export function gauge<S>(
  name: string,
  help: string,
  read: (source: S) => number | undefined
): Metric<S> {
  return { name, help, type: 'gauge', labels: [], divisor: 1, read: singleSample(read) }
}

/** A figure that only grows, from the start of the process. */
export function counter<S>(name: string, help: string, read: (source: S) => number): Metric<S> {
  return { name, help, type: 'counter', labels: [], divisor: 1, read: singleSample(read) }
}

export function histogram<S>(
  name: string,
  help: string,
  read: (source: S) => Histogram
): Metric<S> {
  return { name, help, type: 'histogram', labels: [], divisor: 1, read: singleSample(read) }
}

/** A histogram that is kept in ms. */
export function timing<S>(name: string, help: string, read: (source: S) => Histogram): Metric<S> {
  return { ...histogram(name, help, read), divisor: MS_PER_SECOND }
}

/**
 * A figure with labels: `read` gives a sample for each combination of their values. `timing`: a
 * histogram that is kept in ms.
 */
export function labelled<S>(
  type: Metric<S>['type'] | 'timing',
  description: Pick<Metric<S>, 'name' | 'help' | 'labels'>,
  read: (source: S) => readonly Sample[]
): Metric<S> {
  if (type === 'timing') return { ...description, type: 'histogram', divisor: MS_PER_SECOND, read }
  return { ...description, type, divisor: 1, read }
}

function singleSample<S>(
  read: (source: S) => number | Histogram | undefined
): (source: S) => readonly Sample[] {
  return (source) => {
    const value = read(source)
    return value === undefined ? [] : [{ labels: [], value }]
  }
}

/** Upper bounds, in ms, for anything that takes from a part of a millisecond to seconds. */
export const LATENCY_MS: readonly number[] = [
  0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000
]

/** Upper bounds for how many things went together. */
export const BATCH_SIZES: readonly number[] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1_024]

/**
 * How often values fell into which bucket. Made for the hot path: an observation allocates nothing
 * and looks nothing up (docs/decisions/0065-own-histograms.md).
 */
export class Histogram {
  /** Inclusive upper bounds of the buckets, ascending; one more bucket has none. */
  readonly bounds: readonly number[]
  /** Per bucket, not cumulative; one more than `bounds`. */
  readonly counts: Float64Array
  /** In an array, where a fraction is stored in place. */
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

  /** Of all values observed. */
  get sum(): number {
    return this.#sum[0] as number
  }

  /** How many were observed. */
  get count(): number {
    let count = 0
    for (const bucket of this.counts) count += bucket
    return count
  }
}

/** What is known of one kind of thing that was done. */
export interface OperationStats {
  /** How often it ended how. */
  readonly outcomes: ReadonlyMap<string, number>
  /** How long it took, in ms. */
  readonly latency: Histogram
}

interface Row {
  readonly outcomes: Map<string, number>
  readonly latency: Histogram
}

/** Counts what was done by its kind and its end. Both must come from small closed sets. */
export class OperationMetrics {
  readonly #rows = new Map<string, Row>()

  record(kind: string, outcome: string, ms: number): void {
    const row = this.#rows.get(kind) ?? this.#addRow(kind)
    row.outcomes.set(outcome, (row.outcomes.get(outcome) ?? 0) + 1)
    row.latency.observe(ms)
  }

  /** `kind` may end so: from now on it is counted, and the count begins at 0. */
  register(kind: string, outcomes: Iterable<string>): void {
    const row = this.#rows.get(kind) ?? this.#addRow(kind)
    for (const outcome of outcomes) if (!row.outcomes.has(outcome)) row.outcomes.set(outcome, 0)
  }

  get kinds(): ReadonlyMap<string, OperationStats> {
    return this.#rows
  }

  #addRow(kind: string): Row {
    const row = { outcomes: new Map<string, number>(), latency: new Histogram() }
    this.#rows.set(kind, row)
    return row
  }
}

/** When something began and ended, in ms on the monotonic clock. */
export interface Span {
  readonly began: number
  readonly ended: number
}

/** How many are kept: at thousands a second more than a second, of slow ones hours. */
const SPANS_MAX = 4_096

/** The last few thousand times of something that happens often, to look back at what was slow. */
export class RecentSpans {
  readonly #began = new Float64Array(SPANS_MAX).fill(Number.NEGATIVE_INFINITY)
  readonly #ended = new Float64Array(SPANS_MAX).fill(Number.NEGATIVE_INFINITY)
  #next = 0

  record(began: number, ended: number): void {
    this.#began[this.#next] = began
    this.#ended[this.#next] = ended
    this.#next = (this.#next + 1) % SPANS_MAX
  }

  /**
   * The first to begin at `at` or later, as far as it is remembered; of several that began at once
   * the last to end.
   */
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

  /** How long the longest took that ended at `at` or later; 0: none did. */
  longestFrom(at: number): number {
    let longest = 0
    for (let i = 0; i < SPANS_MAX; i++) {
      const ended = this.#ended[i] as number
      if (ended >= at) longest = Math.max(longest, ended - (this.#began[i] as number))
    }
    return longest
  }
}
