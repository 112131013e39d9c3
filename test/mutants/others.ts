import type { Mutant } from './mutant.ts'

/** Faults in other areas that only seeds find. */
export const OTHER_MUTANTS: readonly Mutant[] = [
  {
    id: 'M31',
    description: 'a node accepts a cluster map older than its current map',
    edits: [
      {
        file: 'src/core/mesh/membership/map-manager.ts',
        from: 'if (received.map.epoch <= (known?.epoch ?? 0)) return',
        to: 'if (received.map.epoch === known?.epoch) return'
      }
    ]
  },
  {
    id: 'M35',
    description: 'the state machine reads the local clock when it applies an entry',
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: 'this.states.apply(entry, this.#findLog)',
        to: 'this.states.apply(entry, this.#findLog, this.#deps.clock.wall())'
      },
      {
        file: 'src/core/state/log-state.ts',
        from: 'Entry, findLog: FindLog): AppliedEntry {',
        to: 'Entry, findLog: FindLog, now = 0): AppliedEntry {'
      },
      {
        file: 'src/core/state/log-state.ts',
        from: '{ index, term }, data, findLog)',
        to: '{ index, term }, data, findLog, now)'
      },
      {
        file: 'src/core/state/log-state.ts',
        from: 'findLog: FindLog): AppliedEntry {\n    const body = decodeBody(data)',
        to:
          'findLog: FindLog, now = 0): AppliedEntry {\n' +
          '    const body = { ...decodeBody(data), time: Math.max(decodeBody(data).time, now) }'
      }
    ]
  },
  {
    id: 'M36',
    description: 'all commands of an entry get the entry index as their revision',
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: 'number: ++this.#counter,',
        to: 'number: Math.max(++this.#counter, 0) * 0 + this.#applied.index,'
      }
    ]
  },
  {
    id: 'M143',
    description: 'a scan skips the key at which a page had to end',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/scans.ts',
        from: '  return reverse ? keyAfter(key) : key\n',
        to: '  return reverse ? key : keyAfter(key)\n'
      }
    ]
  },
  {
    id: 'M144',
    description: 'a scan returns keys before all groups have been read up to them',
    edits: [
      {
        file: 'src/client/operations/scans/scan.ts',
        from: 'isFurther(least, rest, reverse)',
        to: 'isFurther(rest, least, reverse)'
      }
    ]
  },
  {
    id: 'M145',
    description: 'the sweeper deletes keys before their TTL has elapsed',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: '    if (current !== undefined) {\n      // The key has not',
        to: '    if (current !== undefined && context.time < 0) {\n' + '      // The key has not'
      },
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'if (expiresAt > now) return',
        to: 'if (expiresAt > now + 1_000) return'
      }
    ]
  },
  {
    id: 'M147',
    description: 'the sweeper stops after a sweep that finds no expired key',
    edits: [
      {
        file: 'src/core/state/keys/expiry-index.ts',
        from: '    this.#table.set(rowKey, NO_BYTES)\n    this.schedule(after)\n',
        to: '    this.#table.set(rowKey, NO_BYTES)\n'
      },
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'state.expiries.schedule(hasHeldKeys ? 0 : due.next)',
        to: 'if (due.keys.length > 0) state.expiries.schedule(hasHeldKeys ? 0 : due.next)'
      }
    ]
  },
  {
    id: 'M150',
    description: 'a change uses its revision as its position, even if it is committed later',
    edits: [
      {
        file: 'src/core/state/keys/keys.ts',
        from: '{ position, rowKey, record, revision: next.revision,',
        to: '{ position: next.revision, rowKey, record, revision: next.revision,'
      }
    ]
  },
  {
    id: 'M154',
    description: 'the cursor of the first change of a reply covers the whole reply',
    edits: [
      {
        file: 'src/client/operations/watches/watcher.ts',
        from: '? { position: next === undefined ? upTo : position }',
        to: '? { position: upTo }'
      }
    ]
  },
  {
    id: 'M2633',
    description: 'a low disk refuses a transaction that only deletes',
    edits: [
      {
        file: 'src/base/protocol/commands/operations.ts',
        from: "'keeps' : spaceOfWork(parts)",
        to: "'keeps' : 'grows'"
      }
    ]
  },
  {
    id: 'M8861',
    description: 'a page of keys ignores the expiry index',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/key-page.ts',
        from: 'if (records.size === 0) done(',
        to: 'if (records.size >= 0) done('
      }
    ],
    detectedBy: 'test/simulation/requests/count-and-clear.slow.test.ts'
  },
  {
    id: 'M8862',
    description: 'a page of keys shows those of a flushed database',
    edits: [
      {
        file: 'src/core/replication/multi-key-reads/key-page.ts',
        from: ' && state.databases.flushed.isEmpty',
        to: ''
      }
    ],
    detectedBy: 'test/simulation/requests/count-and-clear.slow.test.ts'
  },
  {
    id: 'M8803',
    description: 'a leader proposes a batch that its anchor should refuse',
    edits: [
      {
        file: 'src/core/replication/writes/batched-writes.ts',
        from: ' ?? state.rejectionOfBatch(command, log.clock.peek())',
        to: ''
      }
    ],
    detectedBy: 'test/simulation/requests/write-batches.slow.test.ts'
  },
  {
    id: 'M8801',
    description: 'a write of a batch overtakes a skipped write of its key',
    edits: [
      {
        file: 'src/base/protocol/commands/write-batch.ts',
        from: 'if (result === undefined) skippedKeys.push(key)',
        to: ''
      }
    ],
    detectedBy: 'test/unit/core/state/write-batch.test.ts'
  },
  {
    id: 'M8802',
    description: 'the anchor of a batch does not store its result',
    edits: [
      {
        file: 'src/core/state/state-machine.ts',
        from: 'this.#sessions.storeResult(session, command.seq, result)',
        to: ''
      }
    ],
    detectedBy: 'test/simulation/requests/write-batches.slow.test.ts'
  }
]
