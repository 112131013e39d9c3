import { describe, expect, test } from 'vitest'
import { checkPage, checkScan, type ExpectedKey, type SeenPage, type SeenScan } from './scans.ts'

const plainKey = (key: string, revision: number): ExpectedKey => {
  return { key, revision, hasTtl: false, intended: undefined }
}
const EXPECTED_KEYS: readonly ExpectedKey[] = [
  plainKey('a', 3),
  plainKey('b', 0),
  { key: 'c', revision: 5, hasTtl: true, intended: undefined },
  { key: 'd', revision: 7, hasTtl: false, intended: 9 },
  plainKey('e', 8)
]
const WHOLE: SeenPage = {
  group: 1,
  from: 'a',
  to: undefined,
  reverse: false,
  entries: [
    ['a', 3],
    ['c', 5],
    ['d', 7],
    ['e', 8]
  ],
  next: undefined,
  applied: 20,
  consistency: 'strong'
}

describe('a page', () => {
  test.each<[string, Partial<SeenPage>]>([
    ['that is complete', {}],
    ['that ends early', { entries: WHOLE.entries.slice(0, 2), next: 'd' }],
    ['in reverse', { reverse: true, entries: [...WHOLE.entries].reverse() }],
    ['in reverse that ends early', { reverse: true, entries: [['e', 8]], next: 'd\0' }],
    ['of one key whose transaction is committed', { from: 'd', to: 'd\0', entries: [['d', 9]] }],
    [
      'of a session read that omits a key with a TTL',
      { consistency: 'session', entries: WHOLE.entries.filter(([key]) => key !== 'c') }
    ]
  ])('%s is accepted', (_, more) => {
    expect(checkPage({ ...WHOLE, ...more }, EXPECTED_KEYS)).toEqual([])
  })

  test.each<[string, Partial<SeenPage>]>([
    ['lacks a key', { entries: WHOLE.entries.slice(1) }],
    [
      'omits a key with a TTL in a strong read',
      { entries: WHOLE.entries.filter(([k]) => k !== 'c') }
    ],
    ['contains an absent key', { entries: [['a', 3], ['b', 4], ...WHOLE.entries.slice(1)] }],
    ['contains a key that was never written', { entries: [...WHOLE.entries, ['f', 1]] }],
    ['shows an older revision', { entries: [['a', 2], ...WHOLE.entries.slice(1)] }],
    [
      'shows a part of a transaction',
      { entries: [...WHOLE.entries.slice(0, 2), ['d', 9], ['e', 8]] }
    ],
    ['is out of order', { entries: [...WHOLE.entries].reverse() }],
    ['shows a key twice', { entries: [['a', 3], ...WHOLE.entries] }],
    ['skips keys before its continuation key', { entries: [['a', 3]], next: 'e' }]
  ])('that %s is rejected', (_, more) => {
    expect(checkPage({ ...WHOLE, ...more }, EXPECTED_KEYS)).not.toEqual([])
  })
})

const first: SeenPage = { ...WHOLE, entries: [['a', 3]], next: 'c' }
const second: SeenPage = { ...WHOLE, from: 'c', entries: WHOLE.entries.slice(1) }
const other: SeenPage = { ...WHOLE, group: 2, entries: [['b', 1]] }
const SCAN: SeenScan = {
  groups: [1, 2],
  from: 'a',
  to: undefined,
  reverse: false,
  keys: ['a', 'b', 'c', 'd', 'e'],
  pages: [first, other, second]
}

describe('a scan', () => {
  test('of contiguous pages is accepted', () => {
    expect(checkScan(SCAN)).toEqual([])
  })

  test.each<[string, Partial<SeenScan>]>([
    ['leaves a gap', { pages: [first, other, { ...second, from: 'd' }] }],
    ['reads a part twice', { pages: [first, other, { ...second, from: 'b' }] }],
    ['ends too early', { pages: [first, other], keys: ['a', 'b'] }],
    ['leaves a group out', { pages: [first, second], keys: ['a', 'c', 'd', 'e'] }],
    ['drops a key of a page', { keys: ['a', 'b', 'c', 'd'] }],
    ['shows a key twice', { keys: ['a', 'b', 'b', 'c', 'd', 'e'] }],
    ['is out of order', { keys: ['a', 'c', 'b', 'd', 'e'] }]
  ])('that %s is rejected', (_, more) => {
    expect(checkScan({ ...SCAN, ...more })).not.toEqual([])
  })
})
