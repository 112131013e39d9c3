import type { Mutant } from './mutant.ts'

const STRONG = 'test/simulation/requests/strong-reads.slow.test.ts'
const MANY = 'test/simulation/requests/get-many.slow.test.ts'
const SCANS = 'test/simulation/requests/follower-scans.slow.test.ts'
const RAFT = 'test/unit/core/raft/raft.test.ts'

export const READ_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2400',
    detectedBy: STRONG,
    description: 'a leader answers a follower of another term',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: ' || !isAddressedInTerm(host.log, query)',
        to: ''
      }
    ]
  },
  {
    id: 'M2401',
    detectedBy: STRONG,
    description: 'a leader names its commit index before it has committed in its term',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: 'if (!raft.committedInTerm) return reply(0)',
        to: ''
      }
    ]
  },
  {
    id: 'M2402',
    detectedBy: STRONG,
    description: 'a leader and one follower count as a majority of five',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: '(replica) => replica === query.from',
        to: '() => true'
      }
    ]
  },
  {
    id: 'M2403',
    description: 'a follower serves a strong read before it has applied the index',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: 'log.states.applied.index >= index',
        to: 'index > 0'
      }
    ]
  },
  {
    id: 'M2404',
    detectedBy: STRONG,
    description: 'a follower does not learn the commit from the reply',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: "log.raft.step({ type: 'committed', index, term })",
        to: ''
      }
    ]
  },
  {
    id: 'M6750',
    detectedBy: STRONG,
    description: 'a follower counts as current at a later time than that of its query',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: 'Math.max(staleness.currentAt, startedAt)',
        to: 'startedAt + 900'
      }
    ]
  },
  {
    id: 'M6751',
    detectedBy: STRONG,
    description: 'a lagging follower gives up measuring its staleness',
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: 'batch.deadline = Number.POSITIVE_INFINITY',
        to: 'batch.deadline = 0'
      }
    ]
  },
  {
    id: 'M2405',
    detectedBy: STRONG,
    description: 'a follower ignores the intent on a key',
    edits: [
      {
        file: 'src/core/replication/follower-reads.ts',
        from: 'view.pendingSince(key) !== undefined || ',
        to: ''
      }
    ]
  },
  {
    id: 'M2406',
    detectedBy: STRONG,
    description: 'a follower decides about an expiry',
    edits: [
      {
        file: 'src/core/replication/follower-reads.ts',
        from: 'record.expiresAt <= clock.upperBound()',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2407',
    detectedBy: RAFT,
    description: 'a follower commits its own entry of another term',
    edits: [{ file: 'src/core/raft/follower.ts', from: ' && log.term(index) === term', to: '' }]
  },
  {
    id: 'M2408',
    detectedBy: MANY,
    description: 'a snapshot within a log ignores intents',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/get-many.ts',
        from: 'view.get(key)',
        to: 'view.peek(key)'
      }
    ]
  },
  {
    id: 'M2409',
    detectedBy: MANY,
    description: 'a snapshot reports an expiry that is not committed',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/get-many.ts',
        from: 'record.expiresAt <= now',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2410',
    detectedBy: SCANS,
    description: 'a follower merges a scan without asking for the commit index',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/merged-scan.ts',
        from: 'followerReads.confirm(replica, read)',
        to: 'read.run()'
      }
    ]
  },
  {
    id: 'M2411',
    detectedBy: SCANS,
    description: 'a scan at a follower decides about an expiry',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/visibility.ts',
        from: 'expiresAt <= undecidedUntil',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2412',
    detectedBy: SCANS,
    description: 'a follower reads several keys like a leader',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/get-many.ts',
        from: 'isFollower ? readAtFollower(replica, view, key) : view.get(key)',
        to: 'view.get(key)'
      }
    ]
  }
]
