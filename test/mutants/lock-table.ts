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
  }),
  mutant('M9206', 'a round does not wait for a PREPARE that is only proposed', {
    file: 'src/core/replication/writes/round-writes.ts',
    from: 'obstacle?.ref ?? lockTable.preparingAhead(work)',
    to: 'obstacle?.ref'
  }),
  mutant('M9207', 'the scanned range of a commit ignores pessimistic locks', {
    file: 'src/core/replication/partition/footprint.ts',
    from: 'spans.push(check)',
    to: 'continue'
  }),
  mutant('M9208', 'a pessimistic lock waits for the intents of one partition only', {
    file: 'src/core/replication/two-phase-commit/pessimistic-locks.ts',
    from: 'of this.#log.replicas())',
    to: 'of [this.#log.get(set.group)!])'
  }),
  mutant('M9209', 'the requests that wait for a lost anchor keep their claims', {
    file: TABLE,
    from: 'if (preparedAt === undefined) return false',
    to: 'if (preparedAt !== 0) return false'
  }),
  mutant('M9210', 'a client locks a range in each partition', {
    file: 'src/client/operations/transactions/pessimistic-locker.ts',
    from: 'this.#targetOf(scanned)',
    to: 'scanned'
  })
]
