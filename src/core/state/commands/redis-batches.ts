import type { Result } from '../../../base/protocol/commands/result.ts'
import type {
  EvaluationOperation,
  StoreBatch,
  StoreChunks
} from '../../../base/protocol/redis/operations.ts'
import { type CommandContext, type Keys, NO_LATER_REVISIONS } from '../keys/keys.ts'
import { CHUNK } from '../redis/chunks.ts'
import { type Rejection, type Session, type Sessions, storedResult } from '../sessions/sessions.ts'
import type { Transactions } from '../two-phase-commit/transactions.ts'
import type { ChunkedWrite } from './chunked-write.ts'
import { NOT_EVALUATED } from './misplaced-commands.ts'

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
const DONE = { type: 'done' } as const

export function runEvaluation(
  tables: BatchTables,
  operation: EvaluationOperation,
  context: CommandContext
): Result | Rejection {
  if (operation.type === 'evaluate') return NOT_EVALUATED
  if (operation.type === 'apply-chunk') return { ...DONE, ...tables.chunks.applyNext(context) }
  if (operation.type !== 'sweep-pages') return storeBatch(tables, operation, context)
  tables.keys.pages.sweep(operation)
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
  if (isSameState ? meetsScan(tables, batch) : !isCurrent(tables, batch, context.time))
    return OUTDATED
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
  let later = NO_LATER_REVISIONS
  if (batch.type === 'store-chunks') tables.chunks.begin(batch, context.number)
  else later = keys.applyEvaluated(batch.writes, context)
  for (const [at, { seq, replies }] of batch.answers.entries()) {
    const session = admitted[at] as Session
    // Do not store a result that a later command in this batch has already acknowledged.
    if (storedResult(session, seq) !== undefined) continue
    sessions.storeResult(session, seq, { type: 'evaluated', replies: new Uint8Array(replies) })
  }
  return { type: 'written', revision: context.number, ...later }
}

/** Another partition may have stored a range intent for the whole log since the evaluation. */
function meetsScan({ transactions }: BatchTables, batch: StoreBatch | StoreChunks): boolean {
  if (!transactions.holdsAny) return false
  const lists = batch.type === 'store-batch' ? [batch] : batch.chunks.values().map(CHUNK.decode)
  return lists.some(({ writes }) => writes.some(({ key }) => transactions.isScanned(key)))
}

function isCurrent(
  { transactions }: BatchTables,
  batch: StoreBatch | StoreChunks,
  time: number
): boolean {
  if (batch.type === 'store-chunks') return false
  const isAt = (key: Uint8Array, revision: number | undefined): boolean => {
    if (transactions.holdsAny && transactions.blockerOf(key) !== undefined) return false
    return (transactions.read(key, time, 'head')?.revision ?? 0) === revision
  }
  return (
    batch.reads.every(({ key, revision }) => isAt(key, revision)) &&
    batch.writes.every(({ key }, at) => isAt(key, batch.revisions[at]))
  )
}
