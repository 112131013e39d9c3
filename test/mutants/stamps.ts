import type { Edit, Mutant } from './mutant.ts'

const STATE = 'test/unit/core/state/log/stamps.test.ts'
const NODES = 'test/simulation/logs/stamps.slow.test.ts'

function mutant(id: string, description: string, detectedBy: string, edit: Edit): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const STAMP_MUTANTS: readonly Mutant[] = [
  mutant('M3100', 'a leader with an earlier time lowers the stamp', STATE, {
    file: 'src/core/state/log/stamps.ts',
    from: 'Math.max(stampAfter(ofLog), proposed)',
    to: 'proposed'
  }),
  mutant('M3101', 'a flush forgets the stamp', STATE, {
    file: 'src/core/state/state-machine.ts',
    from: 'stamp: this.stamps.applied,',
    to: ''
  }),
  mutant('M3102', 'a split does not give the stamp to the new log', STATE, {
    file: 'src/core/state/log-state.ts',
    from: '[this.host, host.state]',
    to: '[this.host]'
  }),
  mutant('M3103', 'a split takes the stamp from the old log', STATE, {
    file: 'src/core/state/log-state.ts',
    from: '[this.host, host.state]',
    to: '[host.state]'
  }),
  mutant('M3104', 'a merge ignores the stamp of the adopted log', STATE, {
    file: 'src/core/state/log-state.ts',
    from: 'Math.max(this.#stamp, state.stamps.applied)',
    to: 'this.#stamp || state.stamps.applied'
  }),
  mutant('M3105', 'a leader ignores the stamps that it has heard', NODES, {
    file: 'src/core/replication/time/stamp-clock.ts',
    from: 'stampAfter(this.#highest)',
    to: '1'
  }),
  mutant('M3106', 'a vote has no stamp without history', NODES, {
    file: 'src/core/server/requests/request-frames.ts',
    from: 'hasVote ? stamps.highest : stamps.outgoing',
    to: 'stamps.outgoing'
  }),
  mutant('M3107', 'a request has no stamp', NODES, {
    file: 'src/client/routing/links/node-links.ts',
    from: 'const stamp = this.#stamps.outgoing',
    to: 'const stamp = 0'
  }),
  mutant('M3108', 'a forwarded reply loses its stamp', NODES, {
    file: 'src/core/server/requests/request-frames.ts',
    from: 'answer.stamp !== undefined',
    to: 'false'
  }),
  mutant('M3109', "a client's stamp is forwarded unchecked", NODES, {
    file: 'src/core/server/requests/request-frames.ts',
    from: 'nodeReplicas.stamps.outgoing || undefined',
    to: 'request.stamp'
  }),
  mutant('M3110', "a client's stamp has no limit", NODES, {
    file: 'src/core/server/requests/request-frames.ts',
    from: 'stamps.observeClient(',
    to: 'stamps.observe('
  }),
  mutant('M3111', 'an idle node never hears of a stamp that is far ahead', NODES, {
    file: 'src/core/mesh/time/clock-queries.ts',
    from: 'reply.stamp ?? 0',
    to: '0'
  }),
  mutant('M3112', "a coordinator's RESOLVE has no stamp", NODES, {
    file: 'src/core/two-phase-commit/record-finisher.ts',
    from: 'committed, stamp }',
    to: 'committed }'
  }),
  mutant('M3113', "a resolver's RESOLVE has no stamp", NODES, {
    file: 'src/core/two-phase-commit/resolver.ts',
    from: 'committed, stamp }',
    to: 'committed }'
  }),
  mutant('M3114', 'a write precedes a transaction that has read its key', NODES, {
    file: 'src/core/replication/writes/leader-writes.ts',
    from: 'operation.stamp ?? 0',
    to: '0'
  }),
  mutant('M3115', 'each chunk has a stamp of its own', STATE, {
    file: 'src/core/state/commands/chunked-write.ts',
    from: 'applyAt(stamp,',
    to: 'applyAt(0,'
  }),
  mutant('M3116', 'a partition closes beyond a prepared part', STATE, {
    file: 'src/core/state/state-machine.ts',
    from: 'this.transactions.oldestStamp',
    to: 'Infinity'
  }),
  mutant('M3117', 'a partition closes beyond pending chunks', STATE, {
    file: 'src/core/state/state-machine.ts',
    from: 'this.chunks.pending?.stamp ?? Infinity',
    to: 'Infinity'
  }),
  mutant('M3118', 'a stamp is closed in the middle of its entry', STATE, {
    file: 'src/core/state/log/stamps.ts',
    from: 'this.#isInEntry = true',
    to: ''
  }),
  mutant('M3119', 'a sweep deletes a flushed key that has an intent', STATE, {
    file: 'src/core/state/keys/keys.ts',
    from: 'keys.findIndex(hasIntent)',
    to: '-1'
  }),
  mutant('M3120', 'a flush discards the write of an earlier commit', STATE, {
    file: 'src/core/state/keys/keys.ts',
    from: 'precedesFlush ? next : ',
    to: ''
  }),
  mutant('M3121', 'an entry that closes a stamp outdates a large write', NODES, {
    file: 'src/core/replication/time/stamp-closer.ts',
    from: 'writes.needsAdjacentEntries || ',
    to: ''
  }),
  mutant('M3122', 'a reader moves the stamps into the future', NODES, {
    file: 'src/core/replication/time/stamp-closer.ts',
    from: 'if (stamp > stamps.next()) return',
    to: ''
  })
]
