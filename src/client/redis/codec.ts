import { ByteReader, ByteWriter, Malformed, putU32 } from '../../base/protocol/bytes.ts'
import {
  anyCount,
  type Layout,
  layout,
  list,
  type ValueOf
} from '../../base/protocol/encoding/layout.ts'
import type { Flat } from '../../base/protocol/encoding/struct.ts'
import { sliceToByteString, toBytesAfter } from './byte-string.ts'
import { type ByteString, isArrayReply, NULL_ARRAY, type Reply, type TaggedReply } from './reply.ts'
import { ITEMS_PER_STEP, type Steps } from './steps.ts'

const TAG = { string: 0, number: 1, bigint: 2, null: 3, array: 4, count: 5 } as const
/** A tagged reply is encoded as FIRST_KIND plus its index here, so never reorder these. */
const KINDS: readonly TaggedReply['kind'][] = [
  'status',
  'error',
  'null-array',
  'double',
  'set',
  'push',
  'map',
  'pairs',
  'paired-map',
  'boolean',
  'big-number',
  'verbatim',
  'encoded'
]
const FIRST_KIND = 8
const AGGREGATE_TAGS: ReadonlySet<number> = new Set([
  TAG.array,
  ...(['set', 'push', 'map', 'pairs', 'paired-map'] as const).map(
    (kind) => FIRST_KIND + KINDS.indexOf(kind)
  )
])
/** A longer string is converted by itself, because joining would copy it once more. */
const JOINED_BYTES_MAX = 8 * 1024
const DEPTH_MAX = 1_100
/** The maximum encoded size of a value, not counting the characters of a string. */
const VALUE_BYTES_MAX = 24
/**
 * Those that are running a layout. It gets only their `fields`, and `byEncoder` needs their
 * characters too. Finding them in a WeakMap would double the time of a short message.
 */
let runningEncoder: Encoder | undefined
let runningDecoder: Decoder | undefined

/**
 * Encodes numbers, byte strings and replies. The characters of all strings follow the other fields,
 * because converting them to bytes together is much faster than converting each string.
 *
 * Layout: length of the fields u32 · fields · characters.
 */
export class Encoder {
  readonly fields = new ByteWriter()
  /** The characters before `#characters`, if there was a long string. */
  #earlier: ByteString[] | undefined
  #earlierBytes = 0
  #characters = ''

  number(value: number): this {
    this.fields.varint(value)
    return this
  }

  boolean(value: boolean): this {
    this.fields.u8(value ? 1 : 0)
    return this
  }

  string(value: ByteString): this {
    if (value.length <= JOINED_BYTES_MAX) this.#characters += value
    else {
      this.#earlier ??= []
      this.#earlier.push(this.#characters, value)
      this.#earlierBytes += this.#characters.length + value.length
      this.#characters = ''
    }
    return this.number(value.length)
  }

  strings(values: readonly ByteString[]): this {
    this.number(values.length)
    for (const value of values) this.string(value)
    return this
  }

  list<T>(items: readonly T[], write: (encoder: Encoder, item: T) => void): this {
    this.number(items.length)
    for (const item of items) write(this, item)
    return this
  }

  optional<T>(value: T | undefined, write: (encoder: Encoder, value: T) => void): this {
    this.boolean(value !== undefined)
    if (value !== undefined) write(this, value)
    return this
  }

  reply(reply: Reply): this {
    if (typeof reply === 'string') this.number(TAG.string).string(reply)
    else if (reply === null) this.number(TAG.null)
    else if (typeof reply === 'number') this.#integer(reply)
    else if (typeof reply === 'bigint') this.number(TAG.bigint).string(`${reply}`)
    else if (isArrayReply(reply)) this.number(TAG.array).list(reply, writeReply)
    else this.#tagged(reply)
    return this
  }

  write<T>(fields: Layout<T>, value: T): this {
    const outer = runningEncoder
    runningEncoder = this
    fields.write(this.fields, value)
    runningEncoder = outer
    return this
  }

