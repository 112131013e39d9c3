const BUCKET_MS = 100
/** Redis also averages over 1.6 seconds. */
const BUCKETS = 16

/** The amount per second in the recent past, without a timer. Times are monotonic. */
export class RecentRate {
  total = 0
  /** A ring of the finished buckets and the current one. */
  readonly #amounts = new Float64Array(BUCKETS + 1)
  #current = 0

  add(amount: number, now: number): void {
    const at = this.#advance(now)
    this.#amounts[at] = (this.#amounts[at] as number) + amount
    this.total += amount
  }

  perSecond(now: number): number {
    this.#advance(now)
    const spanMs = BUCKETS * BUCKET_MS + (now % BUCKET_MS)
    return (1_000 * this.#amounts.reduce((sum, amount) => sum + amount)) / spanMs
  }

  /** Returns the position of the current bucket. */
  #advance(now: number): number {
    const { length } = this.#amounts
    const bucket = Math.floor(now / BUCKET_MS)
    for (let next = Math.max(this.#current, bucket - length) + 1; next <= bucket; next++)
      this.#amounts[next % length] = 0
    this.#current = bucket
    return bucket % length
  }
}
