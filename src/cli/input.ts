import { fstatSync, readFileSync, statSync } from 'node:fs'
import process from 'node:process'
import { addAbortSignal } from 'node:stream'
import { errorMessage } from '../base/platform/errors.ts'
import { concatBytes, utf8 } from '../base/protocol/bytes.ts'
import { errorOf, failure, KeyMeshError } from '../base/protocol/errors.ts'
import { VALUE_BYTES_MAX } from '../base/protocol/limits.ts'
import { checkKey } from '../client/calls/arguments.ts'
import { decodeBase64url } from '../interfaces/http/url-keys.ts'
import { InvalidOptions } from '../node/options.ts'

export const NO_PREFIX = new Uint8Array(0)

const STDIN = 0

/** `subject` names the input in error messages, for example "a value". */
interface SizeLimit {
  readonly bytesMax: number
  readonly subject: string
}

export function parseKey(text: string, isBase64url: boolean): Uint8Array {
  return checkKey(NO_PREFIX, parseKeyPart('KEY', text, isBase64url))
}

/** Parses a prefix or range bound, which unlike a key may be empty. */
export function parseKeyPart(name: string, text: string, isBase64url: boolean): Uint8Array {
  if (!isBase64url) return argumentBytes(name, text, 'use --base64url for binary keys')
  const bytes = decodeBase64url(text)
  if (bytes !== undefined) return bytes
  throw new InvalidOptions(`${name}: ${JSON.stringify(text)} is not base64url without padding`)
}

/**
 * Encodes an argument as UTF-8. Node.js replaces invalid bytes in arguments with U+FFFD, so that
 * character is rejected. Otherwise the command could write the wrong key or value.
 */
export function argumentBytes(name: string, text: string, advice: string): Uint8Array {
  if (!text.includes('\ufffd') && text.isWellFormed()) return utf8(text)
  throw new InvalidOptions(`${name}: is not UTF-8, or contains the character U+FFFD; ${advice}`)
}

/** Reads the argument VALUE, in which `-` stands for standard input. */
export async function readValue(text: string, signal: AbortSignal): Promise<Uint8Array> {
  if (text === '-')
    return await readStdin(signal, { bytesMax: VALUE_BYTES_MAX, subject: 'a value' })
  return argumentBytes('VALUE', text, 'use - to read a binary value from standard input')
}

/** Reads all of standard input. Rejects with `too_large` as soon as it exceeds `limit`. */
export async function readStdin(signal: AbortSignal, limit: SizeLimit): Promise<Uint8Array> {
  signal.throwIfAborted()
  // Reject a directory: Node.js would read it as empty input, and an empty value would be stored.
  if (fstatSync(STDIN).isDirectory()) {
    throw new InvalidOptions('standard input is a directory; use a file or a pipe')
  }
  const parts: Uint8Array[] = []
  let length = 0
  try {
    for await (const part of addAbortSignal(signal, process.stdin)) {
      const chunk = part as Uint8Array
      length += chunk.length
      if (length > limit.bytesMax) throw tooLarge('standard input', limit)
      parts.push(chunk)
    }
  } catch (error) {
    signal.throwIfAborted()
    if (error instanceof KeyMeshError) throw error
    const reason = errorMessage(error)
    throw new InvalidOptions(`standard input cannot be read: ${reason}`, { cause: error })
  }
  return concatBytes(parts)
}

export function readInputFile(file: string, limit: SizeLimit): Uint8Array {
  try {
    if (statSync(file).size <= limit.bytesMax) return readFileSync(file)
  } catch (cause) {
    const reason = errorMessage(cause)
    throw new InvalidOptions(`cannot read ${file}: ${reason}`, { cause })
  }
  throw tooLarge(file, limit)
}

function tooLarge(source: string, { bytesMax, subject }: SizeLimit): Error {
  const message = `${source} has more than ${bytesMax} bytes, the maximum for ${subject}`
  return errorOf(failure('too_large', message))
}
