import type { Mutant } from './mutant.ts'

const LEADERS = 'test/simulation/links/leaders.slow.test.ts'
const RELAYS = 'test/simulation/links/relays.slow.test.ts'
const CLIENTS = 'test/simulation/links/clients.slow.test.ts'
const FEATURES = 'test/simulation/links/features.long.test.ts'
const TRANSFERS = 'test/simulation/links/transfers.long.test.ts'

export const LINK_MUTANTS: readonly Mutant[] = [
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
    id: 'M2501',
    detectedBy: LEADERS,
    description: 'a follower stays silent while it receives a large frame',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: '    if (isDue) answerDelayedHeartbeat(core, leader)\n',
        to: ''
      }
    ]
  },
  {
    id: 'M2502',
    detectedBy: LEADERS,
    description: 'the quorum check ignores that replies wait behind a large frame',
    edits: [{ file: 'src/core/raft/leader.ts', from: ' || mayBeDelayed(core, replica)', to: '' }]
  },
  {
    id: 'M2503',
    detectedBy: LEADERS,
    description: 'a link counts as silent until its frame is complete',
    edits: [
      {
        file: 'src/core/server/peers/messages.ts',
        from: '    detector.onFrame(peer)\n    links.',
        to: '    links.'
      }
    ]
  },
  {
    id: 'M2504',
    detectedBy: LEADERS,
    description: 'any data from its node excuses a silent leader',
    edits: [
      {
        file: 'src/core/mesh/links/link-monitor.ts',
        from: ' && measured.statusesAt[0] < now - ms',
        to: ''
      }
    ]
  },
  {
    id: 'M2505',
    detectedBy: LEADERS,
    description: 'followers campaign together when a transfer breaks off',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'electionElapsed - excusedTicks',
        to: 'electionElapsed'
      }
    ]
  },
  {
    id: 'M2506',
    detectedBy: LEADERS,
    description: 'election timeouts ignore the round trip',
    edits: [{ file: 'src/core/raft/election.ts', from: 'quorumSlowdown(core)', to: '1' }]
  },
  {
    id: 'M2507',
    detectedBy: LEADERS,
    description: 'election timeouts follow the most distant voter',
    edits: [{ file: 'src/core/raft/core.ts', from: 'ascending.find(', to: 'ascending.findLast(' }]
  },
  {
    id: 'M2508',
    detectedBy: LEADERS,
    description: 'each heartbeat reply repeats a large probe',
    edits: [
      { file: 'src/core/raft/replication.ts', from: 'return hasLargeProbe', to: 'return false' }
    ]
  },
  {
    id: 'M2509',
    detectedBy: LEADERS,
    description: 'small frames wait behind appends',
    edits: [
      {
        file: 'src/core/mesh/links/relays.ts',
        from: 'channel ?? quickerChannel(transport, to)',
        to: 'channel'
      }
    ]
  },
  {
    id: 'M2510',
    detectedBy: LEADERS,
    description: 'a strong read fails although the voters are heard',
    edits: [
      {
        file: 'src/core/replication/reads/read-index.ts',
        from: ' && !this.#hearsQuorum(batch.log)',
        to: ''
      }
    ]
  },
  {
    id: 'M2511',
    detectedBy: LEADERS,
    description: "a follower's query for the commit index ignores the round trip",
    edits: [
      {
        file: 'src/core/replication/reads/index-queries.ts',
        from: ' * this.#deps.links.slowdown',
        to: ''
      }
    ]
  },
  {
    id: 'M2512',
    detectedBy: LEADERS,
    description: 'a large Redis write is sent again while its leader has it',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: 'restartTimeout(call, isAtLeader, now)',
        to: 'restartTimeout(call, false, now)'
      }
    ]
  },
  {
    id: 'M2513',
    detectedBy: LEADERS,
    description: 'small requests wait behind large forwarded ones',
    edits: [{ file: 'src/core/runtime/local-client.ts', from: 'if (overtakes)', to: 'if (false)' }]
  },
  {
    id: 'M2514',
    detectedBy: LEADERS,
    description: 'an overtaken request counts as a duplicate',
    edits: [
      {
        file: 'src/core/server/requests/request-frames.ts',
        from: '#duplicates[channel]',
        to: '#duplicates.main'
      }
    ]
  },
  {
    id: 'M2515',
    detectedBy: LEADERS,
    description: 'the window of large writes ignores a full link',
    edits: [
      {
        file: 'src/core/replication/writes/large-writes.ts',
        from: 'if (ms <= targetMs)',
        to: 'if (true)'
      }
    ]
  },
  {
    id: 'M2516',
    detectedBy: CLIENTS,
    description: 'a client closes a link on which a large reply is arriving',
    edits: [
      {
        file: 'src/client/routing/links/node-links.ts',
        from: 'receiving: (node) => this.#onReceiving(node),',
        to: ''
      }
    ]
  },
  {
    id: 'M2517',
    detectedBy: CLIENTS,
    description: 'a node is silent while a large request arrives',
    edits: [
      {
        file: 'src/core/server/peers/messages.ts',
        from: 'return requestFrames.onReceiving(peer)',
        to: 'return'
      }
    ]
  },
  {
    id: 'M2518',
    detectedBy: CLIENTS,
    description: 'a poll times out while its reply is arriving',
    edits: [
      {
        file: 'src/client/routing/request-router.ts',
        from: 'isArriving && outlastsTransfer',
        to: 'false && outlastsTransfer'
      }
    ]
  },
  {
    id: 'M2519',
    detectedBy: CLIENTS,
    description: 'a watch repeats its poll with the same timeout',
    edits: [
      {
        file: 'src/client/operations/watches/watch-poller.ts',
        from: 'pollTimesAfter(timeouts)',
        to: 'POLL_TIMES'
      }
    ]
  },
  {
    id: 'M2520',
    detectedBy: FEATURES,
    description: 'the timeout of a PREPARE ignores its size',
    edits: [{ file: 'src/core/two-phase-commit/round.ts', from: ' + transferMsMax(bytes)', to: '' }]
  },
  {
    id: 'M2521',
    detectedBy: FEATURES,
    description: 'a participant aborts a slow transaction that has a coordinator',
    edits: [
      {
        file: 'src/core/two-phase-commit/orphan-checks.ts',
        from: ' && !this.#isCoordinated(replica, part)',
        to: ''
      }
    ]
  },
  {
    id: 'M2522',
    detectedBy: FEATURES,
    description: 'the time limits of a node ignore the round trip',
    edits: [
      {
        file: 'src/core/mesh/links/link-monitor.ts',
        from: 'slowdownAt(this.#longestMs)',
        to: '1'
      }
    ]
  },
  {
    id: 'M2523',
    detectedBy: FEATURES,
    description: 'snapshot chunks are resent while they are on their way',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-sender.ts',
        from: '#sentAt) > RETRY_MS + this.#replyMs',
        to: '#sentAt) > RETRY_MS'
      }
    ]
  },
  {
    id: 'M2524',
    detectedBy: LEADERS,
    description: 'a pause of the process counts as a stalled disk',
    edits: [
      {
        file: 'src/core/replication/node-replicas.ts',
        from: '      log.tick(isHeartbeatTick)',
        to: '      if (isSyncLate) log.stepDown()\n      log.tick(isHeartbeatTick)'
      }
    ]
  },
  {
    id: 'M2525',
    detectedBy: LEADERS,
    description: 'a large Redis write has no more time to find a leader than a small one',
    edits: [
      {
        file: 'src/interfaces/redis/executor/partition-client.ts',
        from: 'busyAt + searchMs',
        to: 'busyAt + 1'
      }
    ]
  },
  {
    id: 'M2660',
    detectedBy: RELAYS,
    description: 'a relay does not report the data on the first link',
    edits: [
      {
        file: 'src/core/mesh/links/relay-progress.ts',
        from: 'this.#notify(peer, to, receivers)',
        to: 'void to'
      }
    ]
  },
  {
    id: 'M2661',
    detectedBy: RELAYS,
    description: 'a relay does not report its own backlog',
    edits: [
      { file: 'src/core/mesh/links/relay-progress.ts', from: '>= BACKLOG_BYTES_MIN', to: '< 0' }
    ]
  },
  {
    id: 'M2662',
    detectedBy: RELAYS,
    description: 'data on the second link does not excuse a relayed node',
    edits: [
      {
        file: 'src/core/mesh/links/relay-progress.ts',
        from: 'links.mayDelay(peer, deps.clock.monotonic() - arrivedAt)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2663',
    detectedBy: RELAYS,
    description: 'a busy relay excuses a failed node for ever',
    edits: [
      {
        file: 'src/core/mesh/links/relay-progress.ts',
        from: 'links.mayDelay(peer, deps.clock.monotonic() - arrivedAt)',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2664',
    detectedBy: LEADERS,
    description: 'a large write is sent to guessed leaders',
    edits: [
      {
        file: 'src/client/routing/replica-selection.ts',
        from: "loadOf(call) === 'large'",
        to: 'false'
      }
    ]
  },
  {
    id: 'M2665',
    detectedBy: LEADERS,
    description: 'one slow node extends time limits without bound',
    edits: [
      {
        file: 'src/core/mesh/links/link-monitor.ts',
        from: 'ROUND_TRIP_MS_MAX = 10 * ROUND_TRIP_MS',
        to: 'ROUND_TRIP_MS_MAX = Infinity'
      }
    ]
  },
  {
    id: 'M2666',
    detectedBy: 'test/simulation/cluster/restart-checks.slow.test.ts',
    description: 'the check for an old copy ends during a handshake',
    edits: [
      {
        file: 'src/core/mesh/membership/boot-checks.ts',
        from: ' || this.#hasLateHandshake(now)',
        to: ''
      }
    ]
  },
  {
    id: 'M2667',
    detectedBy: 'test/simulation/links/formation.test.ts',
    description: 'a node forms a cluster during a handshake',
    edits: [
      { file: 'src/core/mesh/membership/formation.ts', from: 'listenMs > 0 &&', to: 'false &&' }
    ]
  },
  {
    id: 'M2750',
    detectedBy: TRANSFERS,
    description: 'a transferee gives up on delayed votes',
    edits: [
      {
        file: 'src/core/raft/election.ts',
        from: 'core.isTransferee = transfer',
        to: 'core.isTransferee = false'
      }
    ]
  },
  {
    id: 'M2751',
    detectedBy: TRANSFERS,
    description: 'a voter does not wait for the first heartbeat',
    edits: [
      { file: 'src/core/raft/election.ts', from: '= expectedLeader(core)', to: '= core.leader' }
    ]
  },
  {
    id: 'M2752',
    detectedBy: TRANSFERS,
    description: 'a leader aborts a transfer while the vote request is delayed',
    edits: [
      { file: 'src/core/raft/leader.ts', from: 'if (hasSentTimeoutNow && ', to: 'if (false && ' }
    ]
  },
  {
    id: 'M2753',
    detectedBy: 'test/unit/core/raft/raft.test.ts',
    description: 'catching up uses the time that a transfer has for its election',
    edits: [
      {
        file: 'src/core/raft/leader.ts',
        from: 'if (!leaderState.hasSentTimeoutNow)',
        to: 'if (false)'
      }
    ]
  }
]
