import { execution } from './execution.ts'

/**
 * Orders the entries of a table's hash part, whatever the order of their insertion. Scripts compare
 * encoded tables, also with those that Redis has encoded. So strings are ordered by their position
 * in a table of Lua 5.1, which gives the order of Redis unless two of them collide. Numbers follow,
 * and then all other keys.
 */
export function inKeyOrder<Entry extends readonly [key: unknown, value: unknown]>(
  entries: readonly Entry[]
): Entry[] {
  const size = 2 ** (32 - Math.clz32(entries.length - 1))
  const ranked = entries.map((entry) => {
    const [key] = entry
    if (typeof key === 'string') return { entry, rank: hashOf(key) % size, key }
    return typeof key === 'number' ? { entry, rank: size, key } : { entry, rank: size + 1, key: 0 }
  })
  execution.charge(4 * entries.length)
  ranked.sort((a, b) => a.rank - b.rank || Number(a.key > b.key) - Number(a.key < b.key))
  return ranked.map(({ entry }) => entry)
}

/** The hash function of Lua 5.1, over all bytes as in Redis. */
function hashOf(text: string): number {
  execution.charge(text.length >>> 3)
  let hash = text.length
  for (let at = text.length - 1; at >= 0; at--)
    hash ^= (hash << 5) + (hash >>> 2) + text.charCodeAt(at)
  return hash >>> 0
}
