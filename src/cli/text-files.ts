import fs from 'node:fs'
import { errorCode } from '../base/platform/errors.ts'
import { findJsonError } from '../base/protocol/encoding/json-syntax.ts'
import { InvalidOptions } from '../node/options.ts'

const PIPE_MS_MAX = 5_000
const PIPE_POLL_MS = 20

/**
 * Reads a whole file or pipe, such as `<(command)`. Throws if it exceeds `bytesMax`, or if the pipe
 * is still open after `pipeMsMax`.
 */
export function readSmallFile(file: string, bytesMax: number, pipeMsMax = PIPE_MS_MAX): Uint8Array {
  // Without O_NONBLOCK, opening a FIFO that has no writer would block forever.
  const descriptor = fs.openSync(file, fs.constants.O_RDONLY | fs.constants.O_NONBLOCK)
  try {
    const bytes = new Uint8Array(bytesMax + 1)
    const deadline = performance.now() + pipeMsMax
    let length = 0
    while (length <= bytesMax) {
      const read = readSome(descriptor, bytes.subarray(length))
      if (read === 0) return bytes.subarray(0, length)
      if (read === 'later' && performance.now() >= deadline) {
        throw new Error(
          `the program that writes to the pipe did not close it within ${pipeMsMax} ms`
        )
      }
      if (read === 'later') sleepSync()
      else length += read
    }
    throw new Error(`the file has more than ${bytesMax} bytes`)
  } finally {
    fs.closeSync(descriptor)
  }
}

function readSome(descriptor: number, into: Uint8Array): number | 'later' {
  try {
    return fs.readSync(descriptor, into)
  } catch (error) {
    if (errorCode(error) === 'EAGAIN') return 'later'
    throw error
  }
}

/** Blocks the thread briefly. That is harmless: settings are read before anything else runs. */
function sleepSync(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PIPE_POLL_MS)
}

/** Decodes UTF-8 and strips any byte order mark. Throws InvalidOptions for other encodings. */
export function decodeTextFile(bytes: Uint8Array, source: string): string {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes)
  } catch (cause) {
    throw new InvalidOptions(`${source} is not UTF-8; save it as UTF-8`, { cause })
  }
}

/** Throws InvalidOptions with the line and column of a syntax error. */
export function parseJson(text: string, source: string): unknown {
  const fault = findJsonError(text)
  if (fault !== undefined) throw new InvalidOptions(`${source} ${fault}`)
  return JSON.parse(text)
}
