import {
  type Argv,
  type ByteString,
  doubleReply,
  NULL_ARRAY,
  type Reply
} from '../../../../client/redis/reply.ts'
import { ArgumentReader, double, fail, integer, oneOf, SYNTAX_ERROR } from '../arguments.ts'
import {
  type Args,
  type Definition,
  grows,
  type Implementation,
  reads,
  TWO_KEYS
} from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { formatDouble } from '../numbers.ts'
import {
  contains,
  coveringRanges,
  distance,
  LATITUDE_MAX,
  LONGITUDE_MAX,
  type Position,
  type Shape,
  toGeohash,
  toPosition,
  toScore
} from '../values/geohash.ts'
import type { ScoredMember, SortedSet } from '../values/sorted-set.ts'
import {
  addMembers,
  memberSizeCheck,
  openSortedSet,
  parseAddFlags,
  storeSortedSet
} from './sorted-sets.ts'

const METERS_PER_UNIT = { m: 1, km: 1000, ft: 0.3048, mi: 1609.34 }
const DETAILS = ['withdist', 'withhash', 'withcoord'] as const

type Origin = 'fromlonlat' | 'frommember'

/** A search while its options are being parsed. */
interface Search {
  readonly set: SortedSet | undefined
  readonly details: Set<(typeof DETAILS)[number]>
  center?: Position
  shape?: Shape
  unitMeters: number
  order?: 'asc' | 'desc'
  count?: number
  /** The search stops at `count` results, which need not be the nearest. */
  takesAny?: boolean
  target?: ByteString
  storesDistance?: boolean
}

interface Match {
  readonly member: ByteString
  readonly score: number
  /** The distance from the center, in the unit that the command gave (m, km, ft or mi). */
  readonly distance: number
}

export const GEO_COMMANDS: readonly Definition[] = [
  grows('geoadd', -5, geoadd),
  reads('geopos', -2, geopos),
  reads('geohash', -2, geohash),
  reads('geodist', -4, geodist),
  reads('geosearch', -7, (db, args) => geosearch(db, args, undefined)),
  grows('geosearchstore', -8, (db, args) => geosearch(db, args, args[1]), TWO_KEYS),
  grows('georadius', -6, georadius('fromlonlat', ['store', 'storedist']), sourceAndTarget),
  reads('georadius_ro', -6, georadius('fromlonlat', [])),
  grows('georadiusbymember', -5, georadius('frommember', ['store', 'storedist']), sourceAndTarget),
  reads('georadiusbymember_ro', -5, georadius('frommember', []))
]

function sourceAndTarget(argv: Argv): ByteString[] {
  const keys = argv.slice(1, 2)
  for (const reader = new ArgumentReader(argv, 5); reader.remaining > 1;) {
    if (reader.acceptAny(['store', 'storedist'])) keys[1] = reader.next()
    else reader.next()
  }
  return keys
}

function readPosition(reader: ArgumentReader): Position {
  const position: Position = [double(reader.next()), double(reader.next())]
  if (Math.abs(position[0]) <= LONGITUDE_MAX && Math.abs(position[1]) <= LATITUDE_MAX)
    return position
  const shown = position.map((each) =>
    Number.isFinite(each) ? each.toFixed(6) : formatDouble(each)
  )
  return fail(`ERR invalid longitude,latitude pair ${shown.join(',')}`)
}

function parseUnit(text: ByteString): number {
  const error = 'ERR unsupported unit provided. please use M, KM, FT, MI'
  return METERS_PER_UNIT[oneOf(text, ['m', 'km', 'ft', 'mi'], error)]
}

function positionsOf(
  set: SortedSet | undefined,
  members: readonly ByteString[]
): (Position | undefined)[] {
  return members.map((member) => {
    const score = set?.score(member)
    return score === undefined ? undefined : toPosition(score)
  })
}

function geoadd(db: Keyspace, args: Args): Reply {
  const reader = new ArgumentReader(args, 2)
  const flags = parseAddFlags(reader, ['nx', 'xx', 'ch'])
  if (reader.remaining % 3 !== 0 || (flags.nx && flags.xx)) fail(SYNTAX_ERROR)
  const members: ScoredMember[] = []
  do members.push([toScore(readPosition(reader)), reader.next()])
  while (reader.remaining > 0)
  return addMembers(db, args[1], members, flags)
}

function geopos(db: Keyspace, [, key, ...members]: Args): Reply {
  const positions = positionsOf(openSortedSet(db, key), members)
  return positions.map((position) => position?.map(doubleReply) ?? NULL_ARRAY)
}

function geohash(db: Keyspace, [, key, ...members]: Args): Reply {
  const positions = positionsOf(openSortedSet(db, key), members)
  return positions.map((position) => (position ? toGeohash(position) : null))
}

function geodist(db: Keyspace, args: Args): Reply {
  if (args.length > 5) fail(SYNTAX_ERROR)
  const [, key, first, second, unit = 'm'] = args
  const unitMeters = parseUnit(unit)
  const [a, b] = positionsOf(openSortedSet(db, key), [first, second])
  return a && b ? (distance(a, b) / unitMeters).toFixed(4) : null
}

function startSearch(db: Keyspace, key: ByteString): Search {
  return { set: openSortedSet(db, key), details: new Set(), unitMeters: 1 }
}

