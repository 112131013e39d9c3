import { type ByteString, NULL_ARRAY, OK, type Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, fail, integer, integerAtLeast, SYNTAX_ERROR } from '../arguments.ts'
import { type Args, type Definition, KEY_AFTER_SUBCOMMAND, reads, writes } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { ENTRIES_MAX, ReplyAllowance } from '../reply-allowance.ts'
import { failSubcommandSyntax, failUnknownSubcommand, subcommands } from '../subcommands.ts'
import { type ConsumerGroup, UNKNOWN } from '../values/consumer-group.ts'
import { Stream } from '../values/stream.ts'
import {
  formatId,
  parseFirstId,
  parseId,
  parseIdOrLimit,
  parseLastId,
  type StreamId,
  tryParseId
} from '../values/stream-id.ts'
import { entryReply, openStream, parseCounter } from './streams.ts'

/** XAUTOCLAIM examines at most this many pending entries for each one that it may return. */
const ATTEMPTS_PER_CLAIM = 10
const CLAIM_COUNT_MAX = 2 ** 59

const MISSING_STREAM =
  'ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to ' +
  'use the MKSTREAM option to create an empty stream automatically.'

const xgroup = subcommands(
  {
    create: [-5, createGroup, '<key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]'],
    createconsumer: [5, createConsumer, '<key> <group> <consumer>'],
    delconsumer: [5, deleteConsumer, '<key> <group> <consumer>'],
    destroy: [4, destroyGroup, '<key> <group>'],
    setid: [-5, setGroupId, '<key> <group> <id|$> [ENTRIESREAD <count>]']
  },
  failUnknownSubcommand
)

export const CONSUMER_GROUP_COMMANDS: readonly Definition[] = [
  writes('xgroup', -2, xgroup, KEY_AFTER_SUBCOMMAND),
  writes('xack', -4, xack),
  reads('xpending', -3, xpending),
  writes('xclaim', -6, xclaim),
  writes('xautoclaim', -6, xautoclaim)
]

export interface OpenGroup {
  readonly key: ByteString
  readonly stream: Stream
  readonly group: ConsumerGroup
}

/**
 * Fails with NOGROUP if the stream or group is missing. `context` is appended to that error
 * message.
 */
export function openGroup(
  db: Keyspace,
  key: ByteString,
  name: ByteString,
  context = ''
): OpenGroup {
  const stream = openStream(db, key)
  const group = stream?.group(name)
  if (stream && group) return { key, stream, group }
  return fail(`NOGROUP No such key '${key}' or consumer group '${name}'${context}`)
}

/** Opens the group that a subcommand of XGROUP or XINFO names. */
export function openNamedGroup(
  db: Keyspace,
  [key, name]: Args,
  missingKeyError = MISSING_STREAM
): OpenGroup {
  const stream = openStream(db, key) ?? fail(missingKeyError)
  const group = stream.group(name)
  if (group) return { key, stream, group }
  return fail(`NOGROUP No such consumer group '${name}' for key name '${key}'`)
}

/** Updates when a consumer was last seen and last active, and creates it if necessary. */
export function recordActivity(
  db: Keyspace,
  { key, group }: OpenGroup,
  name: ByteString,
  hasReceived: boolean
): void {
  const known = group.consumer(name)
  const activeAtMs = hasReceived ? db.nowMs : (known?.activeAtMs ?? UNKNOWN)
  group.putConsumer({ name, seenAtMs: db.nowMs, activeAtMs })
  if (known === undefined) db.changed(key, 'stream', 'xgroup-createconsumer')
  else if (hasReceived) db.touch(key)
}

function parseGroupOptions(argv: Args, allowsMkstream: boolean) {
  const options = { createsStream: false, entriesRead: UNKNOWN }
  for (const reader = new ArgumentReader(argv, 5); reader.remaining > 0;) {
    if (allowsMkstream && reader.accept('mkstream')) options.createsStream = true
    else if (reader.accept('entriesread', 1)) options.entriesRead = integer(reader.next())
    else failSubcommandSyntax(argv)
    if (options.entriesRead < UNKNOWN) fail('ERR value for ENTRIESREAD must be positive or -1')
  }
  return options
}

