import { allEnded } from '../../client/calls/rejections.ts'
import { inBatches } from './reader.ts'

const CHANGES_AT_ONCE = 64

/** Calls `change` for each item, many at once, and counts those for which it returns true. */
export async function countChanges<T>(
  items: AsyncIterable<T> | Iterable<T>,
  change: (item: T) => Promise<boolean>
): Promise<number> {
  let count = 0
  for await (const batch of inBatches(items, CHANGES_AT_ONCE))
    count += (await allEnded(batch.map(change))).filter(Boolean).length
  return count
}
