import { toUint8Array, utf8 } from '../protocol/bytes.ts'
import { invalid } from '../protocol/errors.ts'
import type { Codec } from './api.ts'

const strictUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

const JSON_FORMAT: Format = {
  name: 'JSON',
  roundTrips: (value) => {
    switch (typeof value) {
      case 'string':
      case 'boolean':
        return true
      case 'number':
        return Number.isFinite(value)
      case 'object':
        return value === null ? true : undefined
      default:
        return false
    }
  }
}

/**
 * JSON. Refuses what would not come back as it was: bigint, NaN, infinities, functions, symbols,
 * cycles, all objects but arrays and plain ones (Map, Set, Date, Uint8Array, …). -0 is stored as 0,
 * which equals it. Parts that are undefined are stored as `JSON.stringify` does: properties are
 * left out, items of arrays are null. Reading refuses an integer that a number cannot hold exactly.
 */
export function json<V = unknown>(): Codec<V> {
  return {
    encode: (value) => {
      checkEncodable(value, JSON_FORMAT)
      return utf8(JSON.stringify(value))
    },
    decode: (bytes) => parse(strictUtf8.decode(bytes)) as V
  }
}

/**
 * What clients use where no codec is given: `json`, which reads text that is no JSON as a string.
 * So what `keymesh put` or `curl` stored can be read.
 */
export function jsonOrText<V = unknown>(): Codec<V> {
  return {
    encode: json<V>().encode,
    decode: (bytes) => {
      const stored = strictUtf8.decode(bytes)
      // Such as the start of a hash in hex: no program writes a number in this way.
      if (HUGE_EXPONENT.test(stored) && !Number.isFinite(Number(stored))) return stored as V
      try {
        return parse(stored) as V
      } catch (error) {
        if (error instanceof SyntaxError) return stored as V
        throw error
      }
    }
  }
}

const HUGE_EXPONENT = /^-?\d[\d.]*[eE]\+?\d{3,}$/

/** The first character may be a byte order mark, which editors write: RFC 8259, section 8.1. */
function parse(stored: string): unknown {
  const source = stored.startsWith('\ufeff') ? stored.slice(1) : stored
  // Only integers of 16 digits and more can lose some, only exponents of three digits are too
  // large, and to look at each value takes longer.
  return /\d{16}|[eE]\+?\d{3}/.test(source)
    ? JSON.parse(source, rejectInexactNumber)
    : JSON.parse(source)
}

/**
 * A reviver. Throws where a number stands for another integer than its digits say. Those that a
 * program wrote itself have the digits that `JSON.stringify` gives them.
 */
function rejectInexactNumber(
  _name: string,
  value: unknown,
  context?: { readonly source?: string }
): unknown {
  const source = context?.source
  if (typeof value !== 'number' || source === undefined) return value
  if (!Number.isFinite(value)) throw new RangeError(`${source} is larger than a number can be`)
  if (!/^-?\d+$/.test(source)) return value
  if (String(value) === source || BigInt(value) === BigInt(source)) return value
  throw new RangeError(`the integer ${source} does not fit a number: it would read as ${value}`)
}

/** Text as UTF-8. Refuses strings with half a surrogate pair, which UTF-8 cannot hold. */
export const text: Codec<string> = {
  encode: (value) => {
    if (typeof value !== 'string') throw invalid(`text wants a string, not ${describeValue(value)}`)
    if (!value.isWellFormed()) throw invalid('the text has half a surrogate pair: not UTF-8')
    return utf8(value)
  },
  decode: (bytes) => strictUtf8.decode(bytes)
}

/** Bytes as they are. */
export const bytes: Codec<Uint8Array> = {
  encode: (value) => {
    const array = toUint8Array(value)
    if (array === undefined) throw invalid(`bytes wants a Uint8Array, not ${describeValue(value)}`)
    return array
  },
  decode: (stored) => stored
}

/** Arrays and objects within one another; both formats refuse more, so what is written is read. */
export const DEPTH_MAX = 1_000

/** What a format does to values. */
export interface Format {
  readonly name: string
  /**
   * Whether a value comes back as it was; undefined: an object or array, whose parts are asked.
   * `converted`: it does once it is replaced by its equal of this realm. Names of properties are
   * asked, too.
   */
  roundTrips(value: unknown): boolean | 'converted' | undefined
}