function createGroup(db: Keyspace, [key, name, idText]: Args, argv: Args): Reply {
  const { createsStream, entriesRead } = parseGroupOptions(argv, true)
  const existing = openStream(db, key)
  if (existing === undefined && !createsStream) fail(MISSING_STREAM)
  const id = idText === '$' ? (existing?.lastId ?? 0n) : parseId(idText)
  if (existing?.group(name)) fail('BUSYGROUP Consumer Group name already exists')
  const stream = existing ?? new Stream(db.create(key, 'stream'))
  stream.createGroup(name, id, Math.min(entriesRead, stream.entriesAdded))
  db.changed(key, 'stream', 'xgroup-create')
  return OK
}

function setGroupId(db: Keyspace, args: Args, argv: Args): Reply {
  const { entriesRead } = parseGroupOptions(argv, false)
  const { key, stream, group } = openNamedGroup(db, args)
  const id = args[2] === '$' ? stream.lastId : parseIdOrLimit(args[2])
  group.moveTo(id, Math.min(entriesRead, stream.entriesAdded))
  db.changed(key, 'stream', 'xgroup-setid')
  return OK
}

function destroyGroup(db: Keyspace, [key, name]: Args): Reply {
  const group = (openStream(db, key) ?? fail(MISSING_STREAM)).group(name)
  if (group === undefined) return 0
  group.destroy()
  db.changed(key, 'stream', 'xgroup-destroy')
  return 1
}

function createConsumer(db: Keyspace, args: Args): Reply {
  const open = openNamedGroup(db, args)
  if (open.group.consumer(args[2])) return 0
  recordActivity(db, open, args[2], false)
  return 1
}

function deleteConsumer(db: Keyspace, args: Args): Reply {
  const { key, group } = openNamedGroup(db, args)
  if (group.consumer(args[2]) === undefined) return 0
  const dropped = group.deleteConsumer(args[2])
  db.changed(key, 'stream', 'xgroup-delconsumer')
  return dropped
}

function xack(db: Keyspace, [, key, name, ...ids]: Args): Reply {
  const group = openStream(db, key)?.group(name)
  if (group === undefined) return 0
  const count = ids.map((id) => parseId(id)).filter((id) => group.deletePending(id)).length
  if (count > 0) db.touch(key)
  return count
}

/**
 * The time since `sinceMs`. Clamped to 0, because a new leader's clock may be behind the old one's.
 */
export function idleMs(db: Keyspace, sinceMs: number): number {
  return Math.max(db.nowMs - sinceMs, 0)
}

function xpending(db: Keyspace, args: Args): Reply {
  const [, key, name] = args
  if (args.length === 3) return pendingSummary(openGroup(db, key, name).group)
  if (args.length < 6 || args.length > 9) fail(SYNTAX_ERROR)
  const reader = new ArgumentReader(args, 3)
  const idleMsMin = reader.accept('idle') ? integer(reader.next()) : 0
  const [first, last, count] = [reader.next(), reader.next(), integer(reader.next())]
  const filter = {
    count,
    firstId: parseFirstId(first),
    lastId: parseLastId(last),
    consumer: reader.peek(),
    deliveredByMs: idleMsMin > 0 ? db.nowMs - idleMsMin : Infinity
  }
  const entries = openGroup(db, key, name).group.listPending(filter)
  return entries.map((entry) => [
    formatId(entry.id),
    entry.consumer,
    idleMs(db, entry.deliveredAtMs),
    entry.deliveries
  ])
}

function pendingSummary(group: ConsumerGroup): Reply {
  const total = group.pendingCount()
  if (total === 0) return [0, null, null, NULL_ARRAY]
  const counts = group.consumers().map(({ name }) => [name, String(group.pendingCount(name))])
  return [
    total,
    ...group.pendingBounds().map(formatId),
    counts.filter(([, count]) => count !== '0')
  ]
}

interface Claim {
  readonly consumer: ByteString
  readonly idleMsMin: number
  deliveredAtMs: number
  /**
   * The new delivery count of each claimed entry. A negative value means that no count was given.
   */
  deliveries: number
  /** Also claims entries that are not pending. */
  isForced?: boolean
  returnsIds?: boolean
}

function startClaim(db: Keyspace, [name, , , consumer, idle]: Args): Claim {
  const idleMsMin = integer(idle, `ERR Invalid min-idle-time argument for ${name.toUpperCase()}`)
  return { consumer, idleMsMin, deliveredAtMs: db.nowMs, deliveries: UNKNOWN }
}

