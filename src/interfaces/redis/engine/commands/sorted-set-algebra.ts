import type { Argv, ByteString, Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, commandName, double, fail, integer, oneOf } from '../arguments.ts'
import {
  type Args,
  countedKeys,
  type Definition,
  grows,
  type Implementation,
  reads
} from '../definition.ts'
import { type Keyspace, WRONG_TYPE } from '../keyspace.ts'
import { Dictionary } from '../values/dictionary.ts'
import { type ScoredMember, SortedSet } from '../values/sorted-set.ts'
import { parseCardinalityLimit } from './sets.ts'
import { memberSizeCheck, membersReply, storeSortedSet } from './sorted-sets.ts'

/** A sorted set, or a set in which every member has the score 1. */
interface Operand {
  readonly size: number
  readonly members: Iterable<ScoredMember>
  score(member: ByteString): number | undefined
  weight: number
}

type Aggregate = (total: number, score: number) => number
type Operation = (operands: Operand[], aggregate: Aggregate) => Iterable<ScoredMember>

const AGGREGATES = {
  sum: (total, score) => zeroIfNaN(total + score),
  min: (total, score) => (Number.isNaN(score) ? total : Math.min(total, score)),
  max: (total, score) => (Number.isNaN(score) ? total : Math.max(total, score))
} satisfies Record<string, Aggregate>

const targetAndSources = (argv: Argv): ByteString[] => [
  ...argv.slice(1, 2),
  ...countedKeys(2)(argv)
]

export const SORTED_SET_ALGEBRA_COMMANDS: readonly Definition[] = [
  reads('zunion', -3, combine(union, 'reply'), countedKeys(1)),
  reads('zinter', -3, combine(intersection, 'reply'), countedKeys(1)),
  reads('zdiff', -3, combine(difference, 'reply'), countedKeys(1)),
  grows('zunionstore', -4, combine(union, 'store'), targetAndSources),
  grows('zinterstore', -4, combine(intersection, 'store'), targetAndSources),
  grows('zdiffstore', -4, combine(difference, 'store'), targetAndSources),
  reads('zintercard', -3, zintercard, countedKeys(1))
]

function openOperand(db: Keyspace, key: ByteString): Operand {
  const value = db.get(key)
  if (value === undefined) return { size: 0, members: [], score: () => undefined, weight: 1 }
  if (typeof value === 'string') fail(WRONG_TYPE)
  if (value.type === 'zset') {
    const sorted = new SortedSet(value)
    const score = (member: ByteString) => sorted.score(member)
    return { size: sorted.size, members: sorted.ordered.from(0), score, weight: 1 }
  }
  if (value.type !== 'set') fail(WRONG_TYPE)
  const set = new Dictionary(value)
  const score = (member: ByteString) => (set.has(member) ? 1 : undefined)
  return { size: set.size, members: withUnitScores(set), score, weight: 1 }
}

function* withUnitScores(set: Dictionary): Generator<ScoredMember> {
  for (const member of set.names()) yield [1, member]
}

function readOperands(db: Keyspace, args: Args, reader: ArgumentReader): Operand[] {
  const count = integer(reader.next())
  if (count < 1) fail(`ERR at least 1 input key is needed for '${commandName(args)}' command`)
  return reader.take(count).map((key) => openOperand(db, key))
}

function combine(operation: Operation, output: 'reply' | 'store'): Implementation {
  const isWeighted = operation !== difference
  return (db, args) => {
    const reader = new ArgumentReader(args, output === 'store' ? 2 : 1)
    const operands = readOperands(db, args, reader)
    let aggregate: Aggregate = AGGREGATES.sum
    let withScores = false
    while (reader.remaining > 0) {
      if (isWeighted && reader.accept('weights', operands.length)) {
        for (const operand of operands) {
          operand.weight = double(reader.next(), 'ERR weight value is not a float')
        }
      } else if (isWeighted && reader.accept('aggregate')) {
        aggregate = AGGREGATES[oneOf(reader.next(), ['sum', 'min', 'max'])]
      } else if (output === 'reply' && reader.accept('withscores')) withScores = true
      else reader.end()
    }
    const members: ScoredMember[] = []
    const expectMember = output === 'store' ? memberSizeCheck(db) : undefined
    for (const item of operation(operands, aggregate)) {
      expectMember?.(item[1])
      members.push(item)
    }
    members.sort((a, b) => a[0] - b[0] || (a[1] < b[1] ? -1 : 1))
    if (output === 'reply') return membersReply(members, withScores)
    return storeSortedSet(db, args[1], members, commandName(args))
  }
}

function zintercard(db: Keyspace, args: Args): Reply {
  const reader = new ArgumentReader(args, 1)
  const members = intersection(readOperands(db, args, reader), AGGREGATES.sum)
  const limit = parseCardinalityLimit(reader)
  let count = 0
  while (count < limit && !members.next().done) count++
  return count
}

/** Sorts by size as Redis does, because the order of additions affects floating-point rounding. */
function smallestFirst(operands: Operand[]): Operand[] {
  return operands.toSorted((a, b) => a.size - b.size)
}

function zeroIfNaN(score: number): number {
  return Number.isNaN(score) ? 0 : score
}

/** Yields each member when it first occurs. The scores are final only when the iteration ends. */
function* union(operands: Operand[], aggregate: Aggregate): Generator<ScoredMember> {
  const totals = new Map<ByteString, [number, ByteString]>()
  for (const { members, weight } of smallestFirst(operands)) {
    for (const [score, member] of members) {
      const weighted = zeroIfNaN(score * weight)
      let total = totals.get(member)
      if (total !== undefined) total[0] = aggregate(total[0], weighted)
      else {
        total = [weighted, member]
        totals.set(member, total)
        yield total
      }
    }
  }
}

function* intersection(operands: Operand[], aggregate: Aggregate): Generator<ScoredMember> {
  const [smallest, ...others] = smallestFirst(operands) as [Operand, ...Operand[]]
  for (const [firstScore, member] of smallest.members) {
    let total = zeroIfNaN(firstScore * smallest.weight)
    const isInAll = others.every((operand) => {
      const score = operand.score(member)
      if (score !== undefined) total = aggregate(total, score * operand.weight)
      return score !== undefined
    })
    if (isInAll) yield [total, member]
  }
}

function* difference([first, ...rest]: Operand[]): Generator<ScoredMember> {
  const others = rest.filter(({ size }) => size > 0)
  for (const item of first?.members ?? []) {
    if (others.every((operand) => operand.score(item[1]) === undefined)) yield item
  }
}
