import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { scaled } from '../../../scale.ts'
import {
  checkFollowerReads,
  type SessionOperation
} from '../../../support/checkers/register/follower-reads.ts'
import { checkLinearizable } from '../../../support/checkers/register/linearizable.ts'
import { correctFollowerReads } from './generated-follower-reads.ts'
import { parseHistory } from './notation.ts'

// Histories use the format of notation.ts. The suffix `~ session` marks a session read, and `~ 5`
// an eventual read with a reported staleness of 5 ms. Each client is one session.

function parse(text: string): SessionOperation[] {
  return text.split('\n').flatMap((line) => {
    const [plain = '', promise] = line.split('~').map((part) => part.trim())
    return parseHistory(plain).map((operation): SessionOperation => {
      const seen = { ...operation, session: operation.client }
      if (promise === undefined) return seen
      const consistency = promise === 'session' ? promise : 'eventual'
      const stalenessMs = promise === 'session' ? 0 : Number(promise)
      return { ...seen, guarantee: { consistency, stalenessMs } }
    })
  })
}

const BAD: readonly (readonly [string, string])[] = [
  ['a value that nobody wrote', 'a 0-1 put x = @1\n b 2-3 get = y@1 ~ session'],
  ['a value of a failed write', 'a 0-1 put x !\n b 2-3 get = x@1 ~ 9'],
  ['a value read before it was written', 'b 0-1 get = x@1 ~ 9\n a 2-3 put x = @1'],
  [
    'a session misses its own write',
    'a 0-1 put x = @1\n a 2-3 put y = @2\n a 4-5 get = x@1 ~ session'
  ],
  ['a session misses its own first write', 'a 0-1 put x = @1\n a 2-3 get = absent ~ session'],
  [
    'a session misses its own delete',
    'a 0-1 put x = @1\n a 2-3 del = @2\n a 4-5 get = x@1 ~ session'
  ],
  [
    'a deleted value reappears in a session',
    'a 0-1 put x = @1\n b 2-3 get = x@1 ~ session\n a 4-5 del = @2\n b 6-7 get = absent ~ session' +
      '\n b 8-9 get = x@1 ~ session'
  ],
  [
    'a read older than an eventual read of the same session',
    'a 0-1 put x = @1\n a 2-3 put y = @2\n b 4-5 get = y@2 ~ 9\n b 6-7 get = x@1 ~ session'
  ],
  [
    'a read older than the revision in a conflict',
    'a 0-1 put x = @1\n a 2-3 put y = @2\n b 4-5 put z if 1 = conflict@2' +
      '\n b 6-7 get = x@1 ~ session'
  ],
  [
    'a key absent without a delete',
    'a 0-1 put x = @1\n a 2-3 add 1 = nan\n a 4-5 get = absent ~ session'
  ],
  [
    'an absence older than a write of the session',
    'a 0-1 put x = @1\n a 2-3 del = @2\n a 4-5 put y = @3\n a 6-7 get = absent ~ session'
  ],
  ['a value beyond the staleness', 'a 0-1 put x = @1\n a 2-3 put y = @2\n b 20-21 get = x@1 ~ 16'],
  ['an absence beyond the staleness', 'a 0-1 put x = @1\n b 20-21 get = absent ~ 18'],
  [
    'a deleted value beyond the staleness',
    'a 0-1 put x = @1\n a 2-3 del = @2\n b 20-21 get = x@1 ~ 16'
  ],
  [
    "staleness disproved by another client's read",
    'a 0-1 put x = @1\n a 2- put y ?\n c 8-9 get = y@2\n b 20-21 get = x@1 ~ 10'
  ]
]

const GOOD: readonly (readonly [string, string])[] = [
  ['a touch leaves the value', 'a 0-1 put x = @1\n a 2-3 touch = @2\n a 4-5 get = x@2 ~ session'],
  ['an unknown touch seen', 'a 0-1 put x = @1\n a 2- touch ?\n b 4-5 get = x@2 ~ session'],
  ["a session misses another session's write", 'a 0-1 put x = @1\n b 2-3 get = absent ~ session'],
  [
    'an old value within the staleness',
    'a 0-1 put x = @1\n a 2-3 put y = @2\n b 20-21 get = x@1 ~ 17'
  ],
  ['an old absence within the staleness', 'a 0-1 put x = @1\n b 20-21 get = absent ~ 19'],
  ['an unknown write seen', 'a 0- put x ?\n b 20-21 get = x@1 ~ 0'],
  ['an unknown increment seen', 'a 0- add 1 ?\n b 20-21 get = 1@1 ~ session'],
  [
    'an unknown delete seen',
    'a 0-1 put x = @1\n c 2- del ?\n a 8-9 get = absent ~ session\n b 20-21 get = absent ~ 0'
  ],
  [
    'eventual reads may go back',
    'a 0-1 put x = @1\n a 2-3 put y = @2\n b 4-5 get = y@2 ~ 9\n b 6-7 get = x@1 ~ 9'
  ],
  [
    'a concurrent write is seen by only one session',
    'a 0-1 put x = @1\n a 2-9 put y = @2\n b 3-4 get = y@2 ~ session\n c 5-6 get = x@1 ~ session'
  ],
  [
    'a deleted key is recreated',
    'a 0-1 put x = @1\n a 2-3 del = @2\n a 4-5 put y = @3\n a 6-7 get = y@3 ~ session'
  ],
  [
    'a stale absence in an eventual read, then the value',
    'a 0-1 put x = @1\n a 2-3 get = absent ~ 9\n a 4-5 get = x@1 ~ session'
  ],
  [
    'an absence read concurrently with the write',
    'a 0-9 get = absent\n a 0-5 put x = @1\n a 10-11 get = x@1 ~ session'
  ],
  ['a failed read', 'a 0-1 put x = @1\n a 2-3 get ! ~ session']
]

test.each(BAD)('finds: %s', (_, history) => {
  expect(checkFollowerReads(parse(history))).toHaveLength(1)
})

test.each(GOOD)('allows: %s', (_, history) => {
  expect(checkFollowerReads(parse(history))).toEqual([])
})

test('accepts generated correct histories with lagging replicas', () => {
  let guarantee = 0
  for (let seed = 0; seed < scaled(500, 10_000); seed++) {
    const random = seededRandom(`near-${seed}`)
    const history = correctFollowerReads(random, 1 + random.below(5), 10 + random.below(30))
    expect(checkFollowerReads(history), `seed ${seed}`).toEqual([])
    const strong = history.filter((one) => one.guarantee === undefined)
    expect(checkLinearizable(strong).type, `seed ${seed}`).toBe('linearizable')
    guarantee += history.length - strong.length
  }
  expect(guarantee).toBeGreaterThan(scaled(1_000, 20_000))
})
