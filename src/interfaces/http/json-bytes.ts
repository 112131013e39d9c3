import { assert } from '../../base/platform/assert.ts'
import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '../../base/protocol/limits.ts'
import { BadRequest } from './bad-request.ts'

/** A key or value in JSON. A string stands for its UTF-8 bytes. */
export type JsonBytes = string | { readonly base64: string }

export function jsonBytes(bytes: Uint8Array): JsonBytes {
  return utf8Text(bytes) ?? { base64: Buffer.from(bytes).toString('base64') }
}

/** Serializes a Redis value, which can contain bytes and infinite scores. */
export function redisJson(value: unknown): string {
  return JSON.stringify(value, (_, each: unknown) => {
    if (typeof each === 'number' && !Number.isFinite(each)) return each > 0 ? 'inf' : '-inf'
    return each instanceof Uint8Array ? jsonBytes(each) : each
  })
}

/** Decodes a key or value that the schema requires. Throws BadRequest if it is badly encoded. */
export function bytesOf(json: JsonBytes | undefined, location: string): Uint8Array {
  assert(json !== undefined, `${location} is missing although the schema requires it`)
  if (typeof json === 'string') {
    if (json.isWellFormed()) return utf8(json)
    throw new BadRequest(
      `${location} has an unpaired surrogate; send binary data as {"base64":"…"}`
    )
  }
  const bytes = Buffer.from(json.base64, 'base64')
  // `Buffer.from` skips invalid characters, so check the round trip.
  if (bytes.toString('base64') === json.base64) return bytes
  throw new BadRequest(`${location}.base64 must be base64 with padding, in canonical form`)
}

export function checkSize(bytes: Uint8Array, kind: 'key' | 'value', location: string): Uint8Array {
  const { length } = bytes
  const bytesMax = kind === 'key' ? KEY_BYTES_MAX : VALUE_BYTES_MAX
  if (length > bytesMax) {
    throw new BadRequest(
      `${location}: the ${kind} has ${length} bytes; the maximum is ${bytesMax}`,
      'too_large'
    )
  }
  if (kind === 'key' && length === 0)
    throw new BadRequest(`${location}: the key is empty; it must have at least 1 byte`)
  return bytes
}
