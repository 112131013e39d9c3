import { ByteReader, ByteWriter, Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import type { LockName } from '../../../base/protocol/commands/lock.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import { stateSlab, transientSlab } from '../../../base/protocol/encoding/slab.ts'
import { readSession, writeSession } from '../../../base/protocol/ids.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'

/**
 * The row keys of a state machine's table:
 *
 *   'm'                    the meta record (meta.ts)
 *   'c'                    the cluster map, only in the system group (cluster.ts)
 *   's' + 16 bytes         a session (sessions.ts)
 *   'k' + key              a user key (keys.ts)
 *   'e' + u64 + key        the expiry time of a user key; the row is empty (keys.ts)
 *   'i' + key              an idempotency key (idempotency-keys.ts)
 *   'q'                    the bounds of the eviction queue of idempotency keys
 *   'q' + u64              a slot of that queue
 *   't' 'r' + id           a transaction record (transaction-records.ts)
 *   't' 'p' + id           a prepared part (intents.ts)
 *   't' 'w' + id + u32     a hold of a prepared part
 *   'p' + page set         the key that owns a set of pages (pages.ts)
 *   'p' + page set + u64   a page
 *   'u' + page set         marks a page set as unreferenced
 *   'w' + u64              a chunk of a large write that is yet to be applied (chunked-write.ts)
 *   'b'                    the open backups and past restores (backup/rows.ts)
 *   'b' + u64              the cut of a backup
 *   'b' + u64 + row key    a row as it was at that cut
 *   'l' + isInternal u8 + key   a lock (locks.ts)
 *   'g' + u64              the leased keys of the grant with this token (lease-index.ts)
 *   0xfe                   the head of the history, with its open block (history/rows.ts)
 *   0xfe + u64             a sealed block of the history (history/blocks.ts)
 *
 * A transaction id is its session (16 bytes) and its seq (u64). The functions below that build a
 * row key return a new array, which the table may keep.
 */
export const META_KEY: Uint8Array = Uint8Array.of(0x6d)
export const CLUSTER_MAP_KEY: Uint8Array = Uint8Array.of(0x63)
export const SESSION_PREFIX: Uint8Array = Uint8Array.of(0x73)
export const DATA_PREFIX: Uint8Array = Uint8Array.of(0x6b)

/** The exclusive upper bound of DATA_PREFIX. */
const DATA_END: Uint8Array = Uint8Array.of(0x6c)

export const IDEMPOTENCY_PREFIX: Uint8Array = Uint8Array.of(0x69)
/** The row key of the eviction queue's bounds, and the key prefix of its slots. */
export const IDEMPOTENCY_QUEUE_KEY: Uint8Array = Uint8Array.of(0x71)

export const TRANSACTION_PREFIX: Uint8Array = Uint8Array.of(0x74)
export const TRANSACTION_ROW = { record: 0x72, part: 0x70, key: 0x77 } as const
const TRANSACTION_NAME_BYTES = 24

export const LOCK_PREFIX: Uint8Array = Uint8Array.of(0x6c)

export const LEASE_PREFIX: Uint8Array = Uint8Array.of(0x67)
export const LEASE_KEY_BYTES = 9

export const BACKUP_PREFIX: Uint8Array = Uint8Array.of(0x62)

export const PAGE_PREFIX: Uint8Array = Uint8Array.of(0x70)
export const UNREFERENCED_PREFIX: Uint8Array = Uint8Array.of(0x75)

export const CHUNK_PREFIX: Uint8Array = Uint8Array.of(0x77)

/** The last prefix, so that one range holds all other rows. */
export const HISTORY_PREFIX: Uint8Array = Uint8Array.of(0xfe)

export const EXPIRY_PREFIX: Uint8Array = Uint8Array.of(0x65)
/** All expiry rows, ordered by expiry time. */
export const EXPIRY_SPAN = { gte: EXPIRY_PREFIX, lt: Uint8Array.of(0x66) } as const

export const isMetaKey = (key: Uint8Array): boolean => key.length === 1 && key[0] === META_KEY[0]

export const expiryKey = (expiresAt: number, key: Uint8Array): Uint8Array =>
  numberedKey(EXPIRY_PREFIX, expiresAt, key)

/** The returned key is a view into `row`. Throws Malformed. */
export function readExpiryKey(row: Uint8Array): {
  readonly expiresAt: number
  readonly key: Uint8Array
} {
  const reader = new ByteReader(row)
  reader.u8()
  const expiresAt = readU64(reader)
  const key = reader.raw(reader.remaining)
  if (!Number.isSafeInteger(expiresAt) || key.length === 0 || key.length > KEY_BYTES_MAX) {
    throw new Malformed('an expiry row has an invalid time or key')
  }
  return { expiresAt, key }
}

export function lockKey({ isInternal, key }: LockName): Uint8Array {
  const rowKey = stateSlab.allocate(key.length + 2)
  rowKey[0] = LOCK_PREFIX[0] as number
  rowKey[1] = isInternal ? 1 : 0
  rowKey.set(key, 2)
  return rowKey
}

/** The inverse of `lockKey`. Throws Malformed. */
export function lockNameOf(key: Uint8Array): LockName {
  const [prefix, isInternal] = key
  const isKey = prefix === LOCK_PREFIX[0] && (isInternal === 0 || isInternal === 1)
  if (!isKey || key.length < 3 || key.length > KEY_BYTES_MAX + 2) {
    throw new Malformed('invalid row key of a lock')
  }
  return { isInternal: isInternal === 1, key: key.subarray(2) }
}

/** Converts bytes to a string with one character per byte, for use as a Map key. */
export function keyText(key: Uint8Array): string {
  // `apply` accepts any array-like, and KEY_BYTES_MAX is well below the argument limit.
  return String.fromCharCode.apply(null, key as unknown as number[])
}

/** A Map key for a lock. Its prefix is above 0xff, so it never collides with a `keyText`. */
export function lockText({ isInternal, key }: LockName): string {
  return (isInternal ? '\u0101' : '\u0100') + keyText(key)
}

export const transactionName = ({ session, seq }: TransactionId): string => `${session}-${seq}`

export function transactionKey(
  kind: (typeof TRANSACTION_ROW)[keyof typeof TRANSACTION_ROW],
  { session, seq }: TransactionId,
  index?: number
): Uint8Array {
  const writer = new ByteWriter(2 + TRANSACTION_NAME_BYTES + 4)
  writer.raw(TRANSACTION_PREFIX).u8(kind)
  writeSession(writer, session)
  writeU64(writer, seq)
  if (index !== undefined) writer.u32(index)
  return stateSlab.copy(writer.finish())
}

export function readTransactionKey(key: Uint8Array): TransactionId & {
  readonly kind: number
  /** The index of an intent or lock within its transaction; 0 for other kinds of rows. */
  readonly index: number
} {
  const reader = new ByteReader(key)
  reader.u8()
  const kind = reader.u8()
  const session = readSession(reader)
  const seq = readU64(reader)
  const index = kind === TRANSACTION_ROW.key ? reader.u32() : 0
  reader.end()
  const kinds: readonly number[] = Object.values(TRANSACTION_ROW)
  if (!kinds.includes(kind)) throw new Malformed(`unknown transaction row type ${kind}`)
  return { kind, session, seq, index }
}

/** The inverse of `dataKey`; returns a view. */
export function userKeyOf(rowKey: Uint8Array): Uint8Array {
  return rowKey.subarray(DATA_PREFIX.length)
}

export function dataSpan({ start, end }: KeySpan): readonly [gte: Uint8Array, lt: Uint8Array] {
  return [dataLookup(start), end === undefined ? DATA_END : dataLookup(end)]
}

export function dataKey(key: Uint8Array): Uint8Array {
  return withPrefix(DATA_PREFIX, key)
}

/** Like `dataKey`, for a lookup that does not retain the key. */
export function dataLookup(key: Uint8Array): Uint8Array {
  return withPrefix(DATA_PREFIX, key, transientSlab)
}

export function idempotencyRowKey(key: Uint8Array): Uint8Array {
  return withPrefix(IDEMPOTENCY_PREFIX, key)
}

export const queueSlotKey = (slot: number): Uint8Array => numberedKey(IDEMPOTENCY_QUEUE_KEY, slot)

export const leaseKey = (token: number): Uint8Array => numberedKey(LEASE_PREFIX, token)

export const chunkKey = (number: number): Uint8Array => numberedKey(CHUNK_PREFIX, number)

export const blockKey = (block: number): Uint8Array => numberedKey(HISTORY_PREFIX, block)

export const isHistoryKey = (key: Uint8Array): boolean => key[0] === HISTORY_PREFIX[0]

/** Whether the row key that begins at `offset` is that of a block. */
export const isBlockKey = (key: Uint8Array, offset = 0): boolean =>
  key[offset] === HISTORY_PREFIX[0] && key.length > offset + 1

export function numberedKey(prefix: Uint8Array, number: number, rest = NO_BYTES): Uint8Array {
  const writer = new ByteWriter(9 + rest.length).raw(prefix)
  return stateSlab.copy(writeU64(writer, number).raw(rest).finish())
}

const writeU64 = (writer: ByteWriter, number: number): ByteWriter =>
  writer.u32(Math.floor(number / 2 ** 32)).u32(number >>> 0)

export const readU64 = (reader: ByteReader): number => reader.u32() * 2 ** 32 + reader.u32()

/** The number in the row key of a queue slot or a block. Throws Malformed. */
export function numberInKey(key: Uint8Array): number {
  const reader = new ByteReader(key)
  reader.u8()
  const number = readU64(reader)
  reader.end()
  return number
}

function withPrefix(prefix: Uint8Array, key: Uint8Array, slab = stateSlab): Uint8Array {
  const rowKey = slab.allocate(key.length + 1)
  rowKey[0] = prefix[0] as number
  rowKey.set(key, 1)
  return rowKey
}
