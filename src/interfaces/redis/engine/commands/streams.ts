import { type ByteString, NULL_ARRAY, OK, type Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, fail, failArity, integer, NO_SUCH_KEY } from '../arguments.ts'
import { type Args, type Definition, grows, reads, writes } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { UINT64_MAX } from '../numbers.ts'
import { tupleBytes } from '../values/page.ts'
import { Stream, type StreamEntry } from '../values/stream.ts'
import {
  formatId,
  ID_MAX,
  parseFirstId,
  parseId,
  parseLastId,
  type StreamId,
  toId
} from '../values/stream-id.ts'

// Trimming with `~` removes whole blocks of entries, as in Redis.
const BLOCK_ENTRIES_MAX = 100
const SMALL_ENTRY_BYTES_MAX = 24
const LONG_STREAM_ENTRIES = 20 * BLOCK_ENTRIES_MAX
const TRIM_LIMIT_DEFAULT = 100 * BLOCK_ENTRIES_MAX

export const STREAM_COMMANDS: readonly Definition[] = [
  reads('xlen', 2, (db, [, key]) => openStream(db, key)?.entries.size ?? 0),
  reads('xrange', -4, (db, args) => range(db, args, false)),
  reads('xrevrange', -4, (db, args) => range(db, args, true)),
  grows('xadd', -5, xadd),
  writes('xtrim', -4, xtrim),
  writes('xdel', -3, xdel),
  grows('xsetid', -3, xsetid)
]

interface TrimOptions {
  /** Counts the entries to trim in order to satisfy MAXLEN or MINID. */
  excess?: (stream: Stream) => number
  isApproximate?: boolean
  limit?: number
}

export function openStream(db: Keyspace, key: ByteString): Stream | undefined {
  const value = db.open(key, 'stream')
  return value && new Stream(value)
}

export function entryReply(entry: StreamEntry): Reply {
  return [formatId(entry[0]), entry.slice(1)]
}

/**
 * How many entries `~` trims together, imitating Redis's blocks. A short stream whose newest entry
 * is large is trimmed one by one. A long stream always uses full blocks, because trimming single
 * entries would rewrite its first page with each `XADD`.
 */
export function entriesPerBlock({ lastEntry = [0n], entries }: Stream): number {
  if (entries.size > LONG_STREAM_ENTRIES) return BLOCK_ENTRIES_MAX
  return tupleBytes(lastEntry) <= SMALL_ENTRY_BYTES_MAX ? BLOCK_ENTRIES_MAX : 1
}

/** Parses a counter and caps it at the largest safe integer, because it is stored as a double. */
export function parseCounter(text: ByteString, error?: string): number {
  return Math.min(integer(text, error), Number.MAX_SAFE_INTEGER)
}

function range(db: Keyspace, args: Args, isReversed: boolean): Reply {
  const [, key, from, to] = args
  const firstId = parseFirstId(isReversed ? to : from)
  const lastId = parseLastId(isReversed ? from : to)
  const reader = new ArgumentReader(args, 4)
  let count = Infinity
  while (reader.accept('count')) count = integer(reader.next())
  reader.end()
  const entries = openStream(db, key)?.entries
  if (entries === undefined) return []
  if (count <= 0) return NULL_ARRAY
  const [start, end] = [entries.lowerBound([firstId]), entries.upperBound([lastId])]
  if (isReversed)
    return entries
      .slice(Math.max(start, end - count), end)
      .map(entryReply)
      .reverse()
  return entries.slice(start, Math.min(end, start + count)).map(entryReply)
}

/** Returns false if the next argument is not a trimming option. */
function readTrimOption(reader: ArgumentReader, options: TrimOptions): boolean {
  const option = reader.acceptAny(['maxlen', 'minid', 'limit'], 1)
  if (option === undefined) return false
  const readCount = (): number => {
    const count = integer(reader.next())
    return count >= 0 ? count : fail(`ERR The ${option.toUpperCase()} argument must be >= 0.`)
  }
  if (option === 'limit') {
    options.limit = readCount() || Infinity
    return true
  }
  if (options.excess) {
    fail('ERR syntax error, MAXLEN and MINID options at the same time are not compatible')
  }
  options.isApproximate = reader.acceptAny(['~', '='], 1) === '~'
  const threshold = option === 'maxlen' ? readCount() : parseId(reader.next())
  options.excess = ({ entries }) =>
    typeof threshold === 'number' ? entries.size - threshold : entries.lowerBound([threshold])
  return true
}

function checkTrimOptions({ excess, isApproximate, limit }: TrimOptions): void {
  if (limit === undefined || isApproximate) return
  const missing = excess ? 'the special ~ option' : 'specifying a trimming strategy'
  fail(`ERR syntax error, LIMIT cannot be used without ${missing}`)
}

