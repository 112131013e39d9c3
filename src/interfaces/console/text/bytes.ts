import { INVALID_BYTE_OFFSET, losslessText } from '../../../base/protocol/encoding/lossless-text.ts'
import type { JsonKey } from '../../../base/protocol/inspection/api.ts'

/** Bytes as a string with one character per byte, so that `<` and `startsWith` compare bytes. */
export type ByteString = string

const ARGUMENTS_MAX = 8_192

/** Characters that are invisible or that reorder the text around them, and invalid bytes. */
export const HIDDEN = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u
const NEEDS_ESCAPE = new RegExp(`${HIDDEN.source}|\\\\(?=x[0-9a-fA-F]{2})`, 'gu')

export const toArray = (bytes: ByteString): Uint8Array<ArrayBuffer> =>
  new Uint8Array(bytes.length).map((_, i) => bytes.charCodeAt(i))

export function fromArray(array: Uint8Array): ByteString {
  let bytes = ''
  for (let i = 0; i < array.length; i += ARGUMENTS_MAX)
    bytes += String.fromCharCode(...array.subarray(i, i + ARGUMENTS_MAX))
  return bytes
}

export const encodeText = (text: string): ByteString => fromArray(new TextEncoder().encode(text))

/** Decodes UTF-8 without losing invalid bytes. The result is well-formed if there are none. */
export const decodeText = (bytes: ByteString): string => losslessText(toArray(bytes))

const hex = (value: number, digits = 2): string => value.toString(16).padStart(digits, '0')

/** Returns a label such as `U+202E` or `\xff` for one character of the output of `decodeText`. */
export function codeOf(character: string): string {
  const code = character.codePointAt(0) ?? 0
  return character.isWellFormed()
    ? `U+${hex(code, 4).toUpperCase()}`
    : `\\x${hex(code - INVALID_BYTE_OFFSET)}`
}

/** Returns text for input fields and URLs, in which `\xNN` stands for one byte. */
export function escapeBytes(bytes: ByteString): string {
  return decodeText(bytes).replace(NEEDS_ESCAPE, (character) =>
    character.isWellFormed()
      ? encodeText(character).replace(/./gs, (byte) => `\\x${hex(byte.charCodeAt(0))}`)
      : codeOf(character)
  )
}

export function unescapeBytes(text: string): ByteString {
  return encodeText(text).replace(/\\x([0-9a-fA-F]{2})/g, (_, digits: string) =>
    String.fromCharCode(Number.parseInt(digits, 16))
  )
}

export const toBase64url = (bytes: ByteString): string =>
  btoa(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')

export const fromJson = (json: JsonKey): ByteString =>
  typeof json === 'string' ? encodeText(json) : atob(json.base64)

/** Reads a key from the response to a call with `encoding=base64url`. */
export const fromBase64url = (json: JsonKey): ByteString =>
  atob(typeof json === 'string' ? json.replaceAll('-', '+').replaceAll('_', '/') : json.base64)

export function hexDump(bytes: ByteString): string {
  const lines = (bytes.match(/.{1,16}/gs) ?? []).map((line, i) => {
    const digits = [...line].map((byte) => hex(byte.charCodeAt(0))).join(' ')
    return `${hex(i * 16, 5)}  ${digits.padEnd(47)}  ${line.replace(/[^ -~]/g, '.')}`
  })
  return lines.join('\n')
}
