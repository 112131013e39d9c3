import type { Mutant } from './mutant.ts'

const REWIND = 'test/unit/core/state/history/rewind.test.ts'
const API = 'test/simulation/backup/snapshots.slow.test.ts'
const ACCESS = 'test/simulation/access/snapshots.test.ts'

export const SNAPSHOT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M3170',
    detectedBy: REWIND,
    description: 'a rewind stops at the first older change',
    edits: [
      {
        file: 'src/core/state/backup/rewind.ts',
        from: 'if (change.stamp > stamp) this.#reverse(change)',
        to: 'if (change.stamp > stamp) this.#reverse(change); else break'
      }
    ]
  },
  {
    id: 'M3171',
    detectedBy: REWIND,
    description: 'a rewind reverses the changes of its own stamp',
    edits: [
      {
        file: 'src/core/state/backup/rewind.ts',
        from: 'change.stamp > stamp',
        to: 'change.stamp >= stamp'
      }
    ]
  },
  {
    id: 'M3172',
    detectedBy: REWIND,
    description: 'a rewind reverses the oldest change first',
    edits: [{ file: 'src/core/state/backup/rewind.ts', from: '.toReversed()', to: '' }]
  },
  {
    id: 'M3173',
    detectedBy: REWIND,
    description: 'a rewind keeps a later flush',
    edits: [
      {
        file: 'src/core/state/backup/rewind.ts',
        from: 'this.floors.delete(change.section)',
        to: 'void 0'
      }
    ]
  },
  {
    id: 'M3174',
    detectedBy: REWIND,
    description: 'a rewind forgets a flush whose sweep has ended',
    edits: [
      {
        file: 'src/core/state/backup/rewind.ts',
        from: 'else this.floors.set(change.section, change.before)',
        to: ''
      }
    ]
  },
  {
    id: 'M3175',
    detectedBy: REWIND,
    description: 'a rewind ignores trimming',
    edits: [
      {
        file: 'src/core/state/backup/rewind.ts',
        from: ' && history.oldestStamp <= stamp',
        to: ''
      }
    ]
  },
  {
    id: 'M3176',
    detectedBy: REWIND,
    description: 'a moment begins before it is closed',
    edits: [{ file: 'src/core/state/backup/backups.ts', from: ' || stamp > stamps.closed', to: '' }]
  },
  {
    id: 'M3177',
    detectedBy: REWIND,
    description: 'a moment begins before the history',
    edits: [
      { file: 'src/core/state/backup/backups.ts', from: 'stamp < history.oldestStamp || ', to: '' }
    ]
  },
  {
    id: 'M3178',
    detectedBy: REWIND,
    description: 'a page that changes during a rewind is reversed twice',
    edits: [{ file: 'src/core/state/backup/backups.ts', from: 'history.seal()', to: '' }]
  },
  {
    id: 'M3179',
    detectedBy: REWIND,
    description: 'an increment misses the writes that its base has rewound',
    edits: [
      { file: 'src/core/state/backup/backups.ts', from: 'step.lowestRevision - 1', to: 'Infinity' }
    ]
  },
  {
    id: 'M3180',
    detectedBy: API,
    description: 'TTLs are judged when the snapshot begins',
    edits: [
      {
        file: 'src/core/state/backup/backups.ts',
        from: 'Math.min(time, timeOfMoment(stamp))',
        to: 'time'
      }
    ]
  },
  {
    id: 'M3181',
    detectedBy: API,
    description: 'a reverse scan skips the row after a full page',
    edits: [
      {
        file: 'src/core/replication/backup/row-replies.ts',
        from: 'reverse ? keyAfter(rowKey) : rowKey',
        to: 'rowKey'
      }
    ]
  },
  {
    id: 'M3182',
    detectedBy: API,
    description: 'a snapshot is not renewed in time',
    edits: [
      {
        file: 'src/client/operations/moments/cut.ts',
        from: 'leaseMsOf(this.#options)',
        to: '2 * BACKUP_LEASE_MS'
      }
    ]
  },
  {
    id: 'M3183',
    detectedBy: ACCESS,
    description: 'a scan reads beyond the prefix of its snapshot',
    edits: [
      {
        file: 'src/core/replication/backup/row-replies.ts',
        from: 'compareBytes(key, high) > 0 ? high : key',
        to: 'key'
      }
    ]
  },
  {
    id: 'M3184',
    detectedBy: ACCESS,
    description: 'a get reads beyond the prefix of its snapshot',
    edits: [
      {
        file: 'src/core/replication/backup/reads.ts',
        from: 'startsWith(key, backup.prefix)',
        to: 'true'
      }
    ]
  }
]
