import type { Mutant } from './mutant.ts'

const API = 'test/simulation/files/api.slow.test.ts'
const COLLECTOR = 'test/simulation/files/collector.slow.test.ts'

export const FILE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M760',
    detectedBy: COLLECTOR,
    description: 'an upload commits although its chunks were collected',
    edits: [
      {
        file: 'src/layers/files/upload.ts',
        from: '(await readLiveMark(tx, this.id)) === undefined',
        to: 'false'
      }
    ]
  },
  {
    id: 'M761',
    detectedBy: COLLECTOR,
    description: 'the collector deletes chunks without closing their mark',
    edits: [
      { file: 'src/layers/files/collector.ts', from: '...mark, isOpen: false', to: '...mark' }
    ]
  },
  {
    id: 'M762',
    detectedBy: COLLECTOR,
    description: 'an upload discards its chunks although its commit may have succeeded',
    edits: [
      { file: 'src/layers/files/upload.ts', from: '!isCommitting || isNotApplied', to: 'true' },
      // The search for references would keep the chunks. That edit alone passes this test.
      { file: 'src/layers/files/references.ts', from: 'unused.delete(id)', to: 'unused.has(id)' }
    ]
  },
  {
    id: 'M763',
    detectedBy: 'test/simulation/backup/files.slow.test.ts',
    description: 'the collector deletes chunks that a file refers to',
    edits: [
      { file: 'src/layers/files/references.ts', from: 'unused.delete(id)', to: 'unused.has(id)' }
    ]
  },
  {
    id: 'M764',
    detectedBy: API,
    description: 'a chunk is returned without checking its hash',
    edits: [{ file: 'src/layers/files/download.ts', from: ' && isIntact(key, chunk)', to: '' }]
  },
  {
    id: 'M765',
    detectedBy: COLLECTOR,
    description: 'an upload commits without its lease',
    edits: [{ file: 'src/layers/files/marks.ts', from: ' && lease !== undefined', to: '' }]
  },
  {
    id: 'M766',
    detectedBy: COLLECTOR,
    description: 'an upload completes with a part that was replaced meanwhile',
    edits: [{ file: 'src/layers/files/multipart.ts', from: 'tx.scan', to: 'records.scan' }]
  },
  {
    id: 'M2941',
    detectedBy: 'test/simulation/files/listing.slow.test.ts',
    description: 'a scan that skips a folder also skips the key after it',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/folder-scan.ts',
        from: 'compareBytes(entry.key, folderEnd) < 0',
        to: 'compareBytes(entry.key, folderEnd) <= 0'
      }
    ]
  },
  {
    id: 'M2942',
    detectedBy: 'test/unit/core/replication/multi-key-reads/folder-scan.test.ts',
    description: 'a scan skips a folder whose only returned key it then drops',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/folder-scan.ts',
        from: 'page && !pages.served[i]',
        to: 'false'
      }
    ]
  }
]
