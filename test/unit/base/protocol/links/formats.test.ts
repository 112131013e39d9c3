import { expect, test } from 'vitest'
import { ByteReader } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodeCommand,
  encodeCommand,
  type Operation
} from '../../../../../src/base/protocol/commands/command.ts'
import { DATA_CODEC, encodeOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { requestSince } from '../../../../../src/base/protocol/links/formats.ts'

const key = Uint8Array.of(1)
const work = { checks: [], writes: [{ type: 'delete', key }] } as const

const encode = (operation: Operation): Uint8Array =>
  encodeCommand({ session: 'a'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 0, operation })

test('the anchor comes first, and the other parts of a transaction are ordered', () => {
  const decode = (...groups: number[]): unknown => {
    const parts = groups.map((group) => ({ ...work, group, knownApplied: 0 }))
    return decodeCommand(encode({ type: 'transact', parts })).operation
  }
  expect(decode(2, 1, 3)).toMatchObject({ parts: [{ group: 2 }, { group: 1 }, { group: 3 }] })
  expect(() => decode(1, 3, 2)).toThrow(/not ordered/)
  expect(() => decode(2, 1, 2)).toThrow(/not ordered/)
})

test('a request needs the version of its command, if it has one', () => {
  const body = encode({ type: 'change-cluster', change: { type: 'set', settings: { logs: 3 } } })
  expect(requestSince({ kind: 'mutate', body })).toBe(3)
  expect(requestSince({ kind: 'mutate', body: new Uint8Array(0) })).toBe(1)
  expect(requestSince({ kind: 'get', body })).toBe(1)
})

test('a put that keeps the TTL cannot also set one', () => {
  const put = { type: 'put', key, value: key, keepTtl: true, contentEncoding: 'br' } as const
  const both = new ByteReader(encodeOperation({ ...put, ttlMs: 1 }))
  expect(() => DATA_CODEC.read(both)).toThrow('both sets and keeps')
})
