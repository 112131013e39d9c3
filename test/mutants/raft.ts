import type { Mutant } from './mutant.ts'

export const RAFT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M1',
    description: 'commits entries of earlier terms by counting them',
    edits: [
      {
        file: 'src/raft/leader.ts',
        from: 'if (log.term(index) !== core.term) {',
        to: 'if (index < 0) {'
      }
    ]
  },
  {
    id: 'M2',
    description: 'answers a vote before it is durable',
    edits: [
      {
        file: 'src/raft/core.ts',
        from: "    case 'vote':\n    case 'vote-reply':\n",
        to: "    case 'vote':\n"
      }
    ]
  },
  {
    id: 'M3',
    description: 'a new leader serves reads before it has committed in its term',
    edits: [
      {
        file: 'src/replication/read-index.ts',
        from: 'else if (replica.raft.committedInTerm) this.#enqueue(replica, read)',
        to: 'else if (replica.isLeader) this.#enqueue(replica, read)'
      }
    ]
  },
  {
    id: 'M3b',
    description: 'a leader serves reads without asking a majority',
    edits: [
      {
        file: 'src/replication/read-index.ts',
        from: '    queued.waits.push({ index: raft.commit, read, rounds: 0 })\n',
        to: '    runWhenApplied(replica, raft.commit, read)\n'
      }
    ]
  },
  {
    id: 'M4',
    description: 'counts read rounds from 1 again whenever none is open',
    edits: [
      {
        file: 'src/replication/read-index.ts',
        from: 'const round = ++this.#round',
        to: 'const round = this.#inFlight.size === 0 ? (this.#round = 1) : ++this.#round'
      }
    ]
  },
  {
    id: 'M13',
    description: 'takes the sync of a truncated entry for that of its successor',
    edits: [
      {
        file: 'src/raft/log.ts',
        from: 'write.validUpTo = Math.min(write.validUpTo, this.#last)',
        to: 'write.validUpTo = Math.min(write.validUpTo, write.index)'
      }
    ]
  },
  {
    id: 'M32',
    description: 'leads on, and sends heartbeats, while its disk hangs',
    edits: [
      {
        file: 'src/replication/replica-host.ts',
        from: 'const stalled = this.syncAgeMs > this.#options.syncStallMs',
        to: 'const stalled = this.syncAgeMs < 0'
      }
    ]
  },
  {
    id: 'M163',
    description: 'whoever answers confirms a read, also who has no vote, or not any longer',
    edits: [
      {
        file: 'src/replication/read-index.ts',
        from: 'if (!member.voter || member.replica === replica.id) continue',
        to: 'if (member.replica === replica.id) continue'
      },
      {
        file: 'src/replication/read-index.ts',
        from: 'if (!raft.isQuorum((replica) => part.acks.has(replica))) return false',
        to: `const voters = raft.configuration.members.filter(({ voter }) => voter)
    if (2 * (part.acks.size + 1) <= voters.length) return false`
      }
    ]
  }
]
