import { type Attributes, encodeAttributes, readAttributes } from './attributes.ts'
import type { ByteReader, ByteWriter } from './bytes.ts'
import { KEY_BYTES_MAX, PART_OPERATIONS_MAX } from './limits.ts'

/** What a copier's put has beside its PagedFields. It is valid only in a transaction. */
export interface CopiedFields {
  /** Those of a value without a page set. */
  readonly attributes?: Attributes | undefined
  /**
   * The record takes the page set that this key of the same partition had before the transaction,
   * even if it has expired. The transaction aborts with `absent` if there is none.
   */
  readonly pagesFrom?: Uint8Array | undefined
  /** How far its revision is above that of the transaction's part. */
  readonly rank: number
  /** Unless 0, it takes this revision, which a `begin-restore` must have skipped. */
  readonly revision: number
}

const HAS_ATTRIBUTES = 1
const HAS_PAGES_FROM = 2

/** Layout: flags u8 · rank, revision varints · [attributes] · [pagesFrom with its length]. */
export function writeCopiedFields(writer: ByteWriter, fields: CopiedFields): void {
  const { attributes, pagesFrom, rank, revision } = fields
  writer.u8((attributes ? HAS_ATTRIBUTES : 0) | (pagesFrom ? HAS_PAGES_FROM : 0))
  writer.varint(rank).varint(revision)
  if (attributes) writer.raw(encodeAttributes(attributes))
  if (pagesFrom) writer.bytes(pagesFrom)
}

export function readCopiedFields(reader: ByteReader): CopiedFields {
  const flags = reader.flags(HAS_ATTRIBUTES | HAS_PAGES_FROM)
  return {
    rank: reader.count(PART_OPERATIONS_MAX),
    revision: reader.varint(),
    attributes: flags & HAS_ATTRIBUTES ? readAttributes(reader) : undefined,
    pagesFrom: flags & HAS_PAGES_FROM ? reader.bytes(KEY_BYTES_MAX) : undefined
  }
}
