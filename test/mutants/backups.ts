import type { Mutant } from './mutant.ts'

const MOMENT = 'test/simulation/backup/moment.long.test.ts'
const RESTORE = 'test/simulation/backup/restore.slow.test.ts'
const STATE = 'test/unit/layers/backup/state.test.ts'

export const BACKUP_MUTANTS: readonly Mutant[] = [
  {
    id: 'M300',
    detectedBy: MOMENT,
    description: 'a backup uses cuts that were not confirmed',
    edits: [
      {
        file: 'src/client/operations/moments/cut.ts',
        from: 'confirmations.every(isDone)',
        to: 'confirmations.length > 0'
      }
    ]
  },
  {
    id: 'M301',
    detectedBy: MOMENT,
    description: 'a backup omits the intents of committed transactions',
    edits: [
      {
        file: 'src/client/operations/moments/moment-reader.ts',
        from: 'isCommitted ? intent.next : stored',
        to: 'stored'
      }
    ]
  },
  {
    id: 'M302',
    detectedBy: MOMENT,
    description: 'a backup includes the intents of undecided transactions',
    edits: [
      {
        file: 'src/client/operations/moments/moment-reader.ts',
        from: ' && this.#committed.has(intent.transaction)',
        to: ''
      }
    ]
  },
  {
    id: 'M303',
    detectedBy: STATE,
    description: 'an incremental backup misses writes that were prepared before its base',
    edits: [
      {
        file: 'src/core/state/backup/backups.ts',
        from: 'Math.min(settledUpTo, intent.next.revision - 1)',
        to: 'position'
      }
    ]
  },
  {
    id: 'M304',
    detectedBy: RESTORE,
    description: 'pages that change during a backup are not saved',
    edits: [
      {
        file: 'src/core/state/backup/backups.ts',
        from: 'PAGE_PREFIX[0]) return coversPages(backup)',
        to: 'PAGE_PREFIX[0]) return false'
      }
    ]
  },
  {
    id: 'M305',
    detectedBy: STATE,
    description: 'a restore overwrites a key that a transaction holds',
    edits: [
      {
        file: 'src/core/state/backup/restores.ts',
        from: 'if (transactions.blockerOf(record.key) !== undefined) break',
        to: ''
      }
    ]
  },
  {
    id: 'M306',
    detectedBy: STATE,
    description: 'a restore does not raise the counter',
    edits: [
      {
        file: 'src/core/state/backup/restores.ts',
        from: '= raiseCounter(counter)',
        to: '= raiseCounter(0)'
      }
    ]
  }
]
