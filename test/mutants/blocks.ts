import type { Mutant } from './mutant.ts'

const STATE = 'test/unit/core/state/history/partition-history.slow.test.ts'
const TRIMMING = 'test/unit/core/replication/sweeping/history-trimming.test.ts'
const CACHE = 'test/unit/core/storage/cache/history-rows.test.ts'
const SETTINGS = 'test/simulation/storage/history.test.ts'
const FAULTS = 'test/simulation/storage/history.long.test.ts'

export const BLOCK_MUTANTS: readonly Mutant[] = [
  {
    id: 'M3140',
    detectedBy: STATE,
    description: 'changes of pages are not recorded',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: 'Pages(table, hash, history)',
        to: 'Pages(table, hash)'
      }
    ]
  },
  {
    id: 'M3141',
    detectedBy: STATE,
    description: 'the end of a flush is not recorded',
    edits: [
      {
        file: 'src/core/state/redis/databases.ts',
        from: 'next === undefined && pass < SECTIONS',
        to: 'false'
      }
    ]
  },
  {
    id: 'M3142',
    detectedBy: STATE,
    description: 'a write shows an expired value as the previous one',
    edits: [
      { file: 'src/core/state/keys/keys.ts', from: 'isExpired ? undefined : stored', to: 'stored' }
    ]
  },
  {
    id: 'M3143',
    detectedBy: STATE,
    description: 'a flush seals the open block',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: '    const row = encodeHead(',
        to: '    this.seal()\n    const row = encodeHead('
      }
    ]
  },
  {
    id: 'M3144',
    detectedBy: STATE,
    description: 'a partition that missed the setting off keeps its history',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: 'since !== this.settings.since',
        to: 'since === 0 || !this.isRecording'
      }
    ]
  },
  {
    id: 'M3145',
    detectedBy: STATE,
    description: 'a late command turns the history off',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: 'version <= this.settings.version || ',
        to: ''
      }
    ]
  },
  {
    id: 'M3146',
    detectedBy: STATE,
    description: 'recording begins beside a transaction without a stamp',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: ' || this.#deps.stamps.closed === 0',
        to: ''
      }
    ]
  },
  {
    id: 'M3147',
    detectedBy: STATE,
    description: 'a late trim brings dropped blocks back',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: 'first.block > this.firstBlock && ',
        to: ''
      }
    ]
  },
  {
    id: 'M3148',
    detectedBy: STATE,
    description: 'a recovery keeps the history',
    edits: [
      { file: 'src/core/state/state-machine.ts', from: '    this.history.reset(counter)\n', to: '' }
    ]
  },
  {
    id: 'M3149',
    detectedBy: TRIMMING,
    description: 'a leader trims by an outdated map',
    edits: [
      {
        file: 'src/core/replication/sweeping/history-trimming.ts',
        from: ' || settings.version < history.settings.version',
        to: ''
      }
    ]
  },
  {
    id: 'M3150',
    detectedBy: SETTINGS,
    description: 'the open block outlives the age limit',
    edits: [
      {
        file: 'src/core/replication/sweeping/history-trimming.ts',
        from: 'seals: block > first.block',
        to: 'seals: false'
      }
    ]
  },
  {
    id: 'M3151',
    detectedBy: SETTINGS,
    description: 'a change of the setting returns before it is in effect',
    edits: [
      {
        file: 'src/client/operations/cluster/history-status.ts',
        from: '(map.history?.version ?? 0)',
        to: '0'
      }
    ]
  },
  {
    id: 'M3152',
    detectedBy: CACHE,
    description: 'the key filter hides the deletion of a block',
    edits: [
      {
        file: 'src/core/storage/cache/group-cache.ts',
        from: '&&= isHistoryKey(key)',
        to: '= false'
      }
    ]
  },
  {
    id: 'M3153',
    detectedBy: CACHE,
    description: 'blocks evict keys from the cache',
    edits: [
      { file: 'src/core/storage/cache/record-cache.ts', from: ' || isHistoryKey(slot.key)', to: '' }
    ]
  },
  {
    id: 'M3154',
    detectedBy: 'test/simulation/storage/small-disks.long.test.ts',
    description: 'a low disk keeps the history',
    edits: [
      {
        file: 'src/core/replication/space/disk-shortage.ts',
        from: "diskSpace.level === 'ok' && !this.#needsSnapshot",
        to: '!this.#needsSnapshot'
      }
    ]
  },
  {
    id: 'M3155',
    detectedBy: FAULTS,
    description: 'the history counts towards the size of a log',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-sizes.ts',
        from: 'lt: HISTORY_PREFIX',
        to: 'lt: Uint8Array.of(0xff)'
      }
    ]
  },
  {
    id: 'M3156',
    detectedBy: 'test/simulation/storage/lost-values.long.test.ts',
    description: 'a write that must record a lost value stops the log',
    edits: [
      {
        file: 'src/core/replication/partition/lost-rows.ts',
        from: '!backups.savesRows && !history.isRecording',
        to: '!backups.savesRows'
      }
    ]
  },
  {
    id: 'M5601',
    detectedBy: 'test/simulation/storage/lost-values.long.test.ts',
    description: 'a placeholder changes the checksum of the history',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: 'hash ?? recordHash(row)',
        to: 'recordHash(row)'
      }
    ]
  },
  {
    id: 'M3157',
    detectedBy: FAULTS,
    description: 'an erasure leaves garbage in value files',
    edits: [
      {
        file: 'src/core/storage/compaction/purge.ts',
        from: '  values.purge()\n',
        to: ''
      }
    ]
  },
  {
    id: 'M3158',
    detectedBy: TRIMMING,
    description: 'trimming falls behind the writes',
    edits: [
      {
        file: 'src/core/replication/sweeping/history-limits.ts',
        from: 'remaining * ratio',
        to: 'remaining * STEP_RATIO'
      }
    ]
  }
]
