import type { Mutant } from './mutant.ts'

const UNDO = 'test/simulation/backup/undo.test.ts'
const READS = 'test/simulation/backup/consistent-read.long.test.ts'

export const UNDO_MUTANTS: readonly Mutant[] = [
  {
    id: 'M3200',
    detectedBy: UNDO,
    description: 'an undo overwrites a leased key',
    edits: [
      {
        file: 'src/layers/backup/moments/key-differences.ts',
        from: '!stored?.isLeased && ',
        to: ''
      }
    ]
  },
  {
    id: 'M3201',
    detectedBy: UNDO,
    description: 'an undo sets the counters of Redis messages back',
    edits: [
      {
        file: 'src/layers/backup/moments/key-differences.ts',
        from: ' && !startsWith(key, MESSAGE_COUNTER_PREFIX)',
        to: ''
      }
    ]
  },
  {
    id: 'M3202',
    detectedBy: UNDO,
    description: 'an undo compares only the head of a Redis value',
    edits: [
      {
        file: 'src/layers/backup/moments/key-differences.ts',
        from: ' || saved.revision !== stored.revision',
        to: ''
      }
    ]
  },
  {
    id: 'M3203',
    detectedBy: UNDO,
    description: 'an undo keeps a newer expiry time',
    edits: [
      {
        file: 'src/layers/backup/moments/key-differences.ts',
        from: 'saved.expiresAt === stored.expiresAt',
        to: 'true'
      }
    ]
  },
  {
    id: 'M3204',
    detectedBy: UNDO,
    description: 'an undo copies the keys of a store as they were',
    edits: [
      {
        file: 'src/layers/backup/moments/key-differences.ts',
        from: 'start = span.end',
        to: 'start = span.start'
      }
    ]
  },
  {
    id: 'M3205',
    detectedBy: UNDO,
    description: 'an undo leaves an empty table where there was none',
    edits: [
      { file: 'src/layers/backup/stores/tables.ts', from: ' || (job.isMoment && isWhole)', to: '' }
    ]
  },
  {
    id: 'M3206',
    detectedBy: UNDO,
    description: 'the undo of one file deletes those whose paths begin alike',
    edits: [
      {
        file: 'src/layers/backup/stores/files.ts',
        from: 'this.#job.isExact && keyBytes.length > 0',
        to: 'false'
      }
    ]
  },
  {
    id: 'M3207',
    detectedBy: UNDO,
    description: 'a copy of a mistyped prefix empties its target',
    edits: [
      {
        file: 'src/layers/backup/moments/moment-restore.ts',
        from: 'isFound ||= !isCopy(part)',
        to: 'isFound = true'
      }
    ]
  },
  {
    id: 'M3208',
    detectedBy: READS,
    description: 'a large export uses plain scans',
    edits: [
      {
        file: 'src/layers/backup/moments/consistent-read.ts',
        from: "error.code === 'unavailable'",
        to: "error.code === 'too_large'"
      }
    ]
  }
]