/**
 * Throws invalid_argument at the first part of `value` that `format` would change, and says where
 * it is. Beyond what the format keeps by itself: arrays and plain objects that are no part of
 * themselves, without hidden properties or symbols for names. Parts that are undefined are stored
 * as `JSON.stringify` does: properties are left out, items of arrays are null. Returns whether
 * there are such parts, or parts of another realm.
 */
export function checkEncodable(value: unknown, format: Format): boolean {
  const checker = new ValueChecker(format)
  checker.value(value, 'the value')
  return checker.needsConversion
}

class ValueChecker {
  readonly #format: Format
  /** The objects around the one looked at. Few: a list is faster than a set. */
  readonly #ancestors: object[] = []
  /** Some part is not stored as it stands. */
  needsConversion = false

  constructor(format: Format) {
    this.#format = format
  }

  value(value: unknown, path: string): void {
    const verdict = this.#format.roundTrips(value)
    if (verdict === 'converted') this.needsConversion = true
    if (verdict === true || verdict === 'converted') return
    if (verdict === false || typeof value !== 'object' || value === null) {
      const description = typeof value === 'string' ? 'half a surrogate pair' : describeValue(value)
      throw this.#notEncodable(path, description)
    }
    if (this.#ancestors.includes(value)) throw this.#notEncodable(path, 'part of itself')
    if (this.#ancestors.push(value) > DEPTH_MAX) {
      throw invalid(`the value is nested deeper than ${DEPTH_MAX} levels; make it flatter`)
    }
    if (Array.isArray(value)) this.#checkArray(value, path)
    else this.#checkObject(value as Record<string, unknown>, path)
    this.#ancestors.pop()
  }

  #checkArray(array: readonly unknown[], path: string): void {
    if (!isPlainArray(array)) throw this.#notEncodable(path, describeValue(array))
    for (let i = 0; i < array.length; i++) {
      if (array[i] === undefined) this.needsConversion = true
      // Most parts of most arrays: no path is made for them.
      else if (this.#format.roundTrips(array[i]) !== true) this.value(array[i], `${path}[${i}]`)
    }
    // Names that are no index come last.
    if (/\D/.test(Object.keys(array).at(-1) ?? '')) {
      throw this.#notEncodable(path, 'an array with named properties')
    }
  }

  #checkObject(object: Readonly<Record<string, unknown>>, path: string): void {
    if (!isPlain(object)) throw this.#notEncodable(path, describeValue(object))
    const names = Object.keys(object)
    for (const name of names) {
      if (this.#format.roundTrips(name) !== true)
        throw this.#notEncodable(path, 'an object with such a name')
      const part = object[name]
      if (part === undefined) this.needsConversion = true
      else if (this.#format.roundTrips(part) !== true) this.value(part, `${path}.${name}`)
    }
    if (Reflect.ownKeys(object).length !== names.length) {
      throw this.#notEncodable(path, 'an object with symbols for names or hidden properties')
    }
  }

  #notEncodable(path: string, description: string): Error {
    const { name } = this.#format
    return invalid(
      `${path} is ${description}, which ${name} cannot bring back; convert it first or use another codec`
    )
  }
}

/** Of whichever realm: a test runner may have one of its own. */
function isPlainArray(array: readonly unknown[]): boolean {
  const prototype: object | null = Object.getPrototypeOf(array)
  return prototype === Array.prototype || (prototype !== null && Object.hasOwn(prototype, 'concat'))
}

function isPlain(object: object): boolean {
  const prototype: object | null = Object.getPrototypeOf(object)
  if (prototype === Object.prototype || prototype === null) return true
  return Object.getPrototypeOf(prototype) === null && Object.hasOwn(prototype, 'isPrototypeOf')
}

/** For messages. */
export function describeValue(value: unknown): string {
  if (value === null) return 'null'
  if (typeof value === 'number') return String(value)
  if (typeof value === 'bigint') return `${value}n`
  if (typeof value !== 'object') return typeof value
  const type = (value as { constructor?: { name?: string } }).constructor
  const name = type?.name || 'object'
  return `${/^[aeio]/i.test(name) ? 'an' : 'a'} ${name}`
}
