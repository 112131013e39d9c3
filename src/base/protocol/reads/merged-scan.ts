import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import { checked, layout, list, u8, type ValueOf, varint, within } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import type { GroupId } from '../ids.ts'
import { OBSERVED_EXPIRY, type ObservedExpiry } from './read.ts'
import { BOUND, SCAN_PAGE, SCAN_REQUEST, type ScanEntry } from './scan.ts'
import { BATCH_PAGES_MAX, WAIT_MS } from './scan-batch.ts'

/** These take the place of the number of groups, which is never 0 or above BATCH_PAGES_MAX. */
const HAS_FOLDERS = 0
const IS_ORDERED = 255
/** Clients of 0.6.0 send this instead, for a scan with `asksForCreation`. */
const FOR_CREATION = 254
const NOT_SERVED = 0
const SERVED = 1
const SERVED_WITH_EXPIRY = 2

/** Keys that are equal up to the first `delimiter` after `offset` bytes form a folder. */
export type Folders = ValueOf<typeof FOLDERS>
const FOLDERS = struct({
  offset: varint,
  delimiter: checked(BOUND, ({ length }) => length === 0 && 'the delimiter is empty')
})

/** Written by hand, because a struct costs a short scan 8 % more work (`bench -- compare`). */
const SCANNED_GROUP = layout<{ readonly group: GroupId; readonly applied: number }>({
  size: 16,
  write: (writer, { group, applied }) => writer.varint(group).varint(applied),
  read: (reader) => ({ group: reader.varint(), applied: reader.varint() })
})

const REQUEST_BODY = struct({
  groups: list(
    within(
      u8,
      [1, BATCH_PAGES_MAX],
      (n) => `the scan has ${n} partitions; expected 1 to ${BATCH_PAGES_MAX}`
    ),
    SCANNED_GROUP
  ),
  /** How many entries of one group are probably enough. */
  share: varint,
  /** `entriesMax` applies to all groups together, and `bytesMax` to their average. */
  scan: SCAN_REQUEST
})

/** The same span in several groups, of which only the first entries in key order are needed. */
export interface MergedScanRequest extends ValueOf<typeof REQUEST_BODY> {
  /** Lets a strong, forward scan omit a key if the reply has an earlier key of the same folder. */
  readonly folders?: Folders | undefined
}

/** The state in which a node has read one group. */
export interface ServedGroup {
  readonly applied: number
  /** The staleness of an `eventual` read. */
  readonly waitMs: number
  readonly observedExpiry: ObservedExpiry | undefined
}

/** The first entries of several groups in key order. Those of each group are of one moment. */
export interface MergedPage {
  /** For each group of the request; undefined if it is not served, and must be requested alone. */
  readonly served: readonly (ServedGroup | undefined)[]
  readonly entries: readonly ScanEntry[]
  /** As in ScanPage. */
  readonly next: Uint8Array | undefined
}

/** Layout: 255 or 254 · [0 · FOLDERS] · REQUEST_BODY. */
export function encodeMergedScan(request: MergedScanRequest): Uint8Array {
  const writer = new ByteWriter(REQUEST_BODY.size(request))
  writer.u8(IS_ORDERED)
  if (request.folders !== undefined) FOLDERS.write(writer.u8(HAS_FOLDERS), request.folders)
  REQUEST_BODY.write(writer, request)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeMergedScan(bytes: Uint8Array): MergedScanRequest {
  if ((bytes[0] ?? 0) < FOR_CREATION) throw new Malformed('unknown kind of scan')
  const hasFolders = bytes[1] === HAS_FOLDERS
  const reader = new ByteReader(bytes.subarray(hasFolders ? 2 : 1))
  const folders = hasFolders ? FOLDERS.read(reader) : undefined
  const { groups, share, scan } = REQUEST_BODY.read(reader)
  reader.end()
  if (share < 1 || share > scan.entriesMax) {
    throw new Malformed(`the share is ${share} entries; expected 1 to ${scan.entriesMax}`)
  }
  return { groups, scan, share, folders }
}

/**
 * Layout, for each group: 0, or 1 · applied, waitMs varints, or 2 · the same
 * · the observed expiry's revision, expiresAt varints. Then one ScanPage.
 */
export function encodeMergedReply(page: MergedPage): Uint8Array {
  const writer = new ByteWriter(16 * page.served.length + SCAN_PAGE.size(page))
  for (const served of page.served) {
    const expiry = served?.observedExpiry
    if (served === undefined) writer.u8(NOT_SERVED)
    else {
      writer.u8(expiry ? SERVED_WITH_EXPIRY : SERVED).varint(served.applied)
      WAIT_MS.write(writer, served.waitMs)
      if (expiry) OBSERVED_EXPIRY.write(writer, expiry)
    }
  }
  SCAN_PAGE.write(writer, page)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeMergedReply(request: MergedScanRequest, bytes: Uint8Array): MergedPage {
  const reader = new ByteReader(bytes)
  const served = request.groups.map(() => readServedGroup(reader))
  const { entries, next } = SCAN_PAGE.decode(reader.raw(reader.remaining))
  return { served, entries, next }
}

function readServedGroup(reader: ByteReader): ServedGroup | undefined {
  const state = reader.u8()
  if (state > SERVED_WITH_EXPIRY) throw new Malformed(`unknown state ${state} of a partition`)
  if (state === NOT_SERVED) return undefined
  const applied = reader.varint()
  const waitMs = reader.varint()
  const observedExpiry = state === SERVED ? undefined : OBSERVED_EXPIRY.read(reader)
  return { applied, waitMs, observedExpiry }
}
