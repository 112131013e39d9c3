/** The reflected polynomials of the checksums in use. */
export const CRC_32 = 0xedb88320
export const CRC_32C = 0x82f63b78

/**
 * Returns the bit among `bytes` checked bytes whose flip alone explains `difference`, the XOR of
 * the stored and the computed checksum. A CRC gives each bit a difference of its own. Heavier
 * damage is mistaken for a flipped bit with a chance of 2^-32 per checked bit.
 */
export function locateFlippedBit(
  polynomial: number,
  difference: number,
  bytes: number
): number | undefined {
  let expected = polynomial | 0
  for (let bit = bytes * 8 - 1; bit >= 0; bit--) {
    if (expected === (difference | 0)) return bit
    expected = (expected >>> 1) ^ (-(expected & 1) & polynomial)
  }
  return undefined
}

/** Whether the flipped bit is in the stored checksum itself. */
export const isSingleBit = (difference: number): boolean =>
  difference !== 0 && (difference & (difference - 1)) === 0

/** Does nothing if `bit` lies outside `bytes`. */
export function flipBit(bytes: Uint8Array, bit: number): void {
  const at = Math.floor(bit / 8)
  if (at >= 0 && at < bytes.length) bytes[at] = (bytes[at] as number) ^ (1 << (bit & 7))
}
