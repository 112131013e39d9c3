import type { ByteString } from '../../../../client/redis/reply.ts'
import { parseInt64, UINT64_MAX } from '../numbers.ts'
import { type ConsumerGroup, shiftTime } from '../values/consumer-group.ts'
import type { Stream, StreamEntry } from '../values/stream.ts'
import { type StreamId, toId } from '../values/stream-id.ts'
import {
  bigEndian,
  check,
  encodeLength,
  encodeList,
  encodeString,
  littleEndian,
  RdbReader
} from './encoding.ts'
import { decodeListpack, encodeListpack } from './listpack.ts'

// In RDB, a stream is a list of nodes. Each node has a base id and a listpack, in which entries
// store their ids as differences and may share the node's field names.

const NODE_ENTRIES_MAX = 100
const ID_BYTES = 16

const IS_DELETED = 1
const HAS_SHARED_FIELDS = 2

/** Version 2 (Redis 7.0) added counters, and version 3 (Redis 7.2) the consumers' active times. */
export type StreamVersion = 1 | 2 | 3

/** Writes version 3. */
export function encodeStream(stream: Stream, offsetMs: number): ByteString {
  const { entries } = stream
  const nodes: StreamEntry[][] = []
  for (let at = 0; at < entries.size; at += NODE_ENTRIES_MAX) {
    nodes.push(entries.slice(at, at + NODE_ENTRIES_MAX))
  }
  return [
    encodeList(nodes, encodeNode),
    encodeLength(entries.size),
    ...[stream.lastId, stream.firstId, stream.maxDeletedId].map(encodeId),
    encodeLength(stream.entriesAdded),
    encodeList(stream.groups(), (group) => encodeGroup(group, offsetMs))
  ].join('')
}

function encodeId(id: StreamId): ByteString {
  return encodeLength(id >> 64n) + encodeLength(id & UINT64_MAX)
}

function encodeNode(entries: readonly StreamEntry[]): ByteString {
  const baseId = entries[0]?.[0] ?? 0n
  const elements = entries.flatMap(([id, ...fields]) => {
    const header = [0, (id >> 64n) - (baseId >> 64n), (id - baseId) & UINT64_MAX, fields.length / 2]
    return [...header, ...fields, header.length + fields.length]
  })
  // The header: the entry count, 0 deleted entries, 0 shared fields, and a terminating 0.
  const listpack = encodeListpack([entries.length, 0, 0, 0, ...elements])
  return encodeString(bigEndian(baseId, ID_BYTES)) + encodeString(listpack)
}

function encodeGroup(group: ConsumerGroup, offsetMs: number): ByteString {
  const encodeTime = (time: number): ByteString => littleEndian(shiftTime(time, offsetMs), 8)
  const pending = encodeList(
    group.listPending({}),
    (each) =>
      bigEndian(each.id, ID_BYTES) + encodeTime(each.deliveredAtMs) + encodeLength(each.deliveries)
  )
  const consumers = encodeList(group.consumers(), ({ name, seenAtMs, activeAtMs }) => {
    const ids = encodeList(group.listPending({ consumer: name }), ({ id }) =>
      bigEndian(id, ID_BYTES)
    )
    return encodeString(name) + encodeTime(seenAtMs) + encodeTime(activeAtMs) + ids
  })
  const position = encodeId(group.lastId) + encodeLength(group.entriesRead)
  return encodeString(group.name) + position + pending + consumers
}

export function readStream(
  reader: RdbReader,
  stream: Stream,
  version: StreamVersion,
  offsetMs: number
): void {
  reader.list(() => readNode(reader, stream))
  const { size } = stream.entries
  check(Number(reader.length()) === size, 'the stream has the wrong length')
  const lastId = readId(reader)
  check(lastId >= stream.lastId, 'the last id of the stream is too low')
  if (version === 1) stream.setCounters(lastId, size, 0n)
  else {
    const [, maxDeletedId] = [readId(reader), readId(reader)]
    stream.setCounters(lastId, toCounter(reader.length()), maxDeletedId)
  }
  reader.list(() => readGroup(reader, stream, version, offsetMs))
}

function readId(reader: RdbReader): StreamId {
  return toId(reader.length(), reader.length())
}

function toCounter(bits: bigint): number {
  const counter = Number(BigInt.asIntN(64, bits))
  check(Number.isSafeInteger(counter), 'a counter or time of the stream is too large')
  return counter
}

function readNode(reader: RdbReader, stream: Stream): void {
  const baseId = new RdbReader(reader.string()).bigEndian(ID_BYTES)
  const elements = decodeListpack(reader.string())
  let at = 0
  const take = (count: number): ByteString[] => {
    check(count >= 0 && at + count <= elements.length, 'a stream node ends early')
    at += count
    return elements.slice(at - count, at)
  }
  const integer = (): bigint => {
    const value = parseInt64(elements[at++] ?? '')
    check(value !== undefined, 'expected an integer in the listpack of a stream')
    return value
  }
  const entryCount = Number(integer() + integer())
  const names = take(Number(integer()))
  take(1)
  for (let i = 0; i < entryCount; i++) {
    const flags = Number(integer())
    const id = toId(((baseId >> 64n) + integer()) & UINT64_MAX, (baseId + integer()) & UINT64_MAX)
    const fields =
      flags & HAS_SHARED_FIELDS
        ? names.flatMap((name) => [name, ...take(1)])
        : take(2 * Number(integer()))
    take(1)
    if (flags & IS_DELETED) continue
    check(id > stream.lastId, 'the ids of the stream are not ascending')
    // Count the shared field names again for each entry: the payload holds them once, but KeyMesh
    // stores them with every entry.
    if (flags & HAS_SHARED_FIELDS) for (const name of names) reader.countExpansion(name.length)
    stream.add([id, ...fields])
  }
}

function readGroup(
  reader: RdbReader,
  stream: Stream,
  version: StreamVersion,
  offsetMs: number
): void {
  const readTime = (): number => shiftTime(toCounter(reader.littleEndian(8)), -offsetMs)
  const [groupName, lastId] = [reader.string(), readId(reader)]
  const entriesRead = version === 1 ? stream.entriesAddedUpTo(lastId) : toCounter(reader.length())
  const group = stream.createGroup(groupName, lastId, entriesRead)
  const pending = new Map(
    reader.list(() => {
      const id = reader.bigEndian(ID_BYTES)
      return [
        id,
        { id, deliveredAtMs: readTime(), deliveries: toCounter(reader.length()) }
      ] as const
    })
  )
  reader.list(() => {
    const [name, seenAtMs] = [reader.string(), readTime()]
    group.putConsumer({ name, seenAtMs, activeAtMs: version === 3 ? readTime() : seenAtMs })
    for (const id of reader.list(() => reader.bigEndian(ID_BYTES))) {
      const entry = pending.get(id)
      check(entry, 'a consumer has an entry that is not pending in its group')
      group.putPending({ ...entry, consumer: name })
    }
  })
}
