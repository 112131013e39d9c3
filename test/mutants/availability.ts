import type { Mutant } from './mutant.ts'

const SLOW_DISKS = 'test/simulation/health/slow-disks.slow.test.ts'

export const AVAILABILITY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7900',
    detectedBy: SLOW_DISKS,
    description: 'a leader steps down although no quorum is ahead of its disk',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'stored <= core.log.persisted || stored < leaderState.comparedIndex',
        to: 'core.log.last <= core.log.persisted'
      }
    ]
  },
  {
    id: 'M7901',
    detectedBy: SLOW_DISKS,
    description: 'a leader steps down for followers whose disks have paused too',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: ' || stored < leaderState.comparedIndex',
        to: ''
      }
    ]
  },
  {
    id: 'M7902',
    detectedBy: SLOW_DISKS,
    description: "a leader's syncs do not end the comparison with its followers",
    edits: [
      {
        file: 'src/core/raft/raft.ts',
        from: '    core.leaderState.outpacedTicks = 0\n',
        to: ''
      }
    ]
  },
  {
    id: 'M7903',
    detectedBy: SLOW_DISKS,
    description: 'a leader commits what its own disk lacks, so that reads wait',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'Math.min(storedByQuorum(core, leaderState), log.persisted)',
        to: 'storedByQuorum(core, leaderState)'
      }
    ]
  },
  {
    id: 'M7904',
    detectedBy: SLOW_DISKS,
    description: 'an idle log keeps a leader whose disk hangs',
    edits: [
      {
        file: 'src/core/replication/node-replicas.ts',
        from: 'this.syncAgeMs > ELECTION_MS',
        to: 'this.syncAgeMs < -ELECTION_MS'
      }
    ]
  },
  {
    id: 'M7905',
    detectedBy: SLOW_DISKS,
    description: 'only a transferee waits for the votes of slow disks',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: "role !== 'candidate' || electionElapsed",
        to: '!core.isTransferee || electionElapsed'
      }
    ]
  },
  {
    id: 'M7906',
    detectedBy: SLOW_DISKS,
    description: 'a candidate with a rival waits long for a disk that hangs',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: "reply.rejected && core.role === 'candidate'",
        to: 'false'
      }
    ]
  },
  {
    id: 'M7907',
    detectedBy: SLOW_DISKS,
    description: 'a candidate gives up at the first rejection',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'REJECTION_FACTOR * core.electionElapsed',
        to: '0 * REJECTION_FACTOR'
      }
    ]
  }
]
