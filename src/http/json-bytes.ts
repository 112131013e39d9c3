import { assert } from '../platform/assert.ts'
import { utf8, utf8Text } from '../protocol/bytes.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '../protocol/limits.ts'
import { BadRequest } from './url-keys.ts'

/** Keys and values in JSON: a text stands for its UTF-8. */
export type JsonBytes = string | { readonly base64: string }

/** Text if they are UTF-8. */
export function jsonBytes(bytes: Uint8Array): JsonBytes {
  return utf8Text(bytes) ?? { base64: Buffer.from(bytes).toString('base64') }
}

/** Throws BadRequest. Requires: `json` is there, by its schema. */
export function bytesOf(json: JsonBytes | undefined, location: string): Uint8Array {
  assert(json !== undefined, `${location} passed the schema without its bytes`)
  if (typeof json === 'string') {
    if (json.isWellFormed()) return utf8(json)
    throw new BadRequest(`${location} has half a surrogate pair, which is not UTF-8: use base64`)
  }
  const bytes = Buffer.from(json.base64, 'base64')
  // Node.js passes over what is none.
  if (bytes.toString('base64') === json.base64) return bytes
  throw new BadRequest(`${location}.base64 must be base64 with padding, in canonical form`)
}

/** Throws BadRequest unless `bytes` can be a key or a value. */
export function checkSize(bytes: Uint8Array, kind: 'key' | 'value', location: string): Uint8Array {
  const { length } = bytes
  const bytesMax = kind === 'key' ? KEY_BYTES_MAX : VALUE_BYTES_MAX
  if (length > bytesMax) {
    throw new BadRequest(
      `${location}: a ${kind} has at most ${bytesMax} bytes, not ${length}`,
      'too_large'
    )
  }
  if (kind === 'key' && length === 0) throw new BadRequest(`${location}: a key has at least 1 byte`)
  return bytes
}
