import type { Mutant } from './mutant.ts'

const UNDO = 'test/simulation/backup/undo.slow.test.ts'
const BARRIER = 'test/simulation/backup/barrier.slow.test.ts'
const WINDOW = 'test/simulation/backup/undo-window.slow.test.ts'
const CROSSINGS = 'test/simulation/backup/crossings.slow.test.ts'
const READS = 'test/simulation/backup/consistent-read.long.test.ts'

export const UNDO_MUTANTS: readonly Mutant[] = [
  {
    id: 'M3200',
    detectedBy: UNDO,
    description: 'an undo overwrites a leased key',
    edits: [
      {
        file: 'src/layers/backup/moments/key-differences.ts',
        from: 'one.stored ?? ',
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
        file: 'src/layers/moments/record-kinds.ts',
        from: "? 'message-counter' :",
        to: "? 'data' :"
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
        from: 'pair && (await hasSamePages(comparison, pair))',
        to: 'pair'
      }
    ]
  },
  {
    id: 'M3203',
    detectedBy: UNDO,
    description: 'an undo keeps a newer expiry time',
    edits: [
      {
        file: 'src/layers/moments/contents.ts',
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
      { file: 'src/layers/loading/stores/tables.ts', from: ' || (job.isMoment && isWhole)', to: '' }
    ]
  },
  {
    id: 'M3206',
    detectedBy: UNDO,
    description: 'the undo of one file deletes those whose paths begin alike',
    edits: [
      {
        file: 'src/layers/loading/stores/files.ts',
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
        file: 'src/layers/moments/consistent-read.ts',
        from: "error.code === 'unavailable'",
        to: "error.code === 'too_large'"
      }
    ]
  },
  {
    id: 'M4600',
    detectedBy: BARRIER,
    description: 'a barrier is raised while a prepared transaction can still write',
    edits: [
      {
        file: 'src/core/state/backup/barriers.ts',
        from: 'return by === undefined ? DONE : { by }',
        to: 'return DONE'
      }
    ]
  },
  {
    id: 'M4601',
    detectedBy: BARRIER,
    description: 'the holder of a barrier writes after its end',
    edits: [
      {
        file: 'src/core/state/backup/barriers.ts',
        from: '      return FENCED\n',
        to: '      return undefined\n'
      }
    ]
  },
  {
    id: 'M4602',
    detectedBy: BARRIER,
    description: 'a barrier lets a transaction commit on what it has read',
    edits: [
      {
        file: 'src/core/state/backup/barriers.ts',
        from: 'keys: [...read, ...writes]',
        to: 'keys: writes'
      }
    ]
  },
  {
    id: 'M4603',
    detectedBy: BARRIER,
    description: 'a barrier is not renewed',
    edits: [
      {
        file: 'src/layers/backup/moments/write-barrier.ts',
        from: '    }\n    this.#renewLater(group)\n',
        to: '    }\n'
      }
    ]
  },
  {
    id: 'M4604',
    detectedBy: BARRIER,
    description: 'the state machine lets steps of two-phase commit pass a barrier',
    edits: [
      {
        file: 'src/core/state/backup/barriers.ts',
        from: "'waits' : GUARDED",
        to: "'waits' : undefined"
      }
    ]
  },
  {
    id: 'M4605',
    detectedBy: WINDOW,
    description: 'the parts of a transaction get different origins',
    edits: [
      {
        file: 'src/core/state/history/partition-history.ts',
        from: " || type === 'resolve'",
        to: ''
      }
    ]
  },
  {
    id: 'M4606',
    detectedBy: WINDOW,
    description: 'an undo reverts the half of a transaction that is in its selection',
    edits: [
      {
        file: 'src/layers/backup/undo/undo.ts',
        from: 'outside ? outsideObstacle(outside) : ',
        to: ''
      }
    ]
  },
  {
    id: 'M4607',
    detectedBy: WINDOW,
    description: 'an undo reverts the writes before a transaction that it has skipped',
    edits: [
      {
        file: 'src/layers/backup/undo/reverter.ts',
        from: 'states.set(key, { ...state, ...BLOCKED })',
        to: `{
          const change = candidate.changes.find((one) => one.key === key)
          states.set(key, { ...state, digest: digestOf(change?.previous?.value) })
        }`
      }
    ]
  },
  {
    id: 'M4608',
    detectedBy: WINDOW,
    description: 'a repeated undo reverts a transaction again',
    edits: [
      {
        file: 'src/layers/backup/undo/undo.ts',
        from: 'state.reverted + (expired ? 0 : 1)',
        to: '0'
      }
    ]
  },
  {
    id: 'M4609',
    detectedBy: WINDOW,
    description: 'an undo overwrites a write that follows its reading of the history',
    edits: [
      {
        file: 'src/layers/backup/undo/reverter.ts',
        from: "kind: 'transact', checks, writes",
        to: "kind: 'transact', checks: [], writes"
      }
    ]
  },
  {
    id: 'M4610',
    detectedBy: WINDOW,
    description: 'an undo takes a unique value from another row',
    edits: [
      {
        file: 'src/layers/backup/undo/revert-work.ts',
        from: 'owner !== ABSENT && !isSame(owner, id)',
        to: 'owner === -1'
      }
    ]
  },
  {
    id: 'M4611',
    detectedBy: CROSSINGS,
    description: 'a restore does not look for crossing transactions once its barrier stands',
    edits: [
      {
        file: 'src/layers/backup/moments/moment-restore.ts',
        from: 'beforeWrites(await this.checkCrossings())',
        to: 'beforeWrites(undefined)'
      }
    ]
  }
]
