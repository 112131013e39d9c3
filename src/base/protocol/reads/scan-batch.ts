import {
  bytes,
  constant,
  converted,
  figure,
  list,
  maybe,
  u8,
  type ValueOf,
  varint,
  within
} from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import type { Request } from '../links/request.ts'

export const BATCH_PAGES_MAX = 128

/** The fields in which the `scan` requests of a batch differ. The body is not validated here. */
export type PageRequest = ValueOf<typeof PAGE_REQUESTS>[number]
export const PAGE_REQUESTS = list(
  within(
    u8,
    [1, BATCH_PAGES_MAX],
    (n) => `the batch has ${n} pages; expected 1 to ${BATCH_PAGES_MAX}`
  ),
  struct({ group: varint, minApplied: varint, body: bytes() })
)

/** As in Reply. It is rounded up. */
export const WAIT_MS = converted(figure, (ms) => ms, Math.ceil)

/** Undefined if the node did not serve the page. The sender then requests it alone. */
export type PageReply = ValueOf<typeof PAGE_REPLY>
export const PAGE_REPLY = maybe(struct({ applied: varint, waitMs: WAIT_MS, body: bytes() }))

export const encodePageReplies = (pages: readonly PageReply[]): Uint8Array =>
  list(constant(pages.length), PAGE_REPLY).encode(pages)

/** Throws Malformed. `length` is the number of pages in the request. */
export const decodePageReplies = (body: Uint8Array, length: number): readonly PageReply[] =>
  list(constant(length), PAGE_REPLY).decode(body)

export const isScanOfMany = (kind: Request['kind']): boolean =>
  kind === 'scans' || kind === 'merged-scan'

/** Reads the number of pages from an encoded request without validating it. Returns at least 1. */
export const pageCountOf = (bytes: Uint8Array): number => bytes[0] || 1
