import { ByteReader, ByteWriter, compareBytes, Malformed } from './bytes.ts'
import type { GroupId } from './ids.ts'
import type { ObservedExpiry } from './read.ts'
import {
  BOUND_BYTES_MAX,
  decodeScan,
  decodeScanPage,
  encodeScan,
  encodeScanPage,
  type ScanEntry,
  type ScanPage,
  type ScanRequest
} from './scan.ts'
import { BATCH_PAGES_MAX } from './scan-batch.ts'

/** The cluster version from which a request may have `folders`. */
const FOLDER_SCANS_SINCE = 4
/** The cluster version from which a request may be `isOrdered`. */
const ORDERED_SCANS_SINCE = 5
/** These take the place of the number of groups, which is never 0 or above BATCH_PAGES_MAX. */
const HAS_FOLDERS = 0
const IS_ORDERED = 255
const NOT_SERVED = 0
const SERVED = 1
const SERVED_WITH_EXPIRY = 2
const NO_BYTES = new Uint8Array(0)

/** Keys that are equal up to the first `delimiter` after `offset` bytes form a folder. */
export interface Folders {
  readonly offset: number
  readonly delimiter: Uint8Array
}

/** The same span in several groups, of which only the first entries in key order are needed. */
export interface MergedScanRequest {
  readonly groups: readonly { readonly group: GroupId; readonly applied: number }[]
  /** `entriesMax` applies to all groups together, and `bytesMax` to their average. */
  readonly scan: ScanRequest
  /** How many entries of one group are probably enough. */
  readonly share: number
  /** Lets a strong, forward scan omit a key if the reply has an earlier key of the same folder. */
  readonly folders?: Folders | undefined
  /** Asks for one page in key order, instead of a page of each group. */
  readonly isOrdered?: boolean | undefined
}

/** The state in which a node has read one group. */
export interface ServedGroup {
  readonly applied: number
  /** The staleness of an `eventual` read. */
  readonly waitMs: number
  readonly observedExpiry: ObservedExpiry | undefined
}

export interface GroupEntry {
  readonly group: GroupId
  readonly entry: ScanEntry
}

/** The first entries of several groups in key order. Those of each group are of one moment. */
export interface MergedPage<Entry = GroupEntry> {
  /** For each group of the request; undefined if it is not served, and must be requested alone. */
  readonly served: readonly (ServedGroup | undefined)[]
  readonly entries: readonly Entry[]
  /** As in ScanPage. */
  readonly next: Uint8Array | undefined
}

/**
 * Layout: [255] · [0 · offset varint · delimiter] · count u8 · for each group: its id, minApplied
 * varints · share varint · ScanRequest.
 */
