import type { Mutant } from './mutant.ts'

const INDEXES = 'test/simulation/tables/indexes.slow.test.ts'
const LIVE = 'test/simulation/tables/live.slow.test.ts'
const VISITORS = 'test/simulation/tables/visitors.slow.test.ts'

export const TABLE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M620',
    detectedBy: INDEXES,
    description: 'an insert does not check the version of its shard',
    edits: [
      {
        file: 'src/layers/tables/writes.ts',
        from: '[table.versionCheck(address.shard, descriptor)]',
        to: '[]'
      }
    ]
  },
  {
    id: 'M621',
    detectedBy: INDEXES,
    description: 'a transaction does not check the versions of its shards',
    edits: [
      {
        file: 'src/layers/tables/table-transaction.ts',
        from: 'if (!this.#writtenShards.has(shard))',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M622',
    detectedBy: INDEXES,
    description: 'a writer does not raise a shard that a dead builder left behind',
    edits: [
      {
        file: 'src/layers/tables/table-transaction.ts',
        from: 'raiseShards(writtenShards,',
        to: 'raiseShards([],'
      }
    ]
  },
  {
    id: 'M623',
    detectedBy: INDEXES,
    description: 'a builder indexes a row that has changed',
    edits: [
      {
        file: 'src/layers/tables/backfill.ts',
        from: 'tx.check({ key: address.key, revision })',
        to: ''
      }
    ]
  },
  {
    id: 'M624',
    detectedBy: INDEXES,
    description: 'a builder writes to an index that was dropped',
    edits: [
      {
        file: 'src/layers/tables/backfill.ts',
        from: 'tx.check(table.versionCheck(this.#shard, descriptor))',
        to: ''
      }
    ]
  },
  {
    id: 'M625',
    detectedBy: INDEXES,
    description: 'a builder assumes that a changed row holds its unique value',
    edits: [
      {
        file: 'src/layers/tables/backfill.ts',
        from: '({ claim }) => claim !== undefined',
        to: '() => false'
      }
    ]
  },
  {
    id: 'M626',
    detectedBy: INDEXES,
    description: 'a writer skips unchanged values while an index is built',
    edits: [
      {
        file: 'src/layers/tables/writes.ts',
        from: "isSame && index.state === 'ready'",
        to: 'isSame'
      }
    ]
  },
  {
    id: 'M627',
    detectedBy: INDEXES,
    description: 'a writer deletes the claim of another row',
    edits: [{ file: 'src/layers/tables/writes.ts', from: 'return isOwner ?', to: 'return true ?' }]
  },
  {
    id: 'M628',
    detectedBy: INDEXES,
    description: 'a query reads an index that was dropped',
    edits: [
      {
        file: 'src/layers/tables/stored-table.ts',
        from: 'if (!isCurrent) await this.reload(reader)',
        to: ''
      }
    ]
  },
  {
    id: 'M629',
    detectedBy: 'test/simulation/tables/busy-table.long.test.ts',
    description: 'overlapping read intents starve a write',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/intent-waits.ts',
        from: 'STARVED_AFTER_WAITS = 8',
        to: 'STARVED_AFTER_WAITS = Infinity'
      }
    ]
  },
  {
    id: 'M630',
    detectedBy: INDEXES,
    description: 'a writer omits an entry of a dropped index that queries still trust',
    edits: [
      {
        file: 'src/layers/tables/writes.ts',
        from: 'raiseShards([address.shard]',
        to: 'raiseShards([]'
      }
    ]
  },
  {
    id: 'M7000',
    detectedBy: VISITORS,
    description: 'a grant includes indexes that begin with other columns',
    edits: [{ file: 'src/layers/tables/grant.ts', from: 'order.length < columns ?', to: 'false ?' }]
  },
  {
    id: 'M8931',
    detectedBy: 'test/unit/core/auth/granted-rows.slow.test.ts',
    description: "a compact grant allows one table's values in all tables",
    edits: [
      { file: 'src/base/protocol/tables/row-grants.ts', from: 'hasBit(own, tuple)', to: 'true' }
    ]
  },
  {
    id: 'M8932',
    detectedBy: 'test/unit/core/auth/granted-rows.slow.test.ts',
    description: "a compact grant exceeds its issuer's permissions",
    edits: [
      {
        file: 'src/core/auth/permissions.ts',
        from: "issuer.allows({ permission: 'read', span })",
        to: 'true'
      }
    ]
  },
  {
    id: 'M7001',
    detectedBy: VISITORS,
    description: 'a grant includes owners whose names begin with the granted one',
    edits: [
      {
        file: 'src/base/protocol/tables/row-grants.ts',
        from: '...leading])',
        to: '...leading]).slice(0, -1)'
      }
    ]
  },
  {
    id: 'M7002',
    detectedBy: VISITORS,
    description: 'a consistent live query does not wait for its other shards',
    edits: [
      {
        file: 'src/layers/tables/row-feed.ts',
        from: '!this.#hasTaken(stamp as Stamp)',
        to: 'stamp === 0'
      }
    ]
  },
  {
    id: 'M7003',
    detectedBy: VISITORS,
    description: 'a live query follows its whole table',
    edits: [
      {
        file: 'src/layers/tables/row-feeds.ts',
        from: 'plan.score === 0 && ranges.length === layout.shards.length ?',
        to: 'true ?'
      }
    ]
  },
  {
    id: 'M7030',
    detectedBy: LIVE,
    description: 'a load that has overtaken its feed is trusted',
    edits: [
      {
        file: 'src/layers/tables/live-result.ts',
        from: '!feed.precedes(this.#oldestReads)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7031',
    detectedBy: LIVE,
    description: 'a live query shows an event that is older than its load',
    edits: [
      {
        file: 'src/layers/tables/live-result.ts',
        from: 'if (progress !== undefined) this.#awaited.add(progress)',
        to: ''
      }
    ]
  },
  {
    id: 'M7032',
    detectedBy: LIVE,
    description: 'a query shows a moved row while the other one refills',
    edits: [
      { file: 'src/layers/tables/publisher.ts', from: 'delayMs < HOLD_MS_MAX', to: 'delayMs < 0' }
    ]
  },
  {
    id: 'M7033',
    detectedBy: LIVE,
    description: 'overlapping feeds deliver a change at different times',
    edits: [{ file: 'src/layers/tables/row-feeds.ts', from: 'feed.link(other)', to: 'void other' }]
  },
  {
    id: 'M7034',
    detectedBy: LIVE,
    description: 'a live query does not load again after lost changes',
    edits: [
      {
        file: 'src/layers/tables/row-feed.ts',
        from: 'delivery.isReset ||= range.isStarted',
        to: ''
      }
    ]
  },
  {
    id: 'M7035',
    detectedBy: LIVE,
    description: 'a live query stays with a table that was dropped',
    edits: [
      {
        file: 'src/layers/tables/row-feeds.ts',
        from: 'this.latest = new RowFeeds',
        to: 'void new RowFeeds'
      }
    ]
  }
]
