import { expect, test } from 'vitest'
import { isSettled, nextStep } from '../../../src/placement/membership-change.ts'
import type { Member } from '../../../src/protocol/cluster-map.ts'

// Goal: each kind of step, and each reason to wait, by one example; the property test has the rest.

/** `1a 2b 3c?`: replicas and their nodes, learners with a question mark. */
const read = (text: string): Member[] =>
  text.split(' ').map((word) => ({
    replica: Number.parseInt(word, 10),
    node: word.replace(/\d+|\?/g, ''),
    voter: !word.endsWith('?')
  }))

const show = (members: readonly Member[]): string =>
  members.map(({ replica, node, voter }) => `${replica}${node}${voter ? '' : '?'}`).join(' ')

interface Situation {
  readonly has: string
  readonly wants: string
  /** Default 1. */
  readonly leader?: number
  readonly silent?: readonly number[]
  readonly damaged?: string
  /** How many entries of 1,000 each has; default all. The configuration is the 900th. */
  readonly match?: Readonly<Record<number, number>>
}

function stepOf({ has, wants, leader = 1, silent = [], damaged, match = {} }: Situation): string {
  const status = {
    self: leader,
    configuration: { members: read(has) },
    configurationIndex: 900,
    lastIndex: 1_000,
    isDamaged: (node: string) => node === damaged,
    progress: (replica: number) => {
      if (replica === leader) return undefined
      const reached = match[replica] ?? 1_000
      const recentActive = !silent.includes(replica)
      return { match: reached, next: reached + 1, state: 'replicate', recentActive } as const
    }
  }
  const step = nextStep(status, read(wants))
  if (step === undefined) return 'waits'
  return step.type === 'transfer' ? `to ${step.to}` : show(step.configuration.members)
}

const CASES: readonly (readonly [string, Situation, string])[] = [
  ['has whom it wants', { has: '1a 2b 3c', wants: '1a 2b 3c' }, 'waits'],
  ['takes newcomers in to learn', { has: '1a', wants: '1a 2b 3c' }, '1a 2b? 3c?'],
  ['lets who has caught up vote', { has: '1a 2b? 3c?', wants: '1a 2b 3c' }, '1a 2b 3c?'],
  ['waits for who is far behind', { has: '1a 2b?', wants: '1a 2b', match: { 2: 700 } }, 'waits'],
  [
    'waits for who lacks the entry that made it a member',
    { has: '1a 2b?', wants: '1a 2b', match: { 2: 899 } },
    'waits'
  ],
  ['waits for who is silent', { has: '1a 2b?', wants: '1a 2b', silent: [2] }, 'waits'],
  ['forgets learners nobody wants', { has: '1a 2b? 3c', wants: '1a 3c' }, '1a 3c'],
  ['has one voter too many for a while', { has: '1a 2b 3c?', wants: '1a 3c' }, '1a 3c 2b'],
  [
    'lets the dead go before another votes',
    { has: '1a 2b 3c 4d?', wants: '1a 2b 4d', silent: [3] },
    '1a 2b 4d?'
  ],
  ['and then lets it vote', { has: '1a 2b 4d?', wants: '1a 2b 4d' }, '1a 2b 4d'],
  ['and lets the other go', { has: '1a 3c 2b', wants: '1a 3c' }, '1a 3c'],
  ['lets the silent go first', { has: '1a 2b 3c', wants: '1a', silent: [3] }, '1a 2b'],
  ['keeps who is needed for a majority', { has: '1a 2b 3c', wants: '1a 3c', silent: [3] }, 'waits'],
  [
    'keeps who could stand in for another loss while somebody is silent',
    { has: '1a 2b 3c 4d 5e', wants: '1a 2b 3c', silent: [3] },
    'waits'
  ],
  ['shrinks where all are there', { has: '1a 2b 3c 4d 5e', wants: '1a 2b 3c' }, '1a 2b 3c 5e'],
  ['hands over before the leader goes', { has: '2b 3c 1a', wants: '2b 3c' }, 'to 2'],
  ['hands over to nobody damaged', { has: '2b 3c 1a', wants: '2b 3c', damaged: 'b' }, 'to 3'],
  [
    'hands over to who has everything',
    { has: '2b 3c 1a', wants: '2b 3c', match: { 2: 10 } },
    'to 3'
  ],
  ['keeps a voter that is put back', { has: '1a 2b 3c', wants: '1a 2b 7c' }, 'waits'],
  ['prefers the first of the map', { has: '1a 2b 3c?', wants: '3c 2b 1a' }, '3c 2b 1a'],
  [
    'takes in who will stand for a damaged voter',
    { has: '1a 2b 3c', wants: '1a 2b 7c', damaged: 'c' },
    '1a 2b 7c? 3c'
  ],
  [
    'lets a damaged voter make way on its node',
    { has: '1a 2b 7c? 3c', wants: '1a 2b 7c', damaged: 'c', match: { 7: 0 } },
    '1a 2b 7c?'
  ],
  [
    'but not while another is missing',
    { has: '1a 8b? 7c? 3c', wants: '1a 8b 7c', damaged: 'c', match: { 7: 0, 8: 0 } },
    'waits'
  ]
]

test.each(CASES)('a group %s', (_, situation, expected) => {
  expect(stepOf(situation)).toBe(expected)
})

test('a group is settled when just those vote who should', () => {
  const settled = (has: string, wants: string, damaged = ''): boolean =>
    isSettled({ members: read(has) }, read(wants), (node) => node === damaged)
  expect(settled('1a 2b', '2b 1a')).toBe(true)
  expect(settled('1a 2b', '1a 7b')).toBe(true)
  expect(settled('1a 2b', '1a 7b', 'b')).toBe(false)
  expect(settled('1a 2b?', '1a 2b')).toBe(false)
  expect(settled('1a 2b 3c', '1a 2b')).toBe(false)
  expect(settled('1a 3c', '1a 2b')).toBe(false)
})
