import { DATABASES } from '../../../base/protocol/redis/databases.ts'
import { type ByteString, ReplyError } from '../../../client/redis/reply.ts'
import { INT64_MAX, INT64_MIN, parseDouble, parseInt64, parseInteger } from './numbers.ts'

// Error texts are part of the protocol, because clients match them. They follow Redis.

export const SYNTAX_ERROR = 'ERR syntax error'
export const NOT_AN_INTEGER = 'ERR value is not an integer or out of range'
export const NOT_A_FLOAT = 'ERR value is not a valid float'
export const NOT_POSITIVE = 'ERR value is out of range, must be positive'
export const NO_SUCH_KEY = 'ERR no such key'

export function fail(message: string): never {
  throw new ReplyError(message)
}

export function commandName(argv: readonly ByteString[]): string {
  return (argv[0] ?? '').toLowerCase()
}

export function failArity(name: string): never {
  return fail(`ERR wrong number of arguments for '${name}' command`)
}

export function integer(text: ByteString, error = NOT_AN_INTEGER): number {
  return parseInteger(text) ?? fail(error)
}

export function integerAtLeast(text: ByteString, min: number, error: string): number {
  const value = integer(text, error)
  return value >= min ? value : fail(error)
}

/** Parses a count that may be negative. Rejects -2^63, whose absolute value overflows an int64. */
export function signedCount(text: ByteString): number {
  if (int64(text) > INT64_MIN) return Number(text)
  return fail(`ERR value is out of range, value must between ${-INT64_MAX} and ${INT64_MAX}`)
}

export function int64(text: ByteString, error = NOT_AN_INTEGER): bigint {
  return parseInt64(text) ?? fail(error)
}

export function double(text: ByteString, error = NOT_A_FLOAT): number {
  return parseDouble(text) ?? fail(error)
}

export function parseDatabase(text: ByteString): number {
  const database = integer(text)
  return database >= 0 && database < DATABASES ? database : fail('ERR DB index is out of range')
}

/** Returns the one of `keywords` that equals `text`, ignoring case, or fails with `error`. */
export function oneOf<const K extends string>(
  text: ByteString,
  keywords: readonly K[],
  error = SYNTAX_ERROR
): K {
  const keyword = text.toLowerCase() as K
  return keywords.includes(keyword) ? keyword : fail(error)
}

/** The positions from `start` up to, but not including, `end`. */
export type Span = readonly [start: number, end: number]

/** Converts inclusive indexes to a span. Negative indexes count from the end. */
export function indexSpan(first: number, last: number, size: number): Span {
  const start = Math.max(first < 0 ? size + first : first, 0)
  const end = Math.min((last < 0 ? size + last : last) + 1, size)
  return start < end ? [start, end] : [0, 0]
}

/** Reads the arguments of a command in order. A missing argument is a syntax error. */
export class ArgumentReader {
  readonly #argv: readonly ByteString[]
  #at: number

  constructor(argv: readonly ByteString[], start: number) {
    this.#argv = argv
    this.#at = start
  }

  get remaining(): number {
    return this.#argv.length - this.#at
  }

  peek(): ByteString | undefined {
    return this.#argv[this.#at]
  }

  next(): ByteString {
    return this.#argv[this.#at++] ?? fail(SYNTAX_ERROR)
  }

  take(count: number): ByteString[] {
    if (count > this.remaining) fail(SYNTAX_ERROR)
    this.#at += count
    return this.#argv.slice(this.#at - count, this.#at)
  }

  rest(): ByteString[] {
    return this.take(this.remaining)
  }

  /**
   * Consumes the next argument if it equals `keyword`, ignoring case, and at least `values` more
   * arguments follow. Returns whether it did.
   */
  accept(keyword: string, values = 0): boolean {
    const text = this.#argv[this.#at]
    if (text?.length !== keyword.length || this.remaining <= values) return false
    if (text.toLowerCase() !== keyword) return false
    this.#at++
    return true
  }

  acceptAny<const K extends string>(keywords: readonly K[], values = 0): K | undefined {
    for (const keyword of keywords) if (this.accept(keyword, values)) return keyword
    return undefined
  }

  end(): void {
    if (this.remaining > 0) fail(SYNTAX_ERROR)
  }
}
