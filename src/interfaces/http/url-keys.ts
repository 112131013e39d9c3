import { latin1Bytes, utf8Text } from '../../base/protocol/bytes.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { BadRequest, quoteValue } from './bad-request.ts'

/** How keys are written in a request. The default is UTF-8. */
export type Encoding = 'base64url' | undefined

/** Printable ASCII without `%` and without a leading dot. */
const PLAIN = /^[\x20-\x24\x26-\x2d\x2f-\x7e][\x20-\x24\x26-\x7e]*$/

export function decodeUrlKey(text: string, encoding: Encoding): Uint8Array {
  // Fast path: most keys need no decoding and have one byte per character.
  if (encoding === undefined && PLAIN.test(text) && text.length <= KEY_BYTES_MAX)
    return latin1Bytes(text)
  const plain = percentDecode(text)
  const key =
    encoding === undefined ? plain : readBase64url(Buffer.from(plain).toString(), 'the key')
  if (key.length === 0) throw new BadRequest('the key is empty; it must have at least 1 byte')
  if (key.length > KEY_BYTES_MAX) {
    throw new BadRequest(
      `the key has ${key.length} bytes; the maximum is ${KEY_BYTES_MAX}`,
      'too_large'
    )
  }
  if (encoding === undefined) checkText(key)
  return key
}

export function decodeHeaderKey(name: string, text: string): Uint8Array {
  const key = percentDecode(text)
  if (key.length > 0 && key.length <= KEY_BYTES_MAX) return key
  throw new BadRequest(`${name} has ${key.length} bytes; a key must have 1 to ${KEY_BYTES_MAX}`)
}

/** Rejects keys that HTTP libraries and proxies would alter unless they are in base64url. */
function checkText(key: Uint8Array): void {
  const text = utf8Text(key)
  if (text === undefined)
    throw new BadRequest('the key is not UTF-8; send it with encoding=base64url')
  if (text === '.' || text === '..') {
    throw new BadRequest(
      `URL parsers treat the key "${text}" as a relative path; send it with encoding=base64url`
    )
  }
}

/** Each character of `text` stands for one byte, because Node.js decodes requests as Latin-1. */
function percentDecode(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length)
  let length = 0
  for (let i = 0; i < text.length; i++) {
    if (text[i] !== '%') {
      bytes[length++] = text.charCodeAt(i)
      continue
    }
    const digits = text.slice(i + 1, i + 3)
    if (!/^[0-9A-Fa-f]{2}$/.test(digits)) {
      throw new BadRequest(
        `the key has a % without two hex digits (${quoteValue(text.slice(i, i + 3))}); write a ` +
          'literal % as %25'
      )
    }
    bytes[length++] = Number.parseInt(digits, 16)
    i += 2
  }
  return bytes.subarray(0, length)
}

/** Returns undefined unless `text` is canonical: no padding, and all unused bits are zero. */
export function decodeBase64url(text: string): Uint8Array | undefined {
  const bytes = Buffer.from(text, 'base64url')
  return bytes.toString('base64url') === text ? new Uint8Array(bytes) : undefined
}

/** Like `decodeBase64url`, but throws a BadRequest that starts with `name`. */
export function readBase64url(text: string, name: string): Uint8Array {
  const bytes = decodeBase64url(text)
  if (bytes !== undefined) return bytes
  throw new BadRequest(
    `${name} ${quoteValue(text)} is not base64url in canonical form, without padding`
  )
}
