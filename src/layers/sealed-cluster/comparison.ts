import { equalBytes } from '../../base/protocol/bytes.ts'
import type { PageChange } from '../../base/protocol/redis/pages.ts'
import { hasSameContent } from '../moments/contents.ts'
import { type Batches, itemsOf, mapBatches, mergeByKey } from '../moments/merge.ts'
import type { HashRange, MomentData, StoredKey } from '../moments/moment-data.ts'

/** A key as the source has it, as the standby has it, or both. */
export interface ComparedKey {
  readonly key: Uint8Array
  readonly wanted?: StoredKey
  stored?: StoredKey | undefined
  differs?: boolean
}

/** A scan holds at least one value of each of its partitions, and each may have 1 MiB. */
export const SCANNED_PARTITIONS_MAX = 32

/**
 * Yields all keys of both moments, one range of hashes after the other. A batch may be empty, to
 * show that it is at work.
 */
export async function* compare(source: MomentData, target: MomentData): Batches<ComparedKey> {
  const scanned = Math.max(scannedPartitions(source), scannedPartitions(target))
  const needed = 2 ** Math.ceil(Math.log2(Math.max(1, scanned / SCANNED_PARTITIONS_MAX)))
  const partitions = Math.min(needed, source.partitions, target.partitions)
  for (let partition = 0; partition < partitions; partition++)
    yield* compareRange(source, target, { partition, partitions })
}

/** How many partitions may contribute a value to a scan. */
const scannedPartitions = ({ selection, partitions, total }: MomentData): number =>
  Math.min(total, selection?.groups.length ?? partitions)

async function* compareRange(
  source: MomentData,
  target: MomentData,
  range: HashRange
): Batches<ComparedKey> {
  const pairs = mergeByKey(
    mapBatches(source.keys(range), (all) =>
      all.map((wanted): ComparedKey => ({ key: wanted.key, wanted }))
    ),
    mapBatches(target.keys(range), (all) =>
      all.map((stored): ComparedKey => ({ key: stored.key, stored }))
    ),
    (pair, { stored }) => {
      pair.stored = stored
    }
  )
  for await (const batch of pairs) {
    for (const pair of batch) {
      const { wanted, stored } = pair
      if (!wanted || !stored || !hasSameContent(wanted, stored)) pair.differs = true
      else if (wanted.attributes?.pageSet)
        pair.differs = yield* differ(source.pages(wanted), target.pages(stored))
    }
    yield batch
  }
}

async function* differ(
  wanted: Batches<PageChange>,
  stored: Batches<PageChange>
): AsyncGenerator<readonly never[], boolean> {
  const others = itemsOf(stored)
  try {
    for await (const pages of wanted) {
      for (const { page, bytes } of pages) {
        const other: PageChange | undefined = (await others.next()).value
        if (other?.page !== page || !bytes || !other.bytes || !equalBytes(bytes, other.bytes))
          return true
      }
      yield []
    }
    return !(await others.next()).done
  } finally {
    await others.return(undefined)
  }
}
