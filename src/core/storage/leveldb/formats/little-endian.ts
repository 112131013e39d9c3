import type { ByteWriter } from '../../../../base/protocol/bytes.ts'

// LevelDB's fixed-width integers are little-endian, unlike those of ByteWriter and ByteReader.

/** Reads a u32. Bytes beyond the end count as zero. */
export function fixed32At(bytes: Uint8Array, offset: number): number {
  let value = 0
  for (let i = 3; i >= 0; i--) value = value * 256 + (bytes[offset + i] ?? 0)
  return value
}

export function writeFixed32(writer: ByteWriter, value: number): ByteWriter {
  for (let shift = 0; shift < 32; shift += 8) writer.u8((value >>> shift) & 0xff)
  return writer
}
