import type { Call, Outcome } from '../../../../client/redis/call.ts'
import { callBytes } from '../../../../client/redis/messages.ts'
import type { Blocked } from '../../../../client/redis/reply.ts'
import type { OutcomeWaiter } from '../../../../client/routing/calls/types.ts'
import { Evaluation } from '../../evaluation/evaluation.ts'
import { TimeSequence } from '../../evaluation/time-sequence.ts'
import type { ExecutorDeps } from '../deps.ts'
import { NO_ROWS } from '../remote-rows.ts'

/** A larger pop waits on its own, because a queue polls each key separately. */
const KEYS_MAX = 64
const CALL_BYTES_MAX = 16 * 1024

/** Gets undefined if the call has not run, and must be started again. */
export type OnAttempted = (outcome: Outcome | undefined) => void

/**
 * A blocking command on lists or sorted sets in several partitions. It blocks exactly if all of
 * `blocked.keys` are absent, so what one pop finds out holds for all others on those keys.
 */
export interface Pop {
  readonly call: Call
  readonly blocked: Blocked
  readonly waiter: OutcomeWaiter
  /** Runs `call` as a `DistributedCall` of the pop's connection. */
  runAlone(call: Call, done: OnAttempted): void
  /** Called at most once, when the keys appear to be absent. */
  onBlocked(): void
  /** Called instead of `done` if its wait was ended. */
  onEnded(): void
  readonly done: OnAttempted
}

/** How a blocking command waits if its keys are absent. Undefined unless it is a valid pop. */
export function describePop(deps: ExecutorDeps, call: Call): Blocked | undefined {
  if (callBytes(call) > CALL_BYTES_MAX) return undefined
  const { layout } = deps.settings
  const options = { source: NO_ROWS, layout, isReadOnly: true, times: new TimeSequence() }
  const { outcome } = new Evaluation(deps, options).run(call, '')
  if (outcome.type !== 'waiting') return undefined
  const { blocked } = outcome
  return blocked.type === 'stream' || blocked.keys.length > KEYS_MAX ? undefined : blocked
}
