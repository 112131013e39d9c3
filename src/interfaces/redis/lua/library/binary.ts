// Big-endian numbers in byte strings, for cmsgpack and struct.

const scratch = Buffer.alloc(8)

/** Returns the lowest `size` bytes of the two's complement. */
export function packInteger(value: number, size: number): string {
  if (size <= 4) {
    const bytes = String.fromCharCode(
      value >>> 24,
      (value >>> 16) & 255,
      (value >>> 8) & 255,
      value & 255
    )
    return bytes.slice(4 - size)
  }
  scratch.writeBigUInt64BE(
    BigInt.asUintN(64, BigInt(Number.isFinite(value) ? Math.trunc(value) : 0))
  )
  return scratch.toString('latin1', Math.max(0, 8 - size)).padStart(size, value < 0 ? '\xff' : '\0')
}

export function unpackInteger(bytes: string, isSigned: boolean): number {
  const isNegative = isSigned && bytes.charCodeAt(0) >= 0x80
  let value = isNegative ? -1 : 0
  for (let at = 0; at < bytes.length; at++) value = value * 256 + bytes.charCodeAt(at)
  return value
}

export function packFloat(value: number, size: number): string {
  if (size === 4) scratch.writeFloatBE(value)
  else scratch.writeDoubleBE(value)
  return scratch.toString('latin1', 0, size)
}

export function unpackFloat(bytes: string): number {
  scratch.write(bytes, 'latin1')
  return bytes.length === 4 ? scratch.readFloatBE() : scratch.readDoubleBE()
}
