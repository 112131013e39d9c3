import type { Mutant } from './mutant.ts'

const DISKS = 'test/simulation/health/slow-disks.long.test.ts'
const DELAYS = 'test/simulation/health/delays.long.test.ts'
const MERGES = 'test/simulation/health/merges.long.test.ts'
const STATUS = 'test/unit/cli/cluster/status.test.ts'
const TIMER = 'test/unit/core/server/health/sync-timer.test.ts'

export const HEALTH_MUTANTS: readonly Mutant[] = [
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
    id: 'M2642',
    detectedBy: DISKS,
    description: 'a disk is slow even if its peers are too',
    edits: [
      { file: 'src/core/server/health/slow-disk.ts', from: 'SLOW_FACTOR * time.mostMs + ', to: '' }
    ]
  },
  {
    id: 'M2643',
    detectedBy: DISKS,
    description: 'a disk is slow although the links are slower',
    edits: [{ file: 'src/core/server/health/slow-disk.ts', from: ' + roundTripMs(peer)', to: '' }]
  },
  {
    id: 'M2644',
    detectedBy: DISKS,
    description: 'a stopping leader hands over to a slow disk',
    edits: [
      {
        file: 'src/core/server/balancing/leadership-transfer.ts',
        from: 'this.#node.health.isSlow(node)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2646',
    detectedBy: TIMER,
    description: 'a busy thread makes its disk seem slow',
    edits: [
      { file: 'src/core/server/health/sync-timer.ts', from: ' - (busyMs() - busyBeforeMs)', to: '' }
    ]
  },
  {
    id: 'M2647',
    detectedBy: TIMER,
    description: 'a busy thread hides a slow disk',
    edits: [
      {
        file: 'src/core/server/health/sync-timer.ts',
        from: ', this.#previousTickAt - startedAt',
        to: ''
      }
    ]
  },
  {
    id: 'M2648',
    detectedBy: 'test/unit/core/server/health/slow-disk.test.ts',
    description: 'a relapse does not prolong the recovery',
    edits: [{ file: 'src/core/mesh/links/probation.ts', from: 'isRelapse ?', to: 'false ?' }]
  },
  {
    id: 'M2649',
    detectedBy: DELAYS,
    description: 'merges pause writes for a slow disk',
    edits: [
      {
        file: 'src/core/placement/placement-driver.ts',
        from: '!health.isTooSlowToMerge(node)',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2650',
    detectedBy: STATUS,
    description: 'a blocked merge holds status --wait',
    edits: [{ file: 'src/cli/cluster/status.ts', from: ' || isBlocked', to: '' }]
  },
  {
    id: 'M2651',
    detectedBy: 'test/unit/cli/cluster/change.test.ts',
    description: 'blocked moves get an estimate of their time',
    edits: [{ file: 'src/cli/cluster/change.ts', from: ' && !isStuck', to: '' }]
  },
  {
    id: 'M2652',
    detectedBy: DELAYS,
    description: 'any blocked work ends every wait',
    edits: [
      { file: 'src/cli/cluster/change.ts', from: ' && hasTakenEffect(change, placement)', to: '' }
    ]
  },
  {
    id: 'M2653',
    detectedBy: STATUS,
    description: 'a zone with a majority goes unreported',
    edits: [{ file: 'src/core/placement/status/advice.ts', from: '...zoneWarnings(view),', to: '' }]
  },
  {
    id: 'M2654',
    detectedBy: 'test/simulation/health/backup-time.test.ts',
    description: 'a backup is recorded in the future',
    edits: [
      {
        file: 'src/core/state/cluster-map/cluster.ts',
        from: 'Math.min(change.time, now)',
        to: 'change.time'
      }
    ]
  },
  {
    id: 'M2740',
    detectedBy: MERGES,
    description: 'a merge pauses writes without a trial',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-changer.ts',
        from: "outcome === 'passed'",
        to: 'true'
      }
    ]
  },
  {
    id: 'M2741',
    detectedBy: MERGES,
    description: 'a trial ignores slow flushes',
    edits: [
      {
        file: 'src/core/placement/log-changes/merge-trial.ts',
        from: ', ...slowToFlush(nodes, this.#deps.flushMsOf)',
        to: ''
      }
    ]
  },
  {
    id: 'M2742',
    detectedBy: MERGES,
    description: 'a trial takes a distant member for a slow one',
    edits: [
      {
        file: 'src/core/placement/log-changes/merge-trial.ts',
        from: ' + (nodeReplicas.links.roundTripMs(node) ?? 0)',
        to: ''
      }
    ]
  },
  {
    id: 'M2743',
    detectedBy: MERGES,
    description: 'a merge does not wait for a distant member',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-changer.ts',
        from: ' + MERGE_ROUND_TRIPS_MAX * farthestMs',
        to: ''
      }
    ]
  },
  {
    id: 'M2744',
    detectedBy: DELAYS,
    description: 'a snapshot that keeps starting over goes unreported',
    edits: [
      {
        file: 'src/core/placement/status/snapshot-restarts.ts',
        from: 'count > RESTARTS_MIN',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2745',
    detectedBy: DELAYS,
    description: 'leader zones wait for blocked merges',
    edits: [
      {
        file: 'src/core/placement/log-changes/log-planner.ts',
        from: ' || entersLeaderZones(map, move)',
        to: ''
      }
    ]
  },
  {
    id: 'M2746',
    detectedBy: DISKS,
    description: 'a restart makes the others forget a slow disk',
    edits: [
      {
        file: 'src/core/server/health/node-health.ts',
        from: ' || this.#knownAsSlow.has(node)',
        to: ''
      }
    ]
  },
  {
    id: 'M2747',
    detectedBy: DISKS,
    description: 'a disk that hangs counts as fast',
    edits: [
      {
        file: 'src/core/server/health/node-health.ts',
        from: 'report?.isStalled ? undefined : ',
        to: ''
      }
    ]
  },
  {
    id: 'M2748',
    detectedBy: 'test/unit/core/placement/status/delay-tracker.test.ts',
    description: 'alternating faults of a node block nothing',
    edits: [
      { file: 'src/core/placement/status/delay-tracker.ts', from: 'node ?? cause', to: 'cause' }
    ]
  }
]
