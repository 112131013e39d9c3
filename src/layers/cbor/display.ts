import { builtinTypeOf, unlessMalformed } from '../../base/protocol/bytes.ts'
import { decodeCbor } from './decode.ts'
import { isSelfDescribed } from './tags.ts'

/** Deeper levels stay on one line, so that the text grows no faster than the value. */
const INDENTED_DEPTH_MAX = 6
/** Larger bigints are hexadecimal, because decimal digits take more than linear time. */
const DECIMAL_MAX = 2n ** 4_096n

/**
 * Writes a value of the cbor codec in a notation like JavaScript's. Returns undefined for other
 * bytes. The text may contain control characters.
 */
export function displayCbor(bytes: Uint8Array, layout: 'line' | 'indented'): string | undefined {
  if (!isSelfDescribed(bytes)) return undefined
  return unlessMalformed(() => {
    const printer = new Printer()
    printer.print(decodeCbor(bytes), layout === 'line' ? INDENTED_DEPTH_MAX : 0)
    return printer.parts.join('')
  })
}

class Printer {
  readonly parts: string[] = []
  /** For each object, the index of the part that gets a label if the object occurs again. */
  readonly #labelIndexes = new Map<object, number>()
  #labels = 0

  print(value: unknown, depth: number): void {
    const { parts } = this
    if (typeof value !== 'object' || value === null) return void parts.push(textOfPrimitive(value))
    const index = this.#labelIndexes.get(value)
    if (index !== undefined) {
      parts[index] ||= `&${++this.#labels} `
      return void parts.push(`*${parts[index].slice(1, -1)}`)
    }
    this.#labelIndexes.set(value, parts.push('') - 1)
    if (value instanceof Date) parts.push(`Date(${value.toJSON() ?? 'invalid'})`)
    else if (value instanceof RegExp) parts.push(String(value))
    else if (ArrayBuffer.isView(value))
      parts.push(`${builtinTypeOf(value)} [${(value as Uint8Array).join(', ')}]`)
    else this.#printCollection(value, depth)
  }

  #printCollection(collection: object, depth: number): void {
    const type = builtinTypeOf(collection)
    const isList = type === 'Array' || type === 'Set'
    const entries =
      type === 'Object' ? Object.entries(collection) : (collection as unknown[]).entries()
    const newLine = depth < INDENTED_DEPTH_MAX ? `\n${'  '.repeat(depth)}` : ''
    const indent = newLine && `${newLine}  `
    this.parts.push(type === 'Map' || type === 'Set' ? `${type} ` : '', isList ? '[' : '{')
    let isEmpty = true
    for (const [key, member] of entries) {
      this.parts.push(isEmpty ? indent : `,${indent || ' '}`)
      isEmpty = false
      if (!isList) {
        this.print(key, depth + 1)
        this.parts.push(': ')
      }
      this.print(member, depth + 1)
    }
    this.parts.push(isEmpty ? '' : newLine, isList ? ']' : '}')
  }
}

function textOfPrimitive(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value)
  if (typeof value !== 'bigint') return Object.is(value, -0) ? '-0' : String(value)
  if (value < 0n) return `-${textOfPrimitive(-value)}`
  return value < DECIMAL_MAX ? `${value}n` : `0x${value.toString(16)}n`
}
