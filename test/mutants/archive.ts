import type { Mutant } from './mutant.ts'

const detectedBy = 'test/simulation/archive/archive.slow.test.ts'
const INTERRUPTIONS = 'test/simulation/archive/interruptions.slow.test.ts'
const STORE_FAULTS = 'test/simulation/archive/store-faults.slow.test.ts'

export const ARCHIVE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7140',
    detectedBy,
    description: 'a paused writer continues from a name that retention has freed',
    edits: [
      {
        file: 'src/layers/archive/writer.ts',
        from: 'if (this.#newestFull > link.after) return false',
        to: ''
      }
    ]
  },
  {
    id: 'M7141',
    detectedBy,
    description: 'an idle cluster adds files to its archive',
    edits: [
      {
        file: 'src/layers/archive/writer.ts',
        from: 'batch.blocks === undefined && ',
        to: 'false && '
      }
    ]
  },
  {
    id: 'M7142',
    detectedBy,
    description: 'a missing file passes for the end of an archive',
    edits: [
      { file: 'src/layers/archive/chain.ts', from: 'isCutShort && reached < until', to: 'false' }
    ]
  },
  {
    id: 'M7143',
    detectedBy,
    description: 'a restore crosses a gap in an archive',
    edits: [{ file: 'src/layers/archive/restore.ts', from: "file.kind === 'gap'", to: 'false' }]
  },
  {
    id: 'M7144',
    detectedBy,
    description: 'a restore applies the whole file that has its moment',
    edits: [
      { file: 'src/layers/archive/restore.ts', from: 'if (step.stamp > stamp) return', to: '' }
    ]
  },
  {
    id: 'M7145',
    detectedBy,
    description: 'retention deletes the oldest full backup that it should keep',
    edits: [{ file: 'src/layers/archive/archive.ts', from: 'stamp < end', to: 'stamp <= end' }]
  },
  {
    id: 'M7146',
    detectedBy,
    description: 'the full backup of an archive loses the order of revisions',
    edits: [
      { file: 'src/layers/backup-files/file-format.ts', from: 'record.revision ?? 0', to: '1' }
    ]
  },
  {
    id: 'M7147',
    detectedBy: INTERRUPTIONS,
    description: 'an archive continues on old disks whose revisions have caught up',
    edits: [{ file: 'src/layers/moments/rollback.ts', from: 'seen.changedAt > 0', to: 'false' }]
  },
  {
    id: 'M7148',
    detectedBy: INTERRUPTIONS,
    description: 'a restore keeps data that is newer than its moment',
    edits: [
      {
        file: 'src/layers/archive/restore.ts',
        from: 'await passesThrough(plan, standby.cursor)',
        to: 'standby.cursor.stamp > 0'
      }
    ]
  },
  {
    id: 'M7149',
    detectedBy,
    description: 'a restore accepts a time after the end of the archive',
    edits: [
      {
        file: 'src/layers/archive/restore.ts',
        from: 'timeOfStamp(wanted) > timeOfStamp(last.stamp)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M8840',
    detectedBy: STORE_FAULTS,
    description: 'two writers fork the chain after a loss',
    edits: [
      {
        file: 'src/layers/archive/writer.ts',
        from: 'this.#head.after <= this.#lostAt',
        to: 'false'
      }
    ]
  },
  {
    id: 'M8841',
    detectedBy: STORE_FAULTS,
    description: 'an archive that has lost a file counts as current',
    edits: [
      {
        file: 'src/layers/archive/writer.ts',
        from: 'lost !== undefined && this.#isRestorable',
        to: 'false'
      }
    ]
  },
  {
    id: 'M8842',
    detectedBy: STORE_FAULTS,
    description: 'an outage of the store passes for damage',
    edits: [
      {
        file: 'src/layers/archive/archive.ts',
        from: '!(await this.#readsOtherThan(path))',
        to: 'false'
      }
    ]
  }
]
