import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import { decodeBody, encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { Runner } from '../../../../support/state/fixture.ts'

test('an entry body round-trips', async () => {
  const commands = fc.array(fc.uint8Array({ maxLength: 300 }), { maxLength: 20 })
  await fc.assert(
    fc.property(
      fc.maxSafeNat(),
      commands,
      fc.constantFrom(1, 2, 3, 4, 5),
      (time, original, version) => {
        const flagsCounters = version > 1
        expect(decodeBody(encodeBody(time, original, version, 7))).toEqual({
          flagsCounters,
          separatesReplies: version > 2,
          countsDatabases: version > 2,
          hasLargeTables: version > 3,
          recordsOrigins: version > 4,
          flushesIntents: version > 4,
          recordsLostValues: version > 4,
          time,
          stamp: version > 3 ? 7 : 0,
          commands: original
        })
      }
    )
  )
})

test('an invalid body throws Malformed', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => {
      try {
        decodeBody(bytes)
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    })
  )
  const body = encodeBody(5, [Uint8Array.of(1, 2)])
  expect(() => decodeBody(body.subarray(0, body.length - 1))).toThrow(Malformed)
  expect(() => decodeBody(Uint8Array.of(...body, 0))).toThrow(Malformed)
  expect(() => decodeBody(Uint8Array.of(6, 0, 0))).toThrow(/version/)
  expect(() => decodeBody(Uint8Array.of(1, 0, 0xff, 0xff, 0xff, 0xff, 1))).toThrow(Malformed)
})

test.each([
  [3, 'small'],
  [4, 'large']
] as const)('an entry of version %i is applied with the %s tables', (version, size) => {
  const runner = new Runner()
  runner.clusterVersion = version
  runner.put('key', 'value')
  expect(runner.machine.limits.ofEntry).toEqual(runner.machine.limits[size])
})
