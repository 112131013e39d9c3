import { Malformed } from '../../../../base/protocol/bytes.ts'
import {
  CLOCK_CORRECTIONS_SINCE,
  FIELD_EXPIRY_SINCE,
  PAGES_SINCE,
  STALE_INDEXES_SINCE,
  UNUSED_PAGES_SINCE
} from '../../../../base/protocol/formats.ts'
import { hasExpiryHeader } from '../../../../base/protocol/redis/databases.ts'
import { splitExpiryHeader } from './expiry-header.ts'
import { PagedValue, type PageRows } from './paged-value.ts'
import { SortedSet } from './sorted-set.ts'

const NO_PAGES: PageRows = {
  readPage: () => undefined,
  writePage: () => {},
  deletePage: () => {},
  dropPages: () => {},
  markDirty: () => {},
  charge: () => {}
}

/** The cluster version whose nodes can all read the paged value with this head. */
export function valueSince(head: Uint8Array): number {
  try {
    if (hasExpiryHeader(head))
      return splitExpiryHeader(head)[0].shiftMs === 0 ? FIELD_EXPIRY_SINCE : CLOCK_CORRECTIONS_SINCE
    const value = PagedValue.decode(head, NO_PAGES)
    if (value.hasUnusedPages) return UNUSED_PAGES_SINCE
    const hasStaleEntries = value.type === 'zset' && new SortedSet(value).hasStaleEntries
    return hasStaleEntries ? STALE_INDEXES_SINCE : PAGES_SINCE
  } catch (error) {
    // The head is damaged, or continues in pages. Neither shows a newer format.
    if (error instanceof Malformed) return hasExpiryHeader(head) ? FIELD_EXPIRY_SINCE : PAGES_SINCE
    throw error
  }
}
