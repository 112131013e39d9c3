import * as fc from 'fast-check'
import type {
  KeyResult,
  TransactionResult,
  Vote
} from '../../../src/base/protocol/commands/result.ts'
import type { RetiredStep } from '../../../src/base/protocol/commit/retired-steps.ts'
import type {
  Check,
  Part,
  TransactionOperation,
  Work
} from '../../../src/base/protocol/commit/transaction.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { LOG_NUMBER_MAX } from '../../../src/base/protocol/limits.ts'

/** Building blocks for generated operations. */
export interface Arbitraries {
  readonly key: fc.Arbitrary<Uint8Array>
  /** `ifRevision` is removed before use in a transaction. */
  readonly data: fc.Arbitrary<DataOperation>
  readonly count: fc.Arbitrary<number>
  readonly group: fc.Arbitrary<number>
  readonly session: fc.Arbitrary<string>
  readonly result: fc.Arbitrary<KeyResult>
}

const plainWhy = fc.constantFrom(
  'moved',
  'blocked',
  'not_a_number',
  'absent',
  'ended',
  'overloaded',
  'fenced'
)
const crossedBound = fc.record(
  {
    type: fc.constant('out-of-bounds' as const),
    value: fc.maxSafeInteger(),
    expiresInMs: fc.maxSafeNat(),
    group: fc.integer({ min: 1, max: 4_096 }),
    index: fc.nat(1_023)
  },
  { requiredKeys: ['type', 'value', 'group', 'index'] }
)
const why = fc.oneof(plainWhy, crossedBound)

export function votes({ count, group, result }: Arbitraries): fc.Arbitrary<readonly Vote[]> {
  const results = fc.array(result, { maxLength: 3 })
  return fc.array(fc.record({ group, applied: count, results }), { maxLength: 3 })
}

export function anyWork({ key, data, count }: Arbitraries): fc.Arbitrary<Work> {
  const check: fc.Arbitrary<Check> = fc.oneof(
    fc.record({ type: fc.constant('revision' as const), key, revision: count }),
    fc.record({ type: fc.constant('exists' as const), key, exists: fc.boolean() }),
    fc.record({ type: fc.constant('value' as const), key, value: fc.uint8Array({ maxLength: 9 }) }),
    fc.record({ type: fc.constant('lock' as const), key, isInternal: fc.boolean(), token: count })
  )
  const write = data.map(({ ifRevision: _, ...rest }) => rest as DataOperation)
  return fc
    .record({
      checks: fc.array(check, { maxLength: 3 }),
      writes: fc.array(write, { maxLength: 3 })
    })
    .filter(({ checks, writes }) => checks.length + writes.length > 0)
}

export function transactionOperations(
  arbitraries: Arbitraries
): fc.Arbitrary<TransactionOperation | RetiredStep> {
  const { count, group, session } = arbitraries
  const work = anyWork(arbitraries)
  const part: fc.Arbitrary<Part> = fc
    .record({ group, knownApplied: count, work })
    .map(({ group: at, knownApplied, work: done }) => ({ group: at, knownApplied, ...done }))
  const parts = fc
    .uniqueArray(part, { selector: (one) => one.group, minLength: 1, maxLength: 4 })
    .map((all) => all.toSorted((a, b) => a.group - b.group))
  const ids = fc.array(fc.record({ session, seq: count }), { maxLength: 3 })
  const term = count.map((number) => Math.min(number, LOG_NUMBER_MAX))
  return fc.oneof(
    fc.record({ type: fc.constant('transact' as const), parts }),
    fc.record({
      type: fc.constant('create' as const),
      others: fc.array(group, { maxLength: 4 }),
      work
    }),
    fc.record({
      type: fc.constant('prepare' as const),
      anchor: group,
      anchorKnownApplied: count,
      work
    }),
    fc.record({ type: fc.constant('commit' as const), term, votes: votes(arbitraries) }),
    fc.record({ type: fc.constant('decide' as const), votes: votes(arbitraries), work }),
    fc.record({ type: fc.constant('decline' as const), why }),
    fc.record({ type: fc.constant('abort' as const), why, knownApplied: count }),
    fc.record({ type: fc.constant('resolve' as const), committed: fc.boolean() }),
    fc.record({ type: fc.constant('forget' as const), transactions: ids })
  )
}

export function transactionResults(arbitraries: Arbitraries): fc.Arbitrary<TransactionResult> {
  const some = votes(arbitraries)
  return fc.oneof(
    some
      .filter((all) => all.length > 0)
      .map(([vote]): TransactionResult => ({ type: 'prepared', vote: vote as Vote })),
    fc.record({ type: fc.constant('transacted' as const), votes: some }),
    fc.record({ type: fc.constant('aborted' as const), why }),
    fc.record({ type: fc.constant('ended' as const), committed: fc.boolean() }),
    fc.record({ type: fc.constantFrom('pending', 'gone') })
  )
}
