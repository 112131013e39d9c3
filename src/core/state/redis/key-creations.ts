import type { Index } from '../../raft/types.ts'

const BUCKETS = 1_024
const TRACKED_MAX = 16_384

/**
 * Keeps an upper bound on the log index at which each key was last created. An absent key has no
 * revision, so only this bound shows a Redis `WATCH` that the key has stayed absent, however long ago
 * the watch began. The bounds are only in memory, and may differ between replicas.
 */
export class KeyCreations {
  /** All keys of a bucket share one bound. */
  readonly #byBucket: Float64Array
  /**
   * The individual bounds of the keys passed to `track`, by key hash. The least recently tracked
   * key comes first.
   */
  readonly #byHash = new Map<number, Index>()

  constructor(appliedIndex: Index) {
    this.#byBucket = new Float64Array(BUCKETS).fill(appliedIndex)
  }

  record(key: Uint8Array, index: Index): void {
    const hash = hashOf(key)
    this.#byBucket[hash % BUCKETS] = index
    if (this.#byHash.has(hash)) this.#byHash.set(hash, index)
  }

  boundOf(key: Uint8Array): Index {
    const hash = hashOf(key)
    return this.#byHash.get(hash) ?? (this.#byBucket[hash % BUCKETS] as Index)
  }

  /**
   * Gives `key` its own bound, so that creating other keys in the same bucket no longer raises that
   * bound.
   */
  track(key: Uint8Array): void {
    const [hash, bound] = [hashOf(key), this.boundOf(key)]
    this.#byHash.delete(hash)
    if (this.#byHash.set(hash, bound).size < TRACKED_MAX) return
    for (const oldest of this.#byHash.keys()) {
      if (this.#byHash.size <= TRACKED_MAX / 2) break
      this.#byHash.delete(oldest)
    }
  }
}

/** FNV-1a. */
function hashOf(key: Uint8Array): number {
  let hash = 0x811c9dc5 | 0
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ (key[i] as number), 0x01000193)
  return hash >>> 0
}
