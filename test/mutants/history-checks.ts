import type { Edit, Mutant } from './mutant.ts'

// Each of these fails another check of the simulator's history workloads.

const WORKLOAD = 'test/simulation/history/crash.slow.test.ts'
const AUDIT = 'test/simulation/history/seeds.long.test.ts'
const REWIND = 'src/core/state/backup/rewind.ts'
const MERGER = 'src/client/operations/changes/change-merger.ts'
const STAMPS = 'src/core/state/log/stamps.ts'

function mutant(id: string, description: string, edit: Edit, detectedBy = WORKLOAD): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const HISTORY_CHECK_MUTANTS: readonly Mutant[] = [
  mutant('M3290', 'a log reports stamps as closed before it has reached them', {
    file: 'src/core/state/log-state.ts',
    from: 'this.get(group)?.stamps.closedAt(this.#stamp) ?? 0',
    to: 'this.#stamp + 1_000'
  }),
  mutant('M3291', 'each part of a transaction has the stamp of its own entry', {
    file: STAMPS,
    from: 'this.#ofCommit || this.#applied',
    to: 'this.#applied'
  }),
  mutant('M3292', 'a restarted replica has another stamp', {
    file: 'src/core/state/state-machine.ts',
    from: 'meta?.stamp ?? 0',
    to: 'meta?.stamp ? meta.stamp + 9_000_000 : 0'
  }),
  mutant('M3293', 'a client forgets the stamps of its replies', {
    file: 'src/client/routing/links/node-links.ts',
    from: 'Math.max(this.outgoing, stamp)',
    to: '0'
  }),
  mutant('M3294', 'a snapshot of the present goes by the clock alone', {
    file: 'src/core/replication/backup/history-range.ts',
    from: 'Math.max(replica.stamp, momentAt(time))',
    to: 'momentAt(time)'
  }),
  mutant('M3295', 'a rewind reverses the changes of a block in their own order', {
    file: REWIND,
    from: 'block.changes.toReversed()',
    to: "block.changes.filter(({ type }) => type === 'key')"
  }),
  mutant(
    'M3296',
    'a rewind keeps the current pages',
    {
      file: REWIND,
      from: 'pageBefore(change, after)',
      to: 'after'
    },
    AUDIT
  ),
  mutant('M3297', 'the feed omits previous values', {
    file: MERGER,
    from: 'previous = true',
    to: 'previous = false'
  }),
  mutant('M3298', 'a watch ignores the history', {
    file: 'src/core/replication/watches/watch-reply.ts',
    from: '!hasChangesAfter(state.history, start.after, since)',
    to: 'history === undefined'
  }),
  mutant(
    'M3299',
    'a feed does not wait for the other parts of a transaction',
    {
      file: MERGER,
      from: 'this.#buffer.take(this.#closed)',
      to: 'this.#buffer.take(this.#target)'
    },
    AUDIT
  )
]
