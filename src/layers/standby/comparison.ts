import { equalBytes } from '../../base/protocol/bytes.ts'
import type { PageChange } from '../../base/protocol/redis/pages.ts'
import { type Batches, itemsOf, mapBatches, mergeByKey } from '../backup/merge.ts'
import { hasSameContent } from '../backup/moments/key-differences.ts'
import type { MomentData, StoredKey } from './moment-data.ts'

/** A key as the source has it, as the standby has it, or both. */
export interface ComparedKey {
  readonly key: Uint8Array
  readonly wanted?: StoredKey
  stored?: StoredKey | undefined
  differs?: boolean
}

/** Yields all keys of both moments in order. A batch may be empty, to show that it is at work. */
export async function* compare(source: MomentData, target: MomentData): Batches<ComparedKey> {
  const pairs = mergeByKey(
    mapBatches(source.keys(), (all) =>
      all.map((wanted): ComparedKey => ({ key: wanted.key, wanted }))
    ),
    mapBatches(target.keys(), (all) =>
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
