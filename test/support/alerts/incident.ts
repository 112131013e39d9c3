import { expect } from 'vitest'
import { MINUTE_MS, ruleOf } from './promtool.ts'
import type { Recording } from './recording.ts'

/** A fault that begins right after the latest scrape of a healthy cluster. */
export class Incident {
  readonly #recording: Recording
  readonly #faultAtMs: number

  constructor(recording: Recording) {
    this.#recording = recording
    this.#faultAtMs = recording.nowMs
    // The rules have then just been evaluated, which is the worst time for a fault to begin.
    expect(this.#faultAtMs % MINUTE_MS).toBe(0)
    expect(this.#faultAtMs).toBeGreaterThan(0)
  }

  /** The alert fires at most `minutes` after the fault began. */
  expectWithin(alert: string, minutes: number): void {
    const delay = (this.#firedAtMs(alert) - this.#faultAtMs) / MINUTE_MS
    expect(delay, `minutes until ${alert} fires`).toBeLessThanOrEqual(minutes)
  }

  /** The alert fires at least `minutes` before `harmAtMs`, a time of the recording. */
  expectBefore(alert: string, harmAtMs: number, minutes: number): void {
    const margin = (harmAtMs - this.#firedAtMs(alert)) / MINUTE_MS
    expect(margin, `minutes that ${alert} leaves to act`).toBeGreaterThanOrEqual(minutes)
  }

  /** Being pending counts as a false alarm, because the healthy time may be shorter than `for`. */
  #firedAtMs(alert: string): number {
    const own = this.#recording.onsetsOf(ruleOf(alert))
    const early = own.filter(({ atMs }) => atMs <= this.#faultAtMs)
    expect(early, `${alert} on the healthy cluster`).toEqual([])
    const firing = own.find(({ state }) => state === 'firing')
    if (firing === undefined) throw new Error(`${alert} never fires`)
    return firing.atMs
  }
}
