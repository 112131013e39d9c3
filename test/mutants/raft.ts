import type { Mutant } from './mutant.ts'

export const RAFT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M1',
    description: 'a leader commits entries of earlier terms by counting replicas',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'if (log.term(index) !== core.term) {',
        to: 'if (index < 0) {'
      }
    ]
  },
  {
    id: 'M2',
    description: 'a vote is sent before it is durable',
    edits: [
      {
        file: 'src/core/raft/core.ts',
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
        file: 'src/core/replication/reads/read-index.ts',
        from: 'else if (log.raft.committedInTerm) this.#enqueue(log, read)',
        to: 'else if (log.isLeader) this.#enqueue(log, read)'
      }
    ]
  },
  {
    id: 'M3b',
    description: 'a leader serves reads without confirmation by a quorum',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'this.#nextBatchOf(log).reads.push(read)',
        to:
          'if (log.states.applied.index >= read.index) runRead(read)\n' +
          '    else log.waits.untilApplied(read.index, read)'
      }
    ]
  },
  {
    id: 'M4',
    description: 'read rounds restart at 1 whenever no round is in flight',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'const number = ++this.#round',
        to: 'const number = this.#inFlight.size === 0 ? (this.#round = 1) : ++this.#round'
      }
    ]
  },
  {
    id: 'M13',
    detectedBy: 'test/unit/core/raft/log.test.ts',
    description: 'the sync of a truncated entry marks its replacement as durable',
    edits: [
      {
        file: 'src/core/raft/log.ts',
        from: 'write.validUpTo = Math.min(write.validUpTo, this.#last)',
        to: 'write.validUpTo = Math.min(write.validUpTo, write.index)'
      }
    ]
  },
  {
    id: 'M7832',
    detectedBy: 'test/simulation/cluster/leadership-transfer.slow.test.ts',
    description: 'a leader refuses strong reads while it transfers its leadership',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: '!log.mayRead',
        to: '!log.mayServe'
      }
    ]
  },
  {
    id: 'M32',
    detectedBy: 'test/simulation/cluster/leadership-transfer.slow.test.ts',
    description: 'a leader keeps leading while its disk is stalled',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'if (isOutpaced(core, leaderState))',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M163',
    detectedBy: 'test/unit/core/replication/reads/read-index.test.ts',
    description: 'learners and removed voters count toward a read quorum',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'voter && replica !== id',
        to: 'replica !== id'
      },
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'log.raft.isQuorum((replica) => acks.includes(replica))',
        to:
          '2 * (new Set(acks).size + 1) > ' +
          'log.raft.configuration.members.filter(({ voter }) => voter).length'
      }
    ]
  },
  {
    id: 'M900',
    detectedBy: 'test/unit/core/raft/swarm.slow.test.ts',
    description: 'a joint configuration commits with its outgoing voters alone',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'for (const voters of log.configurations.voterSets) {',
        to: 'for (const voters of log.configurations.voterSets.slice(0, 1)) {'
      }
    ]
  },
  {
    id: 'M900b',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
    description: 'a joint configuration commits with its incoming voters alone',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'for (const voters of log.configurations.voterSets) {',
        to: 'for (const voters of log.configurations.voterSets.slice(-1)) {'
      }
    ]
  },
  {
    id: 'M901',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
    description: 'a joint configuration elects with its outgoing voters alone',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'configurations.voterSets, core.votes',
        to: 'configurations.voterSets.slice(0, 1), core.votes'
      }
    ]
  },
  {
    id: 'M901b',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
    description: 'a joint configuration elects with its incoming voters alone',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'configurations.voterSets, core.votes',
        to: 'configurations.voterSets.slice(-1), core.votes'
      }
    ]
  },
  {
    id: 'M902',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
    description: 'a joint configuration confirms reads with a majority of all its voters',
    edits: [
      {
        file: 'src/core/raft/raft.ts',
        from: 'isQuorum(log.configurations.voterSets,',
        to: 'isQuorum([log.configurations.voters],'
      }
    ]
  },
  {
    id: 'M903',
    detectedBy: 'test/unit/core/raft/swarm.slow.test.ts',
    description: 'a leader leaves a joint configuration before it is committed',
    edits: [{ file: 'src/core/raft/leader.ts', from: ' || !mayChangeConfiguration(core)', to: '' }]
  },
  {
    id: 'M904',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
    description: 'only the leader that entered a joint configuration leaves it',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: '(core.isPassive || ',
        to: '(core.isPassive || core.log.configurations.activeIndex < leaderState.firstIndex || '
      }
    ]
  },
  {
    id: 'M905',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
    description: 'a learner gets entries before its leader has committed in its term',
    edits: [
      {
        file: 'src/core/raft/replication.ts',
        from: '!hasCommittedInTerm(core) && !core.log.configurations.isVoter(to)',
        to: 'to < 0'
      }
    ]
  },
  {
    id: 'M906',
    detectedBy: 'test/unit/core/raft/raft.test.ts',
    description: 'a leader accepts the acknowledgement of an index past the end of its log',
    edits: [{ file: 'src/core/raft/leader.ts', from: 'reply.index > core.log.last', to: 'false' }]
  }
]
