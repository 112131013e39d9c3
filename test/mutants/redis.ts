import type { Edit, Mutant } from './mutant.ts'
import { JOIN_BEGUN_ROUND } from './rounds.ts'

const FAULTS = 'test/simulation/redis/faults.long.test.ts'
const COMMANDS = 'test/simulation/redis/commands.long.test.ts'
const DATABASES = 'test/unit/core/state/redis/databases.test.ts'
const FIELDS = 'test/simulation/redis/field-expiry.test.ts'
const CACHE = 'test/unit/core/storage/cache/write-back-cache.test.ts'
const ROUND_TRIPS = 'test/simulation/redis/round-trips.slow.test.ts'
const COLD_READS = 'test/simulation/storage/cold-reads.slow.test.ts'
const PIPELINES = 'test/simulation/redis/pipelines.slow.test.ts'
const CHUNKS = 'test/simulation/redis/chunked-writes.slow.test.ts'
const CHUNK_STATE = 'test/unit/core/state/commands/chunked-write.test.ts'
const MESSAGES = 'test/simulation/redis/message-order.slow.test.ts'
const BATCHING = 'test/simulation/redis/batching.test.ts'
const MEMBERS = 'test/unit/core/state/round-steps.test.ts'
const WATCH_RACE = 'test/simulation/redis/watch-race.slow.test.ts'
const READS = 'test/unit/interfaces/redis/read-queue.test.ts'

