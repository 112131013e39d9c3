import type { Argv } from '../../../client/redis/reply.ts'
import { ArgumentReader, fail, signedCount } from './arguments.ts'
import type { Keyspace } from './keyspace.ts'

/** The size limit of a sample with repetitions, which can be larger than the collection itself. */
const SAMPLE_SIZE_MAX = 1_000_000

/** The cost of one random number, in the units of `Keyspace.charge`. */
const PICK_UNITS = 128

interface Indexed<T> {
  readonly size: number
  at(position: number): T
}

/** Parses `count [option]` of SRANDMEMBER, HRANDFIELD and ZRANDMEMBER. */
export function parseSample(argv: Argv, option?: string): [count: number, hasOption: boolean] {
  const reader = new ArgumentReader(argv, 2)
  const count = signedCount(reader.next())
  const hasOption = option !== undefined && reader.accept(option)
  reader.end()
  if (-count > SAMPLE_SIZE_MAX) {
    fail(`ERR value is out of range; the maximum is ${SAMPLE_SIZE_MAX} elements with repetitions`)
  }
  return [count, hasOption]
}

/** Picks up to `count` distinct elements. A negative count allows repetitions. */
export function sample<T>(db: Keyspace, from: Indexed<T> | undefined, count: number): T[] {
  if (from === undefined) return []
  const { size } = from
  const positions =
    count < 0
      ? Array.from({ length: -count }, () => pick(db, size))
      : distinctPositions(db, size, count)
  return positions.map((position) => from.at(position))
}

/** Robert Floyd's sampling algorithm, which needs one random number per picked position. */
export function distinctPositions(db: Keyspace, size: number, count: number): number[] {
  const positions = new Set<number>()
  for (let last = Math.max(size - count, 0); last < size; last++) {
    const position = pick(db, last + 1)
    positions.add(positions.has(position) ? last : position)
  }
  return [...positions]
}

function pick(db: Keyspace, bound: number): number {
  db.charge(PICK_UNITS)
  return db.randomBelow(bound)
}
