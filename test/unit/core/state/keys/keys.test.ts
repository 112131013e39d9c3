import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Result } from '../../../../../src/base/protocol/commands/result.ts'
import { canonicalInteger } from '../../../../../src/base/protocol/keys/attributes.ts'
import { decodeRecord } from '../../../../../src/base/protocol/keys/record.ts'
import { encodeRecord } from '../../../../../src/core/state/keys/keys.ts'
import { hasValidHash } from '../../../../../src/core/state/rows/record-hash.ts'
import { dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { Runner } from '../../../../support/state/fixture.ts'

const result = (value: Result) => ({ type: 'result', result: value })

test('a put gets the next revision and keeps the creation revision', () => {
  const fixture = new Runner()
  expect(fixture.put('a', 'one')).toEqual(result({ type: 'written', revision: 1 }))
  expect(fixture.put('a', 'two')).toEqual(result({ type: 'written', revision: 2 }))
  expect(fixture.read('a')).toEqual(['two', 2, 1, undefined])
  expect(fixture.read('b')).toBeUndefined()
})

test('revisions keep increasing after a delete', () => {
  const fixture = new Runner()
  fixture.put('a', 'one')
  expect(fixture.delete('a')).toEqual(result({ type: 'deleted', revision: 2 }))
  expect(fixture.read('a')).toBeUndefined()
  expect(fixture.delete('a')).toEqual(result({ type: 'absent' }))
  expect(fixture.put('a', 'two')).toEqual(result({ type: 'written', revision: 4 }))
  expect(fixture.read('a')).toEqual(['two', 4, 4, undefined])
  expect(fixture.machine.keyCount).toBe(1)
})

test('a failed condition changes nothing but advances the counter', () => {
  const fixture = new Runner()
  fixture.put('a', 'one')
  expect(fixture.put('a', 'x', { ifRevision: 0 })).toEqual(
    result({ type: 'conflict', revision: 1 })
  )
  expect(fixture.put('a', 'x', { ifRevision: 7 })).toEqual(
    result({ type: 'conflict', revision: 1 })
  )
  expect(fixture.put('b', 'x', { ifRevision: 7 })).toEqual(
    result({ type: 'conflict', revision: 0 })
  )
  expect(fixture.delete('a', { ifRevision: 2 })).toEqual(result({ type: 'conflict', revision: 1 }))
  expect(fixture.increment('b', 1, { ifRevision: 9 })).toEqual(
    result({ type: 'conflict', revision: 0 })
  )
  expect(fixture.machine.counter).toBe(6)
  expect(fixture.read('a')).toEqual(['one', 1, 1, undefined])
  expect(fixture.put('b', 'new', { ifRevision: 0 })).toEqual(
    result({ type: 'written', revision: 7 })
  )
  expect(fixture.delete('a', { ifRevision: 1 })).toEqual(result({ type: 'deleted', revision: 8 }))
  expect(fixture.delete('a', { ifRevision: 0 })).toEqual(result({ type: 'absent' }))
})

test('increment counts from zero and keeps the expiry', () => {
  const fixture = new Runner()
  expect(fixture.increment('n', 5)).toEqual(result({ type: 'counted', value: 5, revision: 1 }))
  expect(fixture.increment('n', -7)).toEqual(result({ type: 'counted', value: -2, revision: 2 }))
  expect(fixture.read('n')).toEqual(['-2', 2, 1, undefined])
  fixture.put('n', '10', { ttlMs: 500 })
  const counted = { type: 'counted', value: 11, revision: 4, expiresInMs: 500 } as const
  expect(fixture.increment('n', 1)).toEqual(result(counted))
  expect(fixture.read('n')).toEqual(['11', 4, 1, 1_000_500])
  fixture.put('n', '1')
  expect(fixture.read('n')).toEqual(['1', 5, 1, undefined])
})

test('increment requires the value and the sum to be safe integers', () => {
  const fixture = new Runner()
  const max = Number.MAX_SAFE_INTEGER
  for (const [text, by] of [
    ['x', 1],
    ['', 1],
    [String(max), 1],
    [String(-max), -1]
  ] as const) {
    fixture.put('n', text)
    expect(fixture.increment('n', by), text).toEqual(result({ type: 'not-a-number' }))
    expect(fixture.read('n')?.[0]).toBe(text)
  }
  fixture.put('n', String(max - 1))
  expect(fixture.increment('n', 1)).toMatchObject(
    result({ type: 'counted', value: max, revision: 10 })
  )
})

test('only the canonical decimal text of a safe integer is a number', () => {
  const yes = ['0', '1', '-1', '10', '9007199254740991', '-9007199254740991']
  for (const text of yes) expect(canonicalInteger(utf8(text)), text).toBe(Number(text))
  const no = ['', '-', '-0', '+1', ' 1', '1 ', '1e3', '01', '-01', '0x1', '1.0', '1.', '٣', '--1']
  const big = ['9007199254740992', '-9007199254740992', '99999999999999999', '1'.repeat(400)]
  for (const text of [...no, ...big]) expect(canonicalInteger(utf8(text)), text).toBeUndefined()
})

test('an expired key is absent for every operation', () => {
  const fixture = new Runner()
  fixture.put('a', '1', { ttlMs: 100 })
  fixture.time += 99
  fixture.run({ type: 'tick' })
  expect(fixture.read('a')).toEqual(['1', 1, 1, 1_000_100])
  fixture.time += 1
  fixture.run({ type: 'tick' })
  expect(fixture.read('a')).toBeUndefined()
  expect(fixture.put('a', '2', { ifRevision: 1 })).toEqual(
    result({ type: 'conflict', revision: 0 })
  )
  // The expiry takes revision 5.
  expect(fixture.increment('a', 4)).toEqual(result({ type: 'counted', value: 4, revision: 6 }))
  expect(fixture.read('a')).toEqual(['4', 6, 6, undefined])
  fixture.put('a', '2', { ttlMs: 0 })
  expect(fixture.delete('a')).toEqual(result({ type: 'absent' }))
  expect(fixture.machine.keyCount).toBe(0)
})

test('a touch sets the expiry, keeps the value, and moves the revision', () => {
  const fixture = new Runner()
  expect(fixture.touch('a', 100)).toEqual(result({ type: 'absent' }))
  expect(fixture.read('a')).toBeUndefined()
  fixture.put('a', '1')
  expect(fixture.touch('a', 100)).toEqual(result({ type: 'written', revision: 3 }))
  expect(fixture.read('a')).toEqual(['1', 3, 2, 1_000_100])
  fixture.time += 99
  expect(fixture.touch('a', 100, { ifRevision: 2 })).toEqual(
    result({ type: 'conflict', revision: 3 })
  )
  expect(fixture.touch('a', 100, { ifRevision: 3 })).toEqual(
    result({ type: 'written', revision: 5 })
  )
  expect(fixture.read('a')).toEqual(['1', 5, 2, 1_000_199])
  expect(fixture.touch('a')).toEqual(result({ type: 'written', revision: 6 }))
  expect(fixture.read('a')).toEqual(['1', 6, 2, undefined])
  fixture.touch('a', 1)
  fixture.time += 1
  expect(fixture.touch('a')).toEqual(result({ type: 'absent' }))
  expect(fixture.touch('a', 5, { ifRevision: 7 })).toEqual(
    result({ type: 'conflict', revision: 0 })
  )
  expect(fixture.read('a')).toBeUndefined()
})

test('group time never decreases, and a huge TTL is capped', () => {
  const fixture = new Runner()
  fixture.put('a', '1', { ttlMs: 10 })
  fixture.time += 10
  fixture.run({ type: 'tick' })
  fixture.time -= 5
  fixture.run({ type: 'tick' })
  expect(fixture.machine.time).toBe(1_000_010)
  expect(fixture.read('a')).toBeUndefined()
  fixture.put('b', '1', { ttlMs: Number.MAX_SAFE_INTEGER })
  expect(fixture.read('b')?.[3]).toBe(Number.MAX_SAFE_INTEGER)
})

test('the record hash covers the key and every byte', () => {
  for (const length of [0, 3, 100, 1_000]) {
    const at = dataKey(utf8('key'))
    const value = new Uint8Array(length).fill(65)
    const record = { value, revision: 2 ** 40, created: 3, expiresAt: 2 ** 41 + 1 }
    const bytes = encodeRecord(at, record)
    expect(decodeRecord(bytes)).toEqual(record)
    expect(hasValidHash(at, bytes)).toBe(true)
    expect(hasValidHash(dataKey(utf8('kez')), bytes)).toBe(false)
    for (let i = 0; i < bytes.length; i++) {
      const flipped = bytes.slice()
      flipped[i] = (flipped[i] as number) ^ (1 << (i & 7))
      expect(hasValidHash(at, flipped), `byte ${i}`).toBe(false)
    }
  }
  expect(() => decodeRecord(Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 0, 9, 1, 1))).toThrow(Malformed)
  expect(hasValidHash(dataKey(utf8('a')), new Uint8Array(4))).toBe(false)
})
