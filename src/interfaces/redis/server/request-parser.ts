import { sliceToByteString } from '../../../client/redis/byte-string.ts'
import { type Argv, ReplyError } from '../../../client/redis/reply.ts'
import { CHANGE_BYTES_MAX } from '../evaluation/write-limits.ts'
import { splitInline } from './inline.ts'

/** After this error, the start of the next command is unknown, so the connection must end. */
export class ProtocolError extends Error {
  override readonly name = 'ProtocolError'
}

export const COMMAND_BYTES_MAX = CHANGE_BYTES_MAX
/** Each argument counts as this many more bytes, because even an empty one takes memory. */
const ARGUMENT_BYTES = 8
/** The approximate memory of an argument beyond its size, and of a command without arguments. */
const OVERHEAD_BYTES = { argument: 24, command: 256 } as const
/** A larger buffer is not kept for a small unread rest. */
const PINNED_BYTES_MAX = 16 * 1024
const LINE_BYTES_MAX = 64 * 1024

// These limits are those of Redis.
const LIMITS = { multibulk: 2 ** 31 - 1, bulk: 512 * 1024 * 1024 }
const UNAUTHENTICATED_LIMITS = { multibulk: 10, bulk: 16_384 }

const LINE_FEED = 0x0a
const CARRIAGE_RETURN = 0x0d
const ASTERISK = 0x2a
const DOLLAR = 0x24
const MINUS = 0x2d
const ZERO = 0x30
const NO_LENGTH = -1
const EMPTY = Buffer.alloc(0)

export function sizeOf(argv: Argv): number {
  let bytes = 0
  for (const argument of argv) bytes += ARGUMENT_BYTES + argument.length
  return bytes
}

/** The approximate memory of a parsed command. */
export function memoryOf(argv: Argv): number {
  return OVERHEAD_BYTES.command + argv.length * OVERHEAD_BYTES.argument + sizeOf(argv)
}

/** Splits the input of a connection into commands. */
export class RequestParser {
  #buffer: Buffer = EMPTY
  #at = 0
  #chunks: Buffer[] = []
  #chunkBytes = 0
  #argv: string[] = []
  #missingArguments = 0
  #commandBytes = 0
  /** The unread bytes of the current argument, including its line break. */
  #bulkBytes = NO_LENGTH
  #isAuthenticated = false

  get bufferedBytes(): number {
    return this.#buffer.length - this.#at + this.#chunkBytes
  }

  /** The size of the incomplete argument, unless it is being skipped. */
  get announcedBytes(): number {
    return this.#commandBytes > COMMAND_BYTES_MAX ? 0 : Math.max(0, this.#bulkBytes)
  }

  /** The memory of the incomplete command's complete arguments. */
  get parsedBytes(): number {
    const count = this.#argv.length
    if (count === 0) return 0
    return this.#commandBytes - this.announcedBytes + count * OVERHEAD_BYTES.argument
  }

