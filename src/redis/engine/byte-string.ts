import type { ByteString } from './reply.ts'

export function toByteString(bytes: Uint8Array): ByteString {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1')
}

export function toBytes(text: ByteString): Buffer {
  return Buffer.from(text, 'latin1')
}
