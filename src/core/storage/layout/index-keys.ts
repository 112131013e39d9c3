import { crc32 } from '../../../base/platform/crc32.ts'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { u32At } from '../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../base/protocol/encoding/slab.ts'
import { DATA_PREFIX } from '../../state/rows/row-keys.ts'
import { KEY_INDEX_PREFIX, PREFIX_BYTES, prefixRange } from './store-keys.ts'

/*
 * The key index has one entry for each record of a user key, in all groups and generations:
 *
 *   00 'k' | escaped user key | 00 | group | generation  →  CRC-32
 *
 * So the entries are in the order of their user keys. The CRC covers the entry's key.
 *
 * All bytes are ASCII, because such rows are cheaper to read (`isAscii` in KeyRange). A number has
 * five digits of 7 bits. The user key keeps its bytes from 02 to 7c. Any other byte becomes two:
 * 01 for a lower one, 7d for 7d to 7f or 7e for a higher one, and then its low 7 bits.
 */
const HEAD_BYTES = KEY_INDEX_PREFIX.length
const USER_KEY_AT = PREFIX_BYTES + DATA_PREFIX.length
const NUMBER_BYTES = 5
const TAIL_BYTES = 1 + 2 * NUMBER_BYTES
const LOW_ESCAPE = 0x01
const HIGH_ESCAPE = 0x7d
export const ENTRY_VALUE_BYTES: number = NUMBER_BYTES

export interface IndexEntry {
  readonly group: number
  readonly generation: number
  /** The key of the record within its group. */
  readonly rowKey: Uint8Array
}

const isLiteral = (byte: number): boolean => byte > LOW_ESCAPE && byte < HIGH_ESCAPE

/** Escapes the user key that begins at `from`, and leaves `tailBytes` unwritten after it. */
function escaped(key: Uint8Array, from: number, tailBytes: number): Uint8Array {
  let length = HEAD_BYTES + tailBytes
  for (let i = from; i < key.length; i++) length += isLiteral(key[i] as number) ? 1 : 2
  const bytes = transientSlab.allocate(length)
  bytes.set(KEY_INDEX_PREFIX)
  for (let i = from, at = HEAD_BYTES; i < key.length; i++) {
    const byte = key[i] as number
    if (!isLiteral(byte)) bytes[at++] = byte <= LOW_ESCAPE ? LOW_ESCAPE : HIGH_ESCAPE + (byte >> 7)
    bytes[at++] = byte & 0x7f
  }
  return bytes
}

function putNumber(bytes: Uint8Array, at: number, number: number): void {
  for (let i = 0; i < NUMBER_BYTES; i++) bytes[at + i] = (number >>> (28 - 7 * i)) & 0x7f
}

function numberAt(bytes: Uint8Array, at: number): number {
  let number = 0
  for (let i = 0; i < NUMBER_BYTES; i++) number = 128 * number + (bytes[at + i] as number)
  return number
}

/** The key of the entry for the record with the store key `key`. */
export function entryKeyOf(key: Uint8Array): Uint8Array {
  const entryKey = escaped(key, USER_KEY_AT, TAIL_BYTES)
  const end = entryKey.length - TAIL_BYTES
  entryKey[end] = 0
  putNumber(entryKey, end + 1, u32At(key, 1))
  putNumber(entryKey, end + 1 + NUMBER_BYTES, u32At(key, PREFIX_BYTES - 4))
  return entryKey
}

export function entryValueOf(entryKey: Uint8Array): Uint8Array {
  const value = transientSlab.allocate(ENTRY_VALUE_BYTES)
  putNumber(value, 0, crc32(entryKey))
  return value
}

/** Returns undefined if the entry is damaged. */
export function decodeEntry(key: Uint8Array, value: Uint8Array): IndexEntry | undefined {
  if (value.length !== ENTRY_VALUE_BYTES || numberAt(value, 0) !== crc32(key)) return undefined
  const end = key.length - TAIL_BYTES
  const rowKey = transientSlab.allocate(DATA_PREFIX.length + end - HEAD_BYTES)
  rowKey[0] = DATA_PREFIX[0] as number
  let length = DATA_PREFIX.length
  for (let i = HEAD_BYTES; i < end; i++) {
    const byte = key[i] as number
    const highBit = byte > HIGH_ESCAPE ? 0x80 : 0
    rowKey[length++] = isLiteral(byte) ? byte : highBit | (key[++i] as number)
  }
  return {
    group: numberAt(key, end + 1),
    generation: numberAt(key, end + 1 + NUMBER_BYTES),
    rowKey: length === rowKey.length ? rowKey : rowKey.subarray(0, length)
  }
}

/** The entries of a range of row keys, which must lie within those of user keys. */
export function entryRange({ gte, lt, reverse = false }: KeyRange): KeyRange {
  const hasEnd = lt[0] === DATA_PREFIX[0]
  return {
    gte: escaped(gte, DATA_PREFIX.length, 0),
    lt: hasEnd ? escaped(lt, DATA_PREFIX.length, 0) : prefixRange(KEY_INDEX_PREFIX).lt,
    reverse,
    isAscii: true
  }
}
