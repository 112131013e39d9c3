import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodeCommand,
  encodeCommand,
  operationTypeOf
} from '../../../../../src/base/protocol/commands/command.ts'
import { type Attributes, COUNTER } from '../../../../../src/base/protocol/keys/attributes.ts'
import {
  decodeRead,
  encodeRead,
  type ReadRecord
} from '../../../../../src/base/protocol/reads/read.ts'
import { SCAN_PAGE } from '../../../../../src/base/protocol/reads/scan.ts'
import {
  decodeWatchResponse,
  encodeWatchResponse
} from '../../../../../src/base/protocol/reads/watch.ts'

const attributes: fc.Arbitrary<Attributes> = fc.constantFrom(
  COUNTER,
  { contentEncoding: 'gzip' },
  { contentEncoding: 'deflate, br' }
)
const revision = fc.integer({ min: 1, max: 2 ** 50 })
const value = fc.uint8Array({ maxLength: 20 })
const expiry = fc.constantFrom({}, { expiresInMs: 5, expiresAt: 1_005 })
const anyRecord: fc.Arbitrary<ReadRecord> = fc
  .record({ value, revision, attributes: fc.option(attributes, { nil: undefined }), expiry })
  .map(({ expiry: ends, attributes: recordAttributes, ...record }) => {
    return recordAttributes === undefined
      ? { ...record, ...ends }
      : { ...record, ...ends, attributes: recordAttributes }
  })

test('reads, scans and watches carry attributes', async () => {
  await fc.assert(
    fc.property(fc.array(anyRecord, { minLength: 1, maxLength: 5 }), (records) => {
      const [record] = records as [(typeof records)[number]]
      const read = encodeRead(record, 1_000)
      expect(decodeRead(read)).toEqual({ record })

      const entries = records.map((one, i) => ({ key: Uint8Array.of(i + 1), ...one }))
      const page = SCAN_PAGE.encode({ entries, next: undefined })
      expect(SCAN_PAGE.decode(page).entries).toEqual(entries)

      const changes = entries.map(({ expiresAt: _, expiresInMs: __, ...one }, i) => {
        return { position: i + 1, ordinal: 0, expired: false, ...one }
      })
      const header = { group: 1, verdict: 'ok', upTo: 9, applied: 9 } as const
      const answer = encodeWatchResponse([{ ...header, changes }])
      expect(decodeWatchResponse(answer)).toEqual([{ ...header, changes }])
    })
  )
})

test('a put with a content encoding survives its encoding, also when nested', () => {
  const put = { type: 'put', key: utf8('a'), value: utf8('b'), ttlMs: 5 } as const
  const encoded = { ...put, contentEncoding: 'gzip' }
  const idempotency = { key: utf8('k'), digest: new Uint8Array(32), notAfter: 1 }
  const part = { checks: [], writes: [encoded], group: 1, knownApplied: 0 }
  const transact = { type: 'transact', parts: [part] } as const
  for (const operation of [
    encoded,
    { type: 'once', idempotency, operation: encoded } as const,
    transact
  ]) {
    const command = { session: 'ab'.repeat(16), seq: 1, ackedUpTo: 0, knownApplied: 0, operation }
    expect(decodeCommand(encodeCommand(command))).toEqual(command)
    expect(operationTypeOf(encodeCommand(command))).toBe(operation.type)
  }
})

test('a content encoding must be a valid header value', () => {
  for (const contentEncoding of ['', 'a b', 'gzip\r\nset-cookie: a', 'é', 'x'.repeat(129), ',']) {
    const operation = { type: 'put', key: utf8('a'), value: utf8('b'), contentEncoding } as const
    const command = { session: 'ab'.repeat(16), seq: 1, ackedUpTo: 0, knownApplied: 0, operation }
    expect(() => decodeCommand(encodeCommand(command)), contentEncoding).toThrow(Malformed)
  }
})
