import type { ByteWriter } from '../../../../base/protocol/bytes.ts'

// LevelDB's fixed-width integers are little-endian, unlike those of ByteWriter and ByteReader.

export const viewOf = ({ buffer, byteOffset, length }: Uint8Array): DataView =>
  new DataView(buffer, byteOffset, length)

/** Reads a u32. Bytes beyond the end count as zero. */
export function fixed32At(bytes: Uint8Array, offset: number): number {
  const low = (bytes[offset] ?? 0) | ((bytes[offset + 1] ?? 0) << 8)
  return (low | ((bytes[offset + 2] ?? 0) << 16) | ((bytes[offset + 3] ?? 0) << 24)) >>> 0
}

export function writeFixed32(writer: ByteWriter, value: number): ByteWriter {
  for (let shift = 0; shift < 32; shift += 8) writer.u8((value >>> shift) & 0xff)
  return writer
}
