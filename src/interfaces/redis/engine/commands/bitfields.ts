import { toByteString, toBytes } from '../../../../client/redis/byte-string.ts'
import type { ByteString, Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, fail, int64, oneOf, SYNTAX_ERROR } from '../arguments.ts'
import { type Args, type Definition, grows, reads } from '../definition.ts'
import type { Keyspace, StringValue } from '../keyspace.ts'
import { narrow } from '../numbers.ts'
import { writeRange } from '../string-access.ts'
import { parseBitOffset } from './bitmaps.ts'

export const BITFIELD_COMMANDS: readonly Definition[] = [
  grows('bitfield', -2, bitfield),
  reads('bitfield_ro', -2, bitfieldReadOnly)
]

const INVALID_TYPE =
  'ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.'

interface Operation {
  readonly kind: 'get' | 'set' | 'incrby'
  readonly overflow: 'wrap' | 'sat' | 'fail'
  readonly isSigned: boolean
  readonly bits: number
  /** The bytes that contain the field. */
  readonly start: number
  readonly end: number
  /** The number of bits that follow the field in its last byte. */
  readonly shift: bigint
  readonly operand: bigint
}

function parseOperations(args: Args): Operation[] {
  const operations: Operation[] = []
  let overflow: Operation['overflow'] = 'wrap'
  for (const reader = new ArgumentReader(args, 2); reader.remaining > 0;) {
    if (reader.accept('overflow')) {
      overflow = oneOf(
        reader.next(),
        ['wrap', 'sat', 'fail'],
        'ERR Invalid OVERFLOW type specified'
      )
      continue
    }
    const kind =
      reader.acceptAny(['get'], 2) ?? reader.acceptAny(['set', 'incrby'], 3) ?? fail(SYNTAX_ERROR)
    const [type, position] = [reader.next(), reader.next()]
    const isSigned = type.startsWith('i')
    const bits = Number(type.slice(1))
    if (!/^[iu][1-9]\d?$/.test(type) || bits > (isSigned ? 64 : 63)) fail(INVALID_TYPE)
    const offset = position.startsWith('#')
      ? parseBitOffset(position.slice(1), bits)
      : parseBitOffset(position)
    const [start, end] = [Math.floor(offset / 8), Math.ceil((offset + bits) / 8)]
    const shift = BigInt(end * 8 - offset - bits)
    const operand = kind === 'get' ? 0n : int64(reader.next())
    operations.push({ kind, overflow, isSigned, bits, start, end, shift, operand })
  }
  return operations
}

function bitfieldReadOnly(db: Keyspace, args: Args): Reply {
  const operations = parseOperations(args)
  if (operations.some(({ kind }) => kind !== 'get')) {
    fail('ERR BITFIELD_RO only supports the GET subcommand')
  }
  const value = db.string(args[1]) ?? ''
  return operations.map((field) => narrow(wrap(readBytes(value, field) >> field.shift, field)))
}

function bitfield(db: Keyspace, args: Args): Reply {
  const [, key] = args
  const operations = parseOperations(args)
  const length = operations.reduce(
    (max, { kind, end }) => (kind === 'get' ? max : Math.max(max, end)),
    0
  )
  const isExtended = length > (db.string(key)?.length ?? 0)
  if (isExtended) writeRange(db, key, length, '')
  let hasChanged = false
  const replies = operations.map((operation) => {
    const { kind, bits, shift } = operation
    const bytes = readBytes(db.string(key) ?? '', operation)
    const before = wrap(bytes >> shift, operation)
    const after = apply(operation, before)
    if (after === undefined) return null
    if (after !== before || (isExtended && kind !== 'get')) {
      writeBytes(db, key, operation, bytes ^ (BigInt.asUintN(bits, before ^ after) << shift))
      hasChanged = true
    }
    return narrow(kind === 'set' ? before : after)
  })
  if (hasChanged) db.changed(key, 'string', 'setbit')
  else if (isExtended) db.touch(key)
  return replies
}

/** Returns the field's new value, or undefined if the operation fails because of an overflow. */
function apply(operation: Operation, current: bigint): bigint | undefined {
  const { kind, isSigned, operand, overflow } = operation
  const assigned = isSigned ? operand : BigInt.asUintN(64, operand)
  const exact = kind === 'set' ? assigned : current + operand
  const wrapped = wrap(exact, operation)
  if (wrapped === exact || overflow === 'wrap') return wrapped
  if (overflow === 'fail') return undefined
  const max = (1n << BigInt(operation.bits - (isSigned ? 1 : 0))) - 1n
  return exact > max ? max : wrap(max + 1n, operation)
}

function wrap(value: bigint, { isSigned, bits }: Operation): bigint {
  return isSigned ? BigInt.asIntN(bits, value) : BigInt.asUintN(bits, value)
}

function readBytes(value: StringValue, { start, end }: Operation): bigint {
  return BigInt(`0x${toBytes(value.slice(start, end).padEnd(end - start, '\0')).toString('hex')}`)
}

function writeBytes(db: Keyspace, key: ByteString, { start, end }: Operation, bytes: bigint): void {
  const hex = bytes.toString(16).padStart(2 * (end - start), '0')
  writeRange(db, key, start, toByteString(Buffer.from(hex, 'hex')))
}
