import type { PageDifference } from '../../../base/protocol/history/block.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { type PageChange, splicedParts, withoutKept } from '../../../base/protocol/redis/pages.ts'
import { sealedRow } from '../rows/record-hash.ts'

type OptionalRow = Uint8Array | undefined

/** Reverses a change, given the row that it has left. */
export function pageBefore(change: PageDifference, rowAfter: OptionalRow): OptionalRow {
  const { rowKey, before, kept } = change
  if (before === undefined) return undefined
  if (kept === undefined) return sealedRow(rowKey, [before])
  // Without the other version, the page was dropped as damaged.
  return rowAfter && sealedRow(rowKey, splicedParts(rowAfter.subarray(HASH_BYTES), before, kept))
}

/** `kept` comes from the command that has changed the row, which saves comparing the two. */
export function differenceOf(
  rowKey: Uint8Array,
  rowBefore: OptionalRow,
  rowAfter: OptionalRow,
  kept: PageChange['kept']
): PageDifference {
  const before = rowBefore?.subarray(HASH_BYTES)
  const after = rowAfter?.subarray(HASH_BYTES)
  const removed = kept && before && withoutKept(before, kept)
  const added = kept && after && withoutKept(after, kept)
  if (removed && added) return { rowKey, before: removed, after: added, kept }
  return { rowKey, before, after, kept: undefined }
}
