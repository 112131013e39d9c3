import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import type { Reply, Request } from './request.ts'

export const BATCH_PAGES_MAX = 128

/** The fields in which the `scan` requests of a batch differ. */
export type PageRequest = Pick<Request, 'group' | 'minApplied' | 'body'>

/** Undefined if the node did not serve the page. The sender then requests it alone. */
export type PageReply = Pick<Reply, 'applied' | 'waitMs' | 'body'> | undefined

/** Layout: count u8 · for each page: group, minApplied varints · length-prefixed ScanRequest. */
export function encodePageRequests(pages: readonly PageRequest[]): Uint8Array {
  const writer = new ByteWriter(sizeOf(pages)).u8(pages.length)
  for (const { group, minApplied, body } of pages)
    writer.varint(group).varint(minApplied).bytes(body)
  return writer.finish()
}

/** Throws Malformed. The bodies are not validated here. */
export function decodePageRequests(bytes: Uint8Array): readonly PageRequest[] {
  const reader = new ByteReader(bytes)
  const length = reader.u8()
  if (length < 1 || length > BATCH_PAGES_MAX) {
    throw new Malformed(`the batch has ${length} pages; expected 1 to ${BATCH_PAGES_MAX}`)
  }
  const pages = Array.from({ length }, () => ({
    group: reader.varint(),
    minApplied: reader.varint(),
    body: reader.bytes()
  }))
  reader.end()
  return pages
}

export const isScanOfMany = (kind: Request['kind']): boolean =>
  kind === 'scans' || kind === 'merged-scan'

/** Reads the number of pages from an encoded request without validating it. Returns at least 1. */
export const pageCountOf = (bytes: Uint8Array): number => bytes[0] || 1

/** Layout, for each page: 0, or 1 · applied, waitMs varints · length-prefixed ScanPage. */
export function encodePageReplies(pages: readonly PageReply[]): Uint8Array {
  const writer = new ByteWriter(sizeOf(pages))
  for (const page of pages) {
    if (page === undefined) writer.u8(0)
    else writer.u8(1).varint(page.applied).figure(Math.ceil(page.waitMs)).bytes(page.body)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodePageReplies(bytes: Uint8Array, length: number): readonly PageReply[] {
  const reader = new ByteReader(bytes)
  const pages = Array.from({ length }, () =>
    reader.boolean()
      ? { applied: reader.varint(), waitMs: reader.varint(), body: reader.bytes() }
      : undefined
  )
  reader.end()
  return pages
}

function sizeOf(pages: readonly (PageRequest | PageReply)[]): number {
  return pages.reduce((sum, page) => sum + (page?.body.length ?? 0) + 24, 1)
}
