import { unreachable } from '../../../../base/platform/assert.ts'
import { shiftedExpiry } from '../../../../base/protocol/history/dates.ts'
import { pairsOf } from '../../../../client/redis/pairs.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'
import { parseDouble } from '../numbers.ts'
import { readRange } from '../string-access.ts'
import { Dictionary } from '../values/dictionary.ts'
import { Hash } from '../values/hash.ts'
import { PagedString } from '../values/paged-string.ts'
import { PagedValue, type PageRows } from '../values/paged-value.ts'
import { SortedSet } from '../values/sorted-set.ts'
import { Stream } from '../values/stream.ts'
import { Tree } from '../values/tree.ts'
import {
  check,
  checksum,
  encodeDouble,
  encodeLength,
  encodeList,
  encodeString,
  littleEndian,
  RdbReader
} from './encoding.ts'
import { decodeListpack } from './listpack.ts'
import { encodeStream, readStream, type StreamVersion } from './stream-payload.ts'

// A payload of DUMP is a type byte, the value, the RDB version in two bytes, and a checksum.

const TYPES = {
  string: 0,
  list: 1,
  set: 2,
  hash: 4,
  zset: 5,
  integerSet: 11,
  stream1: 15,
  hashListpack: 16,
  zsetListpack: 17,
  quicklist: 18,
  stream2: 19,
  setListpack: 20,
  stream: 21,
  expiringHash: 24,
  expiringHashListpack: 25
} as const

/**
 * A payload declares the oldest RDB version that supports its type, because Redis rejects versions
 * newer than its own.
 */
const VERSION = 8
const STREAM_VERSION = 11
const EXPIRING_HASH_VERSION = 12
const VERSION_BYTES = 2
const CHECKSUM_BYTES = 8
const PLAIN_QUICKLIST_NODE = 1n

type Value = ByteString | PagedValue

const DECODERS: Readonly<Record<number, (reader: RdbReader, offsetMs: number) => Value>> = {
  [TYPES.string]: (reader) => reader.string(),
  [TYPES.list]: (reader) => toList(reader.list(() => reader.string())),
  [TYPES.quicklist]: (reader) => toList(reader.list(() => readQuicklistNode(reader)).flat()),
  [TYPES.set]: (reader) => toSet(reader.list(() => reader.string())),
  [TYPES.setListpack]: (reader) => toSet(decodeListpack(reader.string())),
  [TYPES.integerSet]: (reader) => toSet(readIntegerSet(new RdbReader(reader.string()))),
  [TYPES.hash]: (reader) => toHash(reader.list(() => [reader.string(), reader.string()])),
  [TYPES.hashListpack]: (reader) => toHash(readPairs(reader)),
  [TYPES.expiringHash]: readExpiringHash,
  [TYPES.expiringHashListpack]: readExpiringListpack,
  [TYPES.zset]: (reader) => toSortedSet(reader.list(() => [reader.string(), reader.double()])),
  [TYPES.zsetListpack]: (reader) =>
    toSortedSet(readPairs(reader).map(([member, score]) => [member, parseDouble(score) ?? NaN])),
  [TYPES.stream1]: (reader, offsetMs) => toStream(reader, 1, offsetMs),
  [TYPES.stream2]: (reader, offsetMs) => toStream(reader, 2, offsetMs),
  [TYPES.stream]: (reader, offsetMs) => toStream(reader, 3, offsetMs)
}

/** The rows of a value that is only in memory and is never flushed. */
const NO_ROWS: PageRows = {
  readPage: () => undefined,
  writePage: () => {},
  deletePage: () => {},
  dropPages: () => {},
  markDirty: () => {},
  charge: () => {}
}

/** A payload has dates. `offsetMs` is the date minus cluster time. */
export function encodePayload(value: Value, offsetMs: number): ByteString {
  const type = typeof value === 'string' ? 'string' : value.type
  const hash = typeof value !== 'string' && type === 'hash' ? new Hash(value) : undefined
  const firstMs = hash?.header()?.nextMs ?? Infinity
  if (hash !== undefined && firstMs < Infinity)
    return seal(
      TYPES.expiringHash,
      encodeExpiringHash(hash, firstMs, offsetMs),
      EXPIRING_HASH_VERSION
    )
  return seal(
    TYPES[type],
    encodeValue(value, offsetMs),
    type === 'stream' ? STREAM_VERSION : VERSION
  )
}

function seal(type: number, body: ByteString, version: number): ByteString {
  const content = String.fromCharCode(type) + body + littleEndian(version, VERSION_BYTES)
  return content + checksum(content)
}

/** Each field has 0, or 1 plus the distance of its expiry time from the first one. */
function encodeExpiringHash(hash: Hash, firstMs: number, offsetMs: number): ByteString {
  const fields = encodeList(hash.entries(), ([, field, text]) => {
    const offset = (hash.expiresAtMs(field) ?? firstMs - 1) - firstMs + 1
    return encodeLength(offset) + encodeString(field) + encodeString(text)
  })
  return littleEndian(firstMs + offsetMs, 8) + fields
}

