import type { Mutant } from './mutant.ts'

const CATCH_UP = 'test/simulation/storage/catch-up.long.test.ts'
const SUBSTITUTES = 'test/unit/core/placement/moves/substitutes.slow.test.ts'
const OWN_WRITES = 'test/simulation/storage/own-writes.slow.test.ts'
const WRITES = 'test/simulation/storage/low-disk-writes.slow.test.ts'

export const SPACE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2620',
    detectedBy: CATCH_UP,
    description: 'a replica never discards its state',
    edits: [
      {
        file: 'src/core/replication/snapshots/snapshot-space.ts',
        from: "mayDiscard() ? this.#verdict : 'keep'",
        to: "mayDiscard() && false ? this.#verdict : 'keep'"
      }
    ]
  },
  {
    id: 'M2621',
    detectedBy: CATCH_UP,
    description: 'a damaged replica discards its state while the only majority needs it',
    edits: [
      {
        file: 'src/core/replication/snapshots/discard-rule.ts',
        from: 'return isBehind',
        to: 'return true'
      }
    ]
  },
  {
    id: 'M2622',
    detectedBy: CATCH_UP,
    description: 'two damaged replicas discard their states at once',
    edits: [
      {
        file: 'src/core/replication/snapshots/discard-rule.ts',
        from: 'return !isDamaged || replica > self',
        to: 'return true'
      }
    ]
  },
  {
    id: 'M2623',
    detectedBy: CATCH_UP,
    description: 'a state is discarded before the only other copy is verified',
    edits: [
      {
        file: 'src/core/replication/snapshots/discard-rule.ts',
        from: "? 'verify' :",
        to: "? 'discard' :"
      }
    ]
  },
  {
    id: 'M2624',
    detectedBy: CATCH_UP,
    description: 'a replica without a state confirms writes after a restart',
    edits: [
      {
        file: 'src/core/local-replicas/open-replicas.ts',
        from: 'log.isDiscarded = deps',
        to: 'log.isDiscarded &&= deps'
      }
    ]
  },
  {
    id: 'M2625',
    detectedBy: CATCH_UP,
    description: 'a snapshot that does not fit is sent again at once',
    edits: [
      {
        file: 'src/core/replication/snapshots/incoming-snapshots.ts',
        from: '!space.isWorthTrying',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2626',
    detectedBy: SUBSTITUTES,
    description: 'a substitute may be a second replica in its zone',
    edits: [
      {
        file: 'src/core/placement/moves/substitutes.ts',
        from: '[zoneOf, machineOf].every',
        to: '[machineOf].every'
      }
    ]
  },
  {
    id: 'M2627',
    detectedBy: SUBSTITUTES,
    description: 'a move returns to a node that was too small',
    edits: [
      {
        file: 'src/core/placement/moves/substitutes.ts',
        from: 'this.#failed.get(log)?.has(node) === true',
        to: 'false'
      }
    ]
  },
  {
    id: 'M2628',
    detectedBy: SUBSTITUTES,
    description: 'an unusable spare is chosen',
    edits: [
      {
        file: 'src/core/placement/consistent-hashing/spares.ts',
        from: 'Number(unusable.has(id))',
        to: 'Number(unusable.has(id) && false)'
      }
    ]
  },
  {
    id: 'M2629',
    detectedBy: SUBSTITUTES,
    description: 'a running move keeps a node that has run out of space',
    edits: [
      {
        file: 'src/core/placement/placement-driver.ts',
        from: '(mustFinish && !isRedirected)',
        to: 'mustFinish'
      }
    ]
  },
  {
    id: 'M2630',
    detectedBy: WRITES,
    description: "a transaction's anchor checks only its own disks",
    edits: [
      {
        file: 'src/core/replication/writes/disk-space.ts',
        from: '? operation.parts : [replica]',
        to: '? [replica] : [replica]'
      }
    ]
  },
  {
    id: 'M2631',
    detectedBy: WRITES,
    description: 'a longer value counts as a renewal',
    edits: [
      {
        file: 'src/core/replication/writes/disk-space.ts',
        from: 'write.value.length <= stored.value.length',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2632',
    detectedBy: WRITES,
    description: 'a low disk uses up the attempts of a job',
    edits: [
      {
        file: 'src/layers/queue/worker.ts',
        from: "hasCode(error, 'unavailable') &&",
        to: 'false &&'
      }
    ]
  },
  {
    id: 'M2633',
    description: 'a low disk refuses a transaction that only deletes',
    edits: [
      {
        file: 'src/base/protocol/operations.ts',
        from: "'keeps' : spaceOfWork(parts)",
        to: "'keeps' : 'grows'"
      }
    ]
  },
  {
    id: 'M2720',
    detectedBy: SUBSTITUTES,
    description: 'a node that is too small gets the same copy again at once',
    edits: [
      {
        file: 'src/core/placement/moves/substitutes.ts',
        from: 'until: now + avoidMs',
        to: 'until: now'
      }
    ]
  },
  {
    id: 'M2721',
    detectedBy: SUBSTITUTES,
    description: 'a drain that waits holds up a repair',
    edits: [
      {
        file: 'src/core/placement/moves/substitutes.ts',
        from: 'leaving.length <= blocked.length',
        to: 'true'
      }
    ]
  },
  {
    id: 'M2722',
    detectedBy: CATCH_UP,
    description: 'the simulated disk ignores value files',
    edits: [
      {
        file: 'src/testing/simulation/state-store.ts',
        from: 'let bytes = this.#otherBytes()',
        to: 'let bytes = 0'
      }
    ]
  },
  {
    id: 'M2723',
    detectedBy: WRITES,
    description: 'a low disk refuses wills',
    edits: [
      {
        file: 'src/layers/aedes/publications.ts',
        from: 'this.#willPayloads.has(payload)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M8600',
    detectedBy: OWN_WRITES,
    description: 'a write is not charged to the free space',
    edits: [
      {
        file: 'src/core/replication/writes/disk-space.ts',
        from: 'if (shortfall === undefined) {',
        to: 'if (true) {'
      }
    ]
  },
  {
    id: 'M8961',
    detectedBy: OWN_WRITES,
    description: 'a follower that drops appends reports room',
    edits: [
      {
        file: 'src/core/replication/writes/disk-space.ts',
        from: 'entries.at(-1)?.index ?? 0',
        to: '0'
      }
    ]
  },
  {
    id: 'M8962',
    detectedBy: OWN_WRITES,
    description: 'a full follower relies on one that has no state',
    edits: [
      {
        file: 'src/core/replication/writes/disk-space.ts',
        from: ' && !diskSpace.hasDiscarded(node, log.group)',
        to: ''
      }
    ]
  },
  {
    id: 'M8963',
    detectedBy: OWN_WRITES,
    description: 'a low disk flushes only after a refusal',
    edits: [
      {
        file: 'src/core/replication/writes/write-budget.ts',
        from: '||= this.#appliedBytes > 0',
        to: '||= false'
      }
    ]
  },
  {
    id: 'M7833',
    detectedBy: 'test/unit/core/storage/cache/row-memory.slow.test.ts',
    description: 'spill files keep their space until their flush has ended',
    edits: [
      {
        file: 'src/core/storage/values/offloaded-row.ts',
        from: '    this.release()\n',
        to: ''
      },
      {
        file: 'src/core/storage/values/offloaded-row.ts',
        from: 'if (this.#readCopy === undefined) this.location',
        to: 'this.location'
      }
    ]
  },
  {
    id: 'M7834',
    detectedBy: 'test/unit/core/storage/cache/row-memory.slow.test.ts',
    description: 'a row that a flush has copied releases its spill file twice',
    edits: [
      {
        file: 'src/core/storage/values/offloaded-row.ts',
        from: 'if (this.#readCopy === undefined) this.location',
        to: 'this.location'
      }
    ]
  },
  {
    id: 'M7835',
    detectedBy: 'test/unit/core/storage/cache/row-memory.slow.test.ts',
    description: 'a flush does not report that it failed to delete a spill file',
    edits: [
      {
        file: 'src/core/storage/values/separated-store.ts',
        from: 'if (!attempt(() => this.#place(separated, references), done)) return',
        to: 'this.#place(separated, references)'
      }
    ]
  },
  {
    id: 'M7831',
    detectedBy: OWN_WRITES,
    description: 'the charges of a follower end before its entries are on the disk',
    edits: [
      {
        file: 'src/core/replication/writes/write-budget.ts',
        from: 'raft.persisted >= Math.min(index, raft.status.lastIndex)',
        to: 'raft.persisted >= 0'
      }
    ]
  },
  {
    id: 'M8964',
    detectedBy: OWN_WRITES,
    description: 'a follower counts renewals of locks as new data',
    edits: [
      {
        file: 'src/core/replication/writes/write-cost.ts',
        from: "!== 'store-chunks' ? 0 : bytes",
        to: "!== 'store-chunks' ? bytes : bytes"
      }
    ]
  },
  {
    id: 'M8601',
    detectedBy: OWN_WRITES,
    description: 'a full disk keeps its garbage',
    edits: [
      {
        file: 'src/core/storage/values/background-room.ts',
        from: 'usable < SCARCE_FACTOR * fullBytes &&',
        to: 'false &&'
      }
    ]
  },
  {
    id: 'M8602',
    detectedBy: 'test/unit/core/storage/values/kept-values.test.ts',
    description: 'a get finds the earlier record of a kept value',
    edits: [
      {
        file: 'src/core/storage/values/location-cache.ts',
        from: ' && shift === undefined',
        to: ''
      }
    ]
  },
  {
    id: 'M4200',
    detectedBy: 'test/simulation/storage/small-disks.long.test.ts',
    description: 'a follower fills its disk with the history that it missed',
    edits: [
      {
        file: 'src/core/replication/space/suspensions.ts',
        from: 'if (lacksRoom) for',
        to: 'if (false) for'
      }
    ]
  },
  {
    id: 'M4201',
    detectedBy: 'test/simulation/storage/small-disks.long.test.ts',
    description: 'a short shortage of space costs history',
    edits: [
      {
        file: 'src/core/replication/space/disk-shortage.ts',
        from: 'need === undefined || now < need.reviewAt',
        to: 'need === undefined'
      }
    ]
  },
  {
    id: 'M4202',
    detectedBy: 'test/simulation/storage/small-disks.long.test.ts',
    description: 'history is dropped for a disk that would stay low',
    edits: [
      {
        file: 'src/core/replication/space/history-room.ts',
        from: 'SCARCE_SHARE * whileLow : undefined',
        to: 'SCARCE_SHARE * whileLow : 0'
      }
    ]
  },
  {
    id: 'M4203',
    detectedBy: 'test/simulation/storage/small-disks.long.test.ts',
    description: 'a full disk limits the history of the others',
    edits: [
      {
        file: 'src/core/replication/space/voter-limits.ts',
        from: 'if (holdsForMajority(configuration, isNotFull)) continue',
        to: ''
      }
    ]
  }
]
