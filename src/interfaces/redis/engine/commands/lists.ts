import {
  type Blocked,
  type ByteString,
  NULL_ARRAY,
  OK,
  type Reply
} from '../../../../client/redis/reply.ts'
import {
  ArgumentReader,
  commandName,
  fail,
  failArity,
  indexSpan,
  integer,
  integerAtLeast,
  NO_SUCH_KEY,
  NOT_POSITIVE,
  oneOf,
  signedCount
} from '../arguments.ts'
import { blocked, multiKeyPops, parseTimeout } from '../blocking.ts'
import {
  type Args,
  blocks,
  countedKeys,
  type Definition,
  grows,
  KEYS_BEFORE_TIMEOUT,
  reads,
  TWO_KEYS,
  writes
} from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { Tree } from '../values/tree.ts'

const ENDS = ['left', 'right'] as const

type End = (typeof ENDS)[number]
type Direction = readonly [from: End, to: End]
type List = Tree<readonly [element: ByteString]>

const pops = multiKeyPops('list', ENDS, pop)

export const LIST_COMMANDS: readonly Definition[] = [
  reads('llen', 2, (db, [, key]) => openList(db, key)?.size ?? 0),
  reads('lindex', 3, lindex),
  reads('lrange', 4, lrange),
  reads('lpos', -3, lpos),
  grows('lpush', -3, (db, args) => push(db, args[1], 'left', args.slice(2))),
  grows('rpush', -3, (db, args) => push(db, args[1], 'right', args.slice(2))),
  grows('lpushx', -3, (db, args) => pushIfExists(db, args, 'left')),
  grows('rpushx', -3, (db, args) => pushIfExists(db, args, 'right')),
  grows('linsert', 5, linsert),
  grows('lset', 4, lset),
  writes('lrem', 4, lrem),
  writes('ltrim', 4, ltrim),
  writes('lpop', -2, (db, args) => popCommand(db, args, 'left')),
  writes('rpop', -2, (db, args) => popCommand(db, args, 'right')),
  writes('lmpop', -4, pops.many, countedKeys(1)),
  grows('lmove', 5, (db, args) => move(db, args, parseDirection(args)), TWO_KEYS),
  grows('rpoplpush', 3, (db, args) => move(db, args, ['right', 'left']), TWO_KEYS),
  blocks('blpop', -3, pops.oneOrBlock('left'), KEYS_BEFORE_TIMEOUT),
  blocks('brpop', -3, pops.oneOrBlock('right'), KEYS_BEFORE_TIMEOUT),
  blocks('blmpop', -5, pops.manyOrBlock, countedKeys(2)),
  blocks('blmove', 6, (db, args) => blockingMove(db, args, parseDirection(args)), TWO_KEYS),
  blocks('brpoplpush', 4, (db, args) => blockingMove(db, args, ['right', 'left']), TWO_KEYS)
]

export function openList(db: Keyspace, key: ByteString): List | undefined {
  const value = db.open(key, 'list')
  return value && new Tree(value, 0, 0)
}

export function createList(db: Keyspace, key: ByteString, elements: readonly ByteString[]): List {
  db.expectElements(elements)
  const list: List = new Tree(db.create(key, 'list'), 0, 0)
  for (const [position, element] of elements.entries()) list.insertAt(position, [element])
  return list
}

function positionOf(list: List, indexText: ByteString): number | undefined {
  const index = integer(indexText)
  const position = index < 0 ? list.size + index : index
  return position >= 0 && position < list.size ? position : undefined
}

function lindex(db: Keyspace, [, key, index]: Args): Reply {
  const list = openList(db, key)
  const position = list && positionOf(list, index)
  return position === undefined ? null : (list?.at(position)?.[0] ?? null)
}

function lrange(db: Keyspace, [, key, firstText, lastText]: Args): Reply {
  const [first, last] = [integer(firstText), integer(lastText)]
  const list = openList(db, key)
  return list?.slice(...indexSpan(first, last, list.size)).map(([element]) => element) ?? []
}

interface Search {
  readonly step: 1 | -1
  readonly matchesMax: number
  readonly comparisonsMax: number
}

/** Returns the positions of an element in the order in which the search finds them. */
function find(list: List, element: ByteString, search: Search): number[] {
  const start = search.step === 1 ? 0 : list.size - 1
  const positions: number[] = []
  let comparisons = 0
  for (const item of list.from(start, search.step)) {
    if (item[0] === element) positions.push(start + comparisons * search.step)
    if (positions.length >= search.matchesMax || ++comparisons >= search.comparisonsMax) break
  }
  return positions
}

const ZERO_RANK =
  "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... " +
  'or use negative to start from the end of the list'

