import type { Mutant } from './mutant.ts'

export const SCAN_MUTANTS: readonly Mutant[] = [
  {
    id: 'M140',
    detectedBy: 'test/unit/core/storage/cache/range-read.slow.test.ts',
    description: 'a page omits the writes of a flush in progress',
    edits: [
      {
        file: 'src/core/storage/cache/group-cache.ts',
        from: '    this.#flushing = slots\n',
        to: '    this.#flushing = slots\n    this.unflushed = this.unflushed.continueWith([])\n'
      }
    ]
  },
  {
    id: 'M141',
    detectedBy: 'test/unit/core/storage/cache/range-read.slow.test.ts',
    description: 'a range read collects the cached changes after the store read, not before',
    edits: [
      {
        file: 'src/core/storage/cache/range-read.ts',
        from: '    const page = merge(entries, changes, { last, order, reverse })',
        to: `    const { changes } = group.unflushed.first(range, options.limit, Infinity)
    const page = merge(entries, changes, { last, order, reverse })`
      }
    ]
  },
  {
    id: 'M142',
    detectedBy: 'test/simulation/requests/unresolved-intents.slow.test.ts',
    description: 'a page ignores the intents of a committed transaction',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/scans.ts',
        from: "if (status === 'pending' || status === 'aborted') uncommitted.add(name)",
        to: "if (status !== 'unknown') uncommitted.add(name)"
      }
    ]
  },
  {
    id: 'M143',
    description: 'a scan skips the key at which a page had to end',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/scans.ts',
        from: '  return reverse ? keyAfter(key) : key\n',
        to: '  return reverse ? key : keyAfter(key)\n'
      }
    ]
  },
  {
    id: 'M144',
    description: 'a scan returns keys before all groups have been read up to them',
    edits: [
      {
        file: 'src/client/operations/scans/scan.ts',
        from: 'isFurther(least, bound, reverse)',
        to: 'isFurther(bound, least, reverse)'
      }
    ]
  },
  {
    id: 'M145',
    description: 'the sweeper deletes keys before their TTL has elapsed',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: '    if (current !== undefined) {\n      // The key has not',
        to: '    if (current !== undefined && context.time < 0) {\n      // The key has not'
      },
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'if (expiresAt > now) return',
        to: 'if (expiresAt > now + 1_000) return'
      }
    ]
  },
  {
    id: 'M146',
    detectedBy: 'test/unit/core/state/keys/expiries.slow.test.ts',
    description: 'the sweeper deletes keys that a transaction holds',
    edits: [
      {
        file: 'src/core/state/commands/partition-commands.ts',
        from: 'if (transactions.holderOf(key) === undefined) keys.expire(key, context)',
        to: 'if (transactions !== undefined) keys.expire(key, context)'
      },
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'if (transactions.holderOf(key) === undefined && ',
        to: 'if (transactions !== undefined && '
      }
    ]
  },
  {
    id: 'M147',
    description: 'the sweeper stops after a sweep that finds no expired key',
    edits: [
      {
        file: 'src/core/state/keys/expiry-index.ts',
        from: '    this.#table.set(rowKey, NO_BYTES)\n    this.schedule(after)\n',
        to: '    this.#table.set(rowKey, NO_BYTES)\n'
      },
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'state.expiries.schedule(hasHeldKeys ? 0 : due.next)',
        to: 'if (due.keys.length > 0) state.expiries.schedule(hasHeldKeys ? 0 : due.next)'
      }
    ]
  },
  {
    id: 'M1620',
    detectedBy: 'test/unit/core/storage/index/key-index.slow.test.ts',
    description: 'a read of the key index misses the keys of a flush that ends meanwhile',
    edits: [
      {
        file: 'src/core/storage/index/first-keys.ts',
        from: 'this.#withUnflushed(kept, changes)',
        to: 'this.#withUnflushed(kept, this.#groups.values())'
      }
    ]
  },
  {
    id: 'M6801',
    detectedBy: 'test/unit/core/storage/index/key-index.slow.test.ts',
    description: 'a repaired or converted record gets no entry in the key index',
    edits: [
      {
        file: 'src/core/storage/index/key-index.ts',
        from: 'value !== undefined && wasStored)',
        to: 'value !== undefined && wasStored !== false)'
      }
    ]
  },
  {
    id: 'M1621',
    detectedBy: 'test/simulation/requests/scan-batches.slow.test.ts',
    description: 'a merged scan goes on beyond the end of the shortest page',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/merged-scan.ts',
        from: 'this.#order(own, next) < 0',
        to: 'this.#order(own, next) > 0'
      }
    ]
  },
  {
    id: 'M1622',
    detectedBy: 'test/simulation/requests/unresolved-intents.slow.test.ts',
    description: 'a merged scan skips a group whose only key in the span is an intent',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/indexed-page.ts',
        from: ' || hasHolds(replica, covered)',
        to: ''
      }
    ]
  },
  {
    id: 'M6860',
    detectedBy: 'test/unit/core/storage/index/key-index.slow.test.ts',
    description: 'a read of the key index misses the keys of a flush that ends during its prefetch',
    edits: [
      {
        file: 'src/core/storage/index/first-keys.ts',
        from: 'storeChanges() !== changes',
        to: 'false'
      }
    ]
  },
  {
    id: 'M6861',
    detectedBy: 'test/unit/core/storage/index/key-index.slow.test.ts',
    description:
      'a read of the key index misses the keys of a snapshot that is installed meanwhile',
    edits: [
      {
        file: 'src/core/storage/index/first-keys.ts',
        from: 'unflushed !== this.#groups.get(group)?.unflushed',
        to: 'false'
      }
    ]
  },
  {
    id: 'M6862',
    detectedBy: 'test/simulation/requests/ordered-scans.slow.test.ts',
    description: 'a merged scan serves a log whose leader is not confirmed',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/merged-scan.ts',
        from: '!isConfirmed || ',
        to: ''
      }
    ]
  },
  {
    id: 'M6863',
    detectedBy: 'test/simulation/requests/ordered-scans.slow.test.ts',
    description: 'a merged scan serves a partition that has left the confirmed log',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/merged-scan.ts',
        from: ' || part.replica?.moves !== part.moves',
        to: ''
      }
    ]
  },
  {
    id: 'M6864',
    detectedBy: 'test/simulation/requests/ordered-scans.slow.test.ts',
    description: 'a merged scan omits a key whose expiry is not committed',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/indexed-page.ts',
        from: 'stored.expiring.has(group) || ',
        to: ''
      }
    ]
  },
  {
    id: 'M6865',
    detectedBy: 'test/simulation/requests/obstacles.slow.test.ts',
    description: 'a merged scan omits a key that is in quarantine',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/indexed-page.ts',
        from: 'separate.set(group, undefined)',
        to: 'continue'
      }
    ]
  },
  {
    id: 'M6866',
    detectedBy: 'test/simulation/requests/ordered-scans.slow.test.ts',
    description: 'a scan forgets the partitions that a node has not served',
    edits: [
      { file: 'src/client/operations/scans/scan.ts', from: 'groups: unserved,', to: 'groups: [],' }
    ]
  },
  {
    id: 'M6867',
    detectedBy: 'test/unit/client/operations/transactions/range-verification.test.ts',
    description: 'a range counts as verified by a merged page that covers only a part of it',
    edits: [
      {
        file: 'src/client/operations/transactions/range-verification.ts',
        from: 'page.next !== undefined',
        to: 'false'
      }
    ]
  },
  {
    id: 'M6868',
    detectedBy: 'test/unit/client/operations/transactions/range-verification.test.ts',
    description: 'a range counts as verified in a partition that was not served',
    edits: [
      {
        file: 'src/client/operations/transactions/range-verification.ts',
        from: 'const group of outcome.unserved',
        to: 'const group of []'
      }
    ]
  },
  {
    id: 'M1950',
    detectedBy: 'test/unit/core/storage/leveldb/database/database.slow.test.ts',
    description: 'a new row within a run of tombstones is not noticed',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/tombstone-runs.ts',
        from: 'inserted.has(run) || ',
        to: ''
      }
    ]
  },
  {
    id: 'M1951',
    detectedBy: 'test/unit/core/storage/leveldb/database/tombstone-runs.slow.test.ts',
    description: 'a run of tombstones keeps a deleted upper bound',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/tombstone-runs.ts',
        from: 'inserted.has(run) || isDeleted(run.last)',
        to: 'inserted.has(run)'
      }
    ]
  },
  {
    id: 'M1952',
    detectedBy: 'test/unit/core/storage/leveldb/database/tombstone-runs.slow.test.ts',
    description: 'a run of tombstones keeps a deleted lower bound',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/tombstone-runs.ts',
        from: 'if (!isDeleted(gte)) return gte',
        to: 'if (gte) return gte'
      }
    ]
  },
  {
    id: 'M1953',
    detectedBy: 'test/unit/core/storage/leveldb/database/tombstone-runs.slow.test.ts',
    description: 'a skipped row counts as part of a run of tombstones',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/run-finder.ts',
        from: 'this.#level.page(between(...bounds), 1)',
        to: '[]'
      }
    ]
  },
  {
    id: 'M1954',
    detectedBy: 'test/unit/core/storage/cache/range-read.slow.test.ts',
    description: 'a page that omits later unflushed changes counts as the last',
    edits: [
      {
        file: 'src/core/storage/cache/range-read.ts',
        from: 'end(lastChanged)',
        to: 'end(undefined)'
      }
    ]
  },
  {
    id: 'M1955',
    detectedBy: 'test/unit/core/storage/leveldb/database/pages.test.ts',
    description: 'a full page omits the rows of an unreadable table',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/pages.ts',
        from: 'await checkStatus(iterator, signal)',
        to: ''
      }
    ]
  },
  {
    id: 'M8790',
    detectedBy: 'test/unit/core/storage/leveldb/database/pages.test.ts',
    description: 'a short page of the key index omits the rows of an unreadable table',
    edits: [
      {
        file: 'src/core/storage/leveldb/database/pages.ts',
        from: 'read(limit + 1)',
        to: 'read(limit)'
      }
    ]
  },
  {
    id: 'M8791',
    detectedBy: 'test/unit/core/storage/values/value-runs.test.ts',
    description: 'a page accepts an earlier record of the same key',
    edits: [
      { file: 'src/core/storage/values/value-views.ts', from: 'hasHashOf(row, value) && ', to: '' }
    ]
  }
]
