import type { Mutant } from './mutant.ts'

const CHANGES = 'test/simulation/logs/changes.slow.test.ts'
const REPAIRS = 'test/simulation/logs/repairs.slow.test.ts'
const REQUESTS = 'test/simulation/logs/requests.slow.test.ts'

export const LOG_MUTANTS: readonly Mutant[] = [
  {
    id: 'M1700',
    detectedBy: REQUESTS,
    description: 'a transaction in one entry leaves no result at its other participants',
    edits: [
      {
        file: 'src/core/state/one-entry-commit.ts',
        from: "i < states.length && result.type === 'transacted'",
        to: 'i < 0'
      }
    ]
  },
  {
    id: 'M1701',
    detectedBy: CHANGES,
    description: 'a member offers a release that it has not flushed',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-changer.ts',
        from: ' && flusher.durableIndex(log) >= release.index',
        to: ''
      }
    ]
  },
  {
    id: 'M1702',
    detectedBy: CHANGES,
    description: 'the source of a merge resumes without a refusal',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-changer.ts',
        from: '      isRefused: false',
        to: '      isRefused: true'
      }
    ]
  },
  {
    id: 'M1703',
    detectedBy: REQUESTS,
    description: 'a strong read is served after its partition has left the log',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'this.#replica.moves === this.#moves',
        to: 'this.#replica.moves >= this.#moves'
      }
    ]
  },
  {
    id: 'M1704',
    detectedBy: CHANGES,
    description: 'a new log takes part in Raft before its split is flushed',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: 'if (message.to !== this.id || this.#isSuspended) return',
        to: 'if (message.to !== this.id) return'
      }
    ]
  },
  {
    id: 'M1705',
    detectedBy: REQUESTS,
    description: 'a transaction in one entry ignores the backup pause of a participant',
    edits: [
      {
        file: 'src/core/replication/writes/leader-writes.ts',
        from: 'needsTwoPhases = true',
        to: "needsTwoPhases ||= obstacle.type !== 'backup'"
      }
    ]
  },
  {
    id: 'M1706',
    detectedBy: REPAIRS,
    description: 'a follower installs a snapshot in place of a split that it has',
    edits: [
      {
        file: 'src/core/replication/snapshots/incoming-snapshots.ts',
        from: 'index <= log.states.applied.index || log.raft.term(index) !== splitTerm',
        to: 'index >= 0'
      }
    ]
  },
  {
    id: 'M1707',
    detectedBy: REPAIRS,
    description: 'a released replica is kept although its target has refused it',
    edits: [
      {
        file: 'src/core/local-replicas/local-replicas.ts',
        from: 'target.states.layout?.refused.includes(log.group)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M1708',
    detectedBy: REPAIRS,
    description: 'a snapshot deletes a log because of an outdated release',
    edits: [
      {
        file: 'src/core/local-replicas/local-replicas.ts',
        from: 'if (this.#isMerged(log) || this.#confirmedRemovals.has(log)) this.#remove(log)',
        to: 'this.#remove(log)'
      }
    ]
  },
  {
    id: 'M1709',
    detectedBy: REPAIRS,
    description: 'a restart takes a damaged new log for a merged one',
    edits: [
      {
        file: 'src/core/local-replicas/log-handover.ts',
        from: "(role === 'guest' && guests.has(group))",
        to: "role === 'guest'"
      }
    ]
  },
  {
    id: 'M1710',
    detectedBy: REPAIRS,
    description: 'a read outlives the snapshot that takes its partition away',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: '      replica.moves++\n      this.#replicas.delete(group)',
        to: '      this.#replicas.delete(group)'
      }
    ]
  },
  {
    id: 'M1711',
    detectedBy: REPAIRS,
    description: 'a log from a late split does not learn its placement',
    edits: [
      {
        file: 'src/core/local-replicas/local-replicas.ts',
        from: '(this.#map?.epoch ?? 0) > states.epoch',
        to: 'false'
      }
    ]
  },
  {
    id: 'M1712',
    detectedBy: REPAIRS,
    description: 'a node that has missed a split opens only the replica of the latest placement',
    edits: [
      {
        file: 'src/core/local-replicas/open-replicas.ts',
        from: '...(placement.initialMembers ?? []), ',
        to: ''
      }
    ]
  }
]
