import type { BackupRecord } from '../../base/protocol/backup/records.ts'
import { concatBytes, startsWith } from '../../base/protocol/bytes.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { type Batches, mapBatches } from '../moments/merge.ts'

/** A restore takes the keys that begin with `from`, and replaces that prefix with `to`. */
export interface Selection {
  readonly from: Uint8Array
  readonly to: Uint8Array
}

const QUOTED_BYTES_MAX = 80

/**
 * Narrows `prefix` to `saved`, the prefix that was backed up. Otherwise `--delete-others` would
 * delete keys that the backup does not cover. Throws KeyMeshError.
 */
export function selectionOf(saved: Uint8Array, prefix = saved, toPrefix = prefix): Selection {
  const from = prefix.length > saved.length ? prefix : saved
  if (!startsWith(from, prefix) || !startsWith(from, saved)) {
    throw invalid(
      `the backup has only keys that begin with ${quoteKey(saved)}, and none that begin with ` +
        quoteKey(prefix)
    )
  }
  return { from, to: concatBytes([toPrefix, from.subarray(prefix.length)]) }
}

/** Filters and renames the records, in order. Rejects with KeyMeshError if a new key is invalid. */
export function select(
  records: Batches<BackupRecord>,
  selection: Selection
): Batches<BackupRecord> {
  const { from, to } = selection
  if (from.length + to.length === 0) return records
  return mapBatches(records, (batch) =>
    batch
      .filter(({ key }) => startsWith(key, from))
      .map((record) => ({ ...record, key: rename(record.key, selection) }))
  )
}

/** Throws KeyMeshError. */
export function rename(key: Uint8Array, { from, to }: Selection): Uint8Array {
  const renamed = concatBytes([to, key.subarray(from.length)])
  if (renamed.length === 0) throw invalid(`the key ${quoteKey(key)} would become empty`)
  if (renamed.length <= KEY_BYTES_MAX) return renamed
  const message =
    `the key ${quoteKey(key)} would have ${renamed.length} bytes with the new prefix; the ` +
    `maximum is ${KEY_BYTES_MAX}`
  throw errorOf(failure('too_large', message))
}

/** Formats a key or prefix for a message. */
export function quoteKey(key: Uint8Array): string {
  const text = new TextDecoder().decode(key.subarray(0, QUOTED_BYTES_MAX))
  return JSON.stringify(key.length > QUOTED_BYTES_MAX ? `${text}…` : text)
}
