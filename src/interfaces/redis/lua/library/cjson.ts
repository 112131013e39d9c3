import { execution } from '../execution.ts'
import { numberText, toNumber } from '../numbers.ts'
import { isTruthy, raise, Table, typeName, type Value } from '../values.ts'
import { type Arguments, library } from './arguments.ts'
import { StringBuilder } from './string-builder.ts'

// The interface of Lua CJSON. JSON.parse cannot be used: it cannot be interrupted, and it does not
// distinguish a byte from an escaped code point.

/** A script reads or changes each setting through the `cjson` function of the same name. */
export const JSON_DEFAULTS = {
  decode_array_with_array_mt: false,
  decode_invalid_numbers: true,
  decode_max_depth: 1_000,
  encode_invalid_numbers: false,
  encode_keep_buffer: true,
  encode_max_depth: 1_000,
  encode_number_precision: 14,
  encode_sparse_array: false
}
export type JsonSettings = typeof JSON_DEFAULTS

const ARRAY_METATABLE = Table.of({ __is_cjson_array: true }).freeze()
const NEEDS_ESCAPE = /["\\/]|[^ -~\x80-\xff]/g
const ESCAPES: Readonly<Record<string, string>> = { '/': '\\/', '\x7f': '\\u007f' }
const SPACE = /[ \t\r\n]*/y
const WORD = /[\w.+-]{0,400}/y
const PLAIN_TEXT = /[^"\\]*/y
const ESCAPE = /\\(["\\/bfnrt]|u[dD][89abAB][\da-fA-F]{2}\\u[\da-fA-F]{4}|u[\da-fA-F]{4})/y
const LITERALS = new Map<string, Value>([
  ['true', true],
  ['false', false],
  ['null', null]
])

/** `settings` returns the settings of the running script. */
export function jsonLibrary(settings: () => JsonSettings): Table {
  const accessors = Object.keys(JSON_DEFAULTS).map(
    (name) => [name, (args: Arguments) => configure(settings(), name, args)] as const
  )
  return library(
    {
      ...Object.fromEntries(accessors),
      decode: (args) => new Decoder(args.string(0), settings()).document(),
      encode: (args) => {
        if (args.values.length !== 1) args.reject(0, 'expected 1 argument')
        const output = new StringBuilder()
        encode(args.values[0], output, settings(), 1)
        return output.text
      }
    },
    { null: null }
  )
}

function configure(settings: Record<string, Value>, name: string, args: Arguments): Value {
  const [value] = args.values
  if (value === undefined) return settings[name]
  if (typeof settings[name] === 'boolean') {
    settings[name] = isTruthy(value) && value !== 'off'
  } else {
    const most = name === 'encode_number_precision' ? 14 : 2 ** 31 - 1
    const count = args.integer(0)
    if (count < 1 || count > most) args.reject(0, `expected integer between 1 and ${most}`)
    settings[name] = count
  }
  return settings[name]
}

function encode(value: Value, output: StringBuilder, settings: JsonSettings, depth: number): void {
  if (typeof value === 'string') return output.addQuoted(value, NEEDS_ESCAPE, escapeByte)
  if (value instanceof Table) return encodeTable(value, output, settings, depth)
  if (typeof value === 'function') raise('Cannot serialise function: type not supported')
  if (typeof value !== 'number') return output.add(String(value ?? null))
  if (!Number.isFinite(value) && !settings.encode_invalid_numbers)
    raise('Cannot serialise number: must not be NaN or Inf')
  output.add(numberText(value, settings.encode_number_precision))
}

function escapeByte(character: string): string {
  return ESCAPES[character] ?? JSON.stringify(character).slice(1, -1)
}

function encodeTable(
  table: Table,
  output: StringBuilder,
  settings: JsonSettings,
  depth: number
): void {
  if (depth > settings.encode_max_depth) raise(`Cannot serialise, excessive nesting (${depth})`)
  const length = arrayLength(table, settings)
  if (length > 0 || isTruthy(table.metatable?.get('__is_cjson_array'))) {
    output.add('[')
    for (let key = 1; key <= length; key++) {
      if (key > 1) output.add(',')
      encode(table.get(key), output, settings, depth + 1)
    }
    return output.add(']')
  }
  output.add('{')
  let separator = ''
  for (const [key, value] of table.entries()) {
    const name = typeof key === 'number' ? numberText(key) : key
    if (typeof name !== 'string')
      raise(`Cannot serialise ${typeName(key)}: table key must be a number or string`)
    output.add(separator)
    output.addQuoted(name, NEEDS_ESCAPE, escapeByte)
    output.add(':')
    encode(value, output, settings, depth + 1)
    separator = ','
  }
  output.add('}')
}

/** Returns 0 for a table that is encoded as an object. */
function arrayLength(table: Table, settings: JsonSettings): number {
  let count = 0
  let largest = 0
  for (const [key] of table.entries()) {
    if (typeof key !== 'number' || !Number.isInteger(key) || key < 1) return 0
    largest = Math.max(largest, key)
    count++
  }
  if (largest <= Math.max(10, 2 * count)) return largest
  return settings.encode_sparse_array
    ? 0
    : raise('Cannot serialise table: excessively sparse array')
}

class Decoder {
  readonly #text: string
  readonly #settings: JsonSettings
  #at = 0

  constructor(text: string, settings: JsonSettings) {
    this.#text = text
    this.#settings = settings
  }

  document(): Value {
    const value = this.#value(1)
    this.#match(SPACE)
    return this.#at === this.#text.length ? value : this.#expected('the end')
  }

  #value(depth: number): Value {
    if (this.#accept('"')) return this.#string()
    if (this.#accept('{')) return this.#object(depth)
    if (this.#accept('[')) return this.#array(depth)
    const word = this.#match(WORD)
    if (LITERALS.has(word)) return LITERALS.get(word)
    const isAllowed = this.#settings.decode_invalid_numbers || /^-?(0(?![\dxX])|[1-9])/.test(word)
    const number = toNumber(word)
    if (isAllowed && number !== undefined) return number
    this.#at -= word.length
    return this.#expected('value')
  }

  #object(depth: number): Table {
    const table = this.#table(depth)
    if (this.#accept('}')) return table
    do {
      const key = this.#accept('"') ? this.#string() : this.#expected('object key string')
      if (!this.#accept(':')) this.#expected('colon')
      table.set(key, this.#value(depth + 1))
    } while (this.#accept(','))
    return this.#accept('}') ? table : this.#expected('comma or object end')
  }

  #array(depth: number): Table {
    const table = this.#table(depth)
    if (this.#settings.decode_array_with_array_mt) table.metatable = ARRAY_METATABLE
    if (this.#accept(']')) return table
    do table.list.push(this.#value(depth + 1))
    while (this.#accept(','))
    return this.#accept(']') ? table : this.#expected('comma or array end')
  }

  #table(depth: number): Table {
    if (depth <= this.#settings.decode_max_depth) return new Table()
    return raise(`Found too many nested data structures (${depth}) at character ${this.#at}`)
  }

  #string(): string {
    let text = this.#match(PLAIN_TEXT)
    while (!this.#accept('"')) {
      const decoded: string = JSON.parse(`"${this.#match(ESCAPE)}"`)
      if (decoded === '' || !decoded.isWellFormed()) this.#expected('value')
      text += Buffer.from(decoded).toString('latin1') + this.#match(PLAIN_TEXT)
    }
    return text
  }

  #accept(symbol: string): boolean {
    execution.charge(2)
    if (this.#text.charCodeAt(this.#at) <= 0x20) this.#match(SPACE)
    if (this.#text[this.#at] !== symbol) return false
    this.#at++
    return true
  }

  #match(pattern: RegExp): string {
    const start = this.#at
    pattern.lastIndex = start
    if (pattern.test(this.#text)) this.#at = pattern.lastIndex
    return this.#text.slice(start, this.#at)
  }

  #expected(what: string): never {
    const found = this.#at < this.#text.length ? 'invalid token' : 'T_END'
    return raise(`Expected ${what} but found ${found} at character ${this.#at + 1}`)
  }
}
