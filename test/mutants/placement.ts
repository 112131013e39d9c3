import type { Mutant } from './mutant.ts'

/** Faults in membership changes and in the transfer of replicas. */
export const PLACEMENT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2480',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'a removal regroups however much that copies',
    edits: [
      {
        file: 'src/core/placement/sets/set-planner.ts',
        from: 'COPY_FACTOR_MAX = 2',
        to: 'COPY_FACTOR_MAX = 9'
      }
    ]
  },
  {
    id: 'M2481',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'a new leader forgets the recorded target',
    edits: [
      {
        file: 'src/core/placement/target.ts',
        from: 'undefined : layoutOf(map, recordedTarget(map))',
        to: 'undefined : layoutOf(map, currentTarget(map))'
      }
    ]
  },
  {
    id: 'M2482',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'a regrouping competes with repairs',
    edits: [
      {
        file: 'src/core/placement/moves/repairs.ts',
        from: 'map.placements.some(isRepairing)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2483',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'a repair also makes the copies of a regrouping',
    edits: [{ file: 'src/core/placement/moves/repairs.ts', from: '.map(repairOf)', to: '' }]
  },
  {
    id: 'M2484',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'one set gets the low partitions, which coordinate most transactions',
    edits: [
      {
        file: 'src/core/placement/sets/set-matching.ts',
        from: '= interleaved(current)',
        to: '= [...current.keys()]'
      }
    ]
  },
  {
    id: 'M2485',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'the loss of a node turns others into spares',
    edits: [
      {
        file: 'src/core/placement/consistent-hashing/spares.ts',
        from: 'sets * replicas, kept)',
        to: 'sets * replicas)'
      }
    ]
  },
  {
    id: 'M2490',
    detectedBy: 'test/simulation/invariants/placement.slow.test.ts',
    description: 'a whole set of nodes stays spare',
    edits: [
      {
        file: 'src/core/placement/consistent-hashing/spares.ts',
        from: 'sets * replicas, kept)',
        to: 'kept)'
      }
    ]
  },
  {
    id: 'M2491',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'an older program assumes its own default number of logs',
    edits: [
      { file: 'src/base/protocol/map-downgrade.ts', from: '{ logs, ...settings }', to: 'settings' }
    ]
  },
  {
    id: 'M2486',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'the halves of a large log get different leaders',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-leaders.ts',
        from: "logs, settingOf(map, 'logs'))",
        to: 'logs, logs.length)'
      }
    ]
  },
  {
    id: 'M2487',
    detectedBy: 'test/unit/core/placement/sets/sets.slow.test.ts',
    description: 'a log that must split moves as a whole after any change of the map',
    edits: [
      {
        file: 'src/core/placement/placement-driver.ts',
        from: 'health.isMoving(log)',
        to: '!isSettled(log)'
      }
    ]
  },
  {
    id: 'M2488',
    detectedBy: 'test/simulation/cluster/sets.slow.test.ts',
    description: 'the halves of a large log stay apart after a failover',
    edits: [
      {
        file: 'src/core/server/balancing/leadership-transfer.ts',
        from: 'this.#leaderOfSibling(group)',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M2489',
    detectedBy: 'test/simulation/cluster/sets.slow.test.ts',
    description: 'an older client gets a forwarded map that it cannot read',
    edits: [
      {
        file: 'src/base/protocol/formats.ts',
        from: 'view.map.clusterVersion < SETS_SINCE',
        to: 'true'
      }
    ]
  },
  {
    id: 'M1862',
    detectedBy: 'test/simulation/cluster/preferences.slow.test.ts',
    description: 'a leader outside the leader zones waits for the first preferred replica',
    edits: [
      {
        file: 'src/core/server/balancing/leadership-transfer.ts',
        from: ': [preferred, ...inZones, ',
        to: ': [preferred, '
      }
    ]
  },
  {
    id: 'M7',
    detectedBy: 'test/unit/core/raft/membership.test.ts',
    description: 'a leader changes members before it has committed in its term',
    edits: [
      {
        file: 'src/core/raft/core.ts',
        from: '  if (!hasCommittedInTerm(core)) return false\n',
        to: ''
      },
      {
        file: 'src/core/placement/moves/membership-change.ts',
        from: 'if (isCommitted && raft.committedInTerm && !raft.transferring)',
        to: 'if (isCommitted && !raft.transferring)'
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
    id: 'M14',
    description: 'a received snapshot loses its sessions, locks and transactions',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-receiver.ts',
        from: 'this.#writer.put(entries,',
        to: 'this.#writer.put(entries.filter(([key]) => ![0x73, 0x6c, 0x74].includes(key[0] ?? 0)),'
      }
    ]
  },
  {
    id: 'M30',
    detectedBy: 'test/simulation/cluster/bootstrap.slow.test.ts',
    description: 'a node with a wiped disk is admitted under its old id',
    edits: [
      {
        file: 'src/core/mesh/membership/membership.ts',
        from: 'if (record !== undefined && record.storeId !== hello.storeId) {',
        to: 'if (record !== undefined && record.storeId.length < 0) {'
      },
      {
        file: 'src/core/mesh/membership/membership.ts',
        from: 'if (record !== undefined && record.storeId !== storeId) {',
        to: 'if (record !== undefined && record.storeId.length < 0) {'
      },
      {
        file: 'src/core/state/cluster-map/cluster.ts',
        from: 'if (known !== undefined && known.storeId !== node.storeId) {',
        to: 'if (known !== undefined && known.storeId.length < 0) {'
      }
    ]
  },
  {
    id: 'M34',
    detectedBy: 'test/unit/core/replication/snapshots/snapshot-receiver.test.ts',
    description: 'duplicate and out-of-order snapshot chunks are accepted',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-receiver.ts',
        from: 'if (chunk.sequence !== this.#receivedChunks || this.#complete) {',
        to: 'if (this.#complete) {'
      },
      {
        file: 'src/core/replication/snapshots/snapshot-receiver.ts',
        from: 'if (this.#check.add(entries, last) !== undefined) {',
        to: 'if (this.#check.add(entries, last) !== undefined && entries.length < 0) {'
      }
    ]
  },
  {
    id: 'M908',
    detectedBy: 'test/simulation/cluster/joint-consensus.slow.test.ts',
    description: 'a leader changes to voters that it has not confirmed',
    edits: [
      {
        file: 'src/core/placement/moves/membership-change.ts',
        from: ' || !this.#isConfirmed(replica, step)',
        to: ''
      }
    ]
  },
  {
    id: 'M909',
    detectedBy: 'test/unit/core/placement/moves/membership-change.test.ts',
    description: 'a move promotes its learners before all have caught up',
    edits: [
      {
        file: 'src/core/placement/moves/joint-steps.ts',
        from: 'if (voters.length % 2 === 0) return',
        to: 'if (voters.length > 0) return'
      }
    ]
  },
  {
    id: 'M910',
    detectedBy: 'test/unit/core/placement/machines.test.ts',
    description: 'five replicas of the system group have a majority in one zone',
    edits: [
      { file: 'src/core/placement/consistent-hashing/planner.ts', from: ' && !isLopsided', to: '' }
    ]
  },
  {
    id: 'M911',
    detectedBy: 'test/simulation/storage/damaged-replica.long.test.ts',
    description: 'a damaged replica has no room for the entries that follow its incoming snapshot',
    edits: [
      {
        file: 'src/core/replication/snapshots/incoming-snapshots.ts',
        from: 'pin(incomingPin(chunk.group), chunk.group, manifest.index)',
        to: 'unpin(incomingPin(chunk.group))'
      }
    ]
  },
  {
    id: 'M1750',
    detectedBy: 'test/simulation/storage/fewer-replicas.slow.test.ts',
    description: 'a log shrinks before the nodes that stay have verified their data',
    edits: [
      { file: 'src/core/placement/moves/joint-steps.ts', from: '!isVerified(node) || ', to: '' }
    ]
  },
  {
    id: 'M6901',
    detectedBy: 'test/simulation/storage/snapshot-transfer.slow.test.ts',
    description: 'a snapshot ends when its sender stops leading',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-sender.ts',
        from: 'this.options.replica.damage === undefined',
        to: 'this.options.replica.isLeader && this.options.replica.damage === undefined'
      }
    ]
  },
  {
    id: 'M6902',
    detectedBy: 'test/simulation/storage/snapshot-transfer.slow.test.ts',
    description: 'a receiver refuses the rest of a snapshot after an election',
    edits: [
      {
        file: 'src/core/replication/snapshots/incoming-snapshots.ts',
        from: ' && !outlivesTerm',
        to: ''
      }
    ]
  },
  {
    id: 'M6903',
    detectedBy: 'test/simulation/storage/snapshot-transfer.slow.test.ts',
    description: 'followers drop the entries that follow a running snapshot',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshots.ts',
        from: 'hasRoom || replica.isLeader',
        to: 'replica.isLeader'
      }
    ]
  },
  {
    id: 'M6904',
    detectedBy: 'test/simulation/storage/snapshot-transfer.slow.test.ts',
    description: 'a burst of writes truncates the log past a running snapshot',
    edits: [
      {
        file: 'src/core/replication/maintenance/log-truncation.ts',
        from: 'this.#pins.size === 0 ||',
        to: 'true ||'
      }
    ]
  },
  {
    id: 'M6905',
    detectedBy: 'test/unit/core/placement/balancer.slow.test.ts',
    description: 'a plan by size does not wait for the room of a new node',
    edits: [
      {
        file: 'src/core/placement/placement-driver.ts',
        from: '!isDead(id) && isEmpty(map, id)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M6906',
    detectedBy: 'test/unit/core/placement/balancer.slow.test.ts',
    description: 'running copies take up no room in a plan',
    edits: [
      { file: 'src/core/placement/moves/room.ts', from: '!voters.includes(node)', to: 'false' }
    ]
  },
  {
    id: 'M6907',
    detectedBy: 'test/simulation/cluster/replacement-wait.slow.test.ts',
    description: 'a status omits a move until its leader reports it',
    edits: [
      {
        file: 'src/core/server/balancing/placement-loop.ts',
        from: 'entry.report.epoch < former.epoch',
        to: 'false'
      }
    ]
  }
]
