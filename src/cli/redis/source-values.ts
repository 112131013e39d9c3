import { pairsOf } from '../../client/redis/pairs.ts'
import { type ByteString, ReplyError } from '../../client/redis/reply.ts'
import { formatId, ID_MAX, parseId } from '../../interfaces/redis/engine/values/stream-id.ts'
import {
  isUnsupportedCommand,
  type SourceConnection,
  type SourceReply
} from './source-connection.ts'

// Values are read in pages with ordinary commands. DUMP would need fewer commands, but it blocks
// Redis on a large key, and its format changes between releases.

const PAGE_ELEMENTS = 256
const STRING_PAGE_BYTES = 1024 * 1024

/** A command without its key. The name may include a subcommand. */
export type Write = readonly [name: string, ...args: ByteString[]]

/** These two commands create a stream without entries. */
export const EMPTY_STREAM: readonly Write[] = [
  ['xgroup create', '', '0', 'mkstream'],
  ['xgroup destroy', '']
]

type Source = Pick<SourceConnection, 'call'>

/** What an import knows about expiring hash fields. */
export interface FieldExpiries {
  /** False once the source has shown that it lacks `HPTTL`. */
  isSupported: boolean
  count: number
}

type ValueReader = (
  source: Source,
  key: ByteString,
  expiries: FieldExpiries
) => AsyncIterable<Write>
type Info = Readonly<Record<string, ByteString | null>>

const READERS = new Map<string, ValueReader>([
  ['string', readString],
  ['list', readList],
  ['stream', readStream],
  ['set', scanReader('sscan', (members) => members.map((member) => ['sadd', member]))],
  ['hash', readHash],
  [
    'zset',
    scanReader('zscan', (items) => pairsOf(items).map(([member, score]) => ['zadd', score, member]))
  ]
])

/** Returns the writes that recreate a value. Nothing is read until they are iterated. */
export function writesOf(
  source: Source,
  key: ByteString,
  type: string,
  expiries: FieldExpiries
): AsyncIterable<Write> {
  const read = READERS.get(type)
  if (read === undefined) throw new ReplyError(`the type ${type} is not supported`)
  return read(source, key, expiries)
}

async function* readString(source: Source, key: ByteString): AsyncGenerator<Write> {
  for (let at = 0; ; at += STRING_PAGE_BYTES) {
    const part = await source.call('getrange', key, at, at + STRING_PAGE_BYTES - 1)
    if (part === '' && (await source.call('exists', key)) === '0') return
    if (at === 0 || part !== '') yield [at === 0 ? 'set' : 'append', part]
    if (part.length < STRING_PAGE_BYTES) return
  }
}

async function* readList(source: Source, key: ByteString): AsyncGenerator<Write> {
  for (let at = 0; ; at += PAGE_ELEMENTS) {
    const elements = await source.call<ByteString[]>('lrange', key, at, at + PAGE_ELEMENTS - 1)
    for (const element of elements) yield ['rpush', element]
    if (elements.length < PAGE_ELEMENTS) return
  }
}

async function* readHash(
  source: Source,
  key: ByteString,
  expiries: FieldExpiries
): AsyncGenerator<Write> {
  for await (const items of scanPages(source, 'hscan', key)) {
    const pairs = pairsOf(items)
    const fields = pairs.map(([field]) => field)
    const ttls = await readTtls(source, key, fields, expiries)
    for (const [at, [field, value]] of pairs.entries()) {
      const ttl = ttls[at] ?? '-1'
      if (ttl === '-1') yield ['hset', field, value]
      else if (ttl !== '-2') {
        expiries.count++
        yield ['hsetex', 'px', ttl, 'fields', '1', field, value]
      }
    }
  }
}

/** Asks for each page, because Redis and Valkey name expiring fields differently in `INFO`. */
async function readTtls(
  source: Source,
  key: ByteString,
  fields: readonly ByteString[],
  expiries: FieldExpiries
): Promise<readonly string[]> {
  if (!expiries.isSupported || fields.length === 0) return []
  try {
    return await source.call<string[]>('hpttl', key, 'fields', fields.length, ...fields)
  } catch (error) {
    if (!isUnsupportedCommand(error)) throw error
    expiries.isSupported = false
    return []
  }
}

/** Yields all pages of a SCAN, SSCAN, HSCAN or ZSCAN. */
export async function* scanPages(
  source: Source,
  ...command: readonly ByteString[]
): AsyncGenerator<ByteString[]> {
  let cursor = '0'
  do {
    const page = await source.call<[string, ByteString[]]>(
      ...command,
      cursor,
      'count',
      PAGE_ELEMENTS
    )
    yield page[1]
    cursor = page[0]
  } while (cursor !== '0')
}

function scanReader(command: string, toWrites: (items: ByteString[]) => Write[]): ValueReader {
  return async function* (source, key) {
    for await (const items of scanPages(source, command, key)) yield* toWrites(items)
  }
}

/** Pages through rows that begin with a stream id. */
async function* byId<Row extends readonly [string, ...SourceReply[]]>(
  readFrom: (firstId: string) => Promise<Row[]>
): AsyncGenerator<Row> {
  for (let firstId = 0n; firstId <= ID_MAX;) {
    const rows = await readFrom(formatId(firstId))
    yield* rows
    const last = rows[PAGE_ELEMENTS - 1]
    if (last === undefined) return
    firstId = parseId(last[0]) + 1n
  }
}

const toInfo = (items: readonly ByteString[]): Info => Object.fromEntries(pairsOf(items))

async function* readStream(source: Source, key: ByteString): AsyncGenerator<Write> {
  yield* EMPTY_STREAM
  const entries = byId<[string, ByteString[]]>((id) =>
    source.call('xrange', key, id, '+', 'count', PAGE_ELEMENTS)
  )
  for await (const [id, fields] of entries) yield ['xadd', id, ...fields]
  const info = toInfo(await source.call<ByteString[]>('xinfo', 'stream', key))
  const { 'entries-added': added, 'max-deleted-entry-id': deletedId } = info
  const counters = added && deletedId ? ['entriesadded', added, 'maxdeletedid', deletedId] : []
  yield ['xsetid', info['last-generated-id'] ?? '0', ...counters]
  for (const group of await source.call<ByteString[][]>('xinfo', 'groups', key)) {
    yield* readGroup(source, key, toInfo(group))
  }
}

async function* readGroup(source: Source, key: ByteString, info: Info): AsyncGenerator<Write> {
  const group = info.name ?? ''
  yield [
    'xgroup create',
    group,
    info['last-delivered-id'] ?? '0',
    'entriesread',
    info['entries-read'] ?? '-1'
  ]
  for (const consumer of await source.call<ByteString[][]>('xinfo', 'consumers', key, group)) {
    yield ['xgroup createconsumer', group, toInfo(consumer).name ?? '']
  }
  const pending = byId<[string, ByteString, string, string]>((id) =>
    source.call('xpending', key, group, id, '+', PAGE_ELEMENTS)
  )
  for await (const [id, consumer, idleMs, count] of pending) {
    yield [
      'xclaim',
      group,
      consumer,
      '0',
      id,
      'idle',
      idleMs,
      'retrycount',
      count,
      'force',
      'justid'
    ]
  }
}
