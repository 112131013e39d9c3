import { Buffer } from 'node:buffer'
import { fstatSync, readFileSync, statSync } from 'node:fs'
import process from 'node:process'
import { addAbortSignal } from 'node:stream'
import { checkKey } from '../client/arguments.ts'
import { concatBytes, utf8 } from '../protocol/bytes.ts'
import { errorOf, failure, KeyMeshError } from '../protocol/errors.ts'
import { VALUE_BYTES_MAX } from '../protocol/limits.ts'
import { InvalidOptions } from '../server/options.ts'

const NO_PREFIX = new Uint8Array(0)

/** The bytes that the KEY of a command names. Throws InvalidOptions or KeyMeshError. */
export function parseKey(text: string, isBase64url: boolean): Uint8Array {
  const bytes = isBase64url
    ? parseBase64url(text)
    : argumentBytes('KEY', text, 'name it by --base64url')
  return checkKey(NO_PREFIX, bytes)
}

/** The bytes that an option names, of which a key may be made. */
export function parseKeyPart(name: string, text: string, isBase64url: boolean): Uint8Array {
  return isBase64url
    ? parseBase64url(text, name)
    : argumentBytes(name, text, 'give it by --base64url')
}

/**
 * The UTF-8 of an argument. Node.js has put U+FFFD where the bytes of a command line were not
 * UTF-8: what was meant is lost, and another key or value must not be written in its place.
 */
export function argumentBytes(name: string, text: string, advice: string): Uint8Array {
  if (!text.includes('\ufffd') && text.isWellFormed()) return utf8(text)
  throw new InvalidOptions(`${name}: is not UTF-8, or has the character U+FFFD; ${advice}`)
}

function parseBase64url(text: string, name = 'KEY'): Uint8Array {
  const bytes = decodeBase64url(text)
  if (bytes !== undefined) return bytes
  throw new InvalidOptions(`${name}: ${JSON.stringify(text)} is not base64url without padding`)
}

/**
 * One text for each sequence of bytes: no padding, and no bits left over that are not 0. Undefined:
 * `text` is none.
 */
export function decodeBase64url(text: string): Uint8Array | undefined {
  const bytes = Buffer.from(text, 'base64url')
  return bytes.toString('base64url') === text ? new Uint8Array(bytes) : undefined
}

const STDIN = 0

/** All of standard input. Rejects with `too_large` as soon as it is more than a value may have. */
export function readStdinValue(signal: AbortSignal): Promise<Uint8Array> {
  return readStdin(signal, { bytesMax: VALUE_BYTES_MAX, subject: 'a value' })
}

/** How much may come, and of what, for messages. */
export interface SizeLimit {
  readonly bytesMax: number
  readonly subject: string
}

/** The same for anything else. */
export async function readStdin(signal: AbortSignal, limit: SizeLimit): Promise<Uint8Array> {
  signal.throwIfAborted()
  // Node.js takes a directory for an empty file: the value would be lost without a word.
  if (fstatSync(STDIN).isDirectory()) {
    throw new InvalidOptions('standard input is a directory: give a file or a pipe')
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
    const reason = error instanceof Error ? error.message : String(error)
    throw new InvalidOptions(`standard input cannot be read: ${reason}`, { cause: error })
  }
  return concatBytes(parts)
}

/** The same of a file. Throws InvalidOptions or KeyMeshError. */
export function readInputFile(file: string, limit: SizeLimit): Uint8Array {
  try {
    if (statSync(file).size <= limit.bytesMax) return readFileSync(file)
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new InvalidOptions(`cannot read ${file}: ${reason}`, { cause })
  }
  throw tooLarge(file, limit)
}

function tooLarge(source: string, { bytesMax, subject }: SizeLimit): Error {
  const message = `${source} is over ${bytesMax} bytes, the most ${subject} may have`
  return errorOf(failure('too_large', message))
}
