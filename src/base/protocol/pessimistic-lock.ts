import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { readKey } from './key-operation.ts'
import { LOG_NUMBER_MAX } from './limits.ts'
import { readSpan, writeSpan } from './range-check.ts'
import type { KeySpan } from './scan.ts'

/** The most keys and ranges in one pessimistic lock. A transaction may have several in a group. */
export const PESSIMISTIC_LOCK_ITEMS_MAX = 1_024
/**
 * A pessimistic lock that is not renewed for this long is dropped. Renewals do not wait for
 * replies, so a long link does not widen their gaps.
 */
export const PESSIMISTIC_LOCK_TTL_MS = 2_000

/** The cluster version from which expiry can wait for pessimistic locks. */
export const EXPIRY_HOLDS_SINCE = 7
/** As `Request.holder`, it reads the held keys of all transactions, also of prepared ones. */
export const ANY_HOLDER = 0

/** Orders conflicting transactions: the lower `time` goes first, and then the lower `id`. */
export interface Priority {
  /** The group time of the transaction's first pessimistic lock. All its attempts keep it. */
  readonly time: number
  /** Random; identifies the transaction. */
  readonly id: number
}

/** Covers a set of keys and ranges of one transaction in one group. Ranges are always shared. */
export interface PessimisticLock {
  readonly shared: readonly Uint8Array[]
  readonly exclusive: readonly Uint8Array[]
  readonly spans: readonly KeySpan[]
}

export interface PessimisticLockAcquire extends PessimisticLock {
  readonly type: 'acquire'
  /** With a `time` of 0, the leader assigns one. */
  readonly priority: Priority
  /** Numbers the sets of the transaction. Repeating a request continues its wait. */
  readonly number: number
  /** Makes the expiry of its keys wait too. The transaction's reads must then have a `holder`. */
  readonly holdsExpiry?: boolean | undefined
}

/** `renew` and `release` apply to all sets of the transaction in the group. */
export type PessimisticLockRequest =
  | PessimisticLockAcquire
  | { readonly type: 'renew' | 'release'; readonly id: number }

/** The reply to `acquire`. The other requests have an empty reply. */
export interface PessimisticLockStatus {
  readonly time: number
  readonly isGranted: boolean
  /** Whether the set had to wait for another transaction. */
  readonly isContended: boolean
  /**
   * The set waits for an older client, whose pessimistic locks have no priority in other groups. It
   * must wait without holding any there, or the two could wait for each other.
   */
  readonly mustWaitAlone: boolean
}

/** Encoded as their index, so never reorder them. */
const TYPES = ['acquire', 'renew', 'release', 'acquire'] as const
/** The type of an `acquire` with `holdsExpiry`. */
const HOLDS_EXPIRY = 3
const GRANTED = 1
const CONTENDED = 2
const ALONE = 4

export const comparePriorities = (a: Priority, b: Priority): number =>
  a.time - b.time || a.id - b.id

/** Layout: time, id varints. */
export function writePriority(writer: ByteWriter, { time, id }: Priority): void {
  writer.varint(time).varint(id)
}

export function readPriority(reader: ByteReader): Priority {
  const priority = { time: reader.varint(), id: reader.varint() }
  if (priority.time > LOG_NUMBER_MAX) throw new Malformed(`time ${priority.time} is too large`)
  return priority
}

/**
 * Layout: type u8 · id varint; or, for `acquire`: type u8 · priority · number varint · the shared
 * keys, the exclusive keys and the spans, each with their count.
 */
export function encodePessimisticLockRequest(request: PessimisticLockRequest): Uint8Array {
  const isHolding = request.type === 'acquire' && request.holdsExpiry
  const writer = new ByteWriter(64).u8(isHolding ? HOLDS_EXPIRY : TYPES.indexOf(request.type))
  if (request.type !== 'acquire') return writer.varint(request.id).finish()
  writePriority(writer, request.priority)
  writer.varint(request.number)
  for (const keys of [request.shared, request.exclusive]) {
    writer.varint(keys.length)
    for (const key of keys) writer.bytes(key)
  }
  writer.varint(request.spans.length)
  for (const span of request.spans) writeSpan(writer, span)
  return writer.finish()
}

/** Throws Malformed. Keys are views into `bytes`. */
export function decodePessimisticLockRequest(bytes: Uint8Array): PessimisticLockRequest {
  const reader = new ByteReader(bytes)
  const type = TYPES[reader.u8()]
  if (type === undefined) throw new Malformed('unknown type of a request for locks')
  const request = type === 'acquire' ? readAcquire(reader) : { type, id: reader.varint() }
  reader.end()
  return request.type === 'acquire' && holdsExpiry(bytes)
    ? { ...request, holdsExpiry: true }
    : request
}

/** Reads an encoded request without validating it. */
export const holdsExpiry = (request: Uint8Array): boolean => request[0] === HOLDS_EXPIRY

function readAcquire(reader: ByteReader): PessimisticLockAcquire {
  const priority = readPriority(reader)
  const number = reader.varint()
  let left = PESSIMISTIC_LOCK_ITEMS_MAX
  const list = <T>(read: (reader: ByteReader) => T): readonly T[] => {
    const length = reader.count(left)
    left -= length
    return Array.from({ length }, () => read(reader))
  }
  const [shared, exclusive] = [list(readKey), list(readKey)]
  return { type: 'acquire', priority, number, shared, exclusive, spans: list(readSpan) }
}

/** Layout: time varint · flags u8. */
export function encodePessimisticLockStatus(status: PessimisticLockStatus): Uint8Array {
  const { time, isGranted, isContended, mustWaitAlone } = status
  const flags =
    (isGranted ? GRANTED : 0) | (isContended ? CONTENDED : 0) | (mustWaitAlone ? ALONE : 0)
  return new ByteWriter(12).varint(time).u8(flags).finish()
}

/** Throws Malformed. */
export function decodePessimisticLockStatus(bytes: Uint8Array): PessimisticLockStatus {
  const reader = new ByteReader(bytes)
  const time = reader.varint()
  const flags = reader.flags(GRANTED | CONTENDED | ALONE)
  reader.end()
  const is = (flag: number): boolean => (flags & flag) !== 0
  return { time, isGranted: is(GRANTED), isContended: is(CONTENDED), mustWaitAlone: is(ALONE) }
}
