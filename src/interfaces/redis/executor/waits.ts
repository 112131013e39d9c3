import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { type Call, completed, type Outcome, type Waiting } from '../../../client/redis/call.ts'
import { decodeOutcomes, encodeQuery, type Query } from '../../../client/redis/messages.ts'
import { decodeAnswer } from '../../../client/redis/remote-call.ts'
import { unknownOutcome } from '../../../client/routing/calls/call.ts'
import { OVERLOADED_TIMEOUTS_MAX } from '../../../client/routing/calls/retry.ts'
import type {
  CallFailure,
  CallOutcome,
  OutcomeWaiter
} from '../../../client/routing/calls/types.ts'
import type { ExecutorDeps } from './deps.ts'
import { CALL_OPTIONS, failureReply, isTemporary } from './partition-client.ts'
import type { Lease } from './session-pool.ts'

export const POLL_RETRY_MS = 100

/** Gets the outcome of the call if it ran, and otherwise undefined. */
export type OnWaitEnded = (outcome: Outcome | undefined) => void

export interface Wait {
  /** Requests an early end of the wait. The blocked call may still run before the wait ends. */
  end(): void
  /** Whether it is not yet certain that the call has found no data. */
  isTentative?(): boolean
}

interface BlockedCall {
  readonly group: GroupId
  readonly call: Call
  /** When the call first blocked, on the Raft group's clock. */
  readonly since: number
  readonly applied: number
  readonly waiter: OutcomeWaiter
}

/**
 * A blocking write, such as `BLPOP`, that long-polls the leader of its partition. The polls and the
 * request that ends the wait share one command id, so only one of them takes effect. An element is
 * therefore neither lost to a timeout nor popped twice after a change of leader.
 */
export class LeaderWait implements Wait {
  readonly #deps: ExecutorDeps
  readonly #blocked: BlockedCall
  readonly #lease: Lease
  readonly #done: OnWaitEnded
  #isPolling = true
  /** Whether a poll has failed, and so may have taken effect. */
  #isInDoubt = false
  #cancelPoll: Cancel = () => {}

  constructor(deps: ExecutorDeps, blocked: BlockedCall, done: OnWaitEnded) {
    this.#deps = deps
    this.#blocked = blocked
    this.#lease = deps.waitSessions.lease(blocked.group, blocked.applied)
    this.#done = done
    this.#poll()
  }

  end(): void {
    if (!this.#isPolling) return
    this.#isPolling = false
    this.#cancelPoll()
    this.#withdraw(0)
  }

  /** Only the leader knows whether a poll has popped an element, so this asks until it answers. */
  #withdraw(overloadedTimeouts: number): void {
    const { group, waiter } = this.#blocked
    const { context } = this.#deps
    const body = encodeQuery(this.#query([]))
    context.call({ kind: 'evaluate', group, body }, CALL_OPTIONS, (outcome) => {
      if (outcome.ok || outcome.isSessionExpired || !isTemporary(outcome.failure))
        return this.#finish(outcome)
      const timeouts = outcome.failure.code === 'overloaded' ? overloadedTimeouts + 1 : 0
      if (waiter.isAbandoned || timeouts > OVERLOADED_TIMEOUTS_MAX) this.#finish(outcome)
      else context.timers.after(POLL_RETRY_MS, () => this.#withdraw(timeouts))
    })
  }

  #poll(): void {
    if (!this.#isPolling) return
    const { group, call } = this.#blocked
    this.#cancelPoll = this.#deps.client.poll(group, this.#query([[call]]), (outcome) => {
      if (!this.#isPolling) return
      if (!outcome.ok) this.#onPollFailed(outcome)
      else if (outcome.body.length === 0) this.#poll()
      else this.#finish(outcome)
    })
  }

  #onPollFailed(failed: CallFailure): void {
    if (!failed.isSessionExpired) {
      this.#isInDoubt = true
      this.#deps.context.timers.after(POLL_RETRY_MS, () => this.#poll())
      return
    }
    if (this.#isInDoubt) return this.#finish(failed)
    probe('redis: a blocked call begins again because its session has expired')
    this.#isPolling = false
    this.#lease.release()
    this.#done(undefined)
  }

  #query(runs: readonly (readonly Call[])[]): Query {
    const program = { settings: this.#deps.settings.settings, runs }
    return { type: 'wait', id: this.#lease.id, since: this.#blocked.since, program }
  }

  #finish(outcome: CallOutcome<'await-keys' | 'evaluate'>): void {
    this.#isPolling = false
    this.#lease.release()
    const answer = decodeAnswer(outcome, decodeOutcomes)
    if (answer.ok) this.#done(answer.value[0]?.[0])
    else {
      const reason = `the result of the blocking command did not arrive (${answer.failure.code})`
      this.#done(completed(failureReply(unknownOutcome(reason))))
    }
  }
}

/**
 * Waits until one of the keys may have changed, but does not run the command. Used for blocking
 * commands that can wait neither at a leader nor in a `PopQueue`.
 */
export function awaitChange(
  deps: ExecutorDeps,
  database: number,
  { blocked, revisions }: Waiting,
  done: OnWaitEnded
): Wait {
  const { layout } = deps.settings
  const keys = blocked.keys.map((key, at) => {
    return { storedKey: layout.storedKey(database, key), revision: revisions[at] ?? 0 }
  })
  const cancels: Cancel[] = []
  let hasEnded = false
  const end = (): void => {
    if (hasEnded) return
    hasEnded = true
    for (const cancel of cancels) cancel()
    done(undefined)
  }
  const onAnswer = ({ ok }: CallOutcome<'await-keys'>): void => {
    if (ok) end()
    else if (!hasEnded) cancels.push(deps.context.timers.after(POLL_RETRY_MS, end))
  }
  for (const [group, some] of Map.groupBy(keys, ({ storedKey }) =>
    layout.groupOfStored(storedKey)
  )) {
    cancels.push(deps.client.poll(group, { type: 'await-change', keys: some }, onAnswer))
  }
  return { end }
}
