import { type ByteReader, type ByteWriter, Malformed } from '../bytes.ts'
import type { Codecs } from '../commands/operation-codec.ts'
import { bytes, layout, signed, type ValueOf, varint } from '../encoding/layout.ts'
import { flagsByte, ifBit, struct } from '../encoding/struct.ts'
import { union, variant } from '../encoding/union.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '../limits.ts'
import {
  type PagedFields,
  pageChangesSize,
  readPagedFields,
  writePagedFields
} from '../redis/pages.ts'
import { readContentEncoding } from './attributes.ts'
import { COPIED_FIELDS, type CopiedFields } from './copied-put.ts'

export const KEY = layout({ ...bytes(KEY_BYTES_MAX), read: readKey })

/** A write to one key. An `ifRevision` of 0 requires that the key does not exist. */
export type DataOperation =
  | {
      readonly type: 'put'
      readonly key: Uint8Array
      readonly value: Uint8Array
      readonly ttlMs?: number
      /** Keeps the key's expiry time and lease, as an increment does. Not with `ttlMs`. */
      readonly keepTtl?: true
      readonly ifRevision?: number
      readonly contentEncoding?: string
      /** Set if a Redis command wrote the value. The other optional fields must then be absent. */
      readonly paged?: PagedFields
      /** Set, together with `paged`, if a copier writes the value. */
      readonly copied?: CopiedFields
    }
  | { readonly type: 'delete'; readonly key: Uint8Array; readonly ifRevision?: number }
  | ({
      readonly type: 'increment'
      readonly key: Uint8Array
      readonly by: number
      /** Applies only if the increment creates the key. */
      readonly ttlMs?: number
      readonly ifRevision?: number
    } & ValueOf<typeof BOUNDS>)
  | Touch

/** Inclusive bounds of the sum. */
const BOUNDS = struct(flagsByte(), { min: ifBit(1, signed), max: ifBit(2, signed) })

/** Changes only the TTL. Without `ttlMs`, the key no longer expires. */
type Touch = ValueOf<typeof TOUCH> & { readonly type: 'touch' }
const TOUCH = struct(flagsByte(), {
  ifRevision: ifBit(1, varint),
  ttlMs: ifBit(2, varint),
  key: KEY
})

export type Increment = DataOperation & { readonly type: 'increment' }

export const hasBounds = ({ min, max }: Increment): boolean => (min ?? max) !== undefined

export const isPlainIncrement = (increment: Increment): boolean =>
  increment.ttlMs === undefined && !hasBounds(increment)

export const isWithinBounds = (sum: number, { min = sum, max = sum }: Increment): boolean =>
  sum >= min && sum <= max

/** Says what is wrong if no sum can be within the bounds. */
export function boundsProblem({ min, max }: Pick<Increment, 'min' | 'max'>): string | undefined {
  const isEmpty = min !== undefined && max !== undefined && min > max
  return isEmpty ? `min is ${min} and max is ${max}; min must not exceed max` : undefined
}

interface WriteRule<Write> {
  /** Whether it creates a key that is absent. */
  readonly createsKey: boolean
  /** Whether the key's state can make it fail although it has no condition. */
  readonly canFail: boolean
  /** What counts toward the size limit of a transaction, beside its key. */
  valueBytes(write: Write): number
}

export const WRITES: {
  readonly [Type in DataOperation['type']]: WriteRule<DataOperation & { readonly type: Type }>
} = {
  put: { createsKey: true, canFail: false, valueBytes: ({ value }) => value.length },
  delete: { createsKey: false, canFail: false, valueBytes: () => 0 },
  increment: { createsKey: true, canFail: true, valueBytes: () => 0 },
  touch: { createsKey: false, canFail: true, valueBytes: () => 0 }
}

export const valueBytesOf = (write: DataOperation): number =>
  (WRITES[write.type] as WriteRule<DataOperation>).valueBytes(write)

const PUT = 1
/** The tag of a put with a Content-Encoding, which is written before the usual put fields. */
const ENCODED_PUT = 34
/** The tag of a put with PagedFields, which follow its key and value. */
const PAGED_PUT = 67
/** The same with CopiedFields, which precede the key. */
const COPIED_PUT = 114

const INCREMENT = 3
/** The tag of an increment that may have a TTL, and is followed by its bounds. */
const BOUNDED_INCREMENT = 48

const HAS_CONDITION = 1
const HAS_TTL = 2
const KEEPS_TTL = 4

export type Put = DataOperation & { readonly type: 'put' }

/** What a put does to the TTL of its key. With neither field, it removes the TTL. */
export type PutExpiry = Pick<Put, 'ttlMs' | 'keepTtl'>

export const keepsTtl = (item: { readonly type: string }): boolean => 'keepTtl' in item

export type CopiedPut = Put & Required<Pick<Put, 'paged' | 'copied'>>

export const isCopiedPut = (write: DataOperation): write is CopiedPut =>
  write.type === 'put' && write.copied !== undefined

type Options = PutExpiry & Pick<Put, 'ifRevision'>