export function encodeMergedScan(request: MergedScanRequest): Uint8Array {
  const { groups, scan, share, folders } = request
  const writer = new ByteWriter(8 * groups.length + 64)
  if (request.isOrdered) writer.u8(IS_ORDERED)
  if (folders !== undefined) writer.u8(HAS_FOLDERS).varint(folders.offset).bytes(folders.delimiter)
  writer.u8(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  return writer.varint(share).raw(encodeScan(scan)).finish()
}

/** Throws Malformed. */
export function decodeMergedScan(bytes: Uint8Array): MergedScanRequest {
  const reader = new ByteReader(bytes)
  const isOrdered = isOrderedScan(bytes) || undefined
  if (isOrdered) reader.skip(1)
  const folders = bytes[reader.offset] === HAS_FOLDERS ? readFolders(reader) : undefined
  const count = reader.u8()
  if (count < 1 || count > BATCH_PAGES_MAX) {
    throw new Malformed(`the scan has ${count} partitions; expected 1 to ${BATCH_PAGES_MAX}`)
  }
  const groups: MergedScanRequest['groups'][number][] = []
  while (groups.length < count) groups.push({ group: reader.varint(), applied: reader.varint() })
  const share = reader.varint()
  const scan = decodeScan(reader.raw(reader.remaining))
  if (share < 1 || share > scan.entriesMax) {
    throw new Malformed(`the share is ${share} entries; expected 1 to ${scan.entriesMax}`)
  }
  return { groups, scan, share, folders, isOrdered }
}

const isOrderedScan = (request: Uint8Array): boolean => request[0] === IS_ORDERED

/** The cluster version that an encoded request needs beyond its kind. It is not validated. */
export function mergedScanSince(request: Uint8Array): number {
  if (isOrderedScan(request)) return ORDERED_SCANS_SINCE
  return request[0] === HAS_FOLDERS ? FOLDER_SCANS_SINCE : 1
}

function readFolders(reader: ByteReader): Folders {
  reader.skip(1)
  const folders = { offset: reader.varint(), delimiter: reader.bytes(BOUND_BYTES_MAX) }
  if (folders.delimiter.length === 0) throw new Malformed('the delimiter is empty')
  return folders
}

/**
 * Layout for an ordered request. For each group: 0, or 1 · applied, waitMs varints, or 2 · the same
 * · the observed expiry's revision, expiresAt varints. Then one ScanPage.
 */
export function encodeMergedReply(request: MergedScanRequest, page: MergedPage): Uint8Array {
  if (!request.isOrdered) return encodeGroupPages(request, page)
  const head = new ByteWriter(8 * page.served.length + 16)
  for (const served of page.served) {
    const expiry = served?.observedExpiry
    if (served === undefined) head.u8(NOT_SERVED)
    else {
      head.u8(expiry ? SERVED_WITH_EXPIRY : SERVED)
      head.varint(served.applied).figure(Math.ceil(served.waitMs))
      if (expiry) head.varint(expiry.revision).varint(expiry.expiresAt)
    }
  }
  const entries = page.entries.map(({ entry }) => entry)
  return encodeScanPage({ entries, next: page.next }, head.finish())
}

/** Throws Malformed. */
export function decodeMergedReply(
  request: MergedScanRequest,
  bytes: Uint8Array
): MergedPage<ScanEntry> {
  const reader = new ByteReader(bytes)
  if (!request.isOrdered) return readGroupPages(request, reader)
  const served = request.groups.map(() => readServedGroup(reader))
  const { entries, next } = decodeScanPage(reader.raw(reader.remaining))
  return { served, entries, next }
}

function readServedGroup(reader: ByteReader): ServedGroup | undefined {
  const state = reader.u8()
  if (state > SERVED_WITH_EXPIRY) throw new Malformed(`unknown state ${state} of a partition`)
  if (state === NOT_SERVED) return undefined
  const applied = reader.varint()
  const waitMs = reader.varint()
  const observedExpiry =
    state === SERVED ? undefined : { revision: reader.varint(), expiresAt: reader.varint() }
  return { applied, waitMs, observedExpiry }
}

/**
 * Layout: 0, or 1 · next · for each group: 0, or 1 · applied, waitMs varints · body. A body is a
 * ScanPage without `next`, or empty for an empty page.
 */
function encodeGroupPages({ groups }: MergedScanRequest, page: MergedPage): Uint8Array {
  const byGroup = Map.groupBy(page.entries, ({ group }) => group)
  const bodies = groups.map(({ group }, i) => {
    const entries = byGroup.get(group)?.map(({ entry }) => entry) ?? []
    const observedExpiry = page.served[i]?.observedExpiry
    const isEmpty = entries.length === 0 && observedExpiry === undefined
    return isEmpty ? NO_BYTES : encodeScanPage({ entries, next: undefined, observedExpiry })
  })
  const { next } = page
  const size = bodies.reduce((sum, { length }) => sum + 16 + length, 8 + (next?.length ?? 0))
  const writer = new ByteWriter(size)
  if (next === undefined) writer.u8(0)
  else writer.u8(1).bytes(next)
  for (const [i, body] of bodies.entries()) {
    const served = page.served[i]
    if (served === undefined) writer.u8(0)
    else writer.u8(1).varint(served.applied).figure(Math.ceil(served.waitMs)).bytes(body)
  }
  return writer.finish()
}

function readGroupPages(
  { groups, scan }: MergedScanRequest,
  reader: ByteReader
): MergedPage<ScanEntry> {
  const next = reader.boolean() ? reader.bytes(BOUND_BYTES_MAX) : undefined
  const entries: ScanEntry[] = []
  const served = groups.map((): ServedGroup | undefined => {
    if (!reader.boolean()) return undefined
    const [applied, waitMs, body] = [reader.varint(), reader.varint(), reader.bytes()]
    const page: ScanPage | undefined = body.length === 0 ? undefined : decodeScanPage(body)
    entries.push(...(page?.entries ?? []))
    return { applied, waitMs, observedExpiry: page?.observedExpiry }
  })
  reader.end()
  entries.sort((a, b) => (scan.reverse ? -1 : 1) * compareBytes(a.key, b.key))
  return { served, entries, next }
}