  /** Frees the input that has been parsed, which an idle connection would otherwise keep. */
  compact(): void {
    const { length } = this.#buffer
    if (length <= PINNED_BYTES_MAX || 4 * (length - this.#at) > length) return
    this.#buffer = Buffer.from(this.#buffer.subarray(this.#at))
    this.#at = 0
  }

  push(chunk: Buffer): void {
    if (this.bufferedBytes === 0) {
      this.#buffer = chunk
      this.#at = 0
    } else {
      this.#chunks.push(chunk)
      this.#chunkBytes += chunk.length
    }
  }

  /**
   * Returns the next command, or undefined if it has not arrived completely. Throws a ReplyError
   * after skipping a command that is too large, and a ProtocolError for malformed input.
   */
  next(isAuthenticated: boolean): Argv | undefined {
    this.#isAuthenticated = isAuthenticated
    while (this.#missingArguments <= 0) {
      const end = this.#lineEnd()
      if (end === undefined) return undefined
      if (this.#buffer[this.#at] === ASTERISK) {
        this.#missingArguments = this.#readLength('multibulk', end)
        this.#commandBytes = 0
      } else {
        const words = this.#readInline(end)
        if (words.length > 0) return words
      }
    }
    for (; this.#missingArguments > 0; this.#missingArguments--)
      if (!this.#readArgument()) return undefined
    const argv = this.#argv
    this.#argv = []
    if (this.#commandBytes <= COMMAND_BYTES_MAX) return argv
    throw new ReplyError(
      `ERR the command has ${this.#commandBytes} bytes; the maximum is ${COMMAND_BYTES_MAX}`
    )
  }

  #readInline(end: number): Argv {
    const words = splitInline(this.#buffer.toString('latin1', this.#at, end))
    if (words === undefined) throw new ProtocolError('unbalanced quotes in request')
    this.#at = end + 1
    return words
  }

  #readArgument(): boolean {
    if (this.#bulkBytes === NO_LENGTH && !this.#readBulkHeader()) return false
    if (this.#commandBytes > COMMAND_BYTES_MAX) return this.#skipArgument()
    if (this.#bulkBytes > this.bufferedBytes) return false
    if (this.#at + this.#bulkBytes > this.#buffer.length) this.#refill()
    const end = this.#at + this.#bulkBytes
    if (this.#buffer[end - 1] !== LINE_FEED) throw new ProtocolError('invalid bulk length')
    this.#argv.push(sliceToByteString(this.#buffer, this.#at, end - 2))
    this.#at = end
    this.#bulkBytes = NO_LENGTH
    return true
  }

  #readBulkHeader(): boolean {
    const end = this.#lineEnd()
    if (end === undefined) return false
    const type = this.#buffer[this.#at] as number
    if (type !== DOLLAR) throw new ProtocolError(`expected '$', got '${String.fromCharCode(type)}'`)
    const length = this.#readLength('bulk', end)
    if (length < 0) throw new ProtocolError('invalid bulk length')
    this.#bulkBytes = length + 2
    this.#commandBytes += ARGUMENT_BYTES + length
    return true
  }

  #skipArgument(): boolean {
    this.#argv.length = 0
    if (this.#at + this.#bulkBytes > this.#buffer.length) this.#refill()
    const skipped = Math.min(this.#bulkBytes, this.#buffer.length - this.#at)
    this.#at += skipped
    this.#bulkBytes = this.#bulkBytes - skipped || NO_LENGTH
    return this.#bulkBytes === NO_LENGTH
  }

  #readLength(kind: keyof typeof LIMITS, end: number): number {
    const buffer = this.#buffer
    const isNegative = buffer[this.#at + 1] === MINUS
    const start = this.#at + (isNegative ? 2 : 1)
    let length = start < end - 1 && buffer[end - 1] === CARRIAGE_RETURN ? 0 : Number.NaN
    for (let at = start; at < end - 1; at++) {
      const digit = (buffer[at] as number) - ZERO
      length = digit >= 0 && digit <= 9 ? length * 10 + digit : Number.NaN
    }
    if (!(length <= LIMITS[kind])) throw new ProtocolError(`invalid ${kind} length`)
    if (!this.#isAuthenticated && length > UNAUTHENTICATED_LIMITS[kind])
      throw new ProtocolError(`unauthenticated ${kind} length`)
    this.#at = end + 1
    return isNegative ? -length : length
  }

  #lineEnd(): number | undefined {
    for (;;) {
      const buffer = this.#buffer
      const limit = Math.min(buffer.length, this.#at + LINE_BYTES_MAX)
      // Most lines have about four bytes, and for those a loop is faster than `indexOf`.
      for (let at = this.#at; at < limit; at++) if (buffer[at] === LINE_FEED) return at
      if (limit < buffer.length) throw new ProtocolError('too big inline request')
      if (this.#chunkBytes === 0) return undefined
      this.#refill()
    }
  }

  #refill(): void {
    const chunks = this.#chunks
    if (this.#at < this.#buffer.length) chunks.unshift(this.#buffer.subarray(this.#at))
    this.#buffer = chunks.length > 1 ? Buffer.concat(chunks) : (chunks[0] ?? EMPTY)
    this.#at = 0
    this.#chunks = []
    this.#chunkBytes = 0
  }
}
