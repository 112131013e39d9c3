import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteReader, ByteWriter, Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  type Command,
  decodeCommand,
  encodeCommand,
  type Operation,
  operationTypeOf
} from '../../../../../src/base/protocol/commands/command.ts'
import {
  type KeyResult,
  RESULT,
  type Result
} from '../../../../../src/base/protocol/commands/result.ts'
import {
  type Arbitraries,
  transactionOperations,
  transactionResults
} from '../../../../support/state/transaction-arbitraries.ts'
import { lockOperations, lockResults } from './lock-arbitraries.ts'

const count = fc.maxSafeNat()
const key = fc.uint8Array({ minLength: 1, maxLength: 40 })
const condition = { ifRevision: count }
const ttl = { ttlMs: count }

function shape<T extends Operation['type']>(type: T, required: object, optional: object = {}) {
  const fields = { type: fc.constant(type), ...required, ...optional }
  return fc.record(fields, { requiredKeys: ['type', ...Object.keys(required)] as never })
}

const data = fc.oneof(
  shape('put', { key, value: fc.uint8Array({ maxLength: 60 }) }, { ...condition, ...ttl }),
  shape('put', { key, value: key, keepTtl: fc.constant(true) }, condition),
  shape('delete', { key }, condition),
  shape(
    'increment',
    { key, by: fc.maxSafeInteger() },
    { ...condition, ...ttl, min: fc.maxSafeInteger(), max: fc.maxSafeInteger() }
  ),
  shape('touch', { key }, { ...condition, ...ttl })
)

const idempotency = fc.record({
  key: fc.uint8Array({ minLength: 1, maxLength: 128 }),
  digest: fc.uint8Array({ minLength: 32, maxLength: 32 }),
  notAfter: count
})

const keyResult: fc.Arbitrary<KeyResult> = fc.oneof(
  fc.record({ type: fc.constantFrom('written', 'deleted', 'conflict'), revision: count }),
  fc.record(
    {
      type: fc.constant('counted' as const),
      value: fc.maxSafeInteger(),
      revision: count,
      expiresInMs: count
    },
    { requiredKeys: ['type', 'value', 'revision'] }
  ),
  fc.record({ type: fc.constantFrom('absent', 'not-a-number', 'done') }),
  fc.record({
    type: fc.constant('not-run' as const),
    why: fc.constantFrom('reused', 'full', 'late', 'early')
  }),
  fc.record({ type: fc.constant('refused' as const), reason: fc.string({ unit: 'binary' }) })
)

const session = fc.stringMatching(/^[0-9a-f]{32}$/)
const arbitraries: Arbitraries = {
  key,
  data: data as Arbitraries['data'],
  count,
  group: fc.integer({ min: 1, max: 2 ** 32 - 1 }),
  session,
  result: keyResult
}
const result: fc.Arbitrary<Result> = fc.oneof(
  keyResult,
  transactionResults(arbitraries),
  lockResults(arbitraries)
)

const operation = fc.oneof(
  data,
  shape('claim', { idempotency }),
  shape('claim', { idempotency, anchor: count }),
  shape('once', { idempotency, operation: data }),
  shape('tick', {}),
  shape('close-session', {}),
  shape('evict-sessions', { index: count, sessions: fc.array(session, { maxLength: 3 }) }),
  shape('register-node', { node: fc.uint8Array({ maxLength: 60 }) }),
  transactionOperations(arbitraries),
  lockOperations(arbitraries)
) as fc.Arbitrary<Operation>

const command: fc.Arbitrary<Command> = fc.record({
  session,
  seq: count,
  ackedUpTo: count,
  knownApplied: count,
  operation
})

function bytesOf(original: Result): Uint8Array {
  const writer = new ByteWriter()
  RESULT.write(writer, original)
  return writer.finish()
}

test('a command round-trips', async () => {
  await fc.assert(
    fc.property(command, (original) => {
      expect(decodeCommand(encodeCommand(original))).toEqual(original)
    }),
    { numRuns: 1_000 }
  )
})

test('a result round-trips', async () => {
  await fc.assert(
    fc.property(result, (original) => {
      const reader = new ByteReader(bytesOf(original))
      expect(RESULT.read(reader)).toEqual(original)
      expect(reader.remaining).toBe(0)
    }),
    { numRuns: 1_000 }
  )
})

test('a truncated or corrupted command decodes or throws Malformed', async () => {
  const edit = fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 }))
  const edits = fc.array(edit, { minLength: 1, maxLength: 3 })
  await fc.assert(
    fc.property(command, edits, fc.nat(60), (original, changes, cut) => {
      const whole = encodeCommand(original)
      const bytes = whole.slice(0, whole.length - (cut < 40 ? 0 : cut % whole.length))
      for (const [at, value] of changes) bytes[at % bytes.length] = value
      try {
        const read = decodeCommand(bytes)
        expect(decodeCommand(encodeCommand(read))).toEqual(read)
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    }),
    { numRuns: 3_000 }
  )
})

test('random bytes decode as a result or throw Malformed', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 30 }), (bytes) => {
      bytes[0] = (bytes[0] as number) % 26
      try {
        const read = RESULT.read(new ByteReader(bytes))
        expect(RESULT.read(new ByteReader(bytesOf(read)))).toEqual(read)
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    }),
    { numRuns: 3_000 }
  )
})

test('operationTypeOf reads the type without decoding the command', async () => {
  await fc.assert(
    fc.property(command, (one) => {
      expect(operationTypeOf(encodeCommand(one))).toBe(one.operation.type)
    })
  )
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 60 }), (bytes) => void operationTypeOf(bytes))
  )
  expect(operationTypeOf(new Uint8Array(0))).toBeUndefined()
  expect(operationTypeOf(new Uint8Array(40).fill(0xff))).toBeUndefined()
})
