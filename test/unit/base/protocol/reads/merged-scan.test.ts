import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Reply } from '../../../../../src/base/protocol/links/request.ts'
import {
  decodeMergedReply,
  decodeMergedScan,
  encodeMergedReply,
  encodeMergedScan,
  type MergedPage
} from '../../../../../src/base/protocol/reads/merged-scan.ts'
import type { Answer } from '../../../../../src/client/routing/calls/call.ts'
import { readMergedScan } from '../../../../../src/client/routing/calls/reply.ts'
import { groupOf } from '../../../../../src/client/routing/calls/transaction-plan.ts'

const PARTITIONS = 4
const limits = { entriesMax: 10, bytesMax: 1_000 }
const scan = { start: utf8('a'), end: undefined, reverse: true, keysOnly: false, ...limits }
const groups = [1, 2, 3].map((group) => ({ group, applied: 0 }))
const REQUEST = { groups, scan, share: 2 }
const EXPIRY = { revision: 9, expiresAt: 500 }
const PAGE: MergedPage = {
  served: [
    { applied: 300, waitMs: 4, observedExpiry: undefined },
    { applied: 7, waitMs: 0, observedExpiry: EXPIRY },
    undefined
  ],
  entries: [...'zyxwvutsrq']
    .map((name) => ({
      key: utf8(name),
      value: utf8(name),
      revision: 5,
      expiresInMs: 1,
      expiresAt: 400
    }))
    .filter(({ key }) => groupOf(key, PARTITIONS) < 3),
  next: utf8('c')
}

test('a request survives its encoding, with or without folders', () => {
  for (const folders of [undefined, { offset: 2, delimiter: utf8('/') }]) {
    const body = encodeMergedScan({ ...REQUEST, folders })
    expect(decodeMergedScan(body)).toEqual({ ...REQUEST, folders })
  }
})

test('a reply decodes to one page in order, unless it is cut off', () => {
  const body = encodeMergedReply(PAGE)
  expect(decodeMergedReply(REQUEST, body)).toEqual(PAGE)
  for (let length = 0; length < body.length; length++)
    expect(() => decodeMergedReply(REQUEST, body.subarray(0, length))).toThrow(Malformed)
})

test('a session hides the keys that it has seen expire, in their partition only', () => {
  const seen = groups.map((one) => (one.group === 2 ? { ...one, observedExpiry: EXPIRY } : one))
  const operation = { kind: 'merged-scan', ...REQUEST, groups: seen, consistency: 'session' }
  const reply = { body: encodeMergedReply(PAGE) } as Reply
  const answer = { reply, call: { operation }, partitions: PARTITIONS }
  const outcome = readMergedScan(answer as unknown as Answer<'merged-scan'>)
  const entries = PAGE.entries.filter(({ key }) => groupOf(key, PARTITIONS) === 1)
  expect([0, PAGE.entries.length]).not.toContain(entries.length)
  expect(outcome).toMatchObject({ page: { entries }, unserved: [3] })
})
