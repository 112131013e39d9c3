import type { Argv, ByteString, Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, double, fail, integer } from '../arguments.ts'
import { type Args, type Definition, grows, reads } from '../definition.ts'
import { type Keyspace, WRONG_TYPE } from '../keyspace.ts'
import { readIfString } from '../string-access.ts'
import { openHash } from './hashes.ts'
import { createList, openList } from './lists.ts'
import { membersOf, openSet } from './sets.ts'
import { openSortedSet } from './sorted-sets.ts'

export const SORT_COMMANDS: readonly Definition[] = [
  grows('sort', -2, (db, args) => sort(db, args[1], parseOptions(args, true)), sourceAndTarget),
  reads('sort_ro', -2, (db, args) => sort(db, args[1], parseOptions(args, false)))
]

/**
 * The work charged for resolving a BY or GET pattern for one element, and for sorting that element.
 */
const LOOKUP_UNITS = 256
/** Charged in advance for each key that a pattern names, so that too many are refused at once. */
const KEY_UNITS = 640

interface Options {
  isDescending: boolean
  isAlphabetic: boolean
  /** The positions of the results that LIMIT selects. */
  start: number
  end: number
  by?: ByteString
  target?: ByteString
  readonly gets: ByteString[]
}

function sourceAndTarget(argv: Argv): ByteString[] {
  const keys = argv.slice(1, 2)
  for (const reader = new ArgumentReader(argv, 2); reader.remaining > 1;) {
    const option = reader.acceptAny(['store', 'by', 'get'])
    const value = reader.next()
    if (option === 'store') keys[1] = value
  }
  return keys
}

function parseOptions(args: Args, mayStore: boolean): Options {
  const options: Options = {
    isDescending: false,
    isAlphabetic: false,
    start: 0,
    end: Infinity,
    gets: []
  }
  for (const reader = new ArgumentReader(args, 2); reader.remaining > 0;) {
    if (reader.accept('asc')) options.isDescending = false
    else if (reader.accept('desc')) options.isDescending = true
    else if (reader.accept('alpha')) options.isAlphabetic = true
    else if (reader.accept('by')) options.by = reader.next()
    else if (reader.accept('get')) options.gets.push(reader.next())
    else if (mayStore && reader.accept('store')) options.target = reader.next()
    else if (reader.accept('limit', 2)) {
      options.start = Math.max(integer(reader.next()), 0)
      const count = integer(reader.next())
      options.end = count < 0 ? Infinity : options.start + count
    } else reader.end()
  }
  return options
}

function sort(db: Keyspace, key: ByteString, options: Options): Reply {
  const { gets, target } = options
  const elements = selectElements(db, key, options)
  chargeForKeys(db, elements.length, gets)
  const results =
    gets.length === 0
      ? elements
      : elements.flatMap((element) => gets.map((pattern) => lookUp(db, pattern, element) ?? null))
  if (target === undefined) return results
  if (results.length === 0) db.remove(target)
  else {
    createList(
      db,
      target,
      results.map((result) => result ?? '')
    )
    db.changed(target, 'list', 'sortstore')
  }
  return results.length
}

function selectElements(db: Keyspace, key: ByteString, options: Options): ByteString[] {
  const { by, start, end, isDescending } = options
  const type = db.typeOf(key)
  if (type === undefined) return []
  const keepsOrder = by !== undefined && !by.includes('*')
  if (type === 'set') {
    // A BY pattern without `*` means "do not sort", but a set has no order of its own. Sort it
    // alphabetically, so that the result is repeatable.
    const order = keepsOrder ? { ...options, by: '#', isAlphabetic: true } : options
    return sorted(db, membersOf(openSet(db, key)), order)
  }
  if (type !== 'list' && type !== 'zset') fail(WRONG_TYPE)
  const tree = type === 'list' ? openList(db, key) : openSortedSet(db, key)?.ordered
  const size = tree?.size ?? 0
  const slice = (from: number, to: number): ByteString[] =>
    tree?.slice(from, to).map((item) => item.at(-1) as ByteString) ?? []
  if (!keepsOrder) return sorted(db, slice(0, size), options)
  return isDescending ? slice(Math.max(size - end, 0), size - start).reverse() : slice(start, end)
}

function sorted(db: Keyspace, elements: ByteString[], options: Options): ByteString[] {
  const { by = '#', isAlphabetic } = options
  const storesAll = options.start === 0 && options.end >= elements.length && !options.gets.length
  if (options.target !== undefined && storesAll) db.expectElements(elements)
  if (by === '#' && isAlphabetic) {
    // Without a comparison function, this is several times faster.
    db.charge(elements.length * LOOKUP_UNITS)
    elements.sort()
    return (options.isDescending ? elements.reverse() : elements).slice(options.start, options.end)
  }
  chargeForKeys(db, elements.length, [by])
  const weighted = elements.map((element) => {
    const text = lookUp(db, by, element)
    // Prefix `+`, so that even an empty string sorts after a missing weight.
    if (isAlphabetic) return { element, weight: text === undefined ? '' : `+${text}` }
    const error = "ERR One or more scores can't be converted into double"
    return { element, weight: double((text || '0').trimStart(), error) }
  })
  const sign = options.isDescending ? -1 : 1
  weighted.sort(
    (a, b) =>
      sign * (compare(a.weight, b.weight) || (isAlphabetic ? 0 : compare(a.element, b.element)))
  )
  return weighted.slice(options.start, options.end).map(({ element }) => element)
}

function chargeForKeys(db: Keyspace, count: number, patterns: readonly ByteString[]): void {
  db.charge(count * KEY_UNITS * patterns.filter((pattern) => pattern.includes('*')).length)
}

function compare(a: ByteString | number, b: ByteString | number): number {
  if (a === b) return 0
  return a < b ? -1 : 1
}

/** Resolves `#`, `prefix*suffix` or `prefix*suffix->field` for one element. */
function lookUp(db: Keyspace, pattern: ByteString, element: ByteString): ByteString | undefined {
  db.charge(LOOKUP_UNITS + pattern.length)
  if (pattern === '#') return element
  const star = pattern.indexOf('*')
  if (star < 0) return undefined
  const arrow = pattern.indexOf('->', star)
  const field = arrow < 0 ? '' : pattern.slice(arrow + 2)
  const key = pattern.slice(0, star) + element + pattern.slice(star + 1, field ? arrow : undefined)
  if (field === '') return readIfString(db, key)
  return db.typeOf(key) === 'hash' ? openHash(db, key)?.get(field) : undefined
}
