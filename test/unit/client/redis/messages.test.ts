import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { concatBytes, Malformed } from '../../../../src/base/protocol/bytes.ts'
import { pageDifference, splicedParts } from '../../../../src/base/protocol/redis/pages.ts'
import { completed, ELSEWHERE, newCall } from '../../../../src/client/redis/call.ts'
import {
  decodeOutcomes,
  decodeOutcomesInSteps,
  decodeProgram,
  decodeQuery,
  encodeOutcomes,
  encodeProgram,
  encodeQuery,
  outcomeBytes
} from '../../../../src/client/redis/messages.ts'
import type { Reply } from '../../../../src/client/redis/reply.ts'
import { DEFAULT_SETTINGS } from '../../../../src/client/redis/settings.ts'

const text = fc.uint8Array().map((bytes) => String.fromCharCode(...bytes))
const { reply } = fc.letrec<{ reply: Reply }>((tie) => ({
  reply: fc.oneof(
    { maxDepth: 3 },
    text,
    fc.constantFrom<Reply>(null, { kind: 'null-array' }, { kind: 'boolean', value: true }),
    fc.maxSafeInteger(),
    fc.bigInt(-(2n ** 63n), 2n ** 63n),
    fc.array(tie('reply')),
    fc.record({ kind: fc.constantFrom('status', 'error', 'big-number'), text }),
    fc.record({ kind: fc.constant('verbatim'), format: fc.constant('txt'), text }),
    fc.record({ kind: fc.constant('double'), value: fc.double() }),
    fc.record({ kind: fc.constantFrom('set', 'map', 'pairs'), items: fc.array(tie('reply')) })
  )
}))

test('a reply survives encoding, and its size is not underestimated', async () => {
  const emptyBytes = encodeOutcomes([[]]).length
  await fc.assert(
    fc.property(reply.map(completed), (outcome) => {
      const bytes = encodeOutcomes([[outcome]])
      expect(decodeOutcomes(bytes)).toEqual([[outcome]])
      expect(decodeOutcomesInSteps(bytes).next().value).toEqual([[outcome]])
      expect(bytes.length - emptyBytes).toBeLessThanOrEqual(outcomeBytes(outcome))
    })
  )
})

test('a large reply is decoded with pauses', () => {
  const items = Array.from({ length: 40_000 }, (_, i) => [i])
  const bytes = encodeOutcomes([[completed({ kind: 'set', items }), ELSEWHERE]])
  const steps = decodeOutcomesInSteps(bytes)
  expect([steps.next().done, steps.next().done]).toEqual([false, false])
  expect(Buffer.compare(encodeOutcomes(steps.next().value ?? []), bytes)).toBe(0)
})

test('a damaged query is decoded or reported as malformed', () => {
  const call = {
    ...newCall(3, [['get', 'k\xff']], 'Zoë'),
    watched: [{ database: 1, key: 'w', revision: 7, applied: 9 }],
    inputs: new Map<string, Reply>([['name', [1n, 'x']]])
  }
  const program = { settings: DEFAULT_SETTINGS, runs: [[call]] }
  const query = { type: 'read', program, confirmation: { replica: 2, term: 5 } } as const
  const bytes = encodeQuery(query)
  expect(decodeQuery(bytes)).toEqual(query)
  for (const at of bytes.keys()) {
    expect(() => decodeQuery(bytes.subarray(0, at))).toThrow(Malformed)
    for (const value of [0, 1, 2, 4, 0x7f, 0xff]) {
      try {
        decodeQuery(Uint8Array.from(bytes).fill(value, at, at + 1))
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    }
  }
})

test('a page is restored from its difference, which omits what both pages share', async () => {
  const part = fc.uint8Array({ max: 1, maxLength: 40, size: 'max' })
  await fc.assert(
    fc.property(fc.tuple(part, part, part, part), ([start, removed, added, end]) => {
      const stored = concatBytes([start, removed, end])
      const next = concatBytes([start, added, end])
      const { bytes = new Uint8Array(), kept } = pageDifference(1, stored, next)
      expect(kept ? concatBytes(splicedParts(stored, bytes, kept)) : bytes).toEqual(next)
      expect(bytes.length).toBeLessThanOrEqual(added.length + 16)
    })
  )
})

test('a program without reservations has the encoding of cluster version 2', () => {
  const program = { settings: { placements: 's', events: '' }, runs: [[newCall(0, [['x']], '')]] }
  const fields = [1, 0, 1, 1, 0, 1, 1, 1, 0, 0, 0, 0]
  expect([...encodeProgram(program)]).toEqual([0, 0, 0, fields.length, ...fields, 0x73, 0x78])
  const reserving = { ...program, settings: DEFAULT_SETTINGS, reservedBytes: [1_000_000] }
  expect(decodeProgram(encodeProgram(reserving))).toEqual(reserving)
})