function mutant(id: string, description: string, detectedBy: string, edit: Edit): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const REDIS_MUTANTS: readonly Mutant[] = [
  mutant('M400', 'a batch applies although its keys have changed', FAULTS, {
    file: 'src/core/state/commands/redis-batches.ts',
    from: '!isSameState && !isCurrent(tables, batch, context.time)',
    to: 'false'
  }),
  mutant('M401', 'a batch applies although one of its commands has run', FAULTS, {
    file: 'src/core/state/commands/redis-batches.ts',
    from: 'session !== undefined && storedResult(session, answer.seq) !== undefined',
    to: 'false'
  }),
  mutant('M402', 'the answers of a batch are not stored', FAULTS, {
    file: 'src/core/state/commands/redis-batches.ts',
    from: 'if (storedResult(session, seq) !== undefined) continue',
    to: 'continue'
  }),
  mutant('M403', 'a wait times out without asking its leader', FAULTS, {
    file: 'src/interfaces/redis/executor/waits.ts',
    from: '    this.#cancelPoll()\n',
    to: '    this.#cancelPoll()\n    return this.#done(undefined)\n'
  }),
  mutant('M404', 'a Redis read reports an expiry that is not committed', FAULTS, {
    file: 'src/interfaces/redis/leader/local-rows.ts',
    from: " ?? 'held')",
    to: ')'
  }),
  mutant('M405', 'a read over several partitions is not confirmed', FAULTS, {
    file: 'src/interfaces/redis/executor/remote-rows.ts',
    from: 'this.#keys.size > 1 ? this.storedKeys : []',
    to: '[]'
  }),
  mutant('M406', 'the writes of an interrupted call stay in the draft', COMMANDS, {
    file: 'src/interfaces/redis/evaluation/evaluation.ts',
    from: 'this.draft.rollBack()',
    to: ''
  }),
  mutant('M407', 'the pages of a renamed key are swept', COMMANDS, {
    file: 'src/core/state/redis/pages.ts',
    from: 'this.#write(setKey(UNREFERENCED_PREFIX, next), undefined)',
    to: ''
  }),
  mutant('M408', 'WATCH misses a key that is created and deleted again', COMMANDS, {
    file: 'src/core/state/redis/key-creations.ts',
    from: 'if (this.#byHash.has(hash)) this.#byHash.set(hash, index)',
    to: ''
  }),
  mutant('M7940', 'WATCH misses a key that a transaction creates and deletes', BATCHING, {
    file: 'src/core/state/keys/keys.ts',
    from: 'if (!kept && (!stored || isExpired))',
    to: 'if (!kept && isExpired)'
  }),
  mutant('M7941', 'WATCH misses an expired key that a transaction creates and deletes', MEMBERS, {
    file: 'src/core/state/keys/keys.ts',
    from: 'if (!kept && (!stored || isExpired))',
    to: 'if (!kept && !stored)'
  }),
  mutant('M7942', 'WATCH misses a key that a member of a round creates and deletes', MEMBERS, {
    file: 'src/core/state/two-phase-commit/transactions.ts',
    from: 'else this.#keys.creations.record(key, context.index)',
    to: ''
  }),
  mutant('M409', 'the deletion of a stored key is not flushed', CACHE, {
    file: 'src/core/storage/cache/group-cache.ts',
    from: 'slot.mayBeStored ||= value !== undefined',
    to: 'if (value) batch.push({ key: stateKey(this.#prefix, key), value, wasStored })'
  }),
  mutant('M410', 'a Redis read joins a round that began before it', READS, JOIN_BEGUN_ROUND),
  mutant('M411', 'a key that has not been fetched counts as absent', COMMANDS, {
    file: 'src/interfaces/redis/executor/remote-rows.ts',
    from: 'if (keys.length > 0) this.fetch',
    to: 'if (2 * keys.length === this.#missingKeysMax) this.fetch'
  }),
  mutant('M412', 'an element is popped for a node that has not answered', FAULTS, {
    file: 'src/interfaces/redis/leader/blocked-writes.ts',
    from: '!request.isLocal && !this.#confirmed.has(originOf(request))',
    to: 'false'
  }),
  mutant('M413', 'the sweep of a flush does not wait for older transactions', DATABASES, {
    file: 'src/core/replication/sweeping/database-passes.ts',
    from: '!hasOlderIntents(state, pass)',
    to: 'true'
  }),
  mutant('M414', 'a read reports the expiry of a field that is not logged', FIELDS, {
    file: 'src/interfaces/redis/leader/leader-service.ts',
    from: 'due.length === 0',
    to: 'true'
  }),
  mutant('M420', 'a sender in a newer term confirms a deposed leader', ROUND_TRIPS, {
    file: 'src/core/replication/reads/read-index.ts',
    from: 'sender.term === raft.currentTerm',
    to: 'true'
  }),
  mutant('M421', 'a sender confirms a leader without a majority', ROUND_TRIPS, {
    file: 'src/core/replication/reads/read-index.ts',
    from: 'replica === sender.replica',
    to: 'true'
  }),
  mutant('M422', 'a sender confirms a leader before its first commit', ROUND_TRIPS, {
    file: 'src/core/replication/reads/read-index.ts',
    from: 'raft.committedInTerm &&',
    to: ''
  }),
  mutant('M423', 'a confirmed read ignores unapplied entries', COLD_READS, {
    file: 'src/core/replication/reads/read-index.ts',
    from: 'states.applied.index >= raft.commit',
    to: 'true'
  }),
  mutant('M1900', 'a command runs between two chunks', CHUNK_STATE, {
    file: 'src/core/state/state-machine.ts',
    from: 'this.chunks.pending && !runsBesideChunks(operation)',
    to: 'false'
  }),
  mutant('M1901', 'a flush forgets the pending chunks', CHUNK_STATE, {
    file: 'src/core/state/state-machine.ts',
    from: 'chunks: this.chunks.pending,',
    to: ''
  }),
  mutant('M2920', 'messages are delivered in their order of arrival', MESSAGES, {
    file: 'src/interfaces/redis/executor/message-order.ts',
    from: 'return !hasGap && ',
    to: 'return '
  }),
  mutant('M2921', 'a call across partitions does not number its messages', MESSAGES, {
    file: 'src/interfaces/redis/executor/sequence-numbers.ts',
    from: 'outcome.messages.every(isEvent)',
    to: 'true'
  }),
  mutant('M2922', 'PUBLISH overtakes the held messages of its connection', MESSAGES, {
    file: 'src/interfaces/redis/executor/broadcast.ts',
    from: 'afterSerial = this.#serial',
    to: 'afterSerial = 0'
  }),
  mutant('M1902', 'keys are readable between two chunks', CHUNKS, {
    file: 'src/core/replication/partition/read-view.ts',
    from: 'return this.#replica.state.chunks.pending === undefined',
    to: 'return true'
  }),
  mutant('M1903', 'a strong read does not wait for the last chunk', CHUNKS, {
    file: 'src/core/replication/reads/leader-reads.ts',
    from: 'tryRead()\n    if (view !== undefined) run',
    to: 'tryPeek()\n    if (view !== undefined) run'
  }),
  mutant('M1904', 'a watch gets the first chunks alone', CHUNKS, {
    file: 'src/core/replication/watches/watch-reply.ts',
    from: 'const end = replica.position',
    to: 'const end = state.counter'
  }),
  mutant('M1905', 'a waiting watch skips the later chunks', CHUNKS, {
    file: 'src/core/replication/watches/watches.ts',
    from: 'matchedUpTo = replica.position',
    to: 'matchedUpTo = replica.state.counter'
  }),
  mutant(
    'M1906',
    'a slow script skips the checks of its batch',
    'test/simulation/redis/long-calls.slow.test.ts',
    {
      file: 'src/interfaces/redis/leader/long-write.ts',
      from: 'else if (this.rows.isCurrent(result.changes))',
      to: 'else if (!this.rows.hasChanged)'
    }
  ),
  mutant('M8370', 'EXEC commits behind writes that its leader has not applied', WATCH_RACE, {
    file: 'src/interfaces/redis/leader/local-rows.ts',
    from: 'writes.last?.isDone === false',
    to: 'writes.last === null'
  }),
  mutant('M8371', 'EXEC across partitions misses a key that was created and deleted', WATCH_RACE, {
    file: 'src/interfaces/redis/executor/distributed-call.ts',
    from: 'noCreationAfter: applied',
    to: 'noCreationAfter: 2 ** 40'
  }),
  mutant(
    'M8373',
    'a slow EXEC misses a key that one transaction has created and deleted',
    'test/simulation/redis/long-calls.slow.test.ts',
    {
      file: 'src/interfaces/redis/leader/long-write.ts',
      from: 'revision === 0',
      to: 'revision < 0'
    }
  ),
  mutant('M853', 'a pipelined command overtakes one for the same partition', PIPELINES, {
    file: 'src/interfaces/redis/executor/pipeline.ts',
    from: 'const run = isSent ? null : runs.get(group)',
    to: 'if (isSent) continue\n      const run = runs.get(group)'
  })
]
