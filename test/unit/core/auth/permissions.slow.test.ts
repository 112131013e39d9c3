import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { compareBytes, utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import { type KeySpan, keyAfter, spanOfPrefix } from '../../../../src/base/protocol/reads/scan.ts'
import { isWithin } from '../../../../src/base/protocol/reads/watch.ts'
import {
  ADMIN_PERMISSIONS,
  describeNeed,
  isRefusalOf,
  needIn,
  Permissions
} from '../../../../src/core/auth/permissions.ts'
import { actionOfCall } from '../../../../src/core/auth/rules.ts'
import { roleOf } from '../../../support/server/users.ts'

const bytes = fc
  .array(fc.constantFrom(0, 1, 254, 255), { maxLength: 2 })
  .map((it) => Uint8Array.from(it))
/** All keys of up to three bytes. The byte 2 stands for those that no prefix or bound contains. */
const KEYS: Uint8Array[] = [new Uint8Array(0)]
for (const key of KEYS) {
  if (key.length < 3) KEYS.push(...[0, 1, 2, 254, 255].map((byte) => Uint8Array.of(...key, byte)))
}

test('a key needs one of the prefixes, and a range needs that for each of its keys', async () => {
  const ends = fc.option(bytes, { nil: undefined })
  await fc.assert(
    fc.property(fc.array(bytes, { maxLength: 5 }), bytes, ends, (read, start, end) => {
      fc.pre(end === undefined || compareBytes(start, end) < 0)
      const permissions = new Permissions([roleOf('r', { read })])
      const hasPrefix = (key: Uint8Array) =>
        read.some((prefix) => prefix.every((byte, i) => key[i] === byte))
      const span = { start, end }
      const isCovered = KEYS.filter((key) => isWithin(key, span)).every(hasPrefix)
      expect(permissions.allows({ permission: 'read', span })).toBe(isCovered)
      const keysIn = (part: KeySpan) => KEYS.filter((key) => isWithin(key, part))
      const readable = permissions.readableParts(span).flatMap(keysIn)
      expect(readable.map(String).sort()).toEqual(keysIn(span).filter(hasPrefix).map(String).sort())
      expect(permissions.allows({ permission: 'read', key: start })).toBe(hasPrefix(start))
      expect(permissions.allows({ permission: 'write', key: start })).toBe(false)
    }),
    { numRuns: 1_000 }
  )
})

test('a write that reveals the old value or revision also needs read', () => {
  const key = utf8('log/1')
  const writer = new Permissions([roleOf('w', { write: [utf8('log/')] })])
  const allows = (operation: DataOperation) =>
    actionOfCall({ kind: 'mutate', operation }).needs.every((need) => writer.allows(need))
  expect(allows({ type: 'put', key, value: key })).toBe(true)
  expect(allows({ type: 'put', key, value: key, ifRevision: 0 })).toBe(false)
  expect(allows({ type: 'increment', key, by: 0 })).toBe(false)
})

test('an admin has every permission except that of nodes', () => {
  expect(ADMIN_PERMISSIONS.allows({ permission: 'lock', key: utf8('a') })).toBe(true)
  expect(ADMIN_PERMISSIONS.allows({ permission: 'node' })).toBe(false)
})

test.each([
  [spanOfPrefix(utf8('a/')), 'the prefix "a/"'],
  [spanOfPrefix(utf8('')), 'the prefix "" (all keys)'],
  [{ start: utf8('a\n'), end: keyAfter(utf8('a\n')) }, 'a prefix of the key "a\\n"'],
  [{ start: Uint8Array.of(200), end: undefined }, 'the whole range from 0xc8 to the end']
])('a refusal names the permission and the range: %#', (span, text) => {
  expect(describeNeed({ permission: 'read', span })).toBe(`the read permission on ${text}`)
})

test.each([
  ['"a\\"b"', utf8('a"b')],
  ['0xff00', Uint8Array.of(255, 0)]
])('the key %s is found in a refusal, as released leaders word it', (quoted, key) => {
  const refusal = `NOPERM user ann lacks the write permission on a prefix of the key ${quoted}`
  const need = { permission: 'write', key } as const
  const found = needIn(refusal)
  expect(found && describeNeed(found)).toBe(describeNeed(need))
  expect(isRefusalOf(refusal, need)).toBe(true)
  expect(isRefusalOf(refusal, { ...need, key: key.subarray(1) })).toBe(false)
})

test('only a reader of all keys may record a backup', () => {
  const operation = { type: 'change-cluster', change: { type: 'record-backup', time: 1 } } as const
  const { needs } = actionOfCall({ kind: 'mutate', group: 0, operation })
  const isAllowed = (prefix: string): boolean =>
    needs.every((need) => new Permissions([roleOf('r', { read: [utf8(prefix)] })]).allows(need))
  expect(['', 'ada/'].map(isAllowed)).toEqual([true, false])
})
