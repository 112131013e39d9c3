import { ByteReader, ByteWriter } from '../../../../base/protocol/bytes.ts'
import { EXPIRY_HEADER_MARKER } from '../../../../base/protocol/redis/databases.ts'

/**
 * Precedes the head of a hash with expiring fields, so that it can be read without any page. Times
 * are in Unix ms, and `Infinity` stands for none.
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
}

export const EXPIRY_HEADER_BYTES_MAX = 26

export function withExpiryHeader(header: ExpiryHeader, head: Uint8Array): Uint8Array {
  const writer = new ByteWriter(EXPIRY_HEADER_BYTES_MAX + head.length).u8(EXPIRY_HEADER_MARKER)
  for (const time of [header.nextMs, header.lastMs, header.keyMs])
    writer.varint(time === Infinity ? 0 : time)
  return writer
    .u8(header.hasBacklog ? 1 : 0)
    .raw(head)
    .finish()
}

/** Returns the header and the ordinary head behind it. Throws Malformed. */
export function splitExpiryHeader(head: Uint8Array): readonly [ExpiryHeader, Uint8Array] {
  const reader = new ByteReader(head.subarray(1))
  const time = (): number => reader.varint() || Infinity
  const header = { nextMs: time(), lastMs: time(), keyMs: time(), hasBacklog: reader.boolean() }
  return [header, reader.raw(reader.remaining)]
}

export function storedExpiry({ lastMs, keyMs }: ExpiryHeader): number | undefined {
  return finite(Math.min(lastMs, keyMs))
}

/** The expiry time that commands see. Another interface may have changed the stored one. */
export function keyExpiry(header: ExpiryHeader, storedMs: number | undefined): number | undefined {
  return storedMs === storedExpiry(header) ? finite(header.keyMs) : storedMs
}

const finite = (time: number): number | undefined => (time === Infinity ? undefined : time)
