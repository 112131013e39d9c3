import type { ByteString } from '../redis/reply.ts'

// Replaces redis/byte-string.ts in the browser build, which has no Buffer. TextDecoder cannot help:
// its "latin1" is Windows-1252.

/** Stays far below the number of arguments that a call may have. */
const CHUNK_BYTES = 4_096

export function toByteString(bytes: Uint8Array): ByteString {
  return sliceToByteString(bytes, 0, bytes.length)
}

export function sliceToByteString(bytes: Uint8Array, start: number, end: number): ByteString {
  let text = ''
  for (let at = start; at < end; at += CHUNK_BYTES)
    text += String.fromCharCode(...bytes.subarray(at, Math.min(end, at + CHUNK_BYTES)))
  return text
}

export const toBytes = (text: ByteString): Uint8Array => toBytesAfter(0, text)

export function toBytesAfter(offset: number, text: ByteString): Uint8Array {
  const bytes = new Uint8Array(offset + text.length)
  for (let i = 0; i < text.length; i++) bytes[offset + i] = text.charCodeAt(i)
  return bytes
}
