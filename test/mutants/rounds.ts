import type { Edit, Mutant } from './mutant.ts'

/** The mutants of each user of `Rounds` make this edit too, to prove that its own tests notice. */
export const JOIN_BEGUN_ROUND: Edit = {
  file: 'src/base/platform/rounds.ts',
  from: 'this.#waiting.set(key, next)',
  to: ''
}

export const ROUND_MUTANTS: readonly Mutant[] = [
  {
    id: 'M1310',
    detectedBy: 'test/unit/base/platform/rounds.test.ts',
    description: 'a caller joins a round that has begun',
    edits: [JOIN_BEGUN_ROUND]
  }
]
