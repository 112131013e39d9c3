import { hashOf } from '../../../src/interfaces/redis/engine/values/dictionary.ts'
import type { Client } from './client.ts'

export interface Data {
  /** The number of keys, and of members in each collection. */
  readonly size: number
  readonly texts: Readonly<Record<string, string>>
}

const BATCH = 10_000
/** Each batch adds to this many ranges of scores, so that names and scores differ in order. */
const SCORE_RANGES = 100
const SCRIPT = 'return redis.call(unpack(ARGV))'
const LIBRARY = `#!lua name=bench
redis.register_function{ function_name = 'call', flags = { 'no-writes' },
  callback = function(keys, args) return redis.call(unpack(args)) end }`

/** Fills database 0 with `size` keys, and with one value of each type that has `size` members. */
export async function fill(client: Client, size: number): Promise<Data> {
  // In the order of their hashes, a batch of members changes few pages.
  const members = Array.from({ length: size }, (_, i) => [hashOf(`m${i}`), `m${i}`] as const)
    .sort(([a], [b]) => a - b)
    .map(([, member]) => member)
  const scoreOf = (i: number): number =>
    (i % SCORE_RANGES) * Math.ceil(size / SCORE_RANGES) + Math.floor(i / SCORE_RANGES)
  for (let first = 0; first < size; first += BATCH) {
    const batch = members.slice(first, first + BATCH)
    const each = (item: (member: string, i: number) => string[]): string[] =>
      batch.flatMap((member, at) => item(member, first + at))
    const entries = `for i = ${first + 1}, ${first + batch.length} do
      redis.call('XADD', 'stream', i, 'a', i) end`
    await client.require(['MSET', ...each((_, i) => [`key:${i}`, `${i}`])])
    await client.require(['RPUSH', 'list', ...batch])
    await client.require(['SADD', 'set', ...batch])
    await client.require(['PFADD', 'hll', ...batch])
    await client.require(['HSET', 'hash', ...each((member, i) => [member, `${i}`])])
    await client.require(['ZADD', 'zset', ...each((member, i) => [`${scoreOf(i)}`, member])])
    await client.require(['EVAL', entries, '0'])
  }
  await client.require(['SETRANGE', 'string', `${size}`, 'x'])
  const texts = {
    '#call': SCRIPT,
    '#library': LIBRARY,
    '#sha': await client.require(['SCRIPT', 'LOAD', SCRIPT]),
    '#dump': await client.require(['DUMP', 'key:0'])
  }
  return { size, texts }
}

/** Makes all entries of the stream pending. */
export const deliveries = ({ size }: Data): string[][] =>
  Array.from({ length: Math.ceil(size / BATCH) }, () =>
    `XREADGROUP GROUP g c COUNT ${BATCH} STREAMS stream >`.split(' ')
  )
