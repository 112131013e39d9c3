import {
  build,
  decodeFromCompressedBase64,
  encodeIntoCompressedBase64,
  type Histogram
} from 'hdr-histogram-js'

/** Longer latencies are clamped to this. */
const MS_MAX = 120_000

/** A latency histogram. Takes milliseconds, and keeps three significant digits. */
export class Latencies {
  readonly #histogram: Histogram = build({
    bitBucketSize: 32,
    highestTrackableValue: MS_MAX * 1_000,
    numberOfSignificantValueDigits: 3
  })

  get count(): number {
    return this.#histogram.totalCount
  }

  record(ms: number): void {
    this.#histogram.recordValue(Math.round(Math.min(ms, MS_MAX) * 1_000))
  }

  /** The quantile `share` in milliseconds (0.5 is the median); 0 if the histogram is empty. */
  at(share: number): number {
    if (this.count === 0) return 0
    return this.#histogram.getValueAtPercentile(share * 100) / 1_000
  }

  encoded(): string {
    return encodeIntoCompressedBase64(this.#histogram)
  }

  /** Merges an encoded histogram into this one. */
  addEncoded(text: string): void {
    this.#histogram.add(decodeFromCompressedBase64(text))
  }
}
