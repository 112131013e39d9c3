import { isError } from '../../base/platform/errors.ts'
import { toUint8Array, transientUtf8, utf8 } from '../../base/protocol/bytes.ts'
import { transientSlab } from '../../base/protocol/encoding/slab.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { VALUE_DEPTH_MAX } from '../../base/protocol/limits.ts'
import type { Codec } from '../api/key-api.ts'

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

const HUGE_EXPONENT = /^-?\d[\d.]*[eE]\+?\d{3,}$/

export interface Format {
  readonly name: string
  /**
   * Whether `value` survives encoding and decoding. `converted` means that it is from another
   * JavaScript realm and must be copied first. Undefined means that the caller must check the
   * value's items or properties.
   */
  roundTrips(value: unknown): boolean | 'converted' | undefined
}

/**
 * Stores values as JSON. Rejects values that would not read back unchanged: bigint, NaN,
 * infinities, functions, symbols, cycles, and objects other than arrays and plain objects (Map,
 * Set, Date, Uint8Array, …). As with `JSON.stringify`, -0 becomes 0, undefined properties are
 * omitted and undefined array items become null. Decoding rejects integers that lose precision.
 */
export function json<V = unknown>(): Codec<V> {
  return { encode: encodeJson, decode: decodeJson as Codec<V>['decode'] }
}

/**
 * The default codec: like `json`, but decodes text that is not JSON as a string, so that values
 * written by `keymesh put` or `curl` are readable.
 */
export function jsonOrText<V = unknown>(): Codec<V> {
  return { encode: encodeJson, decode: decodeJsonOrText as Codec<V>['decode'] }
}

/** Returns bytes that nobody else has. They may share a buffer, so do not hand them to a user. */
export function encodeToKeep<V>(codec: Codec<V>, value: V): Uint8Array {
  if (codec.encode === encodeJson) return transientUtf8(stringify(value))
  const encoded: unknown = codec.encode(value)
  const array = toUint8Array(encoded)
  if (array !== undefined) return transientSlab.copy(array)
  throw invalid(`codec.encode() must return a Uint8Array, not ${describeValue(encoded)}`)
}

function stringify(value: unknown): string {
  checkEncodable(value, JSON_FORMAT)
  return JSON.stringify(value)
}

const encodeJson = (value: unknown): Uint8Array => utf8(stringify(value))
const decodeText = (bytes: Uint8Array): string => strictUtf8.decode(bytes)
const decodeJson = (bytes: Uint8Array): unknown => parse(decodeText(bytes))

function decodeJsonOrText(bytes: Uint8Array): unknown {
  const stored = decodeText(bytes)
  // Text such as `12e4567` is more likely a hexadecimal hash than a number.
  if (HUGE_EXPONENT.test(stored) && !Number.isFinite(Number(stored))) return stored
  try {
    return parse(stored)
  } catch (error) {
    if (isError(error) && error.name === 'SyntaxError') return stored
    throw error
  }
}

/** False only for the codecs of this file that return no part of the bytes which they decode. */
export const mayKeepBytes = ({ decode }: Pick<Codec<unknown>, 'decode'>): boolean =>
  decode !== decodeJsonOrText && decode !== decodeJson && decode !== decodeText

/** Ignores a leading byte order mark, as RFC 8259, section 8.1 allows. */
function parse(stored: string): unknown {
  const source = stored.startsWith('\ufeff') ? stored.slice(1) : stored
  // The reviver is slow, so use it only if a number may be too long or too large for a double.
  return /\d{16}|[eE]\+?\d{3}/.test(source)
    ? JSON.parse(source, rejectInexactNumber)
    : JSON.parse(source)
}

/** A `JSON.parse` reviver that throws if a number overflows or an integer loses digits. */
function rejectInexactNumber(
  _name: string,
  value: unknown,
  context?: { readonly source?: string }
): unknown {
  const source = context?.source
  if (typeof value !== 'number' || source === undefined) return value
  if (!Number.isFinite(value))
    throw new RangeError(`${source} is too large for a JavaScript number`)
  if (!/^-?\d+$/.test(source)) return value
  if (significantDigits(String(value)) === significantDigits(source)) return value
  throw new RangeError(
    `the integer ${source} would be rounded to ${value}; read it with the text codec`
  )
}

const significantDigits = (number: string): string => number.replace(/[-.]|e.*|0+$/g, '')

/** Stores strings as UTF-8. Rejects unpaired surrogates, which UTF-8 cannot represent. */
export const text: Codec<string> = {
  encode: (value) => {
    if (typeof value !== 'string')
      throw invalid(`the text codec needs a string, not ${describeValue(value)}`)
    if (!value.isWellFormed()) throw invalid('the text is not valid Unicode (unpaired surrogate)')
    return utf8(value)
  },
  decode: decodeText
}

