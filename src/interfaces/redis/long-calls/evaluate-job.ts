import type { StoreChunks } from '../../../base/protocol/redis/operations.ts'
import { type Call, completed, type Outcome } from '../../../client/redis/call.ts'
import { replyBytes } from '../../../client/redis/codec.ts'
import { KeyLayout } from '../../../client/redis/key-layout.ts'
import { decodeProgram, encodeOutcomes } from '../../../client/redis/messages.ts'
import { errorReply, isArrayReply, isErrorReply, type Reply } from '../../../client/redis/reply.ts'
import { leaderCommand } from '../../../core/replication/replies.ts'
import { CHUNK, splitIntoChunks } from '../../../core/state/redis/chunks.ts'
import { lengthOf } from '../engine/rows.ts'
import type { RunnerDeps } from '../evaluation/call-runner.ts'
import { type Changes, NO_CHANGES } from '../evaluation/draft.ts'
import { Evaluation, INTERNAL_ERROR } from '../evaluation/evaluation.ts'
import { TimeSequence } from '../evaluation/time-sequence.ts'
import { CHANGE_BYTES_MAX, excessText } from '../evaluation/write-limits.ts'
import { encodeReply } from '../server/reply-encoder.ts'
import type { Job, JobResult } from './job.ts'
import { type Ask, JobRows } from './job-rows.ts'

/** From this size on, the event loop would need milliseconds to decode and encode a reply. */
const ENCODED_BYTES_MIN = 64 * 1024

/** What a worker keeps between its jobs. */
export type WorkerDeps = Pick<RunnerDeps, 'clock' | 'random' | 'measure' | 'commands'>

/** Runs in a worker. Once `ask` has thrown, the result is meaningless, or this throws too. */
export function evaluateJob(job: Job, ask: Ask, worker: WorkerDeps): JobResult {
  const { settings, runs } = decodeProgram(job.program)
  const call = runs[0]?.[0] as Call
  const source = new JobRows(job, ask, worker.clock)
  let problem: string | undefined
  const deps: RunnerDeps = {
    ...worker,
    replyBytesMax: job.replyBytesMax,
    scriptMsMax: job.scriptMsMax,
    clockOffsetMs: () => job.clockOffsetMs,
    isDiskLow: () => job.spaceProblems !== undefined,
    spaceProblem: (group) => job.spaceProblems?.[group],
    logger: { log: (_level, _event, fields) => (problem = `${fields?.reason}`) },
    catalog: catalogOf(ask),
    denial: (principal, permission, storedKey) =>
      principal === '' ? undefined : source.denial(permission, storedKey)
  }
  const layout = new KeyLayout(settings.placements, job.partitions)
  // `resultOf` applies the job's limit, once the size of the changes is known too.
  const roomBytes = Math.max(job.roomBytes, Number.MAX_SAFE_INTEGER)
  for (;;) {
    const times = new TimeSequence(job.lastUs)
    const evaluation = new Evaluation(deps, {
      source,
      layout,
      times,
      isReadOnly: false,
      group: job.group,
      seed: job.seed
    })
    const { outcome } = evaluation.run(call, settings.events, roomBytes)
    // Encoding the changed pages reads no key, so it need not precede this.
    if (!source.verifyGuesses()) continue
    const changes = evaluation.finish()
    return { ...resultOf(job, withEncodedReply(outcome, call, job.isResp3), changes), problem }
  }
}

function catalogOf(ask: Ask): RunnerDeps['catalog'] {
  const entries = new Map<string, string | undefined>()
  return {
    get: (name) =>
      entries.getOrInsertComputed(name, () => ask({ type: 'catalog', name }).texts?.[0]),
    set: (name, value) => entries.set(name, value)
  }
}

function resultOf(
  job: Job,
  outcome: Outcome,
  all: Changes | undefined
): Omit<JobResult, 'problem'> {
  if (all === undefined) return resultOf(job, INTERNAL_ERROR, NO_CHANGES)
  const chunked = chunkedChanges(all, job)
  const omitsReads = chunked !== undefined || all.reads.length > job.readsMax
  const changeBytes = all.bytes - (omitsReads ? all.readBytes : 0)
  const excess = excessText(changeBytes)
  if (excess !== undefined && all.writes.length > 0)
    return resultOf(job, completed(errorReply(excess)), NO_CHANGES)
  const encoded = encodeOutcomes([[outcome]], job.withLookups)
  const bytes = outcome.type === 'completed' ? replyBytes(outcome.reply) : 0
  // The sender need not reserve more for a write that the leader is going to refuse.
  if (bytes > job.roomBytes && changeBytes + encoded.length <= CHANGE_BYTES_MAX)
    return resultOf(job, { type: 'large-reply', bytes }, NO_CHANGES)
  const batch = {
    index: 0,
    counter: 0,
    reads: omitsReads ? [] : all.reads,
    writes: all.writes,
    revisions: all.written.map(({ revision }) => revision),
    answers: []
  }
  return {
    outcome: encoded,
    isWaiting: outcome.type === 'waiting',
    changes: leaderCommand(chunked ?? { type: 'store-batch', ...batch }).slice(),
    changeBytes,
    replacedBytes: all.written.reduce((sum, key) => sum + bytesOf(key), 0),
    omitsReads
  }
}

/**
 * Returns undefined if a batch is enough. A key with a TTL always needs chunks: it may expire
 * before the write commits, and only chunks are applied as of the time of their evaluation.
 */
function chunkedChanges(
  { writes, written }: Changes,
  { chunkRowsMax: rowsMax, time }: Job
): StoreChunks | undefined {
  if (rowsMax === undefined) return undefined
  const parts = splitIntoChunks(writes, (at) => bytesOf(written[at]), rowsMax)
  const hasTtl = written.some(({ head }) => head?.expiresAtMs !== undefined)
  if (parts.length < 2 && !hasTtl) return undefined
  const chunks = parts.map(CHUNK.encode)
  // A chunk that cannot be decoded would stop every replica.
  for (const chunk of chunks) CHUNK.decode(chunk)
  const onlyDeletes = writes.every(({ type }) => type === 'delete')
  return { type: 'store-chunks', index: 0, counter: 0, time, chunks, onlyDeletes, answers: [] }
}

/** The reply to a transaction remains an array, because the connection looks at its items. */
function withEncodedReply(outcome: Outcome, call: Call, isResp3: boolean | undefined): Outcome {
  if (outcome.type !== 'completed' || isResp3 === undefined) return outcome
  const encode = (reply: Reply): Reply =>
    typeof reply === 'object' && replyBytes(reply) >= ENCODED_BYTES_MIN && !isErrorReply(reply)
      ? { kind: 'encoded', text: encodeReply(reply, isResp3) }
      : reply
  const { reply } = outcome
  const isTransaction = call.watched !== undefined && isArrayReply(reply)
  return { ...outcome, reply: isTransaction ? reply.map(encode) : encode(reply) }
}

const bytesOf = (key: Changes['written'][number] | undefined): number =>
  key?.head ? lengthOf(key.head) : 0
