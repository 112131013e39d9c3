import { ByteReader, ByteWriter } from '../../../../base/protocol/bytes.ts'
import { shiftedExpiry } from '../../../../base/protocol/history/dates.ts'
import { EXPIRY_HEADER_MARKER, hasExpiryHeader } from '../../../../base/protocol/redis/databases.ts'

/**
 * Precedes the head of a hash with expiring fields, so that it can be read without any page. Times
 * are cluster time, and `Infinity` stands for none.
 */
export interface ExpiryHeader {
  /** When the next field expires. */
  readonly nextMs: number
  /** When the last field expires, if all of them do. The stored key expires then at the latest. */
  readonly lastMs: number
  /** The expiry time that the key itself was given. */
  readonly keyMs: number
  /** Whether expired fields remain to be deleted. */
  readonly hasBacklog: boolean
  /**
   * Is added to the times in the hash's trees, which came from the backup of a cluster with another
   * cluster time. Unless it is 0, it needs cluster version 5.
   */
  readonly shiftMs: number
}

export const EXPIRY_HEADER_BYTES_MAX = 35

const FLAGS = { backlog: 1, shift: 2, all: 3 } as const

export function withExpiryHeader(header: ExpiryHeader, head: Uint8Array): Uint8Array {
  const writer = new ByteWriter(EXPIRY_HEADER_BYTES_MAX + head.length).u8(EXPIRY_HEADER_MARKER)
  for (const time of [header.nextMs, header.lastMs, header.keyMs])
    writer.varint(time === Infinity ? 0 : time)
  writer.u8((header.hasBacklog ? FLAGS.backlog : 0) | (header.shiftMs === 0 ? 0 : FLAGS.shift))
  if (header.shiftMs !== 0) writer.signed(header.shiftMs)
  return writer.raw(head).finish()
}

/** Returns the header and the ordinary head behind it. Throws Malformed. */
export function splitExpiryHeader(head: Uint8Array): readonly [ExpiryHeader, Uint8Array] {
  const reader = new ByteReader(head.subarray(1))
  const time = (): number => reader.varint() || Infinity
  const times = { nextMs: time(), lastMs: time(), keyMs: time() }
  const flags = reader.flags(FLAGS.all)
  const shiftMs = flags & FLAGS.shift ? reader.signed() : 0
  const header = { ...times, hasBacklog: (flags & FLAGS.backlog) !== 0, shiftMs }
  return [header, reader.raw(reader.remaining)]
}

/** Returns the head of a Redis value with its fields expiring `byMs` later. Throws Malformed. */
export function shiftFieldExpiries(head: Uint8Array, byMs: number): Uint8Array {
  if (!hasExpiryHeader(head)) return head
  const [{ nextMs, lastMs, keyMs, hasBacklog, shiftMs }, rest] = splitExpiryHeader(head)
  const shift = (time: number): number => (time === Infinity ? time : shiftedExpiry(time, byMs))
  const times = { nextMs: shift(nextMs), lastMs: shift(lastMs), keyMs: shift(keyMs) }
  return withExpiryHeader({ ...times, hasBacklog, shiftMs: shiftMs + byMs }, rest)
}

export function storedExpiry({ lastMs, keyMs }: ExpiryHeader): number | undefined {
  return finite(Math.min(lastMs, keyMs))
}

/** The expiry time that commands see. Another interface may have changed the stored one. */
export function keyExpiry(header: ExpiryHeader, storedMs: number | undefined): number | undefined {
  return storedMs === storedExpiry(header) ? finite(header.keyMs) : storedMs
}

const finite = (time: number): number | undefined => (time === Infinity ? undefined : time)
