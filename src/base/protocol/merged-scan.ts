import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import type { GroupId } from './ids.ts'
import type { Reply } from './request.ts'
import { BOUND_BYTES_MAX, decodeScan, encodeScan, type ScanRequest } from './scan.ts'
import { BATCH_PAGES_MAX } from './scan-batch.ts'

/** The cluster version from which a request may have `folders`. */
export const FOLDER_SCANS_SINCE = 4
/** Takes the place of the number of groups, which is never 0. */
const HAS_FOLDERS = 0

/** Keys that are equal up to the first `delimiter` after `offset` bytes form a folder. */
export interface Folders {
  readonly offset: number
  readonly delimiter: Uint8Array
}

/** The same span in several groups, of which only the first entries in key order are needed. */
export interface MergedScanRequest {
  readonly groups: readonly { readonly group: GroupId; readonly applied: number }[]
  /** `entriesMax` applies to all groups together, and `bytesMax` to each. */
  readonly scan: ScanRequest
  /** How many entries of one group are probably enough. */
  readonly share: number
  /** Lets a strong, forward scan omit a key if the reply has an earlier key of the same folder. */
  readonly folders?: Folders | undefined
}

/** One page of each group. All pages end at the same key. */
export interface MergedScanReply {
  /** As in ScanPage. */
  readonly next: Uint8Array | undefined
  /**
   * A body is a ScanPage without `next`, or empty for an empty page. Undefined if the node did not
   * serve the group. The sender then requests it alone.
   */
  readonly pages: readonly (Pick<Reply, 'applied' | 'waitMs' | 'body'> | undefined)[]
}

/**
 * Layout: [0 · offset varint · delimiter] · count u8 · for each group: its id, minApplied varints ·
 * share varint · ScanRequest.
 */
export function encodeMergedScan({ groups, scan, share, folders }: MergedScanRequest): Uint8Array {
  const writer = new ByteWriter(8 * groups.length + 64)
  if (folders !== undefined) writer.u8(HAS_FOLDERS).varint(folders.offset).bytes(folders.delimiter)
  writer.u8(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  return writer.varint(share).raw(encodeScan(scan)).finish()
}

/** Throws Malformed. */
export function decodeMergedScan(bytes: Uint8Array): MergedScanRequest {
  const reader = new ByteReader(bytes)
  const folders = hasFolders(bytes) ? readFolders(reader) : undefined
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
  return { groups, scan, share, folders }
}

/** Reads one byte of an encoded MergedScanRequest without validating it. */
export const hasFolders = (request: Uint8Array): boolean => request[0] === HAS_FOLDERS

function readFolders(reader: ByteReader): Folders {
  reader.skip(1)
  const folders = { offset: reader.varint(), delimiter: reader.bytes(BOUND_BYTES_MAX) }
  if (folders.delimiter.length === 0) throw new Malformed('the delimiter is empty')
  return folders
}

/** Layout: 0, or 1 · next · for each group: 0, or 1 · applied, waitMs varints · body. */
export function encodeMergedReply({ next, pages }: MergedScanReply): Uint8Array {
  let size = 8 + (next?.length ?? 0)
  for (const page of pages) size += 16 + (page?.body.length ?? 0)
  const writer = new ByteWriter(size)
  if (next === undefined) writer.u8(0)
  else writer.u8(1).bytes(next)
  for (const page of pages) {
    if (page === undefined) writer.u8(0)
    else writer.u8(1).varint(page.applied).figure(Math.ceil(page.waitMs)).bytes(page.body)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeMergedReply(bytes: Uint8Array, count: number): MergedScanReply {
  const reader = new ByteReader(bytes)
  const next = reader.boolean() ? reader.bytes(BOUND_BYTES_MAX) : undefined
  const pages: MergedScanReply['pages'][number][] = []
  while (pages.length < count) {
    if (!reader.boolean()) pages.push(undefined)
    else pages.push({ applied: reader.varint(), waitMs: reader.varint(), body: reader.bytes() })
  }
  reader.end()
  return { next, pages }
}
