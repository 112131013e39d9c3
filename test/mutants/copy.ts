import type { Mutant } from './mutant.ts'

const COPY = 'test/simulation/copy/copy.slow.test.ts'

export const COPY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7160',
    detectedBy: COPY,
    description: 'a step does not check the cursor',
    edits: [
      {
        file: 'src/layers/copy/target.ts',
        from: "[{ type: 'revision', key: this.#key, revision: this.#revision }]",
        to: '[]'
      }
    ]
  },
  {
    id: 'M7161',
    detectedBy: COPY,
    description: 'a copy accepts the cursor of another cluster',
    edits: [
      { file: 'src/layers/copy/target.ts', from: 'cluster !== this.#source.cluster', to: 'false' }
    ]
  },
  {
    id: 'M7162',
    detectedBy: COPY,
    description: 'a copy accepts a target with other data',
    edits: [
      {
        file: 'src/layers/copy/target.ts',
        from: 'if (key !== undefined) await',
        to: 'if (false) await'
      }
    ]
  },
  {
    id: 'M7163',
    detectedBy: COPY,
    description: 'a copy counts as complete as soon as its scan ends',
    edits: [{ file: 'src/layers/copy/copier.ts', from: '(await this.#readRange()).now', to: '0' }]
  },
  {
    id: 'M7164',
    detectedBy: COPY,
    description: 'a piece of a stamp counts as a complete state',
    edits: [
      { file: 'src/layers/copy/copier.ts', from: '{ written, completeAt }', to: '{ written }' }
    ]
  },
  {
    id: 'M7165',
    detectedBy: COPY,
    description: 'an empty source empties the target after a gap',
    edits: [
      {
        file: 'src/layers/copy/copier.ts',
        from: '!(await this.#from.hasUnleasedKey())',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7166',
    detectedBy: COPY,
    description: 'a first copy with keep omits the keys that only the history has',
    edits: [{ file: 'src/layers/copy/copier.ts', from: 'Math.min(oldest, now)', to: 'now' }]
  },
  {
    id: 'M7167',
    detectedBy: COPY,
    description: 'a copy omits a put that ends a lease',
    edits: [{ file: 'src/layers/copy/steps.ts', from: ' && !details.endsLease', to: '' }]
  },
  {
    id: 'M7168',
    detectedBy: COPY,
    description: 'a copy loses the type of a counter',
    edits: [
      { file: 'src/layers/copy/updates.ts', from: 'return isCounter ?', to: 'return false ?' }
    ]
  },
  {
    id: 'M7150',
    detectedBy: COPY,
    description: 'a running copy continues on old disks whose revisions have caught up',
    edits: [{ file: 'src/layers/copy/copier.ts', from: 'checked < interruptions', to: 'false' }]
  },
  {
    id: 'M7151',
    detectedBy: COPY,
    description: 'a copy accepts a source whose revisions have fallen',
    edits: [
      { file: 'src/layers/copy/copier.ts', from: 'revisions < this.#seen.revisions', to: 'false' }
    ]
  },
  {
    id: 'M7152',
    detectedBy: COPY,
    description: 'the cursor of an idle copy does not advance',
    edits: [{ file: 'src/layers/copy/copier.ts', from: '() => this.#clock.now', to: '() => 0' }]
  },
  {
    id: 'M7197',
    detectedBy: COPY,
    description: 'keep loses a key whose put has left the history',
    edits: [{ file: 'src/layers/copy/steps.ts', from: 'query.keepsDropped ?? ', to: '' }]
  },
  {
    id: 'M7198',
    detectedBy: COPY,
    description: 'copies that start together may overlap',
    edits: [{ file: 'src/layers/copy/target.ts', from: '!this.#isAlone', to: 'false' }]
  },
  {
    id: 'M7199',
    detectedBy: COPY,
    description: 'a copied store loses the chunks of a running upload',
    edits: [
      {
        file: 'src/client/keys/copy-cursors.ts',
        from: '(await findCopyCursor(reader, prefix)) !== undefined',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7200',
    detectedBy: COPY,
    description: 'keep skips the intact history after a damaged block',
    edits: [
      {
        file: 'src/layers/copy/copier.ts',
        from: 'throw this.#from.errorOf(DAMAGED_HISTORY)',
        to: 'return void (this.#position = this.#startOver({ oldest: now, now }))'
      }
    ]
  },
  {
    id: 'M7201',
    detectedBy: COPY,
    description: 'an index is built in a copied table',
    edits: [{ file: 'src/layers/tables/migration.ts', from: 'due !== undefined', to: 'false' }]
  },
  {
    id: 'M7202',
    detectedBy: COPY,
    description: 'keep loses an expired key that awaits its sweep',
    edits: [{ file: 'src/layers/copy/differences.ts', from: 'isRaw: keep', to: 'isRaw: false' }]
  }
]
