import { inBatches } from './reader.ts'

const CHANGES_AT_ONCE = 64

/** Calls `change` for each item, many at once, and counts those for which it returns true. */
export async function countChanges<T>(
  items: AsyncIterable<T> | Iterable<T>,
  change: (item: T) => Promise<boolean>
): Promise<number> {
  let count = 0
  for await (const batch of inBatches(items, CHANGES_AT_ONCE)) {
    const changes = batch.map(change)
    // Wait for all changes even if one fails, so that none continues after the call has ended.
    await Promise.allSettled(changes)
    count += (await Promise.all(changes)).filter(Boolean).length
  }
  return count
}
