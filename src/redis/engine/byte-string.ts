import type { ByteString } from './reply.ts'

export function toByteString(bytes: Uint8Array): ByteString {
  return Buffer.prototype.latin1Slice.call(bytes, 0, bytes.length)
}

export function toBytes(text: ByteString): Buffer {
  return Buffer.from(text, 'latin1')
}
