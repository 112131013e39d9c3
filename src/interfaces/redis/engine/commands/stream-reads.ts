import {
  type Argv,
  type Blocked,
  type ByteString,
  NULL_ARRAY,
  type Reply
} from '../../../../client/redis/reply.ts'
import { ArgumentReader, commandName, fail, integer, SYNTAX_ERROR } from '../arguments.ts'
import { blocked, checkTimeout } from '../blocking.ts'
import { type Args, blocks, type Definition, withFlags } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { ENTRIES_MAX, ReplyAllowance } from '../reply-allowance.ts'
import type { Stream, StreamEntry } from '../values/stream.ts'
import { formatId, parseId, type StreamId } from '../values/stream-id.ts'
import { type OpenGroup, openGroup, recordActivity } from './consumer-groups.ts'
import { entryReply, openStream } from './streams.ts'

export const STREAM_READ_COMMANDS: readonly Definition[] = [
  withFlags('readonly', 'blocking')('xread', -4, xread, streamKeys),
  blocks('xreadgroup', -7, xreadgroup, streamKeys)
]

interface Read {
  count: number
  timeoutMs?: number
  group?: ByteString
  consumer: ByteString
  needsAck: boolean
  keys: readonly ByteString[]
  ids: readonly ByteString[]
}

interface Delivery extends Read {
  admits(entry: StreamEntry): boolean
}

function streamKeys(argv: Argv): ByteString[] {
  for (const reader = new ArgumentReader(argv, 1); reader.remaining > 0;) {
    if (reader.accept('streams')) return reader.take(Math.floor(reader.remaining / 2))
    reader.take(reader.accept('group', 2) ? 2 : 1)
  }
  return []
}

function parseRead(args: Args): Read {
  const name = commandName(args)
  const read: Read = { count: Infinity, consumer: '', needsAck: true, keys: [], ids: [] }
  const reader = new ArgumentReader(args, 1)
  while (!reader.accept('streams', 1)) {
    if (reader.accept('count')) read.count = Math.max(integer(reader.next()), 0) || Infinity
    else if (reader.accept('block')) {
      const error = 'ERR timeout is not an integer or out of range'
      read.timeoutMs = checkTimeout(integer(reader.next(), error))
    } else if (reader.accept('group', 2))
      [read.group, read.consumer] = [reader.next(), reader.next()]
    else if (reader.accept('noack')) read.needsAck = false
    else fail(SYNTAX_ERROR)
    if (name === 'xread' && (read.group !== undefined || !read.needsAck)) {
      const option = read.needsAck ? 'GROUP' : 'NOACK'
      fail(`ERR The ${option} option is only supported by XREADGROUP. You called XREAD instead.`)
    }
  }
  if (reader.remaining % 2 === 1) {
    const id = `an ID or '${name === 'xread' ? '$' : '>'}'`
    fail(`ERR Unbalanced '${name}' list of streams: for each stream key ${id} must be specified.`)
  }
  read.keys = reader.take(reader.remaining / 2)
  read.ids = reader.rest()
  return read
}

/** `items` alternates between a key and its entries. */
function replyOrBlock(items: readonly Reply[], read: Read, retry: Argv): Reply | Blocked {
  if (items.length > 0) return { kind: 'paired-map', items }
  if (read.timeoutMs === undefined) return NULL_ARRAY
  return blocked('stream', read.keys, read.timeoutMs, retry)
}

/** Returns the id after which XREAD starts. */
function resolveId(stream: Stream | undefined, text: ByteString): StreamId {
  if (text === '$') return stream?.lastId ?? 0n
  if (text === '+') return (stream?.lastEntry?.[0] ?? 1n) - 1n
  if (text !== '>') return parseId(text)
  return fail(
    'ERR The > ID can be specified only when calling XREADGROUP using the ' +
      'GROUP <group> <consumer> option.'
  )
}

function xread(db: Keyspace, args: Args): Reply | Blocked {
  const read = parseRead(args)
  const items: Reply[] = []
  const retry = args.slice(0, -read.ids.length)
  for (const [index, key] of read.keys.entries()) {
    const stream = openStream(db, key)
    const id = resolveId(stream, read.ids[index] as ByteString)
    const entries = stream?.entriesAfter(id, read.count) ?? []
    if (entries.length > 0) items.push(key, entries.map(entryReply))
    retry.push(formatId(id))
  }
  return replyOrBlock(items, read, retry)
}

function xreadgroup(db: Keyspace, args: Args): Reply | Blocked {
  const read = parseRead(args)
  const name = read.group ?? fail('ERR Missing GROUP option for XREADGROUP')
  const requests = read.keys.map((key, index) => {
    const open = openGroup(db, key, name, ' in XREADGROUP with GROUP option')
    const id = read.ids[index] as ByteString
    if (id === '$' || id === '+') {
      fail(`ERR The ${id} ID is meaningless in the context of XREADGROUP: use > or an entry's ID`)
    }
    return { open, afterId: id === '>' ? undefined : parseId(id) }
  })
  const items: Reply[] = []
  const allowance = new ReplyAllowance(db, name, read.consumer)
  for (const [at, { open, afterId }] of requests.entries()) {
    // Each stream leaves a share for the later ones.
    const admits = (entry: StreamEntry) => allowance.admits(entry, (at + 1) / requests.length)
    const delivery = { ...read, admits }
    const wantsNew = afterId === undefined
    const entries = wantsNew
      ? deliverNew(db, open, delivery)
      : redeliver(db, open, delivery, afterId)
    recordActivity(db, open, read.consumer, wantsNew && entries.length > 0)
    if (entries.length > 0 || !wantsNew) items.push(open.key, entries)
  }
  return replyOrBlock(items, read, args)
}

function deliverNew(db: Keyspace, { stream, group }: OpenGroup, read: Delivery): Reply[] {
  const { consumer, count, needsAck } = read
  const entries: StreamEntry[] = []
  if (group.lastId >= stream.lastId) return []
  for (const entry of stream.entries.from(stream.entries.upperBound([group.lastId]))) {
    if (!read.admits(entry) || entries.push(entry) >= count) break
  }
  for (const [id] of entries) {
    stream.advance(group, id)
    if (needsAck) group.putPending({ id, consumer, deliveredAtMs: db.nowMs, deliveries: 1 })
  }
  return entries.map(entryReply)
}

function redeliver(
  db: Keyspace,
  { stream, group }: OpenGroup,
  read: Delivery,
  afterId: StreamId
): Reply[] {
  const count = Math.min(read.count, ENTRIES_MAX)
  const replies: Reply[] = []
  for (const pending of group.listPending({
    consumer: read.consumer,
    count,
    firstId: afterId + 1n
  })) {
    const entry = stream.entries.get([pending.id])
    // An empty list would tell the consumer that nothing is pending.
    if (!read.admits(entry ?? [pending.id]) && replies.length > 0) break
    replies.push(entry === undefined ? [formatId(pending.id), NULL_ARRAY] : entryReply(entry))
    if (entry !== undefined)
      group.putPending({ ...pending, deliveredAtMs: db.nowMs, deliveries: pending.deliveries + 1 })
  }
  return replies
}
