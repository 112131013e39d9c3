import { ByteReader, ByteWriter } from '../../base/protocol/bytes.ts'
import {
  type Command,
  type DecisionType,
  encodeCommand,
  type Operation
} from '../../base/protocol/commands/command.ts'
import { type AbortReason, RESULT, type Result } from '../../base/protocol/commands/result.ts'
import type { DigestRange } from '../../base/protocol/commit/range-check.ts'
import type { TransactionId } from '../../base/protocol/commit/transaction.ts'
import type { Code, RoutingCode } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { Replica } from '../replication/replica.ts'
import { ok, type ReplyContent, type Responder, rejected, unknown } from '../replication/replies.ts'

// How the steps of two-phase commit are sent, and what their answers mean.

export type CommandOutcome =
  | { readonly type: 'result'; readonly result: Result; readonly applied: number }
  /** The command had no effect and never will. `waitMs` is the retry delay after overload. */
  | {
      readonly type: 'refused'
      readonly code: string
      readonly message: string
      readonly waitMs: number
      /**
       * The group's applied index. If set, `overloaded` concerns only this group, and does not
       * shrink the client's window.
       */
      readonly applied?: number
    }
  | { readonly type: 'unknown' }

/** Called exactly once. */
export type OutcomeCallback = (outcome: CommandOutcome) => void

/** The local leader of the partition that stores a decision. */
export interface Anchor extends Pick<Replica, 'group' | 'state' | 'submitterOf'> {
  readonly log: Pick<Replica['log'], 'group' | 'commitMs' | 'states'> & {
    readonly clock: { peek(): number }
  }
}

/** Sends a command to a group's leader, with retries, keeping the command's `session` and `seq`. */
export interface CommandSender {
  send(group: GroupId, command: Command, timeoutMs: number, onOutcome: OutcomeCallback): void
}

export interface StepSender extends CommandSender {
  /** The timeout of one step. A transaction aborts if a participant does not vote within it. */
  stepMs(): number
}

export interface StepDeps extends StepSender {
  /** Scans the ranges. Calls `done` with a reason unless all of them satisfy their checks. */
  verifyRanges(checks: readonly DigestRange[], done: (why?: AbortReason) => void): void
}

/** Proposes a command of the coordinator. */
export function submitAt(anchor: Anchor, command: Command, done: OutcomeCallback): void {
  let isAnswered = false
  let result: Result | undefined
  const responder: Responder = {
    respond: (answer) => {
      if (isAnswered) return
      isAnswered = true
      done(outcomeOfReply(answer, result))
    },
    // Ignore the client's timeout: the participants need the decision even if the client has left.
    isExpired: () => isAnswered
  }
  const onResult = (own: Result): void => {
    result = own
  }
  const submit = anchor.submitterOf(command)
  submit({ bytes: encodeCommand(command), command, responder, submit, onResult })
}

export function replyFor(outcome: CommandOutcome): ReplyContent {
  switch (outcome.type) {
    case 'result': {
      const writer = new ByteWriter(64)
      RESULT.write(writer, outcome.result)
      return ok(outcome.applied, writer.finish())
    }
    case 'refused':
      return rejected(outcome.code as Code | RoutingCode, outcome.message, {
        waitMs: outcome.waitMs,
        applied: outcome.applied ?? 0
      })
    default:
      return unknown(
        'the coordinator lost leadership before the outcome was confirmed; the transaction may ' +
          'or may not be committed'
      )
  }
}

function outcomeOfReply(reply: ReplyContent, result: Result | undefined): CommandOutcome {
  const { outcome, code, message, waitMs, body, applied } = reply
  if (outcome === 'unknown') return { type: 'unknown' }
  if (outcome === 'rejected') return { type: 'refused', code, message, waitMs, applied }
  return { type: 'result', result: result ?? RESULT.read(new ByteReader(body)), applied }
}

export function abortReasonOf(outcome: CommandOutcome): AbortReason {
  if (outcome.type === 'result')
    return outcome.result.type === 'aborted' ? outcome.result.why : 'ended'
  return outcome.type === 'refused' && outcome.code === 'overloaded' ? 'overloaded' : 'ended'
}

export function clientOutcome(outcome: CommandOutcome): CommandOutcome {
  // `gone` means that this is a late retry, and the anchor has forgotten the original outcome.
  const type = outcome.type === 'result' && outcome.result.type
  if (type === 'gone' || type === 'pending') return { type: 'unknown' }
  if (outcome.type !== 'result' || outcome.result.type !== 'ended') return outcome
  if (!outcome.result.committed) return { ...outcome, result: { type: 'aborted', why: 'ended' } }
  // The transaction committed. A retry gets its results, unless the client has acknowledged them.
  return { type: 'unknown' }
}

/** An idempotent command that any node may send. */
export function decisionCommand(
  { session, seq }: TransactionId,
  operation: Extract<Operation, { type: DecisionType }>
): Command {
  return { session, seq, ackedUpTo: 0, knownApplied: 0, operation }
}

/**
 * The decision implied by an anchor's result, if any. `gone` counts as aborted: the client has
 * already acknowledged the outcome, so any remaining part is a late duplicate. `known` and
 * `not-run` count as aborted because the idempotency key prevented this attempt from running.
 */
export function decisionOf(result: Result): 'committed' | 'aborted' | undefined {
  switch (result.type) {
    case 'transacted':
      return 'committed'
    case 'ended':
      return result.committed ? 'committed' : 'aborted'
    case 'aborted':
    case 'gone':
    case 'known':
    case 'not-run':
      return 'aborted'
    default:
      return undefined
  }
}