/** These are written by hand for speed. */
const USUAL_CODECS: Codecs<Exclude<DataOperation, Touch>> = {
  put: {
    tags: [PUT, ENCODED_PUT, PAGED_PUT, COPIED_PUT],
    tagOf({ paged, copied, contentEncoding }) {
      if (paged !== undefined) return copied === undefined ? PAGED_PUT : COPIED_PUT
      return contentEncoding === undefined ? PUT : ENCODED_PUT
    },
    size({ key, value, contentEncoding, paged }) {
      const pages = paged === undefined ? 0 : pageChangesSize(paged.pages) + 26
      return key.length + value.length + (contentEncoding?.length ?? 0) + pages + 16
    },
    write(writer, put) {
      const { key, value, contentEncoding, paged, copied } = put
      if (copied !== undefined) COPIED_FIELDS.write(writer, copied)
      if (paged !== undefined) return writePagedFields(writer.bytes(key).bytes(value), paged)
      if (contentEncoding !== undefined) writer.text(contentEncoding)
      writeOptions(writer, put).bytes(key).bytes(value)
    },
    read(reader, tag) {
      if (tag === PUT) return readPut(reader)
      if (tag === PAGED_PUT) return { ...readBarePut(reader), paged: readPagedFields(reader) }
      if (tag === COPIED_PUT) {
        const copied = COPIED_FIELDS.read(reader)
        const { key, value } = readBarePut(reader)
        return { type: 'put', key, value, paged: readPagedFields(reader), copied }
      }
      const contentEncoding = readContentEncoding(reader)
      return { ...readPut(reader), contentEncoding }
    }
  },
  delete: {
    tags: [2],
    size: ({ key }) => key.length + 16,
    write: (writer, write) => writeOptions(writer, write).bytes(write.key),
    read(reader) {
      const options = readOptions(reader, reader.flags(HAS_CONDITION))
      return { type: 'delete', key: readKey(reader), ...options }
    }
  },
  increment: {
    tags: [INCREMENT, BOUNDED_INCREMENT],
    tagOf: (increment) => (isPlainIncrement(increment) ? INCREMENT : BOUNDED_INCREMENT),
    size: ({ key }) => key.length + 32,
    write(writer, increment) {
      writeOptions(writer, increment).bytes(increment.key).signed(increment.by)
      if (!isPlainIncrement(increment)) BOUNDS.write(writer, increment)
    },
    read(reader, tag) {
      const flags = reader.flags(tag === INCREMENT ? HAS_CONDITION : HAS_CONDITION | HAS_TTL)
      const options = readOptions(reader, flags)
      const key = readKey(reader)
      const increment = { type: 'increment', key, by: reader.signed(), ...options } as const
      return tag === INCREMENT ? increment : readBounds(reader, increment)
    }
  }
}

export const DATA_CODECS = { ...USUAL_CODECS, touch: variant(6, TOUCH) }
export const DATA_CODEC = union('type', DATA_CODECS, (tag) => `unknown operation ${tag}`)

export function isDataOperation(operation: { readonly type: string }): operation is DataOperation {
  return Object.hasOwn(DATA_CODECS, operation.type)
}

/** The encoding is canonical: equal operations have equal bytes. */
export const encodeOperation = (operation: DataOperation): Uint8Array =>
  DATA_CODEC.encode(operation)

function writeOptions(writer: ByteWriter, { ifRevision, ttlMs, keepTtl }: Options): ByteWriter {
  const expiry = (ttlMs === undefined ? 0 : HAS_TTL) | (keepTtl ? KEEPS_TTL : 0)
  writer.u8((ifRevision === undefined ? 0 : HAS_CONDITION) | expiry)
  if (ifRevision !== undefined) writer.varint(ifRevision)
  return ttlMs === undefined ? writer : writer.varint(ttlMs)
}

function readOptions(reader: ByteReader, flags: number): Options {
  const condition = flags & HAS_CONDITION ? { ifRevision: reader.varint() } : {}
  if (flags & KEEPS_TTL) return { ...condition, keepTtl: true }
  return flags & HAS_TTL ? { ...condition, ttlMs: reader.varint() } : condition
}

function readBounds(reader: ByteReader, unbounded: Increment): Increment {
  const increment = { ...unbounded, ...BOUNDS.read(reader) }
  if (isPlainIncrement(increment)) throw new Malformed('a bounded increment has no TTL or bound')
  return increment
}

function readPut(reader: ByteReader): Put {
  const flags = reader.flags(HAS_CONDITION | HAS_TTL | KEEPS_TTL)
  if (flags === 0) return readBarePut(reader)
  if (flags & HAS_TTL && flags & KEEPS_TTL) throw new Malformed('a put both sets and keeps a TTL')
  const options = readOptions(reader, flags)
  return { type: 'put', key: readKey(reader), value: reader.bytes(VALUE_BYTES_MAX), ...options }
}

function readBarePut(reader: ByteReader): Put {
  return { type: 'put', key: readKey(reader), value: reader.bytes(VALUE_BYTES_MAX) }
}

/** Returns a view into the input. Throws Malformed. */
export function readKey(reader: ByteReader): Uint8Array {
  const key = reader.bytes(KEY_BYTES_MAX)
  if (key.length === 0) throw new Malformed('empty key')
  return key
}
