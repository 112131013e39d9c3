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
  db.charge(PICK_UNITS * (count < 0 ? -count : Math.min(count, size)))
  if (count < 0) return Array.from({ length: -count }, () => from.at(db.randomBelow(size)))
  // Robert Floyd's sampling algorithm, which needs one random number per picked element.
  const positions = new Set<number>()
  for (let last = Math.max(size - count, 0); last < size; last++) {
    const position = db.randomBelow(last + 1)
    positions.add(positions.has(position) ? last : position)
  }
  return Array.from(positions, (position) => from.at(position))
}
