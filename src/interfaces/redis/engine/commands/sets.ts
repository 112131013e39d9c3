import { type ByteString, type Reply, setReply } from '../../../../client/redis/reply.ts'
import {
  ArgumentReader,
  commandName,
  fail,
  integerAtLeast,
  NOT_POSITIVE,
  SYNTAX_ERROR
} from '../arguments.ts'
import { scanCommand } from '../collection-scan.ts'
import {
  ALL_KEYS,
  type Args,
  countedKeys,
  type Definition,
  grows,
  reads,
  TWO_KEYS,
  writes
} from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { parseInteger } from '../numbers.ts'
import { distinctPositions, parseSample, sample } from '../sampling.ts'
import { Dictionary } from '../values/dictionary.ts'

/** Redis returns a set of up to this many integers in ascending order. */
const INTEGER_SET_SIZE_MAX = 512
/** More random members are removed in their stored order, which visits each page once. */
const LARGE_POP_MEMBERS = 1_024

/** Undefined stands for a missing key, which counts as an empty set. */
type Operands = readonly (Dictionary | undefined)[]
type Operation = (sets: Operands) => ByteString[]

const sscan = scanCommand(openForScan, (member) => [member])

export const SET_COMMANDS: readonly Definition[] = [
  reads('scard', 2, (db, [, key]) => openSet(db, key)?.size ?? 0),
  reads('sismember', 3, (db, [, key, member]) => (openSet(db, key)?.has(member) ? 1 : 0)),
  reads('smismember', -3, smismember),
  reads('smembers', 2, (db, [, key]) => setReply(membersOf(openSet(db, key)))),
  reads('srandmember', -2, srandmember),
  reads('sscan', -3, sscan),
  grows('sadd', -3, (db, args) => add(db, args[1], args.slice(2))),
  writes('srem', -3, (db, args) => remove(db, args[1], args.slice(2), 'srem')),
  writes('spop', -2, spop),
  writes('smove', 4, smove, TWO_KEYS),
  reads('sinter', -2, (db, args) => combine(db, args, intersection), ALL_KEYS),
  reads('sunion', -2, (db, args) => combine(db, args, union), ALL_KEYS),
  reads('sdiff', -2, (db, args) => combine(db, args, difference), ALL_KEYS),
  grows('sinterstore', -3, (db, args) => combineAndStore(db, args, intersection), ALL_KEYS),
  grows('sunionstore', -3, (db, args) => combineAndStore(db, args, union), ALL_KEYS),
  grows('sdiffstore', -3, (db, args) => combineAndStore(db, args, difference), ALL_KEYS),
  reads('sintercard', -3, sintercard, countedKeys(1))
]

export function openSet(db: Keyspace, key: ByteString): Dictionary | undefined {
  const value = db.open(key, 'set')
  return value && new Dictionary(value)
}

export function membersOf(set: Dictionary | undefined): ByteString[] {
  return inReplyOrder(set?.entries().map(([, member]) => member) ?? [])
}

export function isIntegerSet(set: Dictionary): boolean {
  return set.size <= INTEGER_SET_SIZE_MAX && [...set.names()].every(isInteger)
}

/** Parses `[LIMIT limit]` of SINTERCARD and ZINTERCARD. */
export function parseCardinalityLimit(reader: ArgumentReader): number {
  let limit = 0
  while (reader.accept('limit')) {
    limit = integerAtLeast(reader.next(), 0, "ERR LIMIT can't be negative")
  }
  reader.end()
  return limit === 0 ? Infinity : limit
}

function isInteger(member: ByteString): boolean {
  return parseInteger(member) !== undefined
}

function inReplyOrder(members: ByteString[]): ByteString[] {
  if (members.length > INTEGER_SET_SIZE_MAX || !members.every(isInteger)) return members
  return members.sort((a, b) => Number(a) - Number(b) || Number(BigInt(a) - BigInt(b)))
}

function openForScan(db: Keyspace, key: ByteString) {
  const set = openSet(db, key)
  if (set === undefined) return undefined
  const scan = (cursor: number, count: number) => {
    const page = set.scan(cursor, count)
    return { ...page, items: inReplyOrder(page.items.map(([, member]) => member)) }
  }
  return { scan }
}

function smismember(db: Keyspace, [, key, ...members]: Args): Reply {
  const set = openSet(db, key)
  return members.map((member) => (set?.has(member) ? 1 : 0))
}

