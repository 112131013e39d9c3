import { LruMap } from '../../platform/lru-map.ts'
import { concatBytes, utf8 } from '../bytes.ts'
import { hash64, partitionOf } from '../keys/partitioning.ts'

export const SHARDS_MAX = 256
const CACHED_TABLES_MAX = 1_024

let cachedTags: LruMap<string, readonly string[]> | undefined

/** The shard of the rows that have these encoded values in the columns of `shardBy`. */
export const shardOfValues = (values: readonly Uint8Array[], shards: number): number =>
  Number(hash64(concatBytes(values)) % BigInt(shards))

/**
 * Finds one hash tag in each of `shards` equal parts of the hash range. The shards then spread
 * evenly over any number of partitions.
 */
export function chooseTags(table: string, shards: number, first = 0): string[] {
  const tags = new Map<number, string>()
  for (let n = first; tags.size < shards; n++) {
    const tag = `${table}.${n}`
    const part = partitionOf(utf8(tag), shards)
    if (!tags.has(part)) tags.set(part, tag)
  }
  return [...tags.values()]
}

/** Caches `chooseTags`, which needs over a thousand hashes for 256 shards. */
export function tagsOf(table: {
  name: string
  shards: number
  firstTag: number
}): readonly string[] {
  const id = `${table.name}/${table.shards}/${table.firstTag}`
  cachedTags ??= new LruMap(CACHED_TABLES_MAX)
  return cachedTags.getOrCreate(id, () => chooseTags(table.name, table.shards, table.firstTag))
}
