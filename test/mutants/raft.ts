import type { Mutant } from './mutant.ts'

/** Elections, replication, configurations and strong reads. */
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
    id: 'M8',
    description: 'a learner is promoted before it has caught up',
    edits: [
      {
        file: 'src/core/placement/moves/group-status.ts',
        from: '!voter && !status.isDamaged(node) && hasCaughtUp(status, replica)',
        to: '!voter && !status.isDamaged(node)'
      }
    ]
  },
  {
    id: 'M9',
    description: 'the tombstone of a removed replica is ignored at startup',
    edits: [
      {
        file: 'src/core/local-replicas/open-replicas.ts',
        from: 'groups.map((group) => [group.group, group])',
        to: 'groups.filter(({ replica }) => replica !== 0).map((group) => [group.group, group])'
      }
    ]
  },
  {
    id: 'M13',
    description: 'the sync of a truncated entry marks its replacement as durable',
    detectedBy: 'test/unit/core/raft/log.test.ts',
    edits: [
      {
        file: 'src/core/raft/log.ts',
        from: 'write.validUpTo = Math.min(write.validUpTo, this.#last)',
        to: 'write.validUpTo = Math.min(write.validUpTo, write.index)'
      }
    ]
  },
  {
    id: 'M32',
    description: 'a leader keeps leading while its disk is stalled',
    detectedBy: 'test/simulation/cluster/leadership-transfer.slow.test.ts',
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
    description: 'learners and removed voters count toward a read quorum',
    detectedBy: 'test/unit/core/replication/reads/read-index.test.ts',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'voter && replica !== id',
        to: 'replica !== id'
      },
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'log.raft.isQuorum((replica) => acks.includes(replica))',
        to: '2 * (new Set(acks).size + 1) > log.raft.configuration.members.filter(({ voter }) => voter).length'
      }
    ]
  },
  {
    id: 'M900',
    description: 'a joint configuration commits with its outgoing voters alone',
    detectedBy: 'test/unit/core/raft/swarm.slow.test.ts',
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
    description: 'a joint configuration commits with its incoming voters alone',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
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
    description: 'a joint configuration elects with its outgoing voters alone',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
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
    description: 'a joint configuration elects with its incoming voters alone',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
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
    description: 'a joint configuration confirms reads with a majority of all its voters',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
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
    description: 'a leader leaves a joint configuration before it is committed',
    detectedBy: 'test/unit/core/raft/swarm.slow.test.ts',
    edits: [{ file: 'src/core/raft/leader.ts', from: ' || !mayChangeConfiguration(core)', to: '' }]
  },
  {
    id: 'M904',
    description: 'only the leader that entered a joint configuration leaves it',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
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
    description: 'a learner gets entries before its leader has committed in its term',
    detectedBy: 'test/unit/core/raft/joint.test.ts',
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
    description: 'a leader accepts the acknowledgement of an index past the end of its log',
    detectedBy: 'test/unit/core/raft/raft.test.ts',
    edits: [{ file: 'src/core/raft/leader.ts', from: 'reply.index > core.log.last', to: 'false' }]
  },
  {
    id: 'M1703',
    description: 'a strong read is served after its partition has left the log',
    detectedBy: 'test/simulation/logs/requests.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: 'this.#replica.moves === this.#moves',
        to: 'this.#replica.moves >= this.#moves'
      }
    ]
  },
  {
    id: 'M1710',
    description: 'a read outlives the snapshot that takes its partition away',
    detectedBy: 'test/simulation/logs/repairs.slow.test.ts',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: '      replica.moves++\n      this.#replicas.delete(group)',
        to: '      this.#replicas.delete(group)'
      }
    ]
  },
  {
    id: 'M2400',
    description: 'a leader answers a follower of another term',
    detectedBy: 'test/simulation/requests/strong-reads.slow.test.ts',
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
    description: 'a leader names its commit index before it has committed in its term',
    detectedBy: 'test/simulation/requests/strong-reads.slow.test.ts',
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
    description: 'a leader and one follower count as a majority of five',
    detectedBy: 'test/simulation/requests/strong-reads.slow.test.ts',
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
    id: 'M2407',
    description: 'a follower commits its own entry of another term',
    detectedBy: 'test/unit/core/raft/raft.test.ts',
    edits: [{ file: 'src/core/raft/follower.ts', from: ' && log.term(index) === term', to: '' }]
  },
  {
    id: 'M2500',
    description: 'a follower campaigns while the heartbeats wait behind a large frame',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'lacksHeartbeat && mayBeDelayed(core, leader)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2640',
    description: 'a leader keeps its logs on a slow disk',
    edits: [
      {
        file: 'src/core/server/balancing/leadership-transfer.ts',
        from: 'if (this.#node.health.isSlow(leaderNode))',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M2641',
    description: 'leadership returns to a slow disk',
    edits: [
      {
        file: 'src/core/server/balancing/leadership-transfer.ts',
        from: 'if (this.#node.health.isSlow(successor))',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M4300',
    description: 'a replica votes as if it had not had its lost entries',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      { file: 'src/core/raft/election.ts', from: 'canVote && coversLoss &&', to: 'canVote &&' }
    ]
  },
  {
    id: 'M4301',
    description: 'a candidate counts its own vote although it has lost entries',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'covers(loss, log.last, log.lastTerm)',
        to: 'covers(undefined, log.last, loss?.lastTerm ?? 0)'
      }
    ]
  },
  {
    id: 'M4302',
    description: 'a replica with lost entries stays in its term',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/core.ts',
        from: 'start.loss.lastTerm) + 1, 0)',
        to: 'start.loss.lastTerm), 0)'
      }
    ]
  },
  {
    id: 'M4303',
    description: 'a lost term is recovered without one of the members',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/term-recovery.ts',
        from: 'awaited.length === 0',
        to: 'awaited.length <= 1'
      }
    ]
  },
  {
    id: 'M4304',
    description: 'a replica may vote again in the term that it has recovered',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/term-recovery.ts',
        from: 'Math.max(term, lastTerm) + 1',
        to: 'Math.max(term, lastTerm)'
      }
    ]
  },
  {
    id: 'M4305',
    description: 'a replica follows a leader before it has recovered its term',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/raft.ts',
        from: 'if (core.loss?.isTermLost) return receive',
        to: "if (core.loss?.isTermLost && message.type.startsWith('pre')) return receive"
      }
    ]
  },
  {
    id: 'M4306',
    description: 'entries of unknown number are taken to be of the stored term',
    detectedBy: 'test/unit/core/raft/loss.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/term-recovery.ts',
        from: 'Math.max(term, loss.lastTerm) : loss.lastTerm',
        to: 'loss.lastTerm : loss.lastTerm'
      }
    ]
  },
  {
    id: 'M9120',
    description: 'a deferred follower counts as having stored the entries that are held back',
    detectedBy: 'test/unit/core/raft/swarm.slow.test.ts',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'voter === self ? log.persisted : (progress.get(voter)?.match ?? 0)',
        to:
          'voter === self || (progress.get(voter)?.deferredAfter ?? Infinity) < log.last\n' +
          '        ? log.persisted\n        : (progress.get(voter)?.match ?? 0)'
      }
    ]
  }
]
