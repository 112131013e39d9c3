import { LruMap } from '../../../base/platform/lru-map.ts'

const BYTES_MAX = 4 * 1024 * 1024
/** Counted for each entry, because even an empty script takes memory once compiled. */
const ENTRY_BYTES = 1_024

/** A cache of what was derived from source texts. By default, the source text is the key. */
export function sourceCache<T>(sourceOf = (key: string, _value: T) => key): LruMap<string, T> {
  return new LruMap(BYTES_MAX, (key, value) => ENTRY_BYTES + sourceOf(key, value).length)
}
