import { probe } from '../../../base/platform/code-probe.ts'
import { RESULT, type Result } from '../../../base/protocol/commands/result.ts'
import type { Answer } from '../../../base/protocol/redis/operations.ts'
import { encodeOutcomes, type Outcomes } from '../../../client/redis/messages.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import {
  commandReply,
  leaderCommand,
  ok,
  type ReplyContent,
  rejected
} from '../../../core/replication/replies.ts'
import { NO_CHANGES } from '../evaluation/draft.ts'
import type { LongResult } from '../long-calls/long-call.ts'
import type { Queued } from './write-request.ts'

/** What a batch logs. */
export interface Effect {
  readonly changes: Omit<LongResult['changes'], 'bytes'>
  readonly answers: readonly Answer[]
  readonly requests: readonly Queued[]
  /** Whether small writes to other partitions of the log may overtake it. */
  readonly isLarge?: boolean
}

/** The result is undefined if the batch was rejected. */
export type OnLogged = (reply: ReplyContent, result: Result | undefined) => void

export const NO_EFFECT: Effect = { changes: NO_CHANGES, answers: [], requests: [] }

/** The rest of a request's timeout is for logging its answer, also on a busy machine. */
const WAITING_SHARE = 1 / 3
const SEQ_REUSED = rejected('invalid_argument', 'the sequence number belongs to another command')

/** Proposes a batch. Requires: the changes are valid for the applied state. */
export function logBatch(replica: Replica, effect: Effect, done: OnLogged): void {
  const { reads, writes, written, chunked } = effect.changes
  const { applied, counter } = replica.state
  const revisions = written.map(({ revision }) => revision)
  const changes = chunked ?? ({ type: 'store-batch', reads, writes, revisions } as const)
  const respond = (reply: ReplyContent): void =>
    done(reply, reply.outcome === 'ok' ? RESULT.decode(reply.body) : undefined)
  const command = leaderCommand({
    ...changes,
    index: applied.index,
    counter,
    answers: effect.answers
  })
  replica.mutate(command, { respond, isExpired: () => false }, effect.isLarge ?? false)
}

export function answerOf({ id }: Queued, replies: Uint8Array): Answer {
  const { session, seq, ackedUpTo, knownApplied } = id
  return { session, seq, ackedUpTo, knownApplied, replies }
}

/** Returns false if the request has not run yet. */
export function answerFromSession({ state }: Replica, { id, responder }: Queued): boolean {
  const stored = state.lookup(id.session, id.seq)
  if (stored === undefined) return false
  const { index } = state.applied
  if (stored.type === 'rejected') responder.respond(commandReply(index, stored))
  else if (stored.result.type !== 'evaluated') responder.respond(SEQ_REUSED)
  else responder.respond(ok(index, stored.result.replies))
  return true
}

/** Whether the request must get an answer before it times out, and its sender can repeat calls. */
export function needsEarlyAnswer(request: Queued, now: number): boolean {
  return request.program.reservedBytes !== undefined && isAnswerDue(request, now)
}

export const isAnswerDue = ({ receivedAt, timeoutMs }: Queued, now: number): boolean =>
  now - receivedAt >= WAITING_SHARE * timeoutMs

/**
 * Answers a request without running its calls, so that the sender repeats them with a new timeout.
 * The answer is logged, so no copy of the request can take effect later.
 */
export function answerEarly(
  replica: Replica,
  request: Queued,
  outcomes: Outcomes,
  done?: () => void
): void {
  probe('redis: a request is answered before its calls have run')
  const answers = [answerOf(request, encodeOutcomes(outcomes))]
  logBatch(replica, { ...NO_EFFECT, answers }, (reply, result) => {
    if (result === undefined) request.responder.respond(reply)
    else answerFromSession(replica, request)
    done?.()
  })
}
