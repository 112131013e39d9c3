import { type ByteReader, type ByteWriter, concatBytes } from '../bytes.ts'
import { layout } from '../encoding/layout.ts'
import { readSession, SESSION_BYTES } from '../ids.ts'

/**
 * Identifies the hidden rows (pages) that belong to a Redis collection: 32 random hex digits, or
 * the empty string if the collection fits into its key's value.
 */
export type PageSet = string

export interface PageChange {
  readonly page: number
  /** Undefined deletes the page. */
  readonly bytes: Uint8Array | undefined
  /**
   * If present, `bytes` omits two ranges that the stored page already has: `before` bytes that
   * follow the page's header, and its last `after` bytes.
   */
  readonly kept?: { readonly before: number; readonly after: number }
}

/** The fields that a put has when it stores the result of a Redis command. */
export interface PagedFields {
  /** When the key expires, in Unix ms on the group's clock. Used instead of the put's TTL. */
  readonly expiresAt: number | undefined
  /** Undefined for a plain string. */
  readonly pageSet: PageSet | undefined
  readonly pages: readonly PageChange[]
}

/**
 * The size of a page's header. A page difference always includes the header, because its counts
 * change with every edit.
 */
const HEADER_BYTES = 8
const CHANGE = { delete: 0, replace: 1, splice: 2 } as const
const HAS_EXPIRY = 1
const HAS_PAGE_SET = 2
export const NO_PAGES: readonly PageChange[] = []

/**
 * Returns the change from `stored` to `next`: only the byte range that differs, or the whole page
 * if they share too little.
 */
export function pageDifference(page: number, stored: Uint8Array, next: Uint8Array): PageChange {
  const common = Math.min(stored.length, next.length) - HEADER_BYTES
  let before = 0
  while (before < common && stored[HEADER_BYTES + before] === next[HEADER_BYTES + before]) before++
  let after = 0
  while (
    before + after < common &&
    stored[stored.length - 1 - after] === next[next.length - 1 - after]
  ) {
    after++
  }
  if (before + after <= HEADER_BYTES) return { page, bytes: next }
  const kept = { before, after }
  return { page, bytes: withoutKept(next, kept), kept }
}

/** Cuts the two ranges out of a page. Returns undefined if it is too short to have both. */
export function withoutKept(
  page: Uint8Array,
  { before, after }: NonNullable<PageChange['kept']>
): Uint8Array | undefined {
  if (HEADER_BYTES + before + after > page.length) return undefined
  const middle = page.subarray(HEADER_BYTES + before, page.length - after)
  return concatBytes([page.subarray(0, HEADER_BYTES), middle])
}

/** The inverse of `pageDifference`: returns the consecutive parts of the new page. */
export function splicedParts(
  stored: Uint8Array,
  bytes: Uint8Array,
  { before, after }: NonNullable<PageChange['kept']>
): readonly Uint8Array[] {
  return [
    bytes.subarray(0, HEADER_BYTES),
    stored.subarray(HEADER_BYTES, HEADER_BYTES + before),
    bytes.subarray(HEADER_BYTES),
    stored.subarray(stored.length - after)
  ]
}

/** Layout: u8 (1 if there are pages) · [16 bytes]. */
export function writePageSet(writer: ByteWriter, pageSet: PageSet): void {
  writer.u8(pageSet === '' ? 0 : 1)
  if (pageSet !== '') writer.raw(pageSetBytes(pageSet))
}

export function readPageSet(reader: ByteReader): PageSet {
  // Reuse `readSession` and its cache: a page set id has the same format as a session id.
  return reader.boolean() ? readSession(reader) : ''
}

export const PAGE_SET = layout({
  size: () => 1 + SESSION_BYTES,
  write: writePageSet,
  read: readPageSet
})

export const pageSetBytes = (pageSet: PageSet): Uint8Array => Buffer.from(pageSet, 'hex')

/** An upper bound of the encoded size. */
export function pageChangesSize(pages: readonly PageChange[]): number {
  let size = 8
  for (const { bytes } of pages) size += (bytes?.length ?? 0) + 24
  return size
}

/** Layout: count · for each: page varint, kind u8, [before, after varints], [bytes]. */
export function writePageChanges(writer: ByteWriter, pages: readonly PageChange[]): void {
  writer.varint(pages.length)
  for (const { page, bytes, kept } of pages) {
    writer.varint(page)
    if (bytes === undefined) writer.u8(CHANGE.delete)
    else if (kept === undefined) writer.u8(CHANGE.replace).bytes(bytes)
    else writer.u8(CHANGE.splice).varint(kept.before).varint(kept.after).bytes(bytes)
  }
}

/** Returns views into the input. Throws Malformed. */
export function readPageChanges(reader: ByteReader): readonly PageChange[] {
  const pages: PageChange[] = []
  for (let left = reader.count(reader.remaining); left > 0; left--) {
    const page = reader.varint()
    const kind = reader.count(CHANGE.splice)
    if (kind === CHANGE.splice) {
      const kept = { before: reader.varint(), after: reader.varint() }
      pages.push({ page, bytes: reader.bytes(), kept })
    } else pages.push({ page, bytes: kind === CHANGE.delete ? undefined : reader.bytes() })
  }
  return pages
}

export const PAGE_CHANGES = layout({
  size: pageChangesSize,
  write: writePageChanges,
  read: readPageChanges
})

/** Layout: flags u8 · [expiresAt] · [page set] · page changes, if the page set is not empty. */
export function writePagedFields(writer: ByteWriter, fields: PagedFields): void {
  const { expiresAt, pageSet, pages } = fields
  writer.u8((expiresAt === undefined ? 0 : HAS_EXPIRY) | (pageSet === undefined ? 0 : HAS_PAGE_SET))
  if (expiresAt !== undefined) writer.varint(expiresAt)
  if (pageSet !== undefined) writePageSet(writer, pageSet)
  if (pageSet) writePageChanges(writer, pages)
}

export function readPagedFields(reader: ByteReader): PagedFields {
  const flags = reader.flags(HAS_EXPIRY | HAS_PAGE_SET)
  const expiresAt = flags & HAS_EXPIRY ? reader.varint() : undefined
  const pageSet = flags & HAS_PAGE_SET ? readPageSet(reader) : undefined
  return { expiresAt, pageSet, pages: pageSet ? readPageChanges(reader) : NO_PAGES }
}
