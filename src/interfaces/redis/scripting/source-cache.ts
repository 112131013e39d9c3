export const CACHED_SOURCE_BYTES_MAX = 4 * 1024 * 1024
/**
 * The overhead counted for each cache entry, because even an empty script takes memory once
 * compiled.
 */
export const ENTRY_BYTES = 1_024

/** Keeps what was derived from a source text. When the cache is full, the oldest entries go. */
export class SourceCache<T> {
  readonly #entries = new Map<string, T>()
  #bytes = 0

  get(source: string, derive: () => T): T {
    const cached = this.#entries.get(source)
    if (cached !== undefined) return cached
    const derived = derive()
    this.#entries.set(source, derived)
    this.#bytes += ENTRY_BYTES + source.length
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= CACHED_SOURCE_BYTES_MAX) break
      this.#entries.delete(oldest)
      this.#bytes -= ENTRY_BYTES + oldest.length
    }
    return derived
  }
}