function readExpiringHash(reader: RdbReader, offsetMs: number): Value {
  const firstMs = Number(reader.littleEndian(8))
  return toHash(
    reader.list(() => {
      const offset = Number(reader.length())
      return [reader.string(), reader.string(), offset === 0 ? undefined : firstMs + offset - 1]
    }),
    offsetMs
  )
}

function readExpiringListpack(reader: RdbReader, offsetMs: number): Value {
  reader.littleEndian(8)
  const elements = decodeListpack(reader.string())
  check(elements.length % 3 === 0, 'a listpack of fields with expiry times is incomplete')
  return toHash(
    Array.from({ length: elements.length / 3 }, (_, i) => {
      const [field = '', text = '', time] = elements.slice(3 * i, 3 * i + 3)
      return [field, text, time === '0' ? undefined : Number(time)]
    }),
    offsetMs
  )
}

export function hasValidChecksum(payload: ByteString): boolean {
  const content = payload.slice(0, -CHECKSUM_BYTES)
  return content.length >= VERSION_BYTES && payload.endsWith(checksum(content))
}

/** Decodes a DUMP payload into a value in memory, without storing it. Throws `Malformed`. */
export function decodePayload(payload: ByteString, offsetMs: number): Value {
  const reader = new RdbReader(payload.slice(0, -VERSION_BYTES - CHECKSUM_BYTES))
  const type = reader.byte()
  const decode = DECODERS[type]
  check(decode, `RDB type ${type} is not supported; copy the key with "keymesh import --from"`)
  return decode(reader, offsetMs)
}

function encodeValue(value: Value, offsetMs: number): ByteString {
  if (typeof value === 'string') return encodeString(value)
  switch (value.type) {
    case 'string':
      return encodeString(readRange(new PagedString(value)))
    case 'list':
      return encodeList(new Tree<[ByteString]>(value, 0, 0).slice(), ([text]) => encodeString(text))
    case 'set':
      return encodeList([...new Dictionary(value).names()], encodeString)
    case 'hash':
      return encodeList(
        new Hash(value).entries(),
        ([, field, text]) => encodeString(field) + encodeString(text)
      )
    case 'zset':
      return encodeList(
        new SortedSet(value).ordered.slice(),
        ([score, member]) => encodeString(member) + encodeDouble(score)
      )
    case 'stream':
      return encodeStream(new Stream(value), offsetMs)
    default:
      return unreachable(value.type)
  }
}

function readQuicklistNode(reader: RdbReader): ByteString[] {
  const isPlain = reader.length() === PLAIN_QUICKLIST_NODE
  return isPlain ? [reader.string()] : decodeListpack(reader.string())
}

function readIntegerSet(reader: RdbReader): ByteString[] {
  const [width, length] = [Number(reader.littleEndian(4)), Number(reader.littleEndian(4))]
  check([2, 4, 8].includes(width) && width * length === reader.remaining, 'the set is damaged')
  return Array.from({ length }, () => String(reader.littleEndian(width)))
}

function readPairs(reader: RdbReader): (readonly [ByteString, ByteString])[] {
  const elements = decodeListpack(reader.string())
  check(elements.length % 2 === 0, 'a listpack of pairs has an odd length')
  return pairsOf(elements)
}

function emptyValueFor(type: PagedValue['type'], elements: readonly unknown[]): PagedValue {
  check(elements.length > 0, `the ${type} is empty`)
  return new PagedValue(type, NO_ROWS)
}

function toList(elements: readonly ByteString[]): Value {
  const value = emptyValueFor('list', elements)
  const list = new Tree(value, 0, 0)
  for (const [position, element] of elements.entries()) list.insertAt(position, [element])
  return value
}

function toSet(members: readonly ByteString[]): Value {
  const value = emptyValueFor('set', members)
  const set = new Dictionary(value)
  for (const member of members) set.add(member)
  return value
}

type HashField = readonly [name: ByteString, text: ByteString, expiresAtMs?: number | undefined]

function toHash(fields: readonly HashField[], offsetMs = 0): Value {
  const value = emptyValueFor('hash', fields)
  const hash = new Hash(value)
  for (const [name, text, expiresAtMs] of fields) {
    hash.set(name, text)
    if (expiresAtMs === undefined) continue
    check(Number.isSafeInteger(expiresAtMs) && expiresAtMs > 0, 'an expiry time is invalid')
    hash.setExpiry(name, shiftedExpiry(expiresAtMs, -offsetMs))
  }
  return value
}

function toSortedSet(members: readonly (readonly [ByteString, number])[]): Value {
  const value = emptyValueFor('zset', members)
  const set = new SortedSet(value)
  for (const [member, score] of members) {
    check(!Number.isNaN(score), 'a score is not a number')
    set.set(member, score, set.score(member))
  }
  return value
}

function toStream(reader: RdbReader, version: StreamVersion, offsetMs: number): Value {
  const value = new PagedValue('stream', NO_ROWS)
  readStream(reader, new Stream(value), version, offsetMs)
  return value
}
