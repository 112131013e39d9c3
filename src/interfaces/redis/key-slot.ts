import type { ByteString } from '../../client/redis/reply.ts'

export const SLOTS = 16_384

/** The CRC-16/XMODEM of the key or its tag, as in Redis Cluster. It does not affect placement. */
export function slotOf(key: ByteString): number {
  const hashed = /^[^{]*\{([^}]+)\}/.exec(key)?.[1] ?? key
  let crc = 0
  for (let at = 0; at < hashed.length; at++) {
    crc ^= hashed.charCodeAt(at) << 8
    for (let bit = 0; bit < 8; bit++) crc = ((crc << 1) ^ (crc & 0x8000 ? 0x1021 : 0)) & 0xffff
  }
  return crc % SLOTS
}
