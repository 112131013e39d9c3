import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../src/base/protocol/command.ts'
import {
  commandSince,
  downgradeBody,
  frameSince,
  requestSince
} from '../../../../src/base/protocol/formats.ts'
import { FRAME } from '../../../../src/base/protocol/frame.ts'
import { DATA_CODEC, encodeOperation } from '../../../../src/base/protocol/key-operation.ts'
import { RESULT } from '../../../../src/base/protocol/result.ts'

const UPGRADE = { type: 'change-cluster', change: { type: 'upgrade', version: 2 } } as const
const key = Uint8Array.of(1)
const work = { checks: [], writes: [{ type: 'delete', key }] } as const

test('commands of version 1 need version 1, whatever they contain', () => {
  const operations: readonly Operation[] = [
    { type: 'delete', key },
    { type: 'transact', inOrder: false, parts: [{ ...work, group: 1, knownApplied: 0 }] },
    { type: 'prepare', anchor: 1, anchorKnownApplied: 0, work },
    { type: 'change-cluster', change: { type: 'drain', node: 'a' } }
  ]
  expect(operations.map(commandSince)).toEqual([1, 1, 1, 1])
  expect(commandSince(UPGRADE)).toBe(2)
})

test('an anchor other than the lowest partition needs version 7', () => {
  const sinceOf = (...groups: number[]): number => {
    const parts = groups.map((group) => ({ ...work, group, knownApplied: 0 }))
    const operation = { type: 'transact', inOrder: false, parts } as const
    const header = { session: 'a'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 0 }
    return requestSince({ kind: 'mutate', body: encodeCommand({ ...header, operation }) })
  }
  expect([sinceOf(1, 2, 3), sinceOf(2, 1, 3), sinceOf(3, 1, 2)]).toEqual([1, 7, 7])
  expect(() => sinceOf(1, 3, 2)).toThrow(/not ordered/)
  expect(() => sinceOf(2, 1, 2)).toThrow(/not ordered/)
})

test('the end of a lock needs version 5, and an older client is not told of it', () => {
  const entries = [{ key, isInternal: false, number: 1, endsAt: 1 }]
  expect(commandSince({ type: 'renew', entries })).toBe(5)
  const encode = (ttlMs?: number): Uint8Array => {
    const writer = new ByteWriter()
    const held = { type: 'held', isKeyUnleased: true, ttlMs } as const
    RESULT.write(writer, { type: 'renewed', statuses: [held, { type: 'lost' }] })
    return writer.finish()
  }
  expect(downgradeBody(4, 'mutate', encode(5))).toEqual(encode())
  expect(downgradeBody(5, 'mutate', encode(5))).toEqual(encode(5))
})

test('a put that keeps the TTL needs version 7, and cannot also set one', () => {
  const put = { type: 'put', key, value: key, keepTtl: true, contentEncoding: 'br' } as const
  const work = { checks: [], writes: [put] }
  expect(commandSince(put)).toBe(7)
  expect(commandSince({ type: 'prepare', anchor: 1, anchorKnownApplied: 0, work })).toBe(7)
  const both = new ByteReader(encodeOperation({ ...put, ttlMs: 1 }))
  expect(() => DATA_CODEC.read(both)).toThrow('both sets and keeps')
})

test('a request needs the version of its command, if it has one', () => {
  const command = {
    session: 'ab'.repeat(16),
    seq: 1,
    ackedUpTo: 0,
    knownApplied: 0,
    operation: UPGRADE
  }
  expect(requestSince({ kind: 'mutate', body: encodeCommand(command) })).toBe(2)
  expect(requestSince({ kind: 'mutate', body: new Uint8Array(0) })).toBe(1)
  expect(requestSince({ kind: 'get', body: encodeCommand(command) })).toBe(1)
})

test('frameSince returns 0 for an unknown kind', () => {
  expect([FRAME.raft, FRAME.removalReply, 200].map(frameSince)).toEqual([1, 1, 0])
})
