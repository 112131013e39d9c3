import type { Mutant } from './mutant.ts'

const SCANS = 'test/simulation/testing/transaction-scans.slow.test.ts'
const STARVATION = 'test/simulation/requests/starvation.slow.test.ts'
const PESSIMISTIC_LOCKS = 'test/simulation/requests/pessimistic-locks.slow.test.ts'
const LOCKS = 'test/unit/core/state/two-phase-commit/range-intents.test.ts'

export const RANGE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M600',
    detectedBy: SCANS,
    description: 'a transaction commits without verifying its ranges',
    edits: [
      {
        file: 'src/core/two-phase-commit/coordinator.ts',
        from: 'if (ranges.length === 0)',
        to: 'if (ranges.length >= 0)'
      }
    ]
  },
  {
    id: 'M601',
    detectedBy: LOCKS,
    description: 'a range intent does not block writes',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/intents.ts',
        from: 'this.#withRanges.size > 0',
        to: 'this.#withRanges.size < 0'
      }
    ]
  },
  {
    id: 'M602',
    detectedBy: LOCKS,
    description: 'a range is locked although it contains an intent',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/intents.ts',
        from: 'if (spans.length === 0)',
        to: 'if (spans.length >= 0)'
      }
    ]
  },
  {
    id: 'M603',
    detectedBy: LOCKS,
    description: 'a scanned key may expire between the verification and the commit',
    edits: [
      {
        file: 'src/client/transactions/transaction-scan.ts',
        from: 'entry.expiresInMs !== undefined',
        to: 'entry.expiresInMs === -1'
      }
    ]
  },
  {
    id: 'M604',
    detectedBy: SCANS,
    description: 'a range check ignores revisions',
    edits: [
      {
        file: 'src/base/protocol/range-check.ts',
        from: '.varint(revision)',
        to: '.varint(0 * revision)'
      }
    ]
  },
  {
    id: 'M605',
    detectedBy: 'test/unit/core/storage/cache/key-order-cache.test.ts',
    description: 'the keys of a page are cached without the writes that overtook the read',
    edits: [
      { file: 'src/core/storage/cache/key-order-cache.ts', from: 'of fill.changes)', to: 'of [])' }
    ]
  },
  {
    id: 'M606',
    detectedBy: SCANS,
    description: 'a transaction commits its writes after a rollback',
    edits: [
      {
        file: 'src/client/transactions/transaction-attempt.ts',
        from: 'this.#isRolledBack = true',
        to: 'this.#isRolledBack = false'
      }
    ]
  },
  {
    id: 'M986',
    detectedBy: STARVATION,
    description: 'pessimistic locks delay no command',
    edits: [
      {
        file: 'src/core/replication/writes/leader-writes.ts',
        from: 'return this.#passesPessimisticLock(obstacle.set, write)',
        to: 'return true'
      }
    ]
  },
  {
    id: 'M987',
    detectedBy: STARVATION,
    description: 'an attempt with locks does not lock the keys that are new to it',
    edits: [
      {
        file: 'src/client/operations/transactions/transaction-retries.ts',
        from: 'modes: sharedModes(keys), spans',
        to: 'modes: sharedModes([]), spans'
      }
    ]
  },
  {
    id: 'M988',
    detectedBy: PESSIMISTIC_LOCKS,
    description: 'locks are granted before earlier writes are applied',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/pessimistic-locks.ts',
        from: '!log.isCurrent || set.barrier?.isDone === false',
        to: 'false'
      }
    ]
  },
  {
    id: 'M989',
    detectedBy: PESSIMISTIC_LOCKS,
    description: 'the commit of a lock holder is subject to admission',
    edits: [
      {
        file: 'src/core/server/requests/request-handler.ts',
        from: '?.pessimisticLocks.isOfHolder(body)',
        to: '?.pessimisticLocks.isOfHolder(EMPTY)'
      }
    ]
  }
]
