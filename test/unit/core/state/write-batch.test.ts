import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../src/base/protocol/bytes.ts'
import {
  batchSizeOf,
  decodeCommand,
  encodeCommand
} from '../../../../src/base/protocol/commands/command.ts'
import type { Result } from '../../../../src/base/protocol/commands/result.ts'
import { admittedOf, type WriteBatch } from '../../../../src/base/protocol/commands/write-batch.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import {
  BATCH_BYTES_MAX,
  BATCH_WRITES_MAX,
  VALUE_BYTES_MAX
} from '../../../../src/base/protocol/limits.ts'
import { RECORDED_BYTES_MAX } from '../../../../src/core/state/history/entry-limit.ts'
import { add, drop, put } from '../../../support/state/partition-fixture.ts'
import { LogFixture, MEMBERS } from './log-fixture.ts'
import { CLIENT, member, part, RoundFixture } from './round-fixture.ts'

const HEADER = { session: CLIENT, seq: 300, ackedUpTo: 0, knownApplied: 1 }

const batchOf = (...writes: readonly (readonly [number, DataOperation])[]): WriteBatch => ({
  type: 'write-batch',
  writes: writes.map(([group, operation]) => ({ group, operation }))
})

function resultsOf(log: RoundFixture, seq: number, batch: WriteBatch) {
  const result = log.run(1, seq, batch) as Extract<Result, { type: 'batched' }>
  return result.results.map((batched) => batched?.result)
}

test('each write has a revision of its own, and a duplicate repeats the results', () => {
  const log = new RoundFixture(1, 2)
  const batch = batchOf([2, add('n')], [1, put('k', 'v')], [2, add('n')])
  const results = resultsOf(log, 1, batch)
  const { counter } = log.state(2)
  expect(results).toMatchObject([
    { value: 1, revision: counter - 1 },
    { type: 'written' },
    { value: 2, revision: counter }
  ])
  log.restart()
  expect(resultsOf(log, 1, batch)).toEqual(results)
  expect(log.text(2, 'n')).toBe('2')
})

test('a batch in the log runs although its session would be refused by now', () => {
  const log = new RoundFixture(1, 2)
  const late = { knownApplied: 1_000 }
  expect(log.run(1, 1, add('n'), late)).toMatchObject({ code: 'session_expired' })
  expect(log.run(1, 2, batchOf([2, add('n')]), late)).toMatchObject({ type: 'batched' })
  expect(log.text(2, 'n')).toBe('1')
})

test('a recovery applies a batch without its anchor, unless the anchor was in another log', () => {
  const [absent, elsewhere] = [3, 4]
  const log = new LogFixture(1, 2)
  const batch = batchOf([absent, add('m')], [2, add('n')])
  log.log.absent.add(absent)
  log.run(absent, 1, batch)
  log.run(elsewhere, 2, batch)
  log.change({ step: 'split', epoch: 1, logs: [{ partitions: [absent], members: MEMBERS }] })
  log.run(absent, 3, batch)
  expect(log.text(2, 'n')).toBe('1')
})

test('a write that could run does not overtake a skipped write of its key', () => {
  const log = new RoundFixture(1, 2)
  log.run(2, 8, put('k', 'old'))
  // The copy allows deletes, but no puts.
  log.run(2, 9, { type: 'copy-target', step: 'protect', target: { prefix: utf8('k'), keep: true } })
  const batch = batchOf([2, put('k', 'new')], [2, add('n')], [2, drop('k')])
  expect(resultsOf(log, 1, batch)).toMatchObject([undefined, { value: 1 }, undefined])
  expect(log.text(2, 'k')).toBe('old')
  const admitted = admittedOf(batch, ({ operation }) => operation.type !== 'put')
  expect(admitted?.writes).toEqual([undefined, batch.writes[1], undefined])
})

test('a write is skipped for good if its key has an intent, or its partition another log', () => {
  const log = new RoundFixture(1, 2)
  log.prepare(1, [member(5, [part(2, [put('k', 'prepared')])])])
  const batch = batchOf([2, put('k', 'new')], [3, add('m')], [2, add('n')])
  expect(resultsOf(log, 1, batch)).toMatchObject([undefined, undefined, { value: 1 }])
  log.resolve(1, [2, 1, true])
  expect(resultsOf(log, 1, batch)).toMatchObject([undefined, undefined, { value: 1 }])
  expect(log.text(2, 'k')).toBe('prepared')
})

test('a batch skips its remaining writes once its entry has filled its share of the history', () => {
  const log = new RoundFixture(1, 2)
  const fitting = RECORDED_BYTES_MAX / VALUE_BYTES_MAX
  const keys = Array.from({ length: fitting + 2 }, (_, i) => `k${i}`)
  for (const [i, key] of keys.entries()) log.run(2, i + 1, put(key, 'x'.repeat(VALUE_BYTES_MAX)))
  log.run(2, 0, { type: 'history', step: 'configure', version: 1, since: 1 })
  const results = resultsOf(log, 1, batchOf(...keys.map((key) => [2, drop(key)] as const)))
  expect(results.map((result) => result?.type)).toEqual(
    keys.map((_, i) => (i < fitting ? 'deleted' : undefined))
  )
})

test.each([2, BATCH_WRITES_MAX])('a command with %i writes shows its size', (length) => {
  const writes = Array.from({ length }, (_, i) =>
    i === 1 ? undefined : { group: 2, operation: add('n') }
  )
  const command = { ...HEADER, operation: { type: 'write-batch', writes } } as const
  expect(decodeCommand(encodeCommand(command))).toEqual(command)
  expect(batchSizeOf(encodeCommand(command))).toBe(length)
})

test('a batch is malformed if it is large, or has predecessors or a put with pages', () => {
  const paged = { ...put('k', 'v'), paged: { expiresAt: undefined, pageSet: undefined, pages: [] } }
  for (const command of [
    { ...HEADER, operation: batchOf([2, paged]) },
    { ...HEADER, operation: batchOf([2, put('k', 'x'.repeat(BATCH_BYTES_MAX))]) },
    { ...HEADER, operation: batchOf([2, add('n')]), predecessors: [{ group: 2, seq: 1 }] }
  ])
    expect(() => decodeCommand(encodeCommand(command))).toThrow(Malformed)
})
