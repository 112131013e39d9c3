/**
 * Returns the first index below `length` for which `isPast` is true, or `length`. `isPast` must be
 * false for the first indexes and true for the rest.
 */
export function firstIndex(length: number, isPast: (index: number) => boolean): number {
  let low = 0
  for (let high = length; low < high;) {
    const middle = (low + high) >>> 1
    if (isPast(middle)) high = middle
    else low = middle + 1
  }
  return low
}

/** Like `firstIndex`, for the items of a sorted array. */
export function indexOfFirst<T>(items: ArrayLike<T>, isPast: (item: T) => boolean): number {
  return firstIndex(items.length, (index) => isPast(items[index] as T))
}
