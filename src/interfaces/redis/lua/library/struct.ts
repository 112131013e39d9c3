import { execution } from '../execution.ts'
import { toNumber } from '../numbers.ts'
import { raise, VALUES_MAX, type Value } from '../values.ts'
import { type Arguments, library } from './arguments.ts'
import { packFloat, packInteger, unpackFloat, unpackInteger } from './binary.ts'
import { StringBuilder } from './string-builder.ts'

/** The default size of each format option, as on a 64-bit machine. */
const SIZES: Readonly<Record<string, number>> = {
  b: 1,
  B: 1,
  h: 2,
  H: 2,
  i: 4,
  I: 4,
  l: 8,
  L: 8,
  T: 8,
  f: 4,
  d: 8,
  x: 1,
  c: 1,
  s: 0,
  '!': 8
}
const INTEGER_BYTES_MAX = 32

interface Field {
  readonly option: string
  /** A string of variable length has the size 0. */
  readonly size: number
  readonly alignment: number
  readonly isBigEndian: boolean
}

/** The interface of the `struct` library that Redis includes. */
export const STRUCT_LIBRARY = library({
  pack,
  size: (args) => {
    let size = 0
    for (const field of fieldsOf(args)) {
      if (field.size === 0) args.reject(0, "options 'c0' - 's' have undefined sizes")
      size += padding(size, field) + field.size
    }
    return size
  },
  unpack
})

function* fieldsOf(args: Arguments): Generator<Field> {
  let isBigEndian = false
  let alignmentMax = 1
  for (const [text] of args.string(0).matchAll(/[iIc!]\d*|[^ ]/g)) {
    execution.charge(20)
    const option = text.charAt(0)
    if ('<>='.includes(option)) {
      isBigEndian = option === '>'
      continue
    }
    const size = text.length > 1 ? Number(text.slice(1)) : SIZES[option]
    if (size === undefined) args.reject(0, `invalid format option '${option}'`)
    if (size >= 2 ** 31) raise('integral size overflow')
    if (option !== 'c' && size > INTEGER_BYTES_MAX)
      raise(`integral size ${size} is larger than limit of ${INTEGER_BYTES_MAX}`)
    if (option === '!') {
      if (!Number.isInteger(Math.log2(size))) raise(`alignment ${size} is not a power of 2`)
      alignmentMax = size
    } else {
      const alignment = option === 'c' ? 1 : Math.min(size || 1, alignmentMax)
      yield { option, size, alignment, isBigEndian }
    }
  }
}

function padding(offset: number, { alignment }: Field): number {
  return (alignment - (offset % alignment)) % alignment
}

function inByteOrder(bytes: string, { isBigEndian }: Field): string {
  return isBigEndian ? bytes : [...bytes].reverse().join('')
}

function pack(args: Arguments): string {
  const output = new StringBuilder()
  let argument = 1
  for (const field of fieldsOf(args)) {
    output.add('\0'.repeat(padding(output.length, field)))
    output.add(field.option === 'x' ? '\0' : packField(field, args, argument++))
  }
  return output.text
}

function packField(field: Field, args: Arguments, at: number): string {
  const { option, size } = field
  if (option === 's') return `${args.string(at)}\0`
  if (option !== 'c')
    return inByteOrder(
      ('fd'.includes(option) ? packFloat : packInteger)(args.number(at), size),
      field
    )
  const text = args.string(at)
  if (text.length < size) args.reject(at, 'string too short')
  return size === 0 ? text : text.slice(0, size)
}

function unpack(args: Arguments): Value[] {
  const input = args.string(1)
  let offset = args.integer(2, 1) - 1
  if (offset < 0) args.reject(2, 'offset must be 1 or greater')
  const values: Value[] = []
  for (const field of fieldsOf(args)) {
    let { option, size } = field
    offset += padding(offset, field)
    if (option === 'c' && size === 0) {
      size = Math.trunc(toNumber(values.pop()) ?? raise("format 'c0' needs a previous size"))
    } else if (option === 's') {
      size = input.indexOf('\0', offset) + 1 - offset
      if (size <= 0) raise('unfinished string in data')
    }
    if (!(size >= 0 && offset + size <= input.length)) args.reject(1, 'data string too short')
    if (option !== 'x') values.push(unpackField(field, input.slice(offset, offset + size)))
    if (values.length > VALUES_MAX) raise('too many results')
    offset += size
  }
  return [...values, offset + 1]
}

function unpackField(field: Field, bytes: string): Value {
  const { option } = field
  if (option === 'c') return bytes
  if (option === 's') return bytes.slice(0, -1)
  const ordered = inByteOrder(bytes, field)
  return 'fd'.includes(option) ? unpackFloat(ordered) : unpackInteger(ordered, option >= 'a')
}
