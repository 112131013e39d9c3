import { transientSlab } from '../../../base/protocol/encoding/slab.ts'

/** Converts a key to a Map key with one character per byte (0.1 µs for 28 bytes). */
export function keyText(key: Uint8Array): string {
  return Buffer.prototype.latin1Slice.call(key, 0, key.length)
}

export function keyOfText(text: string): Uint8Array {
  const key = transientSlab.allocate(text.length)
  for (let i = 0; i < text.length; i++) key[i] = text.charCodeAt(i)
  return key
}
