import type { Mutant } from './mutant.ts'

const TABLE = 'src/core/replication/two-phase-commit/lock-table.ts'

const mutant = (id: string, description: string, edit: Mutant['edits'][number]): Mutant => ({
  id,
  description,
  detectedBy: 'test/simulation/requests/lock-table.slow.test.ts',
  edits: [edit]
})

/** The order in which the requests of a log get their keys. */
export const LOCK_TABLE_MUTANTS: readonly Mutant[] = [
  mutant('M9200', 'a round waits for an older one', {
    file: TABLE,
    from: ' || !isOlder(priority, holder)',
    to: ''
  }),
  mutant('M9201', 'a round waits for a stuck one', {
    file: TABLE,
    from: 'part === undefined || !this.isStuck(part)',
    to: 'true'
  }),
  mutant('M9202', 'a blocked chain gets no priority', {
    file: 'src/core/two-phase-commit/commit-rounds.ts',
    from: 'this.#plan(queued, priority)',
    to: 'this.#plan(queued)'
  }),
  mutant('M9203', 'readers overtake a write for ever', {
    file: TABLE,
    from: 'preparedAt > time',
    to: 'false'
  }),
  mutant('M9204', 'an intent aborts a commit within a log', {
    file: 'src/core/state/one-entry-commit.ts',
    from: "'by' in outcome && operation.hasOneResult",
    to: "'by' in outcome && false"
  }),
  mutant('M9205', 'an expiry hold outlasts a split', {
    file: 'src/core/replication/log/log-replica.ts',
    from: 'of [from, this]) pessimisticLocks',
    to: 'of [this]) pessimisticLocks'
  })
]
