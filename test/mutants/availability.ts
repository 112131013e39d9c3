import type { Mutant } from './mutant.ts'

const SLOW_DISKS = 'test/simulation/health/slow-disks.slow.test.ts'
const SILENCE = 'test/simulation/links/silence.slow.test.ts'
const RESERVE = 'test/unit/core/storage/disk/disk-reserve.test.ts'
const MONITOR = 'test/unit/core/local-replicas/disk-monitor.test.ts'
const VALUES = 'test/unit/core/storage/values/separated-store.slow.test.ts'
const RETURNING_SPACE = 'test/simulation/storage/returning-space.slow.test.ts'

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
  },
  {
    id: 'M7908',
    detectedBy: SLOW_DISKS,
    description: 'a transfer leaves no time for the syncs of the transferee',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: ' + syncTicks',
        to: ' + 0 * syncTicks'
      }
    ]
  },
  {
    id: 'M7910',
    detectedBy: SILENCE,
    description: 'a call asks only once a second who leads',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: 'now + FIND_LEADER_MS',
        to: 'now + HEDGE_MS'
      }
    ]
  },
  {
    id: 'M7911',
    detectedBy: SILENCE,
    description: 'a call waits a second before it first asks who leads',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: 'Math.max(FIND_LEADER_MS, 2 * usualMs)',
        to: 'HEDGE_MS + usualMs'
      }
    ]
  },
  {
    id: 'M7912',
    detectedBy: SILENCE,
    description: 'a usual reply time counts as overdue',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: '2 * usualMs',
        to: '0 * usualMs'
      }
    ]
  },
  {
    id: 'M7913',
    detectedBy: SILENCE,
    description: 'a client asks the silent leader who leads',
    edits: [
      {
        file: 'src/client/routing/map-refresh.ts',
        from: 'it !== route.leader && isLinked(it)',
        to: 'it === route.leader && isLinked(it)'
      }
    ]
  },
  {
    id: 'M7914',
    detectedBy: SILENCE,
    description: 'a fetch waits a second for a silent node',
    edits: [
      {
        file: 'src/client/routing/map-refresh.ts',
        from: 'now + FETCH_HEDGE_MS',
        to: 'now + FETCH_TIMEOUT_MS'
      }
    ]
  },
  {
    id: 'M7915',
    detectedBy: SILENCE,
    description: 'frames stay on a silent link',
    edits: [
      {
        file: 'src/core/mesh/links/relays.ts',
        from: 'isSent && this.#node.detector.detourTo(to) === undefined',
        to: 'isSent'
      }
    ]
  },
  {
    id: 'M7916',
    detectedBy: SILENCE,
    description: 'a request stays on a silent link',
    edits: [
      {
        file: 'src/client/routing/replica-selection.ts',
        from: ' && it.link === link',
        to: ''
      }
    ]
  },
  {
    id: 'M7917',
    detectedBy: SILENCE,
    description: 'a node does not answer a peer that has stopped hearing it',
    edits: [
      {
        file: 'src/core/mesh/links/relays.ts',
        from: '.kind === FRAME.hello',
        to: '.kind === FRAME.cancel'
      }
    ]
  },
  {
    id: 'M7919',
    detectedBy: SILENCE,
    description: 'the link to a paused node is closed as early as a broken one',
    edits: [
      {
        file: 'src/core/mesh/links/failure-detector.ts',
        from: 'relayedAt - receivedAt > STATUS_MS',
        to: 'relayedAt - receivedAt < Infinity'
      }
    ]
  },
  {
    id: 'M7918',
    detectedBy: SILENCE,
    description: 'a new leader tells the other nodes only with its next status',
    edits: [
      {
        file: 'src/core/server/node.ts',
        from: 'this.leaders.leaderOf(group, undefined) !== undefined',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7920',
    detectedBy: RETURNING_SPACE,
    description: 'missing space is never tried again',
    edits: [
      {
        file: 'src/core/local-replicas/disk-monitor.ts',
        from: 'reserve.missingBytes > 0 && ++',
        to: 'reserve.missingBytes < 0 && ++'
      }
    ]
  },
  {
    id: 'M7921',
    detectedBy: RESERVE,
    description: 'a trial writes no more than the reserve',
    edits: [
      {
        file: 'src/core/storage/disk/disk-reserve.ts',
        from: '2 * PIECES * this.#pieceBytes',
        to: 'PIECES * this.#pieceBytes'
      }
    ]
  },
  {
    id: 'M7922',
    detectedBy: RESERVE,
    description: 'a failed trial keeps the space that it has taken',
    edits: [
      {
        file: 'src/core/storage/disk/disk-reserve.ts',
        from: 'fits ? this.bytesMax : before',
        to: 'this.bytesMax'
      }
    ]
  },
  {
    id: 'M7923',
    detectedBy: RESERVE,
    description: 'a trial fills a disk that reports no room for it',
    edits: [
      {
        file: 'src/core/storage/disk/disk-reserve.ts',
        from: 'freeBytes < trialBytes - before',
        to: 'freeBytes < 0'
      }
    ]
  },
  {
    id: 'M7924',
    detectedBy: MONITOR,
    description: 'the reserve makes no room for a compaction',
    edits: [
      {
        file: 'src/core/local-replicas/disk-monitor.ts',
        from: 'needed + (space.compactionBytes ?? 0)',
        to: 'needed'
      }
    ]
  },
  {
    id: 'M7925',
    detectedBy: VALUES,
    description: 'a view expires whenever a low disk empties a file',
    edits: [
      {
        file: 'src/core/storage/values/collector.ts',
        from: 'if (this.#deps.room.isNearlyFull)',
        to: 'if (this.#isLow)'
      }
    ]
  },
  {
    id: 'M7926',
    detectedBy: VALUES,
    description: 'a low disk moves values out of the files that a view keeps',
    edits: [
      {
        file: 'src/core/storage/values/collector.ts',
        from: 'file <= lastFile',
        to: 'file < 0 * lastFile'
      }
    ]
  },
  {
    id: 'M7927',
    detectedBy: VALUES,
    description: 'a long read does not hurry on a low disk',
    edits: [
      {
        file: 'src/core/storage/values/collector.ts',
        from: 'this.#isLow ? this.garbageBytes : this.#emptiedBytes',
        to: 'this.#emptiedBytes'
      }
    ]
  },
  {
    id: 'M7928',
    detectedBy: RETURNING_SPACE,
    description: 'a low disk treats the view of a transfer as a nearly full one does',
    edits: [
      {
        file: 'src/core/storage/values/background-room.ts',
        from: "this.level === 'full' || usableBytes() < NEARLY",
        to: "this.level !== 'ok' || usableBytes() < NEARLY"
      }
    ]
  },
  {
    id: 'M7981',
    detectedBy: 'test/simulation/requests/overload.long.test.ts',
    description: 'the throttle rejects calls regardless of their attempts',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: 'loadOf(call), now, priority)',
        to: 'loadOf(call), now)'
      }
    ]
  }
]
