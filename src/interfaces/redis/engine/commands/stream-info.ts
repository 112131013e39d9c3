import { fieldsReply, type Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, fail, integer, NO_SUCH_KEY } from '../arguments.ts'
import { type Args, type Definition, KEY_AFTER_SUBCOMMAND, reads } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { failSubcommandSyntax, failUnknownSubcommand, subcommands } from '../subcommands.ts'
import { type ConsumerGroup, shiftTime, UNKNOWN } from '../values/consumer-group.ts'
import type { Stream } from '../values/stream.ts'
import { formatId } from '../values/stream-id.ts'
import { idleMs, openNamedGroup } from './consumer-groups.ts'
import { entriesPerBlock, entryReply, openStream } from './streams.ts'

const FULL_COUNT_DEFAULT = 10

const xinfo = subcommands(
  {
    consumers: [4, consumersInfo, '<key> <group>'],
    groups: [3, groupsInfo, '<key>'],
    stream: [-3, streamInfo, '<key> [FULL [COUNT <count>]]']
  },
  failUnknownSubcommand
)

export const XINFO_COMMAND: Definition = reads('xinfo', -2, xinfo, KEY_AFTER_SUBCOMMAND)

type Fields = Readonly<Record<string, Reply>>

function consumersInfo(db: Keyspace, args: Args): Reply {
  const { group } = openNamedGroup(db, args, NO_SUCH_KEY)
  return group.consumers().map(({ name, seenAtMs, activeAtMs }) =>
    fieldsReply({
      name,
      pending: group.pendingCount(name),
      idle: idleMs(db, seenAtMs),
      inactive: activeAtMs === UNKNOWN ? UNKNOWN : idleMs(db, activeAtMs)
    })
  )
}

function groupsInfo(db: Keyspace, [key]: Args): Reply {
  const stream = openStream(db, key) ?? fail(NO_SUCH_KEY)
  return stream.groups().map((group) =>
    fieldsReply({
      name: group.name,
      consumers: group.consumers().length,
      pending: group.pendingCount(),
      ...progress(stream, group)
    })
  )
}

function progress(stream: Stream, group: ConsumerGroup): Fields {
  return {
    'last-delivered-id': formatId(group.lastId),
    'entries-read': group.entriesRead === UNKNOWN ? null : group.entriesRead,
    lag: stream.lag(group) ?? null
  }
}

function streamInfo(db: Keyspace, [key]: Args, argv: Args): Reply {
  const stream = openStream(db, key) ?? fail(NO_SUCH_KEY)
  const reader = new ArgumentReader(argv, 3)
  const isFull = reader.accept('full')
  const count = isFull && reader.accept('count', 1) ? integer(reader.next()) : FULL_COUNT_DEFAULT
  if (reader.remaining > 0) failSubcommandSyntax(argv)
  // Derive the `radix-tree-*` fields from the entry count. KeyMesh has no radix tree, but clients
  // expect them.
  const blocks = Math.ceil(stream.entries.size / entriesPerBlock(stream))
  return fieldsReply({
    length: stream.entries.size,
    'radix-tree-keys': blocks,
    'radix-tree-nodes': blocks + 1,
    'last-generated-id': formatId(stream.lastId),
    'max-deleted-entry-id': formatId(stream.maxDeletedId),
    'entries-added': stream.entriesAdded,
    'recorded-first-entry-id': formatId(stream.firstId),
    ...(isFull
      ? contents(db, stream, count < 0 ? FULL_COUNT_DEFAULT : count || Infinity)
      : summary(stream))
  })
}

function summary(stream: Stream): Fields {
  const [first, last] = [stream.entries.at(0), stream.lastEntry]
  return {
    groups: stream.groups().length,
    'first-entry': first ? entryReply(first) : null,
    'last-entry': last ? entryReply(last) : null
  }
}

function contents(db: Keyspace, stream: Stream, count: number): Fields {
  return {
    entries: stream.entries.slice(0, count).map(entryReply),
    groups: stream.groups().map((group) => groupContents(db, stream, group, count))
  }
}

function groupContents(db: Keyspace, stream: Stream, group: ConsumerGroup, count: number): Reply {
  const date = (time: number): number => shiftTime(time, db.clockOffsetMs)
  const consumers = group.consumers().map(({ name, seenAtMs, activeAtMs }) =>
    fieldsReply({
      name,
      'seen-time': date(seenAtMs),
      'active-time': date(activeAtMs),
      'pel-count': group.pendingCount(name),
      pending: group
        .listPending({ consumer: name, count })
        .map((each) => [formatId(each.id), date(each.deliveredAtMs), each.deliveries])
    })
  )
  return fieldsReply({
    name: group.name,
    ...progress(stream, group),
    'pel-count': group.pendingCount(),
    pending: group
      .listPending({ count })
      .map((each) => [formatId(each.id), each.consumer, date(each.deliveredAtMs), each.deliveries]),
    consumers
  })
}