function lpos(db: Keyspace, args: Args): Reply {
  const reader = new ArgumentReader(args, 3)
  const limit = (option: string): number =>
    integerAtLeast(reader.next(), 0, `ERR ${option} can't be negative`) || Infinity
  let rank = 1
  let count: number | undefined
  let comparisonsMax = Infinity
  while (reader.remaining > 0) {
    if (reader.accept('rank')) rank = signedCount(reader.next()) || fail(ZERO_RANK)
    else if (reader.accept('count')) count = limit('COUNT')
    else if (reader.accept('maxlen')) comparisonsMax = limit('MAXLEN')
    else reader.end()
  }
  const list = openList(db, args[1])
  const skipped = Math.abs(rank) - 1
  const search: Search = {
    step: rank < 0 ? -1 : 1,
    matchesMax: skipped + (count ?? 1),
    comparisonsMax
  }
  const positions = list ? find(list, args[2], search).slice(skipped) : []
  return count === undefined ? (positions[0] ?? null) : positions
}

function push(db: Keyspace, key: ByteString, end: End, elements: readonly ByteString[]): number {
  const list = openList(db, key) ?? createList(db, key, [])
  for (const element of elements) list.insertAt(end === 'left' ? 0 : list.size, [element])
  db.changed(key, 'list', end === 'left' ? 'lpush' : 'rpush')
  return list.size
}

function pushIfExists(db: Keyspace, [, key, ...elements]: Args, end: End): Reply {
  return db.has(key) ? push(db, key, end, elements) : 0
}

function linsert(db: Keyspace, [, key, side, pivot, element]: Args): Reply {
  const offset = oneOf(side, ['before', 'after']) === 'after' ? 1 : 0
  const list = openList(db, key)
  if (list === undefined) return 0
  const position = list.indexOf(0, pivot)
  if (position < 0) return -1
  list.insertAt(position + offset, [element])
  db.changed(key, 'list', 'linsert')
  return list.size
}

function lset(db: Keyspace, [, key, index, element]: Args): Reply {
  const list = openList(db, key) ?? fail(NO_SUCH_KEY)
  list.replaceAt(positionOf(list, index) ?? fail('ERR index out of range'), [element])
  db.changed(key, 'list', 'lset')
  return OK
}

function lrem(db: Keyspace, [, key, countText, element]: Args): Reply {
  const count = signedCount(countText)
  const list = openList(db, key)
  if (list === undefined) return 0
  const step = count < 0 ? -1 : 1
  const matchesMax = Math.abs(count) || Infinity
  const positions = find(list, element, { step, matchesMax, comparisonsMax: Infinity })
  // Removing from the back keeps the remaining positions valid.
  if (step === 1) positions.reverse()
  for (const position of positions) list.remove(position, position + 1)
  if (positions.length > 0) db.shrank(key, 'list', 'lrem', list.size)
  return positions.length
}

function ltrim(db: Keyspace, [, key, firstText, lastText]: Args): Reply {
  const [first, last] = [integer(firstText), integer(lastText)]
  const list = openList(db, key)
  if (list === undefined) return OK
  const [start, end] = indexSpan(first, last, list.size)
  // Skip the removal if nothing remains: `shrank` then deletes the key without reading its pages.
  if (start < end) {
    list.discard(end, Infinity)
    list.discard(0, start)
  }
  db.shrank(key, 'list', 'ltrim', end - start)
  return OK
}

function take(list: List, end: End, count: number): ByteString[] {
  const start = end === 'left' ? 0 : Math.max(list.size - count, 0)
  const elements = list.remove(start, start + count).map(([element]) => element)
  return end === 'left' ? elements : elements.reverse()
}

function pop(db: Keyspace, key: ByteString, end: End, count: number): ByteString[] | undefined {
  const list = openList(db, key)
  if (list === undefined) return undefined
  const elements = take(list, end, count)
  if (count > 0) db.shrank(key, 'list', end === 'left' ? 'lpop' : 'rpop', list.size)
  return elements
}

function popCommand(db: Keyspace, args: Args, end: End): Reply {
  if (args.length > 3) failArity(commandName(args))
  const count = args.length === 3 ? integerAtLeast(args[2], 0, NOT_POSITIVE) : undefined
  const elements = pop(db, args[1], end, count ?? 1)
  return count === undefined ? (elements?.[0] ?? null) : (elements ?? NULL_ARRAY)
}

function parseDirection([, , , from, to]: Args): Direction {
  return [oneOf(from, ENDS), oneOf(to, ENDS)]
}

function move(db: Keyspace, [, source, target]: Args, [from, to]: Direction): Reply {
  const list = openList(db, source)
  if (list === undefined) return null
  // Open the target only to check its type before anything changes.
  openList(db, target)
  const elements = take(list, from, 1)
  push(db, target, to, elements)
  db.shrank(source, 'list', from === 'left' ? 'lpop' : 'rpop', list.size)
  return elements[0] as ByteString
}

function blockingMove(db: Keyspace, args: Args, direction: Direction): Reply | Blocked {
  const timeoutMs = parseTimeout(args.at(-1) as ByteString)
  const element = move(db, args, direction)
  return element ?? { ...blocked('list', [args[1]], timeoutMs, args), immediateReply: null }
}
