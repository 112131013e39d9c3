import type {
  EvaluationOperation,
  StoreBatch,
  StoreChunks
} from '../../../base/protocol/redis/operations.ts'
import type { Result } from '../../../base/protocol/result.ts'
import type { CommandContext, Keys } from '../keys.ts'
import { NOT_EVALUATED } from '../misplaced-commands.ts'
import { type Rejection, type Session, type Sessions, storedResult } from '../sessions.ts'
import type { Transactions } from '../transactions.ts'
import type { ChunkedWrite } from './chunked-write.ts'

interface BatchTables {
  readonly keys: Keys
  readonly sessions: Sessions
  readonly transactions: Transactions
  readonly chunks: ChunkedWrite
  /** See `EntryBody`. */
  readonly separatesReplies: boolean
}

/** The size of the answer that no call was evaluated. */
const NO_REPLIES_BYTES = 5
const OUTDATED: Result = { type: 'aborted', why: 'moved' }
const DONE: Result = { type: 'done' }

export function runEvaluation(
  tables: BatchTables,
  operation: EvaluationOperation,
  context: CommandContext
): Result | Rejection {
  if (operation.type === 'evaluate') return NOT_EVALUATED
  if (operation.type === 'sweep-pages') tables.keys.pages.sweep(operation)
  else if (operation.type === 'apply-chunk') tables.chunks.applyNext(context)
  else return storeBatch(tables, operation, context)
  return DONE
}

/**
 * Applies the rows that a leader computed from Redis commands, and stores each command's answer in
 * its session. Nothing is written if a key has changed since the evaluation, or if one of the
 * commands has already run or is rejected by its session.
 */
function storeBatch(
  tables: BatchTables,
  batch: StoreBatch | StoreChunks,
  context: CommandContext
): Result | Rejection {
  const { keys, sessions, separatesReplies } = tables
  const isSameState = context.index === batch.index + 1 && context.number === batch.counter + 1
  if (!isSameState && !isCurrent(tables, batch, context.time)) return OUTDATED
  const admitted: Session[] = []
  for (const answer of batch.answers) {
    const session = sessions.find(answer.session)
    if (session !== undefined && storedResult(session, answer.seq) !== undefined) return OUTDATED
    // Take a new counter value for each session, because sessions are ordered by the counter value
    // of their last use.
    const used = { index: context.index, time: context.time, number: context.nextNumber() }
    const countsReplies = !separatesReplies || answer.replies.length > NO_REPLIES_BYTES
    const result = sessions.admit(session, answer, used, countsReplies)
    if (typeof result === 'string') return result
    admitted.push(result)
  }
  if (batch.type === 'store-chunks') tables.chunks.begin(batch, context.number)
  else for (const write of batch.writes) keys.applyEvaluated(write, context)
  for (const [at, { seq, replies }] of batch.answers.entries()) {
    const session = admitted[at] as Session
    // Do not store a result that a later command in this batch has already acknowledged.
    if (storedResult(session, seq) !== undefined) continue
    sessions.storeResult(session, seq, { type: 'evaluated', replies: new Uint8Array(replies) })
  }
  return { type: 'written', revision: context.number }
}

function isCurrent(
  { transactions }: BatchTables,
  batch: StoreBatch | StoreChunks,
  time: number
): boolean {
  if (batch.type === 'store-chunks') return false
  const isAt = (key: Uint8Array, revision: number | undefined): boolean => {
    if (transactions.holdsAny && transactions.blockerOf(key) !== undefined) return false
    return (transactions.read(key, time)?.revision ?? 0) === revision
  }
  return (
    batch.reads.every(({ key, revision }) => isAt(key, revision)) &&
    batch.writes.every(({ key }, at) => isAt(key, batch.revisions[at]))
  )
}
