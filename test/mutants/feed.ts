import type { Edit, Mutant } from './mutant.ts'

const MERGER = 'src/client/operations/changes/change-merger.ts'
const BUFFER = 'src/client/operations/changes/change-buffer.ts'
const LOAD = 'src/client/operations/changes/feed-load.ts'
const FEED = 'src/client/operations/changes/change-feed.ts'

const mutant = (id: string, description: string, test: string, edit: Edit): Mutant => ({
  id,
  description,
  detectedBy: `test/simulation/changes/${test}.test.ts`,
  edits: [edit]
})

/** The change feed, and the live queries that follow it. */
export const FEED_MUTANTS: readonly Mutant[] = [
  mutant('M3250', 'a feed releases what only one partition has closed', 'logs.slow', {
    file: MERGER,
    from: 'this.#buffer.take(this.#closed)',
    to: 'this.#buffer.take(Infinity)'
  }),
  mutant('M3251', 'a batch splits a stamp', 'buffer.slow', {
    file: BUFFER,
    from: 'if (changes[i + 1]?.stamp !== stamp) length',
    to: 'length'
  }),
  mutant('M3252', 'a feed reads ahead without a limit', 'buffer.slow', {
    file: MERGER,
    from: 'this.#buffer.bytesOf(group) < this.#shareBytes',
    to: 'true'
  }),
  mutant('M3253', 'a feed does not poll a full partition that holds it up', 'buffer.slow', {
    file: MERGER,
    from: 'closed < this.#buffer.first || ',
    to: ''
  }),
  mutant('M3254', 'a feed skips the first stamp that it has dropped', 'buffer.slow', {
    file: BUFFER,
    from: '?? Infinity) - 1',
    to: '?? Infinity)'
  }),
  mutant('M3255', 'a feed keeps changes that it will read again', 'buffer.slow', {
    file: MERGER,
    from: 'if (stamp > this.#keptUpTo) continue',
    to: ''
  }),
  mutant('M3256', 'a feed pauses while it is behind', 'buffer.slow', {
    file: MERGER,
    from: ' || closed < this.#roundTarget || block > 0',
    to: ''
  }),
  mutant('M3257', 'the cursor of a quiet feed stands still', 'feed.slow', {
    file: FEED,
    from: 'merger?.refresh()',
    to: ''
  }),
  mutant('M3258', 'a quiet feed makes idle logs write', 'feed.slow', {
    file: MERGER,
    from: 'const { latest } of',
    to: 'const { closed: latest } of'
  }),
  mutant('M3259', 'a feed starts before its partitions are closed', 'buffer.slow', {
    file: FEED,
    from: 'merger.stamp < this.#stamp ? undefined : ',
    to: ''
  }),
  mutant('M3260', 'a feed has a cursor during its load', 'feed.slow', {
    file: FEED,
    from: 'this.#mustLoad ? NO_CURSOR : ',
    to: ''
  }),
  mutant('M3261', 'a load delivers a chunk before the feed has passed it', 'feed.slow', {
    file: LOAD,
    from: 'this.#merger.stamp >= end',
    to: 'true'
  }),
  mutant('M3262', 'a load delivers keys that it has yet to scan', 'feed.slow', {
    file: LOAD,
    from: 'if (this.#loader.isUnread(change.key)) return true',
    to: ''
  }),
  mutant('M3263', 'a load drops the changes of its chunk', 'views.slow', {
    file: LOAD,
    from: 'else entries.set(nameOfKey(entry.key), entry)',
    to: ''
  }),
  mutant('M3264', 'a live query does not wait for the feed', 'views.slow', {
    file: 'src/layers/tables/row-feed.ts',
    from: 'this.#reaches(range.now)',
    to: 'true'
  }),
  mutant('M3265', 'a live query forgets that it has dropped rows', 'views.slow', {
    file: 'src/layers/tables/row-window.ts',
    from: 'sorted.length > this.#capacity',
    to: 'false'
  }),
  mutant('M3266', 'a row that is read twice displaces another', 'views.slow', {
    file: 'src/layers/tables/executor.ts',
    from: 'if (!best.has(match.name)) best.set(match.name, match)',
    to: 'best.set(match.name + match.revision, match)'
  }),
  mutant('M3320', 'a load hides the keys that await their sweep', 'feed.slow', {
    file: FEED,
    from: 'isRaw: this.#spec.previous ?? true',
    to: 'isRaw: false'
  }),
  mutant('M4700', 'a feed with initial fails on the cursor of a lost cluster', 'foreign-cursor', {
    file: FEED,
    from: 'this.#mustLoad ||= tag !== undefined',
    to: ''
  }),
  {
    id: 'M4701',
    description: 'a new history records the values that an erasure is to remove',
    detectedBy: 'test/simulation/history/erasure.test.ts',
    edits: [
      {
        file: 'src/core/local-replicas/erasure.ts',
        from: '!this.#deletions.isDone(replica) || ',
        to: ''
      }
    ]
  }
]
