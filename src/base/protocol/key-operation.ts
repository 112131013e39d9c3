import { unreachable } from '../platform/assert.ts'
import { readContentEncoding } from './attributes.ts'
import { type ByteReader, ByteWriter, Malformed } from './bytes.ts'
import {
  type PagedFields,
  pageChangesSize,
  readPagedFields,
  writePagedFields
} from './evaluation/pages.ts'
import { KEY_BYTES_MAX, SWEEP_BATCH_MAX, VALUE_BYTES_MAX } from './limits.ts'

/** A write to one key. An `ifRevision` of 0 requires that the key does not exist. */
export type DataOperation =
  | {
      readonly type: 'put'
      readonly key: Uint8Array
      readonly value: Uint8Array
      readonly ttlMs?: number
      readonly ifRevision?: number
      readonly contentEncoding?: string
      /** Set if a Redis command wrote the value. The other optional fields must then be absent. */
      readonly paged?: PagedFields
    }
  | { readonly type: 'delete'; readonly key: Uint8Array; readonly ifRevision?: number }
  | {
      readonly type: 'increment'
      readonly key: Uint8Array
      readonly by: number
      readonly ifRevision?: number
    }
  /** Changes only the TTL. Without `ttlMs`, the key no longer expires. */
  | {
      readonly type: 'touch'
      readonly key: Uint8Array
      readonly ttlMs?: number
      readonly ifRevision?: number
    }

/** Wire tags; they must never change. */
export const DATA_OPERATION = { put: 1, delete: 2, increment: 3, touch: 6 } as const
/** The tag of a put with a Content-Encoding, which is written before the usual put fields. */
export const ENCODED_PUT = 34
/** The tag of a put with PagedFields, which follow its key and value. */
export const PAGED_PUT = 67

const HAS_CONDITION = 1
const HAS_TTL = 2

/** Proposed by the leader to delete expired keys. It is idempotent and needs no session. */
export interface SweepOperation {
  readonly type: 'sweep'
  readonly keys: readonly Uint8Array[]
}

/** First byte of the encoded operation. */
export const SWEEP_OPERATION = { sweep: 32 } as const

/** The encoding is canonical: equal operations have equal bytes. */
export function encodeOperation(operation: DataOperation): Uint8Array {
  const writer = new ByteWriter(dataOperationSize(operation) + 32)
  writeDataOperation(writer, operation)
  return writer.finish()
}

/** An estimate of the encoded size. */
export function dataOperationSize(operation: DataOperation): number {
  const value = operation.type === 'put' ? operation.value.length : 0
  const encoding = operation.type === 'put' ? (operation.contentEncoding?.length ?? 0) : 0
  const paged = operation.type === 'put' ? operation.paged : undefined
  const pages = paged === undefined ? 0 : pageChangesSize(paged.pages) + 26
  return operation.key.length + value + encoding + pages + 16
}

export function writeDataOperation(writer: ByteWriter, operation: DataOperation): void {
  if (operation.type === 'put' && operation.paged !== undefined) {
    writer.u8(PAGED_PUT).bytes(operation.key).bytes(operation.value)
    writePagedFields(writer, operation.paged)
    return
  }
  if (operation.type === 'put' && operation.contentEncoding !== undefined) {
    writer.u8(ENCODED_PUT).text(operation.contentEncoding)
  } else writer.u8(DATA_OPERATION[operation.type])
  switch (operation.type) {
    case 'put':
    case 'touch':
      writer.u8(
        (operation.ifRevision === undefined ? 0 : HAS_CONDITION) |
          (operation.ttlMs === undefined ? 0 : HAS_TTL)
      )
      if (operation.ifRevision !== undefined) writer.varint(operation.ifRevision)
      if (operation.ttlMs !== undefined) writer.varint(operation.ttlMs)
      writer.bytes(operation.key)
      if (operation.type === 'put') writer.bytes(operation.value)
      return
    case 'delete':
    case 'increment':
      writer.u8(operation.ifRevision === undefined ? 0 : HAS_CONDITION)
      if (operation.ifRevision !== undefined) writer.varint(operation.ifRevision)
      writer.bytes(operation.key)
      if (operation.type === 'increment') writer.signed(operation.by)
      return
    default:
      unreachable(operation)
  }
}

/** Reads the fields after the tag `kind`, without copying keys or values. Throws Malformed. */
export function readDataOperation(reader: ByteReader, kind: number): DataOperation {
  switch (kind) {
    case PAGED_PUT: {
      const key = readKey(reader)
      const value = reader.bytes(VALUE_BYTES_MAX)
      return { type: 'put', key, value, paged: readPagedFields(reader) }
    }
    case ENCODED_PUT: {
      const contentEncoding = readContentEncoding(reader)
      const put = readDataOperation(reader, DATA_OPERATION.put)
      return { ...(put as DataOperation & { readonly type: 'put' }), contentEncoding }
    }
    case DATA_OPERATION.put:
    case DATA_OPERATION.touch: {
      const flags = reader.flags(HAS_CONDITION | HAS_TTL)
      if (flags === 0 && kind === DATA_OPERATION.put) {
        return { type: 'put', key: readKey(reader), value: reader.bytes(VALUE_BYTES_MAX) }
      }
      const ifRevision = flags & HAS_CONDITION ? { ifRevision: reader.varint() } : {}
      const ttl = flags & HAS_TTL ? { ttlMs: reader.varint() } : {}
      const key = readKey(reader)
      if (kind === DATA_OPERATION.touch) return { type: 'touch', key, ...ifRevision, ...ttl }
      return { type: 'put', key, value: reader.bytes(VALUE_BYTES_MAX), ...ifRevision, ...ttl }
    }
    case DATA_OPERATION.delete: {
      const flags = reader.flags(HAS_CONDITION)
      const ifRevision = flags & HAS_CONDITION ? { ifRevision: reader.varint() } : {}
      return { type: 'delete', key: readKey(reader), ...ifRevision }
    }
    case DATA_OPERATION.increment: {
      const flags = reader.flags(HAS_CONDITION)
      const ifRevision = flags & HAS_CONDITION ? { ifRevision: reader.varint() } : {}
      return { type: 'increment', key: readKey(reader), by: reader.signed(), ...ifRevision }
    }
    default:
      throw new Malformed(`unknown operation ${kind}`)
  }
}

/** Returns a view into the input. Throws Malformed. */
export function readKey(reader: ByteReader): Uint8Array {
  const key = reader.bytes(KEY_BYTES_MAX)
  if (key.length === 0) throw new Malformed('empty key')
  return key
}

/** An estimate of the encoded size. */
export function sweepOperationSize({ keys }: SweepOperation): number {
  let size = 8
  for (const key of keys) size += key.length + 2
  return size
}

/** Layout: tag u8 · count varint · each key with its length. */
export function writeSweepOperation(writer: ByteWriter, { keys }: SweepOperation): void {
  writer.u8(SWEEP_OPERATION.sweep).varint(keys.length)
  for (const key of keys) writer.bytes(key)
}

/** Reads the fields after the tag, without copying the keys. Throws Malformed. */
export function readSweepOperation(reader: ByteReader): SweepOperation {
  const keys = reader.list(SWEEP_BATCH_MAX, readKey)
  return { type: 'sweep', keys }
}
