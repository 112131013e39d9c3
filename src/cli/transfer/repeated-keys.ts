import { indexOfFirst } from '../../base/platform/binary-search.ts'
import { hash64 } from '../../base/protocol/keys/partitioning.ts'

/**
 * Counts how often a key occurs again. It keeps a 64-bit hash of each key, because a Set of the
 * keys would take ten times the memory, and holds at most 2^24.
 */
export class RepeatedKeys {
  #hashes = new BigUint64Array(1_024)
  #length = 0
  #repeats = new BigUint64Array(0)

  add(key: Uint8Array): void {
    if (this.#length === this.#hashes.length) {
      const larger = new BigUint64Array(2 * this.#length)
      larger.set(this.#hashes)
      this.#hashes = larger
    }
    this.#hashes[this.#length++] = hash64(key)
  }

  /** Call after the last `add`. */
  count(): number {
    const sorted = this.#hashes.subarray(0, this.#length).sort()
    this.#repeats = sorted.filter((hash, i) => hash === sorted[i - 1])
    return this.#repeats.length
  }

  /** Call after `count`. Also true for a key that only shares its hash with another. */
  mayRepeat(key: Uint8Array): boolean {
    const hash = hash64(key)
    return this.#repeats[indexOfFirst(this.#repeats, (other) => other >= hash)] === hash
  }
}
