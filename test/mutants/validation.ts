import type { Mutant } from './mutant.ts'

const detectedBy = 'test/simulation/requests/leader-validation.slow.test.ts'

/** The reads that a leader validates from its memory. */
export const VALIDATION_MUTANTS: readonly Mutant[] = [
  {
    id: 'M9100',
    description: 'a scan that is older than the recent writes counts as unchanged',
    detectedBy,
    edits: [
      {
        file: 'src/core/state/log/recent-writes.ts',
        from: 'this.#areFollowed(spans, this.#floor) ? false : undefined',
        to: 'false'
      }
    ]
  },
  {
    id: 'M9102',
    description: 'a partition does not record its writes',
    detectedBy,
    edits: [
      {
        file: 'src/core/state/log-state.ts',
        from: 'state.recentWrites = this.recentWrites',
        to: ''
      }
    ]
  },
  {
    id: 'M9103',
    description: 'the flush of a Redis database does not raise the floor',
    detectedBy,
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: 'this.#keys.recentWrites?.raiseFloor(this.stamps.applied)',
        to: ''
      }
    ]
  },
  {
    id: 'M9104',
    description: 'a log validates a scan of partitions that it has lost',
    detectedBy,
    edits: [
      {
        file: 'src/core/replication/writes/validation.ts',
        from: 'includesAll(states.partitionSet, partitions)',
        to: 'partitions.length > 0'
      }
    ]
  },
  {
    id: 'M9105',
    description: 'a scan ignores the unapplied writes',
    detectedBy,
    edits: [
      {
        file: 'src/core/replication/writes/validation.ts',
        from: '!writtenKeys.entries().some(isInRanges)',
        to: 'true'
      }
    ]
  },
  {
    id: 'M9106',
    description: 'a revision check is removed behind an unapplied write',
    detectedBy,
    edits: [
      {
        file: 'src/core/replication/writes/validation.ts',
        from: '!written.some((keys) => keys?.has(name))',
        to: 'name.length > 0'
      }
    ]
  },
  {
    id: 'M9107',
    description: 'the revision check of a key that may expire is removed',
    detectedBy,
    edits: [
      {
        file: 'src/core/replication/writes/validation.ts',
        from: '!mayExpire && (record',
        to: '(record'
      }
    ]
  },
  {
    id: 'M9108',
    description: 'a scan is read before the committed intents in it are resolved',
    detectedBy,
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/log-read.ts',
        from: 'new Set(writers.map(',
        to: 'new Set(writers.slice(0, 0).map('
      }
    ]
  },
  {
    id: 'M9109',
    description: 'an absent key is checked only by its revision',
    detectedBy,
    edits: [
      {
        file: 'src/client/operations/transactions/read-checks.ts',
        from: 'if (record !== undefined) return [check]',
        to: 'if (key.length > 0) return [check]'
      }
    ]
  },
  {
    id: 'M9110',
    description: 'all reads count as the last one',
    detectedBy,
    edits: [
      {
        file: 'src/client/operations/transactions/read-checks.ts',
        from: 'origin?.stamp !== latest',
        to: 'origin === undefined'
      }
    ]
  },
  {
    id: 'M9111',
    description: 'a log splits although it has a range intent',
    detectedBy,
    edits: [
      { file: 'src/core/state/log-state.ts', from: 'this.rangeIntents.size === 0 && ', to: '' }
    ]
  },
  {
    id: 'M9112',
    description: 'a range intent guards only the partition that stores it',
    detectedBy,
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: 'isOfLog: isRangeOfLog(it)',
        to: 'isOfLog: !isRangeOfLog'
      }
    ]
  },
  {
    id: 'M9113',
    description: 'a scan ignores the pending chunks of a large write',
    detectedBy,
    edits: [
      {
        file: 'src/core/replication/writes/validation.ts',
        from: 'states.partitions.some(isChunked)',
        to: 'states.partitions.slice(0, 0).some(isChunked)'
      }
    ]
  },
  {
    id: 'M9114',
    description: 'the value of a committed intent counts as a read at the stamp of the log',
    detectedBy: 'test/simulation/requests/rounds.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/log-read.ts',
        from: 'read?.isAhead === true',
        to: 'read?.isAhead === true && read.applied < 0'
      }
    ]
  },
  {
    id: 'M9115',
    description: 'a repeated scan ignores the revisions that the callback has seen',
    detectedBy,
    edits: [
      {
        file: 'src/client/transactions/transaction-scan.ts',
        from: 'found.revision === seen?.revision',
        to: 'seen !== undefined'
      }
    ]
  }
]
