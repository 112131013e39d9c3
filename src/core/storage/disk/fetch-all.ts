/** A long list takes turns with other readers, instead of filling the queue for the threads. */
const CONCURRENT_MAX = 16

/**
 * Starts `fetch` for each item. Calls `done` once all have ended, and at once if there are none.
 */
export function fetchAll<T>(
  items: readonly T[],
  fetch: (item: T, end: () => void) => void,
  done: () => void,
  concurrentMax = CONCURRENT_MAX
): void {
  let [next, left] = [0, items.length]
  const startNext = (): void => fetch(items[next++] as T, end)
  const end = (): void => {
    if (next < items.length) startNext()
    if (--left === 0) done()
  }
  if (left === 0) done()
  while (next < Math.min(items.length, concurrentMax)) startNext()
}
