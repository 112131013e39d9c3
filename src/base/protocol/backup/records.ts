import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import { layout } from '../encoding/layout.ts'
import { readSession, writeSession } from '../ids.ts'
import { type Attributes, encodeAttributes, readAttributes } from '../keys/attributes.ts'
import { readKey } from '../keys/operation.ts'
import { VALUE_BYTES_MAX } from '../limits.ts'

/** What a backup keeps of a key. Revisions are not kept, because a restore assigns new ones. */
export interface Content {
  readonly value: Uint8Array
  /** In Unix ms. */
  readonly expiresAt?: number | undefined
  readonly attributes?: Attributes | undefined
}

/**
 * The unit of backup files and `restore` commands. The pages of a Redis value precede its `put`.
 */
export type BackupRecord =
  | ({ readonly type: 'put'; readonly key: Uint8Array } & Content)
  | { readonly type: 'delete'; readonly key: Uint8Array }
  | {
      readonly type: 'page'
      readonly key: Uint8Array
      readonly pageSet: string
      readonly page: number
      readonly value: Uint8Array
    }

const KIND = { put: 1, delete: 2, page: 3 } as const
const HAS_EXPIRY = 1
const HAS_ATTRIBUTES = 2

/** An estimate of the encoded size. */
export function recordSize(record: BackupRecord): number {
  return 32 + record.key.length + (record.type === 'delete' ? 0 : record.value.length)
}

/**
 * Backup files contain this encoding, so it must never change; see
 * docs/contributing/storage-format.md.
 */
function writeRecord(writer: ByteWriter, record: BackupRecord): void {
  writer.u8(KIND[record.type]).bytes(record.key)
  if (record.type === 'put') writeContent(writer, record)
  if (record.type !== 'page') return
  writeSession(writer, record.pageSet)
  writer.varint(record.page).bytes(record.value)
}

/** Throws Malformed. The key and the value are views into the input. */
function readRecord(reader: ByteReader): BackupRecord {
  const kind = reader.u8()
  const key = readKey(reader)
  switch (kind) {
    case KIND.put: {
      const { value, expiresAt, attributes } = readContent(reader)
      return { type: 'put', key, value, expiresAt, attributes }
    }
    case KIND.delete:
      return { type: 'delete', key }
    case KIND.page: {
      const [pageSet, page] = [readSession(reader), reader.varint()]
      return { type: 'page', key, pageSet, page, value: reader.bytes(VALUE_BYTES_MAX) }
    }
    default:
      throw new Malformed(`unknown record type ${kind}`)
  }
}

function writeContent(writer: ByteWriter, { value, expiresAt, attributes }: Content): void {
  writer.u8((expiresAt === undefined ? 0 : HAS_EXPIRY) | (attributes ? HAS_ATTRIBUTES : 0))
  if (expiresAt !== undefined) writer.varint(expiresAt)
  if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
  writer.bytes(value)
}

function readContent(reader: ByteReader): Content {
  const flags = reader.flags(HAS_EXPIRY | HAS_ATTRIBUTES)
  const expiresAt = flags & HAS_EXPIRY ? reader.varint() : undefined
  const attributes = flags & HAS_ATTRIBUTES ? readAttributes(reader) : undefined
  return { value: reader.bytes(VALUE_BYTES_MAX), expiresAt, attributes }
}

// Contents and records are written by hand, like the entries of a scan.
export const CONTENT = layout<Content>({
  size: ({ value }) => 32 + value.length,
  write: writeContent,
  read: readContent
})
export const RECORD = layout({ size: recordSize, write: writeRecord, read: readRecord })

/** Returns the fields of `content` without those that are undefined. */
export function definedFields({ value, expiresAt, attributes }: Content): {
  value: Uint8Array
  expiresAt?: number
  attributes?: Attributes
} {
  const fields = expiresAt === undefined ? { value } : { value, expiresAt }
  return attributes === undefined ? fields : { ...fields, attributes }
}
