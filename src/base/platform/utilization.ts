/** The time that a thread has spent on anything but waiting for events. It can decrease if the
 * clock is emulated. */
export type BusyMs = () => number

/** Measures the share of time in which a thread is busy. */
export class Utilization {
  readonly #busyMs: BusyMs
  #last: { readonly at: number; readonly busyMs: number } | undefined
  #latest = 0

  constructor(busyMs: BusyMs) {
    this.#busyMs = busyMs
  }

  /** From 0 to 1, between the last two samples. It is 0 before the second one. */
  get latest(): number {
    return this.#latest
  }

  /** `now` is monotonic. */
  sample(now: number): void {
    const last = this.#last
    if (last?.at === now) return
    const busyMs = this.#busyMs()
    const share = last === undefined ? 0 : (busyMs - last.busyMs) / (now - last.at)
    this.#latest = Math.min(1, Math.max(0, share))
    this.#last = { at: now, busyMs }
  }
}
