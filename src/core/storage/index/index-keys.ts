import { crc32 } from 'node:zlib'
import type { KeyRange } from '../../../base/platform/state-store.ts'
import { putU32, u32At } from '../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../base/protocol/slab.ts'
import { DATA_PREFIX } from '../../state/row-keys.ts'
import { KEY_INDEX_PREFIX, PREFIX_BYTES, prefixRange } from '../store-keys.ts'

/*
 * The key index has one entry for each record of a user key, in all groups and generations:
 *
 *   00 'k' | user key, with 00 written as 00 01 | 00 00 | group u32 | generation u32  →  CRC-32
 *
 * So the entries are in the order of their user keys. The CRC covers the entry's key.
 */
const HEAD_BYTES = KEY_INDEX_PREFIX.length
const USER_KEY_AT = PREFIX_BYTES + DATA_PREFIX.length
const OWNER_BYTES = PREFIX_BYTES - 1
const TAIL_BYTES = 2 + OWNER_BYTES
export const ENTRY_VALUE_BYTES = 4

export interface IndexEntry {
  readonly group: number
  readonly generation: number
  /** The key of the record within its group. */
  readonly rowKey: Uint8Array
}

/** Escapes the user key that begins at `from`, and leaves `tailBytes` unwritten after it. */
function escaped(key: Uint8Array, from: number, tailBytes: number): Uint8Array {
  let zeros = 0
  for (let i = from; i < key.length; i++) if (key[i] === 0) zeros++
  const bytes = transientSlab.allocate(HEAD_BYTES + key.length - from + zeros + tailBytes)
  bytes.set(KEY_INDEX_PREFIX)
  for (let i = from, at = HEAD_BYTES; i < key.length; i++) {
    bytes[at++] = key[i] as number
    if (key[i] === 0) bytes[at++] = 1
  }
  return bytes
}

/** The key of the entry for the record with the store key `key`. */
export function entryKeyOf(key: Uint8Array): Uint8Array {
  const entryKey = escaped(key, USER_KEY_AT, TAIL_BYTES)
  const ownerAt = entryKey.length - OWNER_BYTES
  entryKey.fill(0, ownerAt - 2, ownerAt)
  for (let i = 0; i < OWNER_BYTES; i++) entryKey[ownerAt + i] = key[1 + i] as number
  return entryKey
}

export function entryValueOf(entryKey: Uint8Array): Uint8Array {
  const value = transientSlab.allocate(ENTRY_VALUE_BYTES)
  putU32(value, 0, crc32(entryKey))
  return value
}

/** Returns undefined if the entry is damaged. */
export function decodeEntry(key: Uint8Array, value: Uint8Array): IndexEntry | undefined {
  if (value.length !== ENTRY_VALUE_BYTES || u32At(value, 0) >>> 0 !== crc32(key)) return undefined
  const end = key.length - TAIL_BYTES
  const rowKey = transientSlab.allocate(DATA_PREFIX.length + end - HEAD_BYTES)
  rowKey.set(DATA_PREFIX)
  let length = DATA_PREFIX.length
  for (let i = HEAD_BYTES; i < end; i += key[i] === 0 ? 2 : 1) rowKey[length++] = key[i] as number
  return {
    group: u32At(key, end + 2),
    generation: u32At(key, end + 6),
    rowKey: length === rowKey.length ? rowKey : rowKey.subarray(0, length)
  }
}

/** The entries of a range of row keys, which must lie within those of user keys. */
export function entryRange({ gte, lt, reverse = false }: KeyRange): KeyRange {
  const hasEnd = lt[0] === DATA_PREFIX[0]
  return {
    gte: escaped(gte, DATA_PREFIX.length, 0),
    lt: hasEnd ? escaped(lt, DATA_PREFIX.length, 0) : prefixRange(KEY_INDEX_PREFIX).lt,
    reverse
  }
}
