import type { Edit, Mutant } from './mutant.ts'

const SERVER = 'src/core/replication/watches'
const CLIENT = 'src/client/operations/watches'

function mutant(id: string, test: string, description: string, edit: Edit): Mutant {
  return { id, detectedBy: `test/simulation/watches/${test}.test.ts`, description, edits: [edit] }
}

export const STORED_WATCH_MUTANTS: readonly Mutant[] = [
  mutant('M3220', 'blocks.slow', 'a page from blocks has a part of a command', {
    file: `${SERVER}/block-scan.ts`,
    from: 'position <= this.#upTo',
    to: 'true'
  }),
  mutant('M3221', 'blocks.slow', 'a scan repeats the start of its first block', {
    file: `${SERVER}/block-scan.ts`,
    from: 'if (change.position <= this.#range.after) return true',
    to: ''
  }),
  mutant('M3222', 'blocks.slow', 'blocks do not count towards the budget of a poll', {
    file: `${SERVER}/block-scan.ts`,
    from: 'this.#budget.blockBytes -= bytes',
    to: ''
  }),
  mutant('M3223', 'blocks.slow', 'a scan reads all Redis pages up to the next key', {
    file: `${SERVER}/block-scan.ts`,
    from: 'change.stamp !== last.stamp',
    to: 'false'
  }),
  mutant('M3224', 'blocks.slow', 'a stamp before the history counts as complete', {
    file: `${SERVER}/block-scan.ts`,
    from: 'since >= history.oldestStamp',
    to: 'true'
  }),
  mutant('M3225', 'blocks.slow', 'a released client gets stamps', {
    file: `${SERVER}/page-contents.ts`,
    from: 'stamps && stamp > 0',
    to: 'stamp > 0'
  }),
  mutant('M3226', 'closed-stamps.slow', 'a short page has the closed stamp of its replica', {
    file: `${SERVER}/watch-reply.ts`,
    from: 'cutShort?.closed ?? 0',
    to: 'replica.closedStamp'
  }),
  mutant('M3227', 'closed-stamps.slow', 'a short page is closed up to its last change', {
    file: `${SERVER}/block-scan.ts`,
    from: 'this.#closed = closed',
    to: 'this.#closed = changes.at(-1).stamp - 1'
  }),
  mutant('M3228', 'closed-stamps.slow', 'a late resolve from before the start is delivered', {
    file: `${SERVER}/page-contents.ts`,
    from: 'stamp <= history.since',
    to: 'false'
  }),
  mutant('M3229', 'closed-stamps.slow', 'a page has the first chunks of a large write', {
    file: `${SERVER}/block-scan.ts`,
    from: 'if (this.isAtEnd) return false',
    to: ''
  }),
  mutant('M3230', 'closed-stamps.slow', 'a poll waits on although its stamp is closed', {
    file: `${SERVER}/watches.ts`,
    from: 'if (replica === undefined) return this.#complete(waiting)',
    to: 'if (replica === undefined) return'
  }),
  mutant('M3231', 'closed-stamps.slow', 'a feed stays with followers', {
    file: `${CLIENT}/watch-poller.ts`,
    from: 'leader && this.#spec.prefersLeaders',
    to: 'false'
  }),
  mutant('M3232', 'closed-stamps.slow', 'overlapping polls deliver a change twice', {
    file: `${CLIENT}/watched-partition.ts`,
    from: ': position > partition.after',
    to: ': true'
  }),
  mutant('M3233', 'options', 'a cursor skips the rest of a split command', {
    file: `${CLIENT}/watcher.ts`,
    from: 'position <= upTo && ',
    to: ''
  })
]
