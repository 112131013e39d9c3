import { sha256 } from '@noble/hashes/sha2.js'
import { ByteWriter, NO_BYTES } from '../bytes.ts'
import type { GroupId } from '../ids.ts'
import type { KeySpan } from '../reads/scan.ts'
import type { DigestRange, KeyRevision } from './range-check.ts'

// The leaders of version 7 validate no reads, so a range is checked by its content, in a round of its
// own: with all range intents stored, the coordinator scans the span again and compares a hash. Only
// a cluster before its upgrade and clients of 0.6.0 do that.

/** Most partitions have no key in a short range. A page without transactions drops SHA-256. */
const EMPTY_DIGEST = /* @__PURE__ */ sha256(NO_BYTES)

/** `entries` must be in ascending key order. */
export function rangeDigest(entries: readonly KeyRevision[]): Uint8Array {
  if (entries.length === 0) return EMPTY_DIGEST
  const writer = new ByteWriter(64)
  for (const { key, revision } of entries) writer.bytes(key).varint(revision)
  return sha256(writer.finish())
}

/** The condition that `group` has just these keys and revisions in the span. */
export function digestRange(
  span: KeySpan,
  group: GroupId,
  seen: readonly KeyRevision[]
): DigestRange {
  return { type: 'range', ...span, group, count: seen.length, digest: rangeDigest(seen) }
}
