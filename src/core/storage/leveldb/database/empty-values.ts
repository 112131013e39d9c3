import type { StateWrite } from '../../../../base/platform/state-store.ts'
import { equalBytes, NO_BYTES } from '../../../../base/protocol/bytes.ts'

/*
 * classic-level 3.0.0 never frees its copy of an empty value (`DisposeSliceBuffer`), which leaks 32
 * bytes for each. Every put with a TTL or a value in a file writes such a row. So a marker
 * is stored instead.
 *
 * No row equals it: it is too short for a hash, and has neither a version nor a complete varint.
 */
const MARKER = Uint8Array.of(0xfe, 0xff, 0xfe, 0xff)

const isEmptyPut = ({ value }: StateWrite): boolean => value?.length === 0

export function withMarkers(batch: readonly StateWrite[]): readonly StateWrite[] {
  if (!batch.some(isEmptyPut)) return batch
  return batch.map((write) => (isEmptyPut(write) ? { key: write.key, value: MARKER } : write))
}

export const withoutMarker = (stored: Uint8Array): Uint8Array =>
  equalBytes(stored, MARKER) ? NO_BYTES : stored
