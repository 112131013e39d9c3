import type { Clock } from '../../../base/platform/clock.ts'
import { LruMap } from '../../../base/platform/lru-map.ts'
import type { ByteString } from '../../../client/redis/reply.ts'

/** The catalog stores each script under this prefix and its SHA-1. */
export const SCRIPT_PREFIX = 'script:'
/** A catalog input with this prefix asks to pin the entry that the rest names. It is not stored. */
export const PIN_PREFIX = 'pin:'

const BYTES_MAX = 32 * 1024 * 1024
/** A node that misses the announcement of a change uses the old entry for at most this long. */
const AGE_MS_MAX = 10_000
/** Scripts are cached for longer, because a script can be removed but never changed. */
const SCRIPT_AGE_MS_MAX = 600_000
/**
 * Nothing is cached for this long after a change, because calls in flight may carry old entries.
 */
const SETTLE_MS = 250

/** This node's cache of the scripts and function libraries that it has received with calls. */
export class CatalogCache {
  readonly #clock: Clock
  readonly #entries = new LruMap<string, { value: ByteString; expiresAt: number }>(
    BYTES_MAX,
    (name, { value }) => name.length + value.length + 128
  )
  #settledAt = Number.NEGATIVE_INFINITY

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** `now` is monotonic. */
  get(name: string, now: number): ByteString | undefined {
    const entry = this.#entries.get(name)
    return entry !== undefined && now < entry.expiresAt ? entry.value : undefined
  }

  set(name: string, value: ByteString): void {
    const now = this.#clock.monotonic()
    if (now < this.#settledAt || this.get(name, now) === value) return
    const expiresAt = now + (name.startsWith(SCRIPT_PREFIX) ? SCRIPT_AGE_MS_MAX : AGE_MS_MAX)
    this.#entries.set(name, { value, expiresAt })
  }

  clear(): void {
    this.#entries.clear()
    this.#settledAt = this.#clock.monotonic() + SETTLE_MS
  }
}
