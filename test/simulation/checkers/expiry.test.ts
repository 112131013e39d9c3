import { expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../src/base/platform/random.ts'
import { scaled } from '../../scale.ts'
import { checkExpiry, type TtlKey, type TtlRead } from './expiry.ts'

// In the handwritten histories, session a puts one key between times 0 and 10 with a TTL of 100 ms.
// Each line is a read: `SESSION CALLED-RETURNED here|gone [session]`.

const TTL_KEY: TtlKey = { key: 'k', session: 'a', ttlMs: 100, called: 0, returned: 10 }

function violations(history: string, skewMs = 0, driftRate = 0): string[] {
  return checkExpiry([TTL_KEY], history.split('\n').map(parse), { skewMs, driftRate })
}

function parse(line: string): TtlRead {
  const found = /^ *(\w+) (\d+)-(\d+) (here|gone)( session)?$/.exec(line)
  if (found === null) throw new Error(`cannot parse ${line}`)
  const [, session = '', called, returned, shown, guarantee] = found
  return {
    key: 'k',
    session,
    consistency: guarantee === undefined ? 'strong' : 'session',
    called: Number(called),
    returned: Number(returned),
    isPresent: shown === 'here'
  }
}

test.each([
  ['is back for another session', 'b 120-130 gone\n c 131-140 here', /gone at 130, is back at 131/],
  ['is back for its own session', 'a 120-130 gone session\n a 131-140 here session', /is back/],
  [
    'is back for a session that saw it',
    'b 20-30 here\n b 40-50 gone session\n b 60-70 here',
    /back/
  ],
  ['is back in a strong read after a session read', 'a 12-20 gone session\n a 30-40 here', /back/],
  ['is gone at once', 'b 11-12 gone', /put at 0 for 100 ms, is gone at 12/],
  ['is gone a moment too early', 'b 90-99 gone', /is gone at 99/],
  ['outlives its ttl', 'b 113-120 here', /put by 10 for 100 ms, is there at 113/]
])('finds a key that %s', (_, history, wrong) => {
  expect(violations(history).join()).toMatch(wrong)
})

test.each([
  ['a key that is present until its TTL elapses', 'b 20-30 here\n b 99-100 gone\n b 130-140 gone'],
  ['concurrent reads around the expiry', 'b 95-120 gone\n c 110-130 here'],
  ['a read concurrent with the put', 'b 0-9 gone\n b 11-20 here'],
  ['a session that has not seen the put yet', 'b 20-30 gone session\n b 40-50 here session'],
  ['a stale read after another session saw the expiry', 'a 120-130 gone\n b 131-140 here session'],
  ['a session read of a replica that lags', 'b 300-310 here session']
])('allows %s', (_, history) => {
  expect(violations(history)).toEqual([])
})

test('no tolerance lets a key reappear', () => {
  expect(violations('b 11-12 gone\n b 20-21 here', 5_000)).not.toEqual([])
  expect(violations('a 11-12 gone session\n a 20-21 here', 5_000)).not.toEqual([])
})

/** Generates a history in which each key expires at a single instant. */
function correct(random: Random): { ttlKeys: TtlKey[]; reads: TtlRead[] } {
  const ttlKeys: TtlKey[] = []
  const reads: TtlRead[] = []
  for (let i = 0; i < 1 + random.below(5); i++) {
    const [key, called, ttlMs] = [`k${i}`, random.below(500), 1 + random.below(500)]
    const put = called + random.below(100)
    const returned = put + random.below(100)
    const end = put + ttlMs
    ttlKeys.push({ key, session: `s${random.below(4)}`, ttlMs, called, returned })
    for (let left = random.below(40); left > 0; left--) {
      const moment = random.below(end + 500)
      reads.push({
        key,
        session: `s${random.below(4)}`,
        consistency: random.below(3) === 0 ? 'session' : 'strong',
        called: moment - random.below(100),
        returned: moment + random.below(100),
        isPresent: put <= moment && moment < end
      })
    }
  }
  return { ttlKeys, reads }
}

test('tolerates the skew and the drift, and no more', () => {
  const skewed = ['b 40-49 gone', 'b 40-50 gone', 'b 162-170 here', 'b 163-170 here']
  expect(skewed.map((read) => violations(read, 50).length)).toEqual([1, 0, 0, 1])
  const drifted = ['b 80-90 gone', 'b 80-91 gone', 'b 125-130 here', 'b 126-130 here']
  expect(drifted.map((read) => violations(read, 0, 0.1).length)).toEqual([1, 0, 0, 1])
})

test('accepts generated correct histories', () => {
  for (let seed = 0; seed < scaled(500, 10_000); seed++) {
    const { ttlKeys, reads } = correct(seededRandom(`expiry-${seed}`))
    const wrong = checkExpiry(ttlKeys, reads)
    expect(wrong, `seed ${seed}`).toEqual([])
  }
})
