import { HASH_BYTES, IS_LOST } from '../../../base/protocol/keys/record.ts'
import type { Quarantine } from './quarantine.ts'
import type { RecordPart } from './rows.ts'

// The history and open backups copy the old record of a key that changes. If its value is lost,
// they copy a placeholder, while an intact replica copies the record itself. Both have the same
// length and begin with the same hash, and nothing else of a large copy enters a replicated hash.
// So the replicas stay equal, and only a reader of the old value sees a difference.

/**
 * From this length on, a copy counts only by its hash. Such a copy ends its block of the history.
 * All replicas and versions must agree on it.
 */
const LARGE_COPY_BYTES = 8 * 1024

export const isLargeCopy = ({ length }: { readonly length: number }): boolean =>
  length >= LARGE_COPY_BYTES

export const isPlaceholder = (record: Uint8Array): boolean =>
  ((record[HASH_BYTES] as number) & IS_LOST) !== 0

/** Changes `record`, which then no longer matches its hash. */
export function markAsPlaceholder(record: Uint8Array): Uint8Array {
  record[HASH_BYTES] = (record[HASH_BYTES] as number) | IS_LOST
  return record
}

/** Whether a placeholder may stand in for the lost record of `rowKey`. */
export function mayCopy(quarantine: Quarantine, rowKey: Uint8Array): boolean {
  const value = quarantine.valueAt(rowKey)
  if (value?.head === undefined) return false
  if (quarantine.mode === 'alone' || value.isAgreed) return true
  return quarantine.mode === 'shared' && isLargeCopy(value)
}

/** What stands in for the lost record of `rowKey`, if anything can. */
export function substituteFor(
  quarantine: Quarantine,
  rowKey: Uint8Array,
  part: RecordPart
): Uint8Array | undefined {
  const value = quarantine.valueAt(rowKey)
  if (value?.head === undefined || part === 'whole') return undefined
  if (part === 'head') return value.head
  if (!mayCopy(quarantine, rowKey)) return undefined
  const placeholder = new Uint8Array(value.length)
  placeholder.set(value.head)
  return markAsPlaceholder(placeholder)
}