/** Stores a Uint8Array unchanged. */
export const bytes: Codec<Uint8Array> = {
  encode: (value) => {
    const array = toUint8Array(value)
    if (array === undefined)
      throw invalid(`the bytes codec needs a Uint8Array, not ${describeValue(value)}`)
    return array
  },
  decode: (stored) => stored
}

/**
 * Throws invalid_argument if any part of `value` would not survive encoding and decoding. Returns
 * true if `value` contains undefined, or objects from another JavaScript realm.
 */
export function checkEncodable(value: unknown, format: Format): boolean {
  const checker = new ValueChecker(format)
  checker.value(value, 'the value')
  return checker.needsConversion
}

class ValueChecker {
  readonly #format: Format
  /** The enclosing objects, for cycle detection. For so few, an array is faster than a set. */
  readonly #ancestors: object[] = []
  needsConversion = false

  constructor(format: Format) {
    this.#format = format
  }

  value(value: unknown, path: string): void {
    const verdict = this.#format.roundTrips(value)
    if (verdict === 'converted') this.needsConversion = true
    if (verdict === true || verdict === 'converted') return
    if (verdict === false || typeof value !== 'object' || value === null) {
      const description =
        typeof value === 'string' ? 'a string with an unpaired surrogate' : describeValue(value)
      throw this.#notEncodable(path, description)
    }
    if (this.#ancestors.includes(value)) throw this.#notEncodable(path, 'a circular reference')
    if (this.#ancestors.push(value) > VALUE_DEPTH_MAX) {
      throw invalid(`the value is nested deeper than ${VALUE_DEPTH_MAX} levels; make it flatter`)
    }
    if (Array.isArray(value)) this.#checkArray(value, path)
    else this.#checkObject(value as Record<string, unknown>, path)
    this.#ancestors.pop()
  }

  #checkArray(array: readonly unknown[], path: string): void {
    if (!isPlainArray(array)) throw this.#notEncodable(path, describeValue(array))
    for (let i = 0; i < array.length; i++) {
      if (array[i] === undefined) this.needsConversion = true
      // Call `roundTrips` first, to avoid building a path string for each primitive item.
      else if (this.#format.roundTrips(array[i]) !== true) this.value(array[i], `${path}[${i}]`)
    }
    // `Object.keys` lists named properties after the indexes.
    if (/\D/.test(Object.keys(array).at(-1) ?? '')) {
      throw this.#notEncodable(path, 'an array with named properties')
    }
  }

  #checkObject(object: Readonly<Record<string, unknown>>, path: string): void {
    if (!isPlain(object)) throw this.#notEncodable(path, describeValue(object))
    const names = Object.keys(object)
    for (const name of names) {
      if (this.#format.roundTrips(name) !== true)
        throw this.#notEncodable(path, 'an object with an unpaired surrogate in a property name')
      const part = object[name]
      if (part === undefined) this.needsConversion = true
      else if (this.#format.roundTrips(part) !== true) this.value(part, `${path}.${name}`)
    }
    if (Reflect.ownKeys(object).length !== names.length) {
      throw this.#notEncodable(path, 'an object with symbol keys or non-enumerable properties')
    }
  }

  #notEncodable(path: string, description: string): Error {
    const { name } = this.#format
    return invalid(
      `${path} is ${description}, which ${name} cannot represent; convert it or use another ` +
        'codec'
    )
  }
}

/** Also accepts arrays from another realm, such as a test runner's sandbox. */
function isPlainArray(array: readonly unknown[]): boolean {
  const prototype: object | null = Object.getPrototypeOf(array)
  return prototype === Array.prototype || (prototype !== null && Object.hasOwn(prototype, 'concat'))
}

export function isPlain(object: object): boolean {
  const prototype: object | null = Object.getPrototypeOf(object)
  if (prototype === Object.prototype || prototype === null) return true
  return Object.getPrototypeOf(prototype) === null && Object.hasOwn(prototype, 'isPrototypeOf')
}

export function describeValue(value: unknown): string {
  if (value === null) return 'null'
  if (typeof value === 'number') return String(value)
  if (typeof value === 'bigint') return `${value}n`
  if (typeof value !== 'object') return typeof value
  const type = (value as { constructor?: { name?: string } }).constructor
  const name = type?.name || 'object'
  return `${/^[aeio]/i.test(name) ? 'an' : 'a'} ${name}`
}