interface ClaimResults {
  readonly claimed: Reply[]
  /** Ids that were pending although their entries had been deleted. */
  readonly deleted: ByteString[]
  readonly examined: number
}

function claimEntries(
  db: Keyspace,
  open: OpenGroup,
  claim: Claim,
  { ids, count, allowance }: { ids: readonly StreamId[]; count: number; allowance?: ReplyAllowance }
): ClaimResults {
  const { stream, group } = open
  const { consumer, deliveredAtMs, returnsIds } = claim
  const claimed: Reply[] = []
  const deleted: ByteString[] = []
  let examined = 0
  while (examined < ids.length && claimed.length + deleted.length < count) {
    const id = ids[examined++] as StreamId
    const entry = stream.entries.get([id])
    if (entry === undefined) {
      if (group.deletePending(id)) deleted.push(formatId(id))
      continue
    }
    const pending = group.pending(id)
    if (pending ? idleMs(db, pending.deliveredAtMs) < claim.idleMsMin : !claim.isForced) continue
    if (allowance?.admits(returnsIds ? [id] : entry) === false) {
      examined--
      break
    }
    const counted = (pending?.deliveries ?? 1) + (returnsIds ? 0 : 1)
    const deliveries = claim.deliveries < 0 ? counted : claim.deliveries
    group.putPending({ id, consumer, deliveredAtMs, deliveries })
    claimed.push(returnsIds ? formatId(id) : entryReply(entry))
  }
  recordActivity(db, open, consumer, claimed.length > 0)
  return { claimed, deleted, examined }
}

function xclaim(db: Keyspace, args: Args): Reply {
  const open = openGroup(db, args[1], args[2])
  const claim = startClaim(db, args)
  const reader = new ArgumentReader(args, 5)
  const readValue = (option: string): number =>
    parseCounter(reader.next(), `ERR Invalid ${option} option argument for XCLAIM`)
  const ids: StreamId[] = []
  while (tryParseId(reader.peek() ?? '') !== undefined) ids.push(parseId(reader.next()))
  let lastId = 0n
  while (reader.remaining > 0) {
    if (reader.accept('force')) claim.isForced = true
    else if (reader.accept('justid')) claim.returnsIds = true
    else if (reader.accept('idle', 1)) claim.deliveredAtMs = db.nowMs - readValue('IDLE')
    else if (reader.accept('time', 1)) claim.deliveredAtMs = readValue('TIME') - db.clockOffsetMs
    else if (reader.accept('retrycount', 1)) claim.deliveries = readValue('RETRYCOUNT')
    else if (reader.accept('lastid', 1)) lastId = parseId(reader.next())
    else fail(`ERR Unrecognized XCLAIM option '${reader.next()}'`)
  }
  const isValid = claim.deliveredAtMs + db.clockOffsetMs >= 0 && claim.deliveredAtMs <= db.nowMs
  claim.deliveredAtMs = isValid ? Math.max(0, claim.deliveredAtMs) : db.nowMs
  if (lastId > open.group.lastId) open.group.moveTo(lastId, open.group.entriesRead)
  return claimEntries(db, open, claim, { ids, count: Infinity }).claimed
}

function xautoclaim(db: Keyspace, args: Args): Reply {
  const claim = startClaim(db, args)
  const firstId = parseFirstId(args[5])
  const countError = 'ERR COUNT must be > 0'
  let count = 100
  for (const reader = new ArgumentReader(args, 6); reader.remaining > 0;) {
    if (reader.accept('count')) count = integerAtLeast(reader.next(), 1, countError)
    else if (reader.accept('justid')) claim.returnsIds = true
    else reader.end()
    if (count > CLAIM_COUNT_MAX) fail(countError)
  }
  const open = openGroup(db, args[1], args[2])
  const allowance = new ReplyAllowance(db, args[2], claim.consumer)
  const attempts = Math.min(count * ATTEMPTS_PER_CLAIM, ENTRIES_MAX)
  // Fetch one extra entry. Its id becomes the cursor if all the others are examined.
  const pending = open.group.listPending({ firstId, count: attempts + 1 })
  const ids = pending.slice(0, attempts).map(({ id }) => id)
  const { claimed, deleted, examined } = claimEntries(db, open, claim, { ids, count, allowance })
  return [formatId(pending[examined]?.id ?? 0n), claimed, deleted]
}
