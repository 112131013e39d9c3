import type { Clock } from './clock.ts'
import { LruMap } from './lru-map.ts'

/** A smaller value costs little more to read and send than its request. */
export const LARGE_BYTES_MIN = 8 * 1024
const KEYS_MAX = 1_024
const KEY_LENGTH_MAX = 4_096
/** All keys are forgotten after this long without a large value. */
const IDLE_MS = 10_000

/**
 * The keys whose values were large recently. The size of a value is unknown before it is read, so
 * this is the only way to let small reads overtake large ones.
 */
export class LargeKeys {
  readonly #clock: Clock
  readonly #keys = new LruMap<string, true>(KEYS_MAX)
  #addedAt = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isEmpty(): boolean {
    if (this.#keys.size > 0 && this.#clock.monotonic() - this.#addedAt > IDLE_MS) this.#keys.clear()
    return this.#keys.size === 0
  }

  has(key: string): boolean {
    return this.#keys.has(key)
  }

  delete(key: string): void {
    this.#keys.delete(key)
  }

  add(key: string): void {
    if (key.length > KEY_LENGTH_MAX) return
    this.#keys.set(key, true)
    this.#addedAt = this.#clock.monotonic()
  }
}
