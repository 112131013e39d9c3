import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { findJsonError } from '../../base/protocol/encoding/json-syntax.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import { type RedisKey, redisKeyOf } from '../../client/redis/key-layout.ts'
import type { ByteString } from '../../client/redis/reply.ts'
import { EMPTY_STREAM, type Write } from '../redis/source-values.ts'
import { parseExactly } from './json.ts'
import { type KeyRecord, quote, type Row, refuse } from './record.ts'

// Reads Redis values in the form that `keymesh redis get` prints. Functions throw InvalidRecord.

export interface RedisWrites {
  readonly target: RedisKey
  readonly writes: readonly Write[]
}

const SCORE = /^[+-]?((\d+\.?\d*|\.\d+)(e[+-]?\d+)?|inf)$/i
const STREAM_ID = /^\d+(-\d+)?$/
const STRING_PART = /.{1,1000000}/gs

const COLLECTIONS = {
  list: (json) => itemsOf(json).map((item) => ['rpush', textOf(item)]),
  set: (json) => itemsOf(json).map((item) => ['sadd', textOf(item)]),
  hash: (json) => pairsIn(json).map((pair) => ['hset', ...pair]),
  zset: (json) =>
    itemsOf(json)
      .map(objectOf)
      .map(({ member, score }) => ['zadd', matching(score, SCORE, 'a score'), textOf(member)]),
  stream: (json) => {
    const entries = itemsOf(json).map(objectOf)
    if (entries.length === 0) return EMPTY_STREAM
    return entries.map(({ id, fields }) => [
      'xadd',
      matching(id, STREAM_ID, 'a stream id'),
      ...pairsIn(fields).flat()
    ])
  }
} satisfies Record<string, (json: unknown) => readonly Write[]>

/** Returns undefined for a record that a plain put can write. */
export function redisWritesOf({ key, value, type, appends }: KeyRecord): RedisWrites | undefined {
  const target = type && redisKeyOf(toByteString(key))
  if (type === undefined || type === 'counter' || (type === 'string' && target === undefined)) {
    return appends
      ? refuse('"append" is allowed only for a Redis key with a Redis type')
      : undefined
  }
  if (target === undefined) refuse(`the type ${type} needs a Redis key, such as {redis:0}name`)
  if (type === 'string') {
    const parts = toByteString(value).match(STRING_PART) ?? ['']
    return { target, writes: parts.map((part) => ['append', part]) }
  }
  const text = utf8Text(value) ?? ''
  const problem = findJsonError(text)
  if (problem !== undefined) refuse(`the value of the ${type} ${problem}`)
  return { target, writes: COLLECTIONS[type](parseExactly(text)) }
}

function mismatch(expected: string, json: unknown): never {
  refuse(`expected ${expected} in the value, not ${quote(JSON.stringify(json) ?? '')}`)
}

const itemsOf = (json: unknown): readonly unknown[] =>
  Array.isArray(json) ? json : mismatch('an array', json)

/** Also refuses a raw number of `parseExactly`, which is an object without a prototype. */
const objectOf = (json: unknown): Row =>
  json instanceof Object ? (json as Row) : mismatch('an object', json)

function pairsIn(json: unknown): readonly ByteString[][] {
  const pairs = Array.isArray(json) ? json.map(itemsOf) : Object.entries(objectOf(json))
  return pairs.map((pair) =>
    pair.length === 2 ? pair.map(textOf) : mismatch('a name and a value', pair)
  )
}

function textOf(json: unknown): ByteString {
  if (typeof json === 'string' && json.isWellFormed()) return toByteString(utf8(json))
  if (typeof json === 'number') return String(json)
  const { rawJSON: digits, base64 } = (json ?? {}) as Row
  if (typeof digits === 'string') return digits
  const bytes = Buffer.from(typeof base64 === 'string' ? base64 : '', 'base64')
  return bytes.toString('base64') === base64
    ? toByteString(bytes)
    : mismatch('text, a number or {"base64":…}', json)
}

function matching(json: unknown, pattern: RegExp, expected: string): ByteString {
  const text = json === undefined ? '' : textOf(json)
  return pattern.test(text) ? text : mismatch(expected, json)
}
