import { firstIndex } from '../../../../base/platform/binary-search.ts'
import type { ByteString, Reply } from '../../../../client/redis/reply.ts'
import {
  ArgumentReader,
  commandName,
  double,
  fail,
  indexSpan,
  integer,
  type Span
} from '../arguments.ts'
import {
  type Args,
  type Definition,
  grows,
  type Implementation,
  reads,
  TWO_KEYS,
  writes
} from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import type { ScoredMember, SortedSet } from '../values/sorted-set.ts'
import { membersReply, openSortedSet, removeRanks, storeSortedSet } from './sorted-sets.ts'

type RangeKind = 'rank' | 'score' | 'lex'

/** Returns the rank at which a range starts or ends. */
type Bound = (set: SortedSet) => number

interface Query {
  readonly key: ByteString
  readonly range: (set: SortedSet) => Span
  readonly isReversed: boolean
  readonly withScores: boolean
  readonly offset: number
  /** A negative count means no limit. */
  readonly count: number
}

/**
 * The settings that a command's name implies, such as reverse order for `ZREVRANGE`. The command's
 * options cannot override them.
 */
interface Preset {
  readonly kind?: RangeKind
  readonly isReversed?: boolean
  readonly stores?: boolean
}

export const SORTED_SET_RANGE_COMMANDS: readonly Definition[] = [
  reads('zrange', -4, rangeCommand({})),
  reads('zrevrange', -4, rangeCommand({ kind: 'rank', isReversed: true })),
  reads('zrangebyscore', -4, rangeCommand({ kind: 'score', isReversed: false })),
  reads('zrevrangebyscore', -4, rangeCommand({ kind: 'score', isReversed: true })),
  reads('zrangebylex', -4, rangeCommand({ kind: 'lex', isReversed: false })),
  reads('zrevrangebylex', -4, rangeCommand({ kind: 'lex', isReversed: true })),
  grows('zrangestore', -5, zrangestore, TWO_KEYS),
  reads('zcount', 4, (db, args) => countRange(db, args, 'score')),
  reads('zlexcount', 4, (db, args) => countRange(db, args, 'lex')),
  writes('zremrangebyrank', 4, (db, args) => removeRange(db, args, 'rank')),
  writes('zremrangebyscore', 4, (db, args) => removeRange(db, args, 'score')),
  writes('zremrangebylex', 4, (db, args) => removeRange(db, args, 'lex'))
]

function parseScoreBound(text: ByteString, isStart: boolean): Bound {
  const isExclusive = text.startsWith('(')
  // Redis reads an empty bound as 0, and allows spaces before the number.
  const number = (text.slice(isExclusive ? 1 : 0) || '0').trimStart()
  const key = [double(number, 'ERR min or max is not a float')]
  return ({ ordered }) =>
    isExclusive === isStart ? ordered.upperBound(key) : ordered.lowerBound(key)
}

/** As in Redis, the result is only meaningful if the members are in lexicographic order. */
function parseLexBound(text: ByteString, isStart: boolean): Bound {
  if (text === '-') return () => 0
  if (text === '+') return (set) => set.size
  if (!/^[[(]/.test(text)) fail('ERR min or max not valid string range item')
  const skipsEqual = text.startsWith('(') === isStart
  const bound = text.slice(1)
  return (set) => {
    return firstIndex(set.size, (index) => {
      const [, member] = set.at(index)
      return skipsEqual ? member > bound : member >= bound
    })
  }
}

function parseRange(
  kind: RangeKind,
  from: ByteString,
  to: ByteString,
  isReversed = false
): Query['range'] {
  if (kind === 'rank') {
    const [first, last] = [integer(from), integer(to)]
    return ({ size }) => {
      const [start, end] = indexSpan(first, last, size)
      return isReversed ? [size - end, size - start] : [start, end]
    }
  }
  const parseBound = kind === 'score' ? parseScoreBound : parseLexBound
  const min = parseBound(isReversed ? to : from, true)
  const max = parseBound(isReversed ? from : to, false)
  return (set) => {
    const start = min(set)
    return [start, Math.max(start, max(set))]
  }
}

function parseQuery(args: Args, preset: Preset): Query {
  const reader = new ArgumentReader(args, preset.stores ? 2 : 1)
  const [key, from, to] = [reader.next(), reader.next(), reader.next()]
  let { kind, isReversed } = preset
  let withScores = false
  let [offset, count] = [0, -1]
  while (reader.remaining > 0) {
    if (!preset.stores && reader.accept('withscores')) withScores = true
    else if (reader.accept('limit', 2))
      [offset, count] = [integer(reader.next()), integer(reader.next())]
    else if (isReversed === undefined && reader.accept('rev')) isReversed = true
    else if (kind === undefined && reader.accept('byscore')) kind = 'score'
    else if (kind === undefined && reader.accept('bylex')) kind = 'lex'
    else reader.end()
  }
  kind ??= 'rank'
  isReversed ??= false
  if (kind === 'rank' && count !== -1) {
    fail('ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX')
  }
  if (kind === 'lex' && withScores) {
    fail('ERR syntax error, WITHSCORES not supported in combination with BYLEX')
  }
  const range = parseRange(kind, from, to, isReversed)
  return { key, range, isReversed, withScores, offset: kind === 'rank' ? 0 : offset, count }
}

function runQuery(db: Keyspace, { key, range, isReversed, offset, count }: Query): ScoredMember[] {
  const set = openSortedSet(db, key)
  if (set === undefined || offset < 0) return []
  const [start, end] = range(set)
  const length = Math.min(end - start - offset, count < 0 ? Infinity : count)
  if (length <= 0) return []
  if (isReversed) return set.ordered.slice(end - offset - length, end - offset).reverse()
  return set.ordered.slice(start + offset, start + offset + length)
}

function rangeCommand(preset: Preset): Implementation {
  return (db, args) => {
    const query = parseQuery(args, preset)
    return membersReply(runQuery(db, query), query.withScores)
  }
}

function zrangestore(db: Keyspace, args: Args): Reply {
  const members = runQuery(db, parseQuery(args, { stores: true }))
  return storeSortedSet(db, args[1], members, 'zrangestore')
}

function countRange(db: Keyspace, [, key, min, max]: Args, kind: RangeKind): Reply {
  const range = parseRange(kind, min, max)
  const set = openSortedSet(db, key)
  const [start, end] = set ? range(set) : [0, 0]
  return end - start
}

function removeRange(db: Keyspace, args: Args, kind: RangeKind): Reply {
  const [, key, min, max] = args
  const range = parseRange(kind, min, max)
  const set = openSortedSet(db, key)
  if (set === undefined) return 0
  const [start, end] = range(set)
  if (start < end) removeRanks(db, key, [start, end], commandName(args))
  return end - start
}
