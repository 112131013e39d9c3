import type { BackupRecord } from '../../base/protocol/backup/records.ts'
import { equalBytes, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { MARKER } from '../../client/keys/claim-prefix.ts'
import type { Batches } from '../moments/merge.ts'

export type Put = Extract<BackupRecord, { readonly type: 'put' }>

/** What a restore reads: a chain of backup files, or a moment of the cluster's history. */
export interface RestoreSource {
  /** Returns the marker of each store, such as a file store, by the store's prefix. */
  markers(): Promise<Map<string, string>>
  scan(span: KeySpan): Batches<BackupRecord>
  /** Yields the keys that begin with `prefix`, without the pages of Redis collections. */
  puts(prefix: Uint8Array): AsyncGenerator<Put>
  /** Need not find a Redis collection. */
  get(key: Uint8Array): Promise<Put | undefined>
}

const MARKER_BYTES = utf8(MARKER)

/** Returns the prefix of a store if `key` has the form of its marker. */
export function prefixOfMarker(key: Uint8Array): string | undefined {
  const at = key.length - MARKER_BYTES.length
  if (key[at] !== MARKER_BYTES[0] || !equalBytes(key.subarray(at), MARKER_BYTES)) return undefined
  return utf8Text(key.subarray(0, at))
}

/** Leaves out the prefixes that have no marker. */
export async function readMarkers(
  source: RestoreSource,
  prefixes: Iterable<string>
): Promise<Map<string, string>> {
  const markers = new Map<string, string>()
  for (const prefix of prefixes) {
    const record = await source.get(utf8(prefix + MARKER))
    if (record !== undefined) markers.set(prefix, utf8Text(record.value) ?? '')
  }
  return markers
}
