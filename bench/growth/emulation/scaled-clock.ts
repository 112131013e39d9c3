/** A clock whose rate can change without making it jump. Times are in milliseconds. */
export class ScaledClock {
  #rate = 1
  #changedAt = 0
  #timeAtChange = 0

  /** What this clock shows when the real one shows `realMs`. */
  at(realMs: number): number {
    return this.#timeAtChange + (realMs - this.#changedAt) * this.#rate
  }

  /** 1 is the rate of the real clock, and 0 stops this one. */
  setRate(rate: number, realMs: number): void {
    this.#timeAtChange = this.at(realMs)
    this.#changedAt = realMs
    this.#rate = rate
  }
}
