import { equalBytes } from '../../../base/protocol/bytes.ts'
import { hash64 } from '../../../base/protocol/keys/partitioning.ts'

/** This many hashes take 32 MiB. */
const HASHES_MAX = 4_000_000

const hashOf = (key: Uint8Array): number => Number(hash64(key) >> 11n)

/**
 * Returns two items with the same key, if there are any. It keeps about `hashesMax` hashes in
 * memory, and calls `read` once more for each further set of that size.
 */
export async function findDuplicate<T extends { readonly key: Uint8Array }>(
  read: () => AsyncIterable<T>,
  count: number,
  hashesMax = HASHES_MAX
): Promise<readonly [T, T] | undefined> {
  const passes = Math.ceil(count / hashesMax)
  for (let pass = 0; pass < passes; pass++) {
    const hashes: number[] = []
    for await (const { key } of read()) {
      const hash = hashOf(key)
      if (hash % passes === pass) hashes.push(hash)
    }
    const sorted = Float64Array.from(hashes).sort()
    for (let i = 1; i < sorted.length; i++) {
      const hash = sorted[i] as number
      const pair = hash === sorted[i - 1] ? await findPair(read(), hash) : undefined
      if (pair !== undefined) return pair
    }
  }
  return undefined
}

/** Compares the keys themselves, because different keys can have the same hash. */
async function findPair<T extends { readonly key: Uint8Array }>(
  items: AsyncIterable<T>,
  hash: number
): Promise<readonly [T, T] | undefined> {
  const seen: T[] = []
  for await (const item of items) {
    if (hashOf(item.key) !== hash) continue
    const first = seen.find(({ key }) => equalBytes(key, item.key))
    if (first !== undefined) return [first, item]
    seen.push(item)
  }
  return undefined
}
