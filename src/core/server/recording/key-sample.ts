import { Tally } from '../../../base/platform/tally.ts'
import type { KeyUsage } from '../../../base/protocol/access/usage-report.ts'
import { keyText } from '../../state/rows/row-keys.ts'
import { RecentItems } from './recent-items.ts'
import { MINUTE_MS } from './traffic.ts'

/** One of this many requests is sampled. */
const INTERVAL = 128
const SAMPLES_MAX = 1_024
const KEYS_PER_SAMPLE_MAX = 4
const KEY_BYTES_MAX = 128
const REPORTED_MAX = 100
/** The constants of the Park-Miller generator. */
const MULTIPLIER = 48_271
const MODULUS = 2 ** 31 - 1

interface Sample {
  readonly at: number
  readonly keys: ReadonlySet<string>
}

/** Estimates which keys had the most requests in the last minute. */
export class KeySample {
  readonly #samples = new RecentItems<Sample>(SAMPLES_MAX)
  #countdown = INTERVAL
  #random = 1

  /** Counts a request. The gaps vary, so that a program's loop cannot hide a key. */
  isDue(): boolean {
    if (--this.#countdown > 0) return false
    this.#random = (this.#random * MULTIPLIER) % MODULUS
    this.#countdown = 1 + (this.#random % (2 * INTERVAL - 1))
    return true
  }

  add(keys: readonly Uint8Array[], now: number): void {
    const kept = keys.slice(0, KEYS_PER_SAMPLE_MAX).map((key) => key.subarray(0, KEY_BYTES_MAX))
    this.#samples.add({ at: now, keys: new Set(kept.map(keyText)) })
  }

  /** Omits keys that were sampled only once, because that says nothing about their rate. */
  busiest(now: number): readonly KeyUsage[] {
    const samples = this.#samples.latest(SAMPLES_MAX).filter(({ at }) => now - at < MINUTE_MS)
    const since = samples[SAMPLES_MAX - 1]?.at ?? now - MINUTE_MS
    const weight = (INTERVAL * MINUTE_MS) / Math.max(1, now - since)
    const counts = new Tally()
    for (const { keys } of samples) for (const key of keys) counts.add(key, 1)
    return [...counts.entries()]
      .filter(([, count]) => count > 1)
      .sort(([, a], [, b]) => b - a)
      .slice(0, REPORTED_MAX)
      .map(([text, count]) => ({
        key: Uint8Array.from(text, (character) => character.charCodeAt(0)),
        perMinute: Math.round(count * weight)
      }))
  }
}