  maybe<T>(fields: Layout<T>, value: T | undefined): this {
    return value === undefined ? this.boolean(false) : this.boolean(true).write(fields, value)
  }

  #integer(value: number): void {
    if (value >= 0 && Number.isSafeInteger(value)) this.number(TAG.count).number(value)
    else this.number(TAG.number).fields.f64(value)
  }

  #tagged(reply: TaggedReply): void {
    this.number(FIRST_KIND + KINDS.indexOf(reply.kind))
    if (reply.kind === 'verbatim') this.string(reply.format)
    if ('text' in reply) this.string(reply.text)
    else if ('items' in reply) this.list(reply.items, writeReply)
    else if ('value' in reply) this.fields.f64(Number(reply.value))
  }

  finish(): Uint8Array {
    const fields = this.fields.finish()
    let at = 4 + fields.length
    const bytes = toBytesAfter(at + this.#earlierBytes, this.#characters)
    if (this.#earlier) for (const text of this.#earlier) at += bytes.write(text, at, 'latin1')
    putU32(bytes, 0, fields.length)
    bytes.set(fields, 4)
    return bytes
  }
}

/** Reads what Encoder wrote. Every method throws Malformed on invalid input. */
export class Decoder {
  readonly fields: ByteReader
  readonly #bytes: Uint8Array
  #characterAt: number
  #depth = 0
  #items = 0

  constructor(bytes: Uint8Array) {
    const reader = new ByteReader(bytes)
    this.fields = new ByteReader(reader.raw(reader.u32()))
    this.#characterAt = reader.offset
    this.#bytes = bytes
  }

  number(max = Number.MAX_SAFE_INTEGER): number {
    return this.fields.count(max)
  }

  boolean(): boolean {
    return this.fields.boolean()
  }

  choice<T>(values: readonly T[]): T {
    return values[this.number(values.length - 1)] as T
  }

  string(): ByteString {
    const start = this.#characterAt
    this.#characterAt += this.number(this.#bytes.length - start)
    return sliceToByteString(this.#bytes, start, this.#characterAt)
  }

  strings(): ByteString[] {
    return this.list(readString)
  }

  list<T>(read: (decoder: Decoder) => T): T[] {
    const count = this.number(this.fields.remaining)
    // Most lists are this short, and the first `push` to an array allocates room for 17 items.
    if (count === 1) return [read(this)]
    if (count === 2) return [read(this), read(this)]
    const items: T[] = []
    for (let left = count; left > 0; left--) items.push(read(this))
    return items
  }

  optional<T>(read: (decoder: Decoder) => T): T | undefined {
    return this.boolean() ? read(this) : undefined
  }

  reply(): Reply {
    return this.#reply(this.number())
  }

  read<T>(fields: Layout<T>): T {
    const outer = runningDecoder
    runningDecoder = this
    try {
      return fields.read(this.fields)
    } finally {
      runningDecoder = outer
    }
  }

  /** Like `reply`, with pauses. */
  *replyInSteps(tag = this.number()): Steps<Reply> {
    if (!AGGREGATE_TAGS.has(tag)) return this.#reply(tag)
    this.#descend()
    const items: Reply[] = []
    for (let left = this.number(this.fields.remaining); left > 0; left--) {
      const next = this.number()
      items.push(AGGREGATE_TAGS.has(next) ? yield* this.replyInSteps(next) : this.#reply(next))
      if (this.isPauseDue()) yield
    }
    this.#depth--
    return tag === TAG.array ? items : ({ kind: KINDS[tag - FIRST_KIND], items } as Reply)
  }

  /** Counts an item that was read in steps. */
  isPauseDue(): boolean {
    return ++this.#items % (4 * ITEMS_PER_STEP) === 0
  }

  #reply(tag: number): Reply {
    if (tag === TAG.string) return this.string()
    if (tag === TAG.null) return null
    if (tag === TAG.count) return this.number()
    if (tag === TAG.number) return this.fields.f64()
    if (tag === TAG.array) return this.#replies()
    if (tag !== TAG.bigint) return this.#tagged(KINDS[tag - FIRST_KIND])
    const digits = this.string()
    if (!/^-?\d{1,20}$/.test(digits)) throw new Malformed('a reply has an invalid integer')
    return BigInt(digits)
  }

  #tagged(kind: TaggedReply['kind'] | undefined): Reply {
    switch (kind) {
      case undefined:
        throw new Malformed('unknown kind of reply')
      case 'status':
      case 'error':
      case 'big-number':
      case 'encoded':
        return { kind, text: this.string() }
      case 'verbatim':
        return { kind, format: this.string(), text: this.string() }
      case 'null-array':
        return NULL_ARRAY
      case 'double':
        return { kind, value: this.fields.f64() }
      case 'boolean':
        return { kind, value: this.fields.f64() !== 0 }
      default:
        return { kind, items: this.#replies() }
    }
  }

  #descend(): void {
    if (++this.#depth > DEPTH_MAX) throw new Malformed('a reply is nested too deeply')
  }

  #replies(): Reply[] {
    this.#descend()
    const items = this.list(readReply)
    this.#depth--
    return items
  }
}

export const writeNumber = (encoder: Encoder, value: number): Encoder => encoder.number(value)
export const readNumber = (decoder: Decoder): number => decoder.number()
const writeString = (encoder: Encoder, value: string): Encoder => encoder.string(value)
const readString = (decoder: Decoder): ByteString => decoder.string()
export const writeReply = (encoder: Encoder, reply: Reply): Encoder => encoder.reply(reply)
export const readReply = (decoder: Decoder): Reply => decoder.reply()

/** A layout that works only within `Encoder.write` and `Decoder.read`, which need no size. */
export const byEncoder = <T>(
  write: (encoder: Encoder, value: T) => void,
  read: (decoder: Decoder) => T
): Layout<T> =>
  layout({
    size: 0,
    write: (_, value) => write(runningEncoder as Encoder, value),
    read: () => read(runningDecoder as Decoder)
  })

export const STRING = byEncoder(writeString, readString)
export const STRINGS = list(anyCount, STRING)
export const REPLY = byEncoder(writeReply, readReply)

/** One of `values`, as its index. So never reorder them. */
export const oneOf = <const T>(...values: readonly T[]): Layout<T> =>
  byEncoder(
    (encoder, value) => encoder.number(values.indexOf(value)),
    (decoder) => decoder.choice(values)
  )

/** A whole message with these fields. */
export const messageOf = <T>(fields: Layout<T>): Pick<Layout<T>, 'encode' | 'decode'> => ({
  encode: (value) => new Encoder().write(fields, value).finish(),
  decode: (body) => new Decoder(body).read(fields)
})

/** The union of the objects in a table of layouts, each with its name as its `type`. */
export type TypedBy<Table> = {
  [Type in keyof Table]: Flat<{ readonly type: Type } & ValueOf<Table[Type]>>
}[keyof Table]

/** An upper bound of the encoded size. */
export function replyBytes(reply: Reply): number {
  if (typeof reply === 'string') return reply.length + 5
  if (reply === null || typeof reply !== 'object') return VALUE_BYTES_MAX
  if (isArrayReply(reply)) {
    let bytes = 9
    for (const item of reply) bytes += replyBytes(item)
    return bytes
  }
  if (reply.kind === 'double') return 9
  if ('text' in reply) return reply.text.length + VALUE_BYTES_MAX
  return 'items' in reply ? 9 + replyBytes(reply.items) : 9
}

/** A lower bound of the encoded size, here and in RESP. */
export function replyBytesMin(reply: Reply): number {
  if (typeof reply === 'string') return reply.length + 2
  if (reply === null || typeof reply !== 'object') return 1
  if (!isArrayReply(reply)) return 'items' in reply ? replyBytesMin(reply.items) : 1
  let bytes = 2
  for (const item of reply) bytes += replyBytesMin(item)
  return bytes
}
