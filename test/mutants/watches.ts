import type { Edit, Mutant } from './mutant.ts'
import { JOIN_BEGUN_ROUND } from './rounds.ts'

const EVICT_BEFORE_MATCHING: Edit = {
  file: 'src/core/replication/watches/watches.ts',
  from: 'for (const replica of replicas) this.#match(replica)',
  to: `for (const replica of replicas) {
      this.#match(replica)
      if (this.#memory.bytes <= this.#options.limits.nodeRecentBytesMax) continue
      for (const { recent } of this.#tracked.values()) recent.shrink(1, 0)
    }`
}
const IGNORE_GAP: Edit = {
  file: 'src/core/replication/watches/watches.ts',
  from: 'if (hasGap || ',
  to: 'if ('
}

export const WATCH_MUTANTS: readonly Mutant[] = [
  {
    id: 'M150',
    description: 'a change uses its revision as its position, even if it is committed later',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: '{ position, rowKey, record, revision: next.revision,',
        to: '{ position: next.revision, rowKey, record, revision: next.revision,'
      }
    ]
  },
  {
    id: 'M151',
    detectedBy: 'test/simulation/requests/watch.slow.test.ts',
    description: 'the watch history continues across a snapshot and hides the gap',
    edits: [
      {
        file: 'src/core/replication/watches/watches.ts',
        from: `    this.onOpened(replica)
    return true
`,
        to: `    replica.state.listener = (change) => tracked.history.add(change)
    this.#tracked.set(replica, { ...tracked, state: replica.state })
    return true
`
      }
    ]
  },
  {
    id: 'M152',
    detectedBy: 'test/simulation/requests/watch.slow.test.ts',
    description: 'a watch from a compacted position is served from the remaining history',
    edits: [
      {
        file: 'src/core/replication/watches/watch-reply.ts',
        from: 'start.after >= memory.compactedUpTo',
        to: 'start.after >= 0'
      }
    ]
  },
  {
    id: 'M153',
    detectedBy: 'test/simulation/requests/watch.slow.test.ts',
    description: 'a watch that resumes within a transaction repeats its first changes',
    edits: [
      {
        file: 'src/client/operations/watches/watched-partition.ts',
        from: 'ordinal >= partition.skip',
        to: 'ordinal >= 0'
      }
    ]
  },
  {
    id: 'M154',
    description: 'the cursor of the first change of a reply covers the whole reply',
    edits: [
      {
        file: 'src/client/operations/watches/watcher.ts',
        from: '? { position: next === undefined ? upTo : position }',
        to: '? { position: upTo }'
      }
    ]
  },
  {
    id: 'M2001',
    detectedBy: 'test/simulation/requests/full-history.slow.test.ts',
    description: 'a watch skips a change that another partition of its entry has evicted',
    edits: [EVICT_BEFORE_MATCHING, IGNORE_GAP]
  },
  {
    id: 'M2001b',
    detectedBy: 'test/simulation/requests/full-history.slow.test.ts',
    description: 'one partition evicts the changes of the next before they are matched',
    edits: [EVICT_BEFORE_MATCHING]
  },
  {
    id: 'M2001c',
    detectedBy: 'test/simulation/requests/full-history.slow.test.ts',
    description: 'a waiting poll passes changes that were evicted unmatched',
    edits: [IGNORE_GAP]
  },
  {
    id: 'M176',
    detectedBy: 'test/simulation/fairness/watches.slow.test.ts',
    description: 'a new watch shares position reads that were sent before it was requested',
    edits: [JOIN_BEGUN_ROUND]
  },
  {
    id: 'M177',
    detectedBy: 'test/simulation/fairness/watches.slow.test.ts',
    description: 'a poll that is answered in a later turn skips the changes that ended its wait',
    edits: [
      {
        file: 'src/core/replication/watches/watches.ts',
        from: '.read(skipTo)',
        to: '.read(tracked.map((one) => one.matchedUpTo))'
      }
    ]
  },
  {
    id: 'M178',
    detectedBy: 'test/simulation/fairness/watches.slow.test.ts',
    description: 'a long poll keeps its position until no other replica can resume from it',
    edits: [
      {
        file: 'src/core/replication/watches/watches.ts',
        from: 'if (requestedAt <= this.#refreshedAt) return true',
        to: ''
      }
    ]
  },
  {
    id: 'M190',
    detectedBy: 'test/simulation/requests/unresolved-intents.slow.test.ts',
    description: 'a new watch starts before the writes of a committed transaction',
    edits: [
      {
        file: 'src/core/replication/two-phase-commit/intent-waits.ts',
        from: "if (status === 'committed') committed.push(part.ref)",
        to: ''
      }
    ]
  },
  {
    id: 'M985',
    detectedBy: 'test/simulation/requests/watch.slow.test.ts',
    description: 'a saved history is restored although later changes are missing from it',
    edits: [
      {
        file: 'src/core/replication/watches/recent-changes.ts',
        from: 'if (after >= start || upTo < start) return',
        to: 'if (after >= start) return'
      }
    ]
  }
]
