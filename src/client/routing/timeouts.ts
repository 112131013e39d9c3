import { assert } from '../../base/platform/assert.ts'
import { decodeCommand, encodeCommand } from '../../base/protocol/commands/command.ts'
import { TIMEOUT_MS_MAX, transferMsMax } from '../../base/protocol/limits.ts'
import { type Call, deadlineFailure, type GroupRoute } from './calls/call.ts'
import { OVERLOADED_TIMEOUTS_MAX } from './calls/retry.ts'
import type { CallKind } from './calls/types.ts'
import type { Routing } from './dispatch.ts'
import { SILENCE_MS } from './links/link-speeds.ts'

/** The timeouts of these polls are not the caller's. They only detect a node that has failed. */
export const POLLS: ReadonlySet<CallKind> = new Set(['watch', 'await-keys', 'await-jobs'])
/** The timeout of each further attempt to learn an outcome, without the time of the transfer. */
const OUTCOME_TIMEOUT_MS = 10_000

/** Fails a call at its deadline, unless it is a poll or has a `waiter`, which no user times. */
export function onDeadline(routing: Routing, call: Call, problem: string, now: number): void {
  const { dispatcher } = routing
  const isAwaited = call.options.waiter?.isAbandoned === false && call.mayApply
  const isOverdue = isAwaited && call.overloadedTimeouts !== undefined
  if ((isOverdue || POLLS.has(call.operation.kind)) && isReplyArriving(routing, call, now)) {
    call.deadline = now + SILENCE_MS
    dispatcher.wakeAt(call, call.wakeAt)
  } else if (isAwaited && (call.overloadedTimeouts ?? 0) < OVERLOADED_TIMEOUTS_MAX)
    askForOutcome(routing, call, now)
  else dispatcher.fail(call, deadlineFailure(call, problem), now)
}

const isReplyArriving = ({ links }: Routing, { copies }: Call, now: number): boolean =>
  copies.some((it) => links.isReceiving(it, now - SILENCE_MS) && now - it.sentAt < TIMEOUT_MS_MAX)

/** The earlier requests count as lost, because nodes drop an expired request without a reply. */
function askForOutcome({ requests, dispatcher }: Routing, call: Call, now: number): void {
  const { body, ticket } = call
  assert(body !== undefined, 'a write in doubt was never sent')
  const isOverloaded = call.rejection?.code === 'overloaded'
  call.overloadedTimeouts = isOverloaded ? (call.overloadedTimeouts ?? 0) + 1 : 0
  call.rejection = undefined
  const operation = call.options.waiter?.withdraw?.()
  call.body = operation === undefined ? body : encodeCommand({ ...decodeCommand(body), operation })
  call.deadline = now + OUTCOME_TIMEOUT_MS + transferMsMax(call.body.length)
  // The write's groups, of which some may be healthy, keep all later results of its session.
  if (ticket !== undefined) dispatcher.numbering.retire(ticket.session, now)
  for (const copy of call.copies) {
    requests.forget(copy)
    dispatcher.dropCopy(call, copy)
  }
  call.inDoubt = true
  dispatcher.send(call, call.route as GroupRoute, now)
}
