/** For this long, a busy leader spreads strong reads, and a lagging follower refuses them. */
export const SPREAD_MS = 2_000
/** A follower lags if its reads take this much longer on average than they would at the leader. */
const EXTRA_MS_MAX = 5
const SMOOTHING = 1 / 8

/** Decides whether the follower of one log is too far behind to serve strong reads. */
export class FollowerLag {
  #refusesUntil = Number.NEGATIVE_INFINITY
  #averageExtraMs = 0

  refuses(now: number): boolean {
    return now < this.#refusesUntil
  }

  /** A read at the leader would save `applyMs`, but take a second round trip. */
  onServed(roundTripMs: number, applyMs: number, now: number): void {
    const extraMs = applyMs - roundTripMs
    this.#averageExtraMs += (extraMs - this.#averageExtraMs) * SMOOTHING
    if (extraMs > EXTRA_MS_MAX && this.#averageExtraMs > EXTRA_MS_MAX) this.onLate(now)
  }

  onLate(now: number): void {
    this.#refusesUntil = now + SPREAD_MS
  }
}
