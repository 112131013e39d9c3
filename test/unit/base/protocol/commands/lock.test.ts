import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteReader, ByteWriter, Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodeCommand,
  encodeCommand,
  type Operation
} from '../../../../../src/base/protocol/commands/command.ts'
import {
  LOCK_ENTRY_ID,
  LOCK_NAME,
  LOCK_VIEW
} from '../../../../../src/base/protocol/commands/lock.ts'
import {
  LOCK_BATCH_MAX,
  LOCK_OWNER_BYTES_MAX,
  LOCK_TTL_MS_MAX,
  LOCK_TTL_MS_MIN
} from '../../../../../src/base/protocol/limits.ts'
import type { Arbitraries } from '../../../../support/state/transaction-arbitraries.ts'
import { lockNames, lockViews } from './lock-arbitraries.ts'

// command.test.ts covers the round trips of lock commands and results.

const count = fc.maxSafeNat()
const key = fc.uint8Array({ minLength: 1, maxLength: 40 })
const views = lockViews({ count } as Arbitraries)

test('lock names and entry ids round-trip', async () => {
  await fc.assert(
    fc.property(lockNames({ key }), count, (name, number) => {
      const writer = new ByteWriter()
      LOCK_NAME.write(writer, name)
      LOCK_ENTRY_ID.write(writer, { ...name, number })
      const reader = new ByteReader(writer.finish())
      expect(LOCK_NAME.read(reader)).toEqual(name)
      expect(LOCK_ENTRY_ID.read(reader)).toEqual({ ...name, number })
      reader.end()
    })
  )
})

test('a lock view round-trips', async () => {
  await fc.assert(
    fc.property(views, (view) => {
      expect(LOCK_VIEW.decode(LOCK_VIEW.encode(view))).toEqual(view)
    })
  )
})

test('random bytes decode as a lock view or throw Malformed', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 30 }), (bytes) => {
      try {
        const view = LOCK_VIEW.decode(bytes)
        expect(LOCK_VIEW.decode(LOCK_VIEW.encode(view))).toEqual(view)
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    }),
    { numRuns: 1_000 }
  )
})

test('the limits of TTL, owner and batch size are enforced', () => {
  const read = (operation: Operation): Operation =>
    decodeCommand(
      encodeCommand({ session: '0f'.repeat(16), seq: 1, ackedUpTo: 0, knownApplied: 0, operation })
    ).operation
  const acquire = {
    type: 'acquire',
    key: utf8('k'),
    isInternal: false,
    shared: false,
    wait: true,
    ttlMs: LOCK_TTL_MS_MIN,
    owner: 'o'.repeat(LOCK_OWNER_BYTES_MAX)
  } as const
  expect(read(acquire)).toEqual(acquire)
  expect(() => read({ ...acquire, ttlMs: LOCK_TTL_MS_MIN - 1 })).toThrow(Malformed)
  expect(() => read({ ...acquire, ttlMs: LOCK_TTL_MS_MAX + 1 })).toThrow(Malformed)
  expect(() => read({ ...acquire, owner: `${acquire.owner}o` })).toThrow(Malformed)
  expect(() => read({ ...acquire, key: new Uint8Array(0) })).toThrow(Malformed)
  const entry = { key: utf8('k'), isInternal: true, number: 1, renewals: 0 }
  const many = Array.from({ length: LOCK_BATCH_MAX }, () => entry)
  expect(read({ type: 'expire', entries: many })).toEqual({ type: 'expire', entries: many })
  expect(() => read({ type: 'expire', entries: [...many, entry] })).toThrow(Malformed)
  expect(() => read({ type: 'renew', entries: [] })).toThrow(Malformed)
  expect(() => read({ type: 'renew', entries: [{ ...entry, ttlMs: 1 }] })).toThrow(Malformed)
})
