import { expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../src/base/platform/random.ts'
import { scaled } from '../../scale.ts'
import { type Append, checkFencedList, checkGrants, checkWaiters, type Grant } from './locks.ts'

// A grant is written as:
// `OWNER [shared] [ticket T] token N: CALLED-GRANTED until U [lost L] [released R]`.

const HEAD = /^(\w+)( shared)?(?: ticket (\d+))? token (\d+): (\d+)-(\d+)/
const END = / until (\d+)(?: lost (\d+))?(?: released (\d+))?$/
const FORM = new RegExp(HEAD.source + END.source)

function grant(line: string): Grant {
  const found = FORM.exec(line.trim())
  if (found === null) throw new Error(`cannot parse ${line}`)
  const [, owner = '', shared, ...numbers] = found
  const [ticket, token, called, grantedAt, until, lostAt, releasedAt] = numbers.map((text) =>
    text === undefined ? undefined : Number(text)
  )
  return {
    lock: 'l',
    owner,
    shared: shared !== undefined,
    ticket,
    token: token as number,
    called: called as number,
    grantedAt: grantedAt as number,
    until: until as number,
    lostAt,
    releasedAt
  }
}

const violations = (text: string): string => checkGrants(text.split('\n').map(grant)).join('; ')

test.each([
  [
    'two tokens for one acquire',
    'a token 1: 0-1 until 5\na token 2: 0-9 until 12',
    /was granted 1/
  ],
  ['a duplicate token', 'a token 1: 0-1 until 5\nb token 1: 0-9 until 12', /share a token/],
  [
    'a waiter that was overtaken',
    'a ticket 3 token 9: 0-30 until 40\nb ticket 5 token 7: 0-10 until 20',
    /overtook/
  ],
  ['a decreasing token', 'a token 9: 0-1 until 5\nb token 7: 6-8 until 12', /has the lower token/],
  ['two holders', 'a token 1: 0-1 until 10\nb token 2: 0-9 until 12', /both hold the lock at 9/],
  [
    'a writer among readers',
    'a shared token 1: 0-1 until 10\nb token 2: 0-9 until 12',
    /both hold/
  ],
  [
    'a lock that was lost too soon',
    'a token 1: 0-1 until 10 lost 9',
    /lost the lock at 9; its lease/
  ]
])('finds %s', (_, text, wrong) => {
  expect(violations(text)).toMatch(wrong)
})

test.each([
  ['consecutive holders', 'a token 1: 0-1 until 10\nb token 2: 0-11 until 12'],
  ['concurrent readers', 'a shared token 1: 0-1 until 10\nb shared token 2: 0-5 until 12'],
  ['an expired lease', 'a token 1: 0-1 until 10 lost 11\nb token 2: 0-11 until 12'],
  ['a released lock', 'a token 1: 0-1 until 5 lost 9 released 5\nb token 2: 0-6 until 12'],
  [
    'a waiter whose queue entry expired',
    'a ticket 5 token 7: 0-10 until 20\nb token 9: 0-30 until 40'
  ]
])('allows %s', (_, text) => {
  expect(violations(text)).toBe('')
})

const append = (element: string, token: number, outcome: Append['outcome'] = 'ok'): Append => {
  return { element, token, outcome }
}

test.each([
  ['a lost element', 'a', [append('a', 1), append('b', 2)], /b was written and is lost/],
  ['a phantom element', 'a x', [append('a', 1)], /x was never appended/],
  ['a refused element', 'a b', [append('a', 1), append('b', 2, 'failed')], /was refused/],
  ['a duplicate element', 'a a', [append('a', 1)], /a occurs twice/],
  ['a stale token', 'b a', [append('a', 1), append('b', 2)], /a with token 1 follows token 2/]
])('finds %s in a fenced list', (_, list, appends, wrong) => {
  expect(checkFencedList(list.split(' '), appends).join('; ')).toMatch(wrong)
})

test('an unknown append may be present in a fenced list or absent', () => {
  const appends = [append('a', 1), append('b', 1, 'unknown'), append('c', 3)]
  expect(checkFencedList(['a', 'c'], appends)).toEqual([])
  expect(checkFencedList(['a', 'b', 'c'], appends)).toEqual([])
})

/** Generates the grants of a correct lock. */
function correct(random: Random): Grant[] {
  const grants: Grant[] = []
  let [now, token] = [0, 0]
  for (let i = 0; i < 2 + random.below(12); i++) {
    const shared = random.below(3) === 0
    const count = shared ? 1 + random.below(3) : 1
    let end = now
    for (let j = 0; j < count; j++) {
      const grantedAt = now + random.below(50)
      const until = grantedAt + random.below(60)
      const isReleased = random.below(2) === 0
      end = Math.max(end, until)
      token += 1 + random.below(3)
      grants.push({
        lock: 'l',
        owner: `${i}.${j}`,
        shared,
        ticket: random.below(2) === 0 ? undefined : token * 2,
        token,
        called: now - random.below(30),
        grantedAt,
        until,
        lostAt: random.below(4) === 0 ? until + random.below(9) : undefined,
        releasedAt: isReleased ? until : undefined
      })
    }
    now = end + random.below(20)
  }
  return grants
}

test('accepts generated correct histories', () => {
  for (let seed = 0; seed < scaled(500, 10_000); seed++) {
    expect(checkGrants(correct(seededRandom(`locks-${seed}`))), `seed ${seed}`).toEqual([])
  }
})

test('finds a waiter that lost its place during its lease', () => {
  const waiters = [99, 100].map((lostAt) => ({ owner: 'a', until: 100, lostAt }))
  expect(checkWaiters(waiters)).toEqual(['a lost its place at 99; its lease ran until 100'])
})