function trim(db: Keyspace, key: ByteString, stream: Stream, options: TrimOptions): number {
  let count = options.excess?.(stream) ?? 0
  if (options.isApproximate && count > 0) {
    count = Math.min(count, options.limit ?? TRIM_LIMIT_DEFAULT)
    const { size } = stream.entries
    if (count < size) count -= (stream.entriesAdded - size + count) % entriesPerBlock(stream)
  }
  if (count <= 0) return 0
  stream.entries.discard(0, count)
  db.changed(key, 'stream', 'xtrim')
  return count
}

/** Returns the lowest and the highest id that the argument of XADD allows. */
function parseNewId(text: ByteString, nowMs: number): [lowest: StreamId, highest: StreamId] {
  if (text === '*') return [toId(BigInt(Math.floor(nowMs)), 0n), ID_MAX]
  const hasFreeSequence = text.endsWith('-*')
  const id = parseId(hasFreeSequence ? `${text.slice(0, -1)}0` : text)
  return [id, hasFreeSequence ? id + UINT64_MAX : id]
}

function xadd(db: Keyspace, args: Args): Reply {
  const [, key] = args
  const reader = new ArgumentReader(args, 2)
  const options: TrimOptions = {}
  let mayCreate = true
  while (reader.remaining > 0) {
    if (reader.accept('nomkstream')) mayCreate = false
    else if (!readTrimOption(reader, options)) break
  }
  const idText = reader.remaining > 0 ? reader.next() : '*'
  const fields = reader.rest()
  const [lowest, highest] = parseNewId(idText, Math.max(0, db.nowMs + db.clockOffsetMs))
  checkTrimOptions(options)
  if (fields.length === 0 || fields.length % 2 === 1) failArity('xadd')
  if (highest === 0n) fail('ERR The ID specified in XADD must be greater than 0-0')
  if (!mayCreate && !db.has(key)) return null
  const stream = openStream(db, key) ?? new Stream(db.create(key, 'stream'))
  const { lastId } = stream
  const id = lowest > lastId ? lowest : lastId + 1n
  if (id > ID_MAX)
    fail('ERR The stream has exhausted the last possible ID, unable to add more items')
  if (id > highest) {
    fail('ERR The ID specified in XADD is equal or smaller than the target stream top item')
  }
  stream.add([id, ...fields])
  db.changed(key, 'stream', 'xadd')
  trim(db, key, stream, options)
  return formatId(id)
}

function xtrim(db: Keyspace, args: Args): Reply {
  const options: TrimOptions = {}
  for (const reader = new ArgumentReader(args, 2); reader.remaining > 0;) {
    if (!readTrimOption(reader, options)) reader.end()
  }
  checkTrimOptions(options)
  const stream = openStream(db, args[1])
  return stream ? trim(db, args[1], stream, options) : 0
}

function xdel(db: Keyspace, [, key, ...ids]: Args): Reply {
  const stream = openStream(db, key)
  if (stream === undefined) return 0
  const deleted = ids.map((id) => parseId(id)).filter((id) => stream.delete(id)).length
  if (deleted > 0) db.changed(key, 'stream', 'xdel')
  return deleted
}

function xsetid(db: Keyspace, args: Args): Reply {
  const [, key, idText] = args
  const id = parseId(idText)
  const requireAtLeast = (min: StreamId, name: string): void => {
    if (id < min) fail(`ERR The ID specified in XSETID is smaller than ${name}`)
  }
  let entriesAdded: number | undefined
  let maxDeletedId = 0n
  for (const reader = new ArgumentReader(args, 3); reader.remaining > 0;) {
    if (reader.accept('entriesadded')) entriesAdded = parseCounter(reader.next())
    else if (reader.accept('maxdeletedid')) maxDeletedId = parseId(reader.next())
    else reader.end()
    if ((entriesAdded ?? 0) < 0) fail('ERR entries_added must be positive')
    requireAtLeast(maxDeletedId, 'the provided max_deleted_entry_id')
  }
  const stream = openStream(db, key) ?? fail(NO_SUCH_KEY)
  requireAtLeast(stream.maxDeletedId, 'current max_deleted_entry_id')
  requireAtLeast(stream.lastEntry?.[0] ?? 0n, 'the target stream top item')
  entriesAdded ??= stream.entriesAdded
  if (entriesAdded < stream.entries.size) {
    fail('ERR The entries_added specified in XSETID is smaller than the target stream length')
  }
  stream.setCounters(id, entriesAdded, maxDeletedId || stream.maxDeletedId)
  db.changed(key, 'stream', 'xsetid')
  return OK
}
