import { hash64 } from '../../base/protocol/partitioning.ts'

/**
 * Counts how often a key occurs again. It keeps a 64-bit hash of each key, because a Set of the
 * keys would take ten times the memory, and holds at most 2^24.
 */
export class RepeatedKeys {
  #hashes = new BigUint64Array(1_024)
  #length = 0

  add(key: Uint8Array): void {
    if (this.#length === this.#hashes.length) {
      const larger = new BigUint64Array(2 * this.#length)
      larger.set(this.#hashes)
      this.#hashes = larger
    }
    this.#hashes[this.#length++] = hash64(key)
  }

  count(): number {
    const sorted = this.#hashes.subarray(0, this.#length).sort()
    return sorted.reduce((count, hash, i) => count + Number(hash === sorted[i - 1]), 0)
  }
}
