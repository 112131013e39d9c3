import type { ByteString } from './reply.ts'

export function toByteString(bytes: Uint8Array): ByteString {
  return sliceToByteString(bytes, 0, bytes.length)
}

export function sliceToByteString(bytes: Uint8Array, start: number, end: number): ByteString {
  return Buffer.prototype.latin1Slice.call(bytes, start, end)
}

export function toBytes(text: ByteString): Buffer {
  return Buffer.from(text, 'latin1')
}

/** The caller must fill the first `offset` bytes. */
export function toBytesAfter(offset: number, text: ByteString): Buffer {
  const bytes = Buffer.allocUnsafe(offset + text.length)
  bytes.write(text, offset, 'latin1')
  return bytes
}