function add(db: Keyspace, key: ByteString, members: readonly ByteString[]): number {
  const set = openSet(db, key) ?? new Dictionary(db.create(key, 'set'))
  const added = members.filter((member) => set.add(member)).length
  if (added > 0) db.changed(key, 'set', 'sadd')
  return added
}

function remove(
  db: Keyspace,
  key: ByteString,
  members: readonly ByteString[],
  event: string
): number {
  const set = openSet(db, key)
  if (set === undefined) return 0
  const removed = members.filter((member) => set.delete(member)).length
  if (removed > 0) db.shrank(key, 'set', event, set.size)
  return removed
}

function randomMembers(db: Keyspace, key: ByteString, count: number): ByteString[] {
  return sample(db, openSet(db, key), count).map(([, member]) => member)
}

function srandmember(db: Keyspace, args: Args): Reply {
  if (args.length > 3) fail(SYNTAX_ERROR)
  if (args.length === 2) return randomMembers(db, args[1], 1)[0] ?? null
  const [count] = parseSample(args)
  return randomMembers(db, args[1], count)
}

function spop(db: Keyspace, args: Args): Reply {
  if (args.length > 3) fail(SYNTAX_ERROR)
  const [, key, count = '1'] = args
  const wanted = integerAtLeast(count, 0, NOT_POSITIVE)
  const set = openSet(db, key)
  const members = set === undefined ? [] : popMembers(db, key, set, wanted)
  return args.length === 2 ? (members[0] ?? null) : setReply(members)
}

function popMembers(db: Keyspace, key: ByteString, set: Dictionary, count: number): ByteString[] {
  if (count >= set.size) {
    const all = membersOf(set)
    db.shrank(key, 'set', 'spop', 0)
    return all
  }
  const positions = distinctPositions(db, set.size, count)
  if (count > LARGE_POP_MEMBERS) {
    const popped = set.removeAt(Uint32Array.from(positions).sort())
    db.shrank(key, 'set', 'spop', set.size)
    return popped
  }
  const members = positions.map((position) => set.at(position)[1])
  remove(db, key, members, 'spop')
  return members
}

function smove(db: Keyspace, [, source, target, member]: Args): Reply {
  const set = openSet(db, source)
  if (set === undefined) return 0
  // Open the target only to check its type before anything changes.
  openSet(db, target)
  if (!set.has(member)) return 0
  if (source === target) return 1
  remove(db, source, [member], 'srem')
  add(db, target, [member])
  return 1
}

function intersection(sets: Operands, limit = Infinity): ByteString[] {
  const [smallest, ...others] = [...sets].sort((a, b) => (a?.size ?? 0) - (b?.size ?? 0))
  const members: ByteString[] = []
  if (smallest === undefined || others.includes(undefined)) return members
  for (const member of smallest.names()) {
    if (others.every((set) => set?.has(member))) members.push(member)
    if (members.length >= limit) break
  }
  return members
}

function union(sets: Operands): ByteString[] {
  const members = new Set<ByteString>()
  for (const set of sets) for (const member of membersOf(set)) members.add(member)
  return [...members]
}

function difference([first, ...others]: Operands): ByteString[] {
  const sets = others.filter((set) => set !== undefined)
  return membersOf(first).filter((member) => !sets.some((set) => set.has(member)))
}

function combine(db: Keyspace, [, ...keys]: Args, operation: Operation): Reply {
  return setReply(inReplyOrder(operation(keys.map((key) => openSet(db, key)))))
}

function combineAndStore(db: Keyspace, args: Args, operation: Operation): Reply {
  const [, target, ...keys] = args
  const members = operation(keys.map((key) => openSet(db, key)))
  if (members.length === 0) db.remove(target)
  else {
    db.expectElements(members)
    const set = new Dictionary(db.create(target, 'set'))
    for (const member of members) set.set(member, '')
    db.changed(target, 'set', commandName(args))
  }
  return members.length
}

function sintercard(db: Keyspace, args: Args): Reply {
  const reader = new ArgumentReader(args, 1)
  const count = integerAtLeast(reader.next(), 1, 'ERR numkeys should be greater than 0')
  if (count > reader.remaining) fail("ERR Number of keys can't be greater than number of args")
  const keys = reader.take(count)
  const limit = parseCardinalityLimit(reader)
  const sets = keys.map((key) => openSet(db, key))
  return intersection(sets, limit).length
}
