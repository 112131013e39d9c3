import { crc32 } from '../../../base/platform/crc32.ts'
import { VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import { concatBytes, putU32, u32At } from '../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../base/protocol/encoding/slab.ts'

/*
 * A reference takes the place of a value that is in a value file:
 *
 *   12 × ff | file u32 | offset u32 | length u32 | CRC-32 of the value | head | CRC-32
 *
 * The head is a copy of the value's first bytes. The last CRC covers the row's key and the rest of
 * the reference. Rows begin with a version, a kind or their hash, so none of older data looks like
 * a reference. A new value that does is stored in a value file itself.
 *
 * From version 6 on, the marker may instead be 10 × ff | fe | 128 + shift u8. The place in the file
 * then has an earlier value, which is `shift` bytes longer and ends in the same bytes. The value is
 * the head, followed by as many of those last bytes as it needs (values/kept-values.ts).
 */
const MARKER_BYTES = 12
const KIND_AT = 10
const SHIFT_AT = 11
const WITH_NEW_HEAD = 0xfe
const SHIFT_ZERO = 128
export const SHIFT_MAX = 24
const HEAD_AT = MARKER_BYTES + 16
const CHECKSUM_AT = HEAD_AT + VALUE_HEAD_BYTES
export const REFERENCE_BYTES: number = CHECKSUM_AT + 4

export type FileNumber = number

export interface Location {
  readonly file: FileNumber
  readonly offset: number
  readonly length: number
  /** Present if the file has an outdated head: by how many bytes the value is shorter now. */
  readonly shift?: number
}

export interface Reference extends Location {
  readonly checksum: number
}

export const valueLengthOf = ({ length, shift = 0 }: Location): number => length - shift

export function isReference(row: Uint8Array): boolean {
  if (row.length !== REFERENCE_BYTES) return false
  for (let i = 0; i < KIND_AT; i++) if (row[i] !== 0xff) return false
  return row[KIND_AT] === WITH_NEW_HEAD || (row[KIND_AT] === 0xff && row[SHIFT_AT] === 0xff)
}

export function encodeReference(key: Uint8Array, value: Uint8Array, at: Reference): Uint8Array {
  const row = transientSlab.allocate(REFERENCE_BYTES).fill(0xff, 0, MARKER_BYTES)
  if (at.shift !== undefined) row.set([WITH_NEW_HEAD, SHIFT_ZERO + at.shift], KIND_AT)
  putU32(row, MARKER_BYTES, at.file)
  putU32(row, MARKER_BYTES + 4, at.offset)
  putU32(row, MARKER_BYTES + 8, at.length)
  putU32(row, MARKER_BYTES + 12, at.checksum)
  if (value.length < VALUE_HEAD_BYTES) row.fill(0, HEAD_AT)
  row.set(value.subarray(0, VALUE_HEAD_BYTES), HEAD_AT)
  putU32(row, CHECKSUM_AT, checksumOf(key, row))
  return row
}

/** Returns undefined unless `row` is an intact reference. */
export function decodeReference(key: Uint8Array, row: Uint8Array): Reference | undefined {
  if (!isReference(row) || fieldAt(row, CHECKSUM_AT) !== checksumOf(key, row)) return undefined
  const reference = {
    file: fieldAt(row, MARKER_BYTES),
    offset: fieldAt(row, MARKER_BYTES + 4),
    length: fieldAt(row, MARKER_BYTES + 8),
    checksum: fieldAt(row, MARKER_BYTES + 12)
  }
  if (row[KIND_AT] !== WITH_NEW_HEAD) return reference
  return { ...reference, shift: (row[SHIFT_AT] as number) - SHIFT_ZERO }
}

/** The value of a reference with `head`, given the bytes at its location. */
export function joinedValue(stored: Uint8Array, { shift }: Location, head: Uint8Array): Uint8Array {
  if (shift === undefined) return stored
  return concatBytes([
    head.subarray(0, VALUE_HEAD_BYTES),
    stored.subarray(VALUE_HEAD_BYTES + shift)
  ])
}

/** The place that has the whole value of `row`, unverified, if there is one. */
export function locationIn(row: Uint8Array): Location | undefined {
  if (!isReference(row) || row[KIND_AT] === WITH_NEW_HEAD) return undefined
  const [file, offset] = [fieldAt(row, MARKER_BYTES), fieldAt(row, MARKER_BYTES + 4)]
  return { file, offset, length: fieldAt(row, MARKER_BYTES + 8) }
}

/** Orders references by their files and offsets, unverified. */
export const positionOf = (row: Uint8Array): number =>
  2 ** 32 * fieldAt(row, MARKER_BYTES) + fieldAt(row, MARKER_BYTES + 4)

/** The length of the value that `row` refers to, unverified, or 0 if it is no reference. */
export const referredBytes = (row: Uint8Array): number =>
  isReference(row) ? fieldAt(row, MARKER_BYTES + 8) : 0

/** The head of the value. It is padded to the size of the row, so that a full page stays full. */
export function headOf(row: Uint8Array): Uint8Array {
  const head = transientSlab.allocate(REFERENCE_BYTES).fill(0)
  head.set(row.subarray(HEAD_AT, CHECKSUM_AT))
  return head
}

export const matchesChecksum = (at: Reference, value: Uint8Array): boolean =>
  value.length === valueLengthOf(at) && crc32(value) === at.checksum

/** Whether the head in `row` begins with the same hash as `record`. */
export const hasHashOf = (row: Uint8Array, record: Uint8Array): boolean =>
  u32At(row, HEAD_AT) === u32At(record, 0) && u32At(row, HEAD_AT + 4) === u32At(record, 4)

const fieldAt = (row: Uint8Array, offset: number): number => u32At(row, offset) >>> 0

const checksumOf = (key: Uint8Array, row: Uint8Array): number =>
  crc32(row.subarray(0, CHECKSUM_AT), crc32(key))
