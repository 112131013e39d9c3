import type { Edit, Mutant } from './mutant.ts'

const SCANS = 'test/simulation/testing/transaction-scans.slow.test.ts'
const STARVATION = 'test/simulation/requests/starvation.slow.test.ts'
const PESSIMISTIC_LOCKS = 'test/simulation/requests/pessimistic-locks.slow.test.ts'
const LOCKS = 'test/unit/core/state/two-phase-commit/range-intents.test.ts'
const READ_ONLY = 'test/simulation/requests/read-only-scans.slow.test.ts'
const CALLBACK = 'src/client/transactions/transaction-callback.ts'
const VERIFICATION = 'src/client/operations/transactions/range-verification.ts'
const CREATIONS = 'src/core/state/redis/key-creations.ts'

const readOnly = (id: string, description: string, edit: Edit): Mutant => ({
  id,
  description,
  detectedBy: READ_ONLY,
  edits: [edit]
})

export const RANGE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M600',
    detectedBy: SCANS,
    description: 'a transaction commits without verifying its ranges',
    edits: [
      {
        file: 'src/core/two-phase-commit/round.ts',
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
  },
  readOnly('M10100', 'a merged second scan ignores a key that was created and deleted', {
    file: VERIFICATION,
    from: 'applied > (check.noCreationAfter ?? Infinity)',
    to: 'applied < 0'
  }),
  readOnly(
    'M10101',
    'the second scan of one partition ignores a key that was created and deleted',
    {
      file: VERIFICATION,
      from: 'outcome.applied > (noCreationAfter ?? Infinity)',
      to: 'outcome.applied < 0'
    }
  ),
  readOnly('M10102', 'creations count only from the last page of the first scan', {
    file: 'src/client/transactions/transaction-scan.ts',
    from: 'Math.min(applied,',
    to: 'Math.max(applied,'
  }),
  readOnly('M10103', 'a forgotten creation counts as none', {
    file: CREATIONS,
    from: 'this.#forgottenUpTo = oldest.index',
    to: ''
  }),
  readOnly('M10104', 'a restarted replica reports no earlier creation', {
    file: CREATIONS,
    from: 'this.#forgottenUpTo = appliedIndex',
    to: 'this.#forgottenUpTo = 0'
  }),
  readOnly('M10105', 'a creation outside a range makes its reader commit', {
    file: CREATIONS,
    from: 'text >= from &&',
    to: 'from !== undefined &&'
  }),
  readOnly('M10106', 'a range that may have changed counts as unchanged', {
    file: CALLBACK,
    from: 'why === undefined && isUnchanged',
    to: "why !== 'moved' && isUnchanged"
  }),
  readOnly('M10107', 'a range that may have changed repeats the callback', {
    file: CALLBACK,
    from: "why !== 'moved' && hasSameRevisions",
    to: 'why === undefined && hasSameRevisions'
  }),
  readOnly('M10108', 'a single get beside a scan is not validated', {
    file: CALLBACK,
    from: 'scanned.length === 0 && readSet.size <= 1',
    to: 'readSet.size === 1'
  }),
  readOnly('M10109', 'a second scan is sent to an older cluster', {
    file: CALLBACK,
    from: '!canReread ||',
    to: ''
  }),
  readOnly('M10110', 'a read-only transaction may exceed the limits of a commit', {
    file: CALLBACK,
    from: ' || this.#workOf(input).excess',
    to: ''
  })
]
