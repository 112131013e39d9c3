import { posix } from 'node:path'
import type { Mutant } from './mutant.ts'

const FOLDER = 'src/core/storage/values'

/** A mutant with one edit, which the unit test of the value files detects. */
function mutant(id: string, description: string, file: string, edit: [string, string]): Mutant {
  const [from, to] = edit
  const detectedBy = 'test/unit/core/storage/values/separated-store.slow.test.ts'
  return {
    id,
    description,
    detectedBy,
    edits: [{ file: posix.join(FOLDER, `${file}.ts`), from, to }]
  }
}

export const VALUE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M1600',
    description: 'a reference is written although its value is not synced',
    edits: [
      {
        file: `${FOLDER}/value-files.ts`,
        from: '    output.sync((fault) => {',
        to: '    this.#disk.syncDirectory((fault) => {'
      }
    ]
  },
  mutant('M1601', 'the directory entry of a new value file is not synced', 'value-files', [
    'if (fault === undefined && isNew) this.#disk',
    'if (fault === undefined && !isNew) this.#disk'
  ]),
  mutant('M1602', 'a process appends to the value file of the one before', 'value-files', [
    '      this.sizes.set(this.last, disk.size(name))',
    '      this.sizes.set(this.last, disk.size(name))\n      this.#isLastOpen = true'
  ]),
  mutant('M1603', 'the checksum of a value is not verified', '../layout/reference', [
    ' && crc32(value) === at.checksum',
    ''
  ]),
  mutant('M1604', 'the checksum of a reference leaves out its key', '../layout/reference', [
    ', crc32(key))',
    ')'
  ]),
  mutant('M1605', 'value files are written before the cluster has version 3', 'separated-store', [
    '>= VALUE_FILES_SINCE',
    '>= 0'
  ]),
  mutant('M1606', 'the index does not list a new value', 'separated-store', [
    '    if (!isKept(large)) rows.push({ key: valueIndexKey(at.file, key), value: NO_BYTES })\n',
    ''
  ]),
  mutant('M1607', 'a value file is deleted while a view needs it', 'collector', [
    'lastFile >= file',
    'lastFile > file + 1'
  ]),
  mutant('M1608', 'a value file is deleted although a value could not be moved', 'collector', [
    '    pass.isBlocked ||= !isIntact\n',
    ''
  ]),
  mutant('M1609', 'values are still appended to a file that is being collected', 'collector', [
    '    files.seal(pass.file)\n',
    ''
  ]),
  mutant('M1610', 'a write can run between the check of a value and its move', 'separated-store', [
    `      exclusively: (work, done) => this.#exclusively(work, done),
      write: (batch, roomBytes, done) => this.#writeIfRoom(batch, done, true, roomBytes),`,
    `      exclusively: (work, done) => work(done),
      write: (batch, _roomBytes, done) => 
        this.#exclusively((end) => this.#write(batch, end, true), (fault) => done(fault, true)),`
  ]),
  mutant('M1611', 'a view expires during its first consecutive pages', 'value-views', [
    'this.#pendingCount > 0 && ',
    'this.#pendingCount < 0 && '
  ]),
  mutant('M1612', 'a value that looks like a reference stays in its row', 'separated-store', [
    ' || isReference(value))',
    ')'
  ]),
  {
    id: 'M6820',
    detectedBy: 'test/unit/core/storage/values/background-room.slow.test.ts',
    description: 'a pass goes on beyond the values that the disk had no room to move',
    edits: [{ file: `${FOLDER}/collector.ts`, from: 'if (!isWritten) {', to: 'if (fault) {' }]
  },
  {
    id: 'M6830',
    detectedBy: 'test/unit/core/storage/values/saved-locations.slow.test.ts',
    description: 'saved locations stay valid after a write',
    edits: [
      {
        file: `${FOLDER}/saved-locations.ts`,
        from: 'if (this.#recorded === this.#valid) return',
        to: 'if (this.#recorded === this.#valid || this.#valid === NOTHING) return'
      }
    ]
  },
  {
    id: 'M6822',
    detectedBy: 'test/unit/core/storage/values/damaged-index.test.ts',
    description: 'a value file is deleted before a repair has read the values that its index lost',
    edits: [{ file: `${FOLDER}/collector.ts`, from: '|| awaitsRepair()', to: '' }]
  },
  {
    id: 'M6821',
    detectedBy: 'test/unit/core/storage/index/key-index.slow.test.ts',
    description: 'a restart trusts a key index that was found to be damaged',
    edits: [
      {
        file: 'src/core/storage/index/key-index.ts',
        from: '    this.#doubt()\n    this.#next',
        to: '    this.#next'
      }
    ]
  },
  {
    id: 'M6800',
    detectedBy: 'test/unit/core/storage/values/medium-values.slow.test.ts',
    description: 'a small value or a delete leaves the old location in the cache',
    edits: [
      {
        file: `${FOLDER}/location-cache.ts`,
        from: 'if (known >= 0) table.words[known] = FREE',
        to: ''
      }
    ]
  }
]