function readCenter(reader: ArgumentReader, { set }: Search, origin: Origin): Position {
  if (origin === 'fromlonlat') return readPosition(reader)
  const [position] = positionsOf(set, [reader.next()])
  // If the key does not exist, any center will do, because the search finds nothing.
  return position ?? (set ? fail('ERR could not decode requested zset member') : [0, 0])
}

function readCircle(reader: ArgumentReader, search: Search): void {
  const radius = double(reader.next(), 'ERR need numeric radius')
  if (radius < 0) fail('ERR radius cannot be negative')
  search.unitMeters = parseUnit(reader.next())
  search.shape = { kind: 'circle', radius: Math.abs(radius) * search.unitMeters }
}

function readBox(reader: ArgumentReader, search: Search): void {
  const width = double(reader.next(), 'ERR need numeric width')
  const height = double(reader.next(), 'ERR need numeric height')
  if (width < 0 || height < 0) fail('ERR height or width cannot be negative')
  const unitMeters = parseUnit(reader.next())
  search.unitMeters = unitMeters
  search.shape = { kind: 'box', width: width * unitMeters, height: height * unitMeters }
}

/** Reads one of the options that all searches have. */
function readOption(reader: ArgumentReader, search: Search): void {
  const option = oneOf(reader.next(), [...DETAILS, 'asc', 'desc', 'any', 'count'])
  if (option === 'asc' || option === 'desc') search.order = option
  else if (option === 'any') search.takesAny = true
  else if (option !== 'count') search.details.add(option)
  else {
    search.count = integer(reader.next())
    if (search.count <= 0) fail('ERR COUNT must be > 0')
  }
}

function checkDetails({ target, details }: Search, subject: string): void {
  if (target === undefined || details.size === 0) return
  fail(`ERR ${subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options`)
}

function georadius(origin: Origin, storeOptions: readonly string[]): Implementation {
  return (db, args) => {
    const reader = new ArgumentReader(args, 1)
    const search = startSearch(db, reader.next())
    search.center = readCenter(reader, search, origin)
    readCircle(reader, search)
    while (reader.remaining > 0) {
      const option = reader.acceptAny(storeOptions)
      if (option === undefined) readOption(reader, search)
      else {
        search.target = reader.next()
        search.storesDistance = option === 'storedist'
      }
    }
    checkDetails(search, 'STORE option in GEORADIUS')
    return runSearch(db, search, 'georadiusstore')
  }
}

function geosearch(db: Keyspace, args: Args, target: ByteString | undefined): Reply {
  const reader = new ArgumentReader(args, target === undefined ? 1 : 2)
  const search = startSearch(db, reader.next())
  if (target !== undefined) search.target = target
  while (reader.remaining > 0) {
    const origin = search.center ? undefined : reader.acceptAny(['fromlonlat', 'frommember'])
    if (origin !== undefined) search.center = readCenter(reader, search, origin)
    else if (!search.shape && reader.accept('byradius', 2)) readCircle(reader, search)
    else if (!search.shape && reader.accept('bybox', 3)) readBox(reader, search)
    else if (target !== undefined && reader.accept('storedist')) search.storesDistance = true
    else readOption(reader, search)
  }
  checkDetails(search, 'GEOSEARCHSTORE')
  if (search.center && search.shape) return runSearch(db, search, 'geosearchstore')
  const missing = search.center ? 'BYRADIUS and BYBOX' : 'FROMMEMBER or FROMLONLAT'
  return fail(`ERR exactly one of ${missing} can be specified for ${args[0]}`)
}

function runSearch(db: Keyspace, search: Search, storeEvent: string): Reply {
  const { count, takesAny, order, target, storesDistance } = search
  if (takesAny && count === undefined) fail('ERR the ANY argument requires COUNT argument')
  const found = findMatches(db, search)
  if (order === 'desc') found.sort((a, b) => b.distance - a.distance)
  else if (order === 'asc' || (count && !takesAny)) found.sort((a, b) => a.distance - b.distance)
  const matches = found.slice(0, count)
  if (target === undefined) return matches.map((match) => matchReply(match, search))
  const members = matches.map(
    (match): ScoredMember => [storesDistance ? match.distance : match.score, match.member]
  )
  return storeSortedSet(db, target, members, storeEvent)
}

function findMatches(db: Keyspace, search: Search): Match[] {
  const { set, center, shape, unitMeters, takesAny, count, target } = search
  const storesAll = target !== undefined && (count === undefined || takesAny)
  const expectMember = storesAll ? memberSizeCheck(db) : undefined
  const matches: Match[] = []
  if (!set || !center || !shape) return matches
  for (const [start, end] of coveringRanges(center, shape)) {
    for (const [score, member] of set.ordered.from(set.ordered.lowerBound([start]))) {
      if (score >= end) break
      const position = toPosition(score)
      if (!contains(center, shape, position)) continue
      expectMember?.(member)
      matches.push({ member, score, distance: distance(center, position) / unitMeters })
      if (takesAny && matches.length === count) return matches
    }
  }
  return matches
}

function matchReply(match: Match, { details }: Search): Reply {
  if (details.size === 0) return match.member
  const reply: Reply[] = [match.member]
  if (details.has('withdist')) reply.push(match.distance.toFixed(4))
  if (details.has('withhash')) reply.push(Math.floor(match.score))
  if (details.has('withcoord')) reply.push(toPosition(match.score).map(doubleReply))
  return reply
}
