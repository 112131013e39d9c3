import { type ByteString, mapReply, type Reply } from '../../../../client/redis/reply.ts'
import { ArgumentReader, fail, integer } from '../arguments.ts'
import { type Args, type Definition, reads, TWO_KEYS } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { readString } from '../string-access.ts'

/**
 * Limits the product of the two string lengths, which bounds time and memory, and keeps the length
 * of a subsequence within 16 bits.
 */
const LENGTH_PRODUCT_MAX = 16_000_000

export const LCS_COMMAND: Definition = reads('lcs', -3, lcs, TWO_KEYS)

/** Consecutive bytes of the subsequence, with their positions in both strings. */
interface Match {
  inA: number
  inB: number
  length: number
}

function lcs(db: Keyspace, args: Args): Reply {
  const [a = '', b = ''] = args.slice(1, 3).map((key) => {
    const type = db.typeOf(key)
    if (type === 'string') return readString(db, key)
    return type && fail('ERR The specified keys must contain string values')
  })
  const flags = new Set<string>()
  let lengthMin = 0
  for (const reader = new ArgumentReader(args, 3); reader.remaining > 0;) {
    const flag = reader.acceptAny(['idx', 'len', 'withmatchlen'])
    if (flag !== undefined) flags.add(flag)
    else if (reader.accept('minmatchlen')) lengthMin = integer(reader.next())
    else reader.end()
  }
  if (flags.has('idx') && flags.has('len')) {
    fail('ERR If you want both the length and indexes, please just use IDX.')
  }
  const matches = findMatches(db, a, b)
  const common = matches.reduce((rest, { inA, length }) => a.slice(inA, inA + length) + rest, '')
  if (!flags.has('idx')) return flags.has('len') ? common.length : common
  const ranges = matches
    .filter(({ length }) => length >= lengthMin)
    .map(({ inA, inB, length }) => {
      const pair = [inA, inB].map((start) => [start, start + length - 1])
      return flags.has('withmatchlen') ? [...pair, length] : pair
    })
  return mapReply(['matches', ranges, 'len', common.length])
}

/** Returns the consecutive runs of a longest common subsequence, from last to first. */
function findMatches(db: Keyspace, a: ByteString, b: ByteString): Match[] {
  const product = a.length * b.length
  if (product > LENGTH_PRODUCT_MAX) {
    fail(
      `ERR the product of the two string lengths is ${product}; the maximum is ` +
        `${LENGTH_PRODUCT_MAX}`
    )
  }
  const width = b.length + 1
  const lengths = new Uint16Array((a.length + 1) * width)
  const lengthAt = (i: number, j: number): number => lengths[i * width + j] as number
  for (let i = 1; i <= a.length; i++) {
    db.charge(2 * width)
    for (let j = 1; j <= b.length; j++) {
      lengths[i * width + j] =
        a.charCodeAt(i - 1) === b.charCodeAt(j - 1)
          ? lengthAt(i - 1, j - 1) + 1
          : Math.max(lengthAt(i - 1, j), lengthAt(i, j - 1))
    }
  }
  const matches: Match[] = []
  for (let i = a.length, j = b.length; i > 0 && j > 0;) {
    let length = 0
    for (; i > 0 && a[i - 1] === b[j - 1]; i--, j--) length++
    if (length > 0) matches.push({ inA: i, inB: j, length })
    else if (lengthAt(i - 1, j) > lengthAt(i, j - 1)) i--
    else j--
  }
  return matches
}
