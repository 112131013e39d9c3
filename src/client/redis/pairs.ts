/** Groups a list whose elements alternate between key and value. */
export function pairsOf<T>(items: readonly T[]): (readonly [T, T])[] {
  const pairs: (readonly [T, T])[] = []
  for (let at = 0; at + 1 < items.length; at += 2) pairs.push([items[at] as T, items[at + 1] as T])
  return pairs
}
