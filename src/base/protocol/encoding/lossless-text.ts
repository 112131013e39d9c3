import { concatBytes, utf8 } from '../bytes.ts'

/**
 * A byte that is not part of valid UTF-8 becomes this lone surrogate plus the byte. Those of PEP
 * 383 are halves of emoji. These belong to unassigned planes, so text that was cut never has them.
 */
export const INVALID_BYTE_OFFSET = 0xda00
const INVALID_BYTE = /([\uda80-\udaff])/u
/** The lowest code point that needs a sequence of each length. */
const CODE_MIN = [0, 0, 0x80, 0x800, 0x1_0000]
const ARGUMENTS_MAX = 8_192

const lenientUtf8 = new TextDecoder('utf-8', { ignoreBOM: true })

/** Decodes UTF-8 so that different bytes give different text. The text does not sort as they do. */
export function losslessText(bytes: Uint8Array): string {
  const plain = lenientUtf8.decode(bytes)
  if (!plain.includes('\ufffd')) return plain
  let text = ''
  const codes: number[] = []
  for (let at = 0; at < bytes.length;) {
    const first = bytes[at] as number
    const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4
    const code = length === 1 ? first : sequenceAt(bytes, at, length)
    at += code === undefined ? 1 : length
    if (codes.push(code ?? INVALID_BYTE_OFFSET + first) === ARGUMENTS_MAX)
      text += String.fromCodePoint(...codes.splice(0))
  }
  return text + String.fromCodePoint(...codes)
}

/** The code point of a multi-byte sequence, or undefined if it is invalid (RFC 3629). */
function sequenceAt(bytes: Uint8Array, at: number, length: number): number | undefined {
  // A byte that cannot begin a sequence makes the result negative or too large.
  let code = (bytes[at] as number) - (0x100 - (0x100 >> length))
  for (let i = 1; i < length; i++) {
    const bits = (bytes[at + i] ?? 0) ^ 0x80
    if (bits >= 0x40) return undefined
    code = code * 0x40 + bits
  }
  const isScalar = code < 0xd800 || (code > 0xdfff && code <= 0x10_ffff)
  return isScalar && code >= (CODE_MIN[length] as number) ? code : undefined
}

/** Reverses `losslessText`. Returns undefined for text that it never returns. */
export function losslessBytes(text: string): Uint8Array | undefined {
  if (text.isWellFormed()) return utf8(text)
  const encode = (part: string, i: number): Uint8Array =>
    i % 2 === 0 ? utf8(part) : Uint8Array.of(part.charCodeAt(0) - INVALID_BYTE_OFFSET)
  const bytes = concatBytes(text.split(INVALID_BYTE).map(encode))
  return losslessText(bytes) === text ? bytes : undefined
}
