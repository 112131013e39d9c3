import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { operationTypeOf } from '../../../base/protocol/command.ts'
import type { GroupId, LogId } from '../../../base/protocol/ids.ts'
import { logOf, placementOf } from '../../../base/protocol/log-placement.ts'
import type { Request } from '../../../base/protocol/request.ts'
import type { Step, StepReply } from '../../../base/protocol/step-batch.ts'
import { decodeSteps, encodeStepReplies, STEPS_MAX } from '../../../base/protocol/step-batch.ts'
import { LOCAL_COMMIT_MS } from '../../../base/protocol/timing.ts'
import type { RequestRouter } from '../../../client/routing/request-router.ts'
import type { Responder } from '../../replication/replies.ts'
import { decodeOrReject, ok } from '../../replication/replies.ts'
import type { CommandSender, OutcomeCallback } from '../steps.ts'

/** A larger command gains nothing from a batch. */
const COMMAND_BYTES_MAX = 4 * 1024
/** If batches take longer than this, as between regions, waiting would only add to that. */
const SLOW_MS = 2 * LOCAL_COMMIT_MS

export interface StepBatchDeps {
  readonly call: RequestRouter['call']
  readonly clock: Clock
  readonly timers: Timers
  readonly map: () => ClusterMap | undefined
}

interface PendingStep extends Step {
  readonly deadline: number
  readonly done: OutcomeCallback
}

/**
 * Sends the PREPAREs of one turn to each log in one request, and likewise the RESOLVEs. They go
 * apart, because a leader may delay a RESOLVE. Both are idempotent, so a step that its batch leaves
 * without a result is simply sent again alone, with the usual retries.
 *
 * While a batch of PREPAREs is in flight, further ones for that log wait, so that they share a
 * request and an entry. RESOLVEs never wait, because the client may already be using their keys.
 */
export class StepBatches implements CommandSender {
  readonly #single: CommandSender
  readonly #deps: StepBatchDeps
  readonly #pending = {
    resolve: new Map<LogId, PendingStep[]>(),
    prepare: new Map<LogId, PendingStep[]>()
  }
  readonly #awaitedLogs = new Set<LogId>()
  /** The logs that took longer than SLOW_MS for their last batch. */
  readonly #slowLogs = new Set<LogId>()
  #isScheduled = false

  constructor(single: CommandSender, deps: StepBatchDeps) {
    this.#single = single
    this.#deps = deps
  }

  send(group: GroupId, command: Uint8Array, timeoutMs: number, done: OutcomeCallback): void {
    const type = operationTypeOf(command)
    const map = this.#deps.map()
    const placement = map && placementOf(map, group)
    if (
      placement === undefined ||
      command.length > COMMAND_BYTES_MAX ||
      (type !== 'prepare' && type !== 'resolve')
    ) {
      this.#single.send(group, command, timeoutMs, done)
      return
    }
    const steps = this.#pending[type].get(logOf(placement))
    const step = { group, command, deadline: this.#deps.clock.monotonic() + timeoutMs, done }
    if (steps === undefined) this.#pending[type].set(logOf(placement), [step])
    else steps.push(step)
    this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#deps.timers.soon(this.#flush)
  }

  /** RESOLVEs go first, because a PREPARE may need the keys that they release. */
  readonly #flush = (): void => {
    this.#isScheduled = false
    const { resolve, prepare } = this.#pending
    for (const [log, steps] of [...resolve]) {
      resolve.delete(log)
      this.#sendAll(log, steps)
    }
    for (const [log, steps] of [...prepare]) {
      if (this.#awaitedLogs.has(log)) continue
      prepare.delete(log)
      this.#sendAll(log, steps, steps.length > 1 ? this.#await(log) : undefined)
    }
  }

  /** Holds the log's next PREPAREs back. Returns the function to call when the reply arrives. */
  #await(log: LogId): () => void {
    const { clock, timers } = this.#deps
    const sentAt = clock.monotonic()
    let isAwaited = !this.#slowLogs.has(log)
    if (isAwaited) this.#awaitedLogs.add(log)
    const resume = (): void => {
      if (!isAwaited) return
      isAwaited = false
      this.#awaitedLogs.delete(log)
      this.#schedule()
    }
    // PREPAREs wait at most this long for the previous batch to their log.
    const stopTimer = timers.after(LOCAL_COMMIT_MS, resume)
    return () => {
      stopTimer()
      resume()
      if (clock.monotonic() - sentAt > SLOW_MS) this.#slowLogs.add(log)
      else this.#slowLogs.delete(log)
    }
  }

  /** `onReply` is for the first request. */
  #sendAll(log: LogId, steps: readonly PendingStep[], onReply?: () => void): void {
    for (let from = 0; from < steps.length; from += STEPS_MAX)
      this.#sendBatch(log, steps.slice(from, from + STEPS_MAX), from === 0 ? onReply : undefined)
  }

  #sendBatch(group: LogId, steps: readonly PendingStep[], onReply?: () => void): void {
    const first = steps[0] as PendingStep
    if (steps.length === 1) {
      this.#sendAlone(first)
      return
    }
    this.#deps.call(
      { kind: 'steps', group, steps },
      { timeoutMs: this.#timeLeft(first), admitted: true },
      (outcome) => {
        onReply?.()
        for (const [i, step] of steps.entries()) {
          const reply = outcome.ok ? outcome.replies[i] : undefined
          if (reply !== undefined) step.done({ type: 'result', ...reply })
          else if (!outcome.ok) step.done({ type: 'unknown' })
          else {
            probe('two-phase-commit: a step of a batch is sent again alone')
            this.#sendAlone(step)
          }
        }
      }
    )
  }

  #sendAlone(step: PendingStep): void {
    this.#single.send(step.group, step.command, this.#timeLeft(step), step.done)
  }

  #timeLeft({ deadline }: PendingStep): number {
    return Math.max(1, Math.ceil(deadline - this.#deps.clock.monotonic()))
  }
}

/** Such a step must not wait for long, because the reply has the votes of other transactions. */
export const isStepOfBatch = ({ id }: Request): boolean => id < 0

/** Serves a `steps` request. `handle` runs one step as a request of its own. */
export function serveSteps(
  request: Request,
  responder: Responder,
  handle: (step: Request, respond: Responder['respond']) => void
): void {
  const steps = decodeOrReject(request.body, decodeSteps, responder)
  if (steps === undefined) return
  const replies: StepReply[] = steps.map(() => undefined)
  let remaining = steps.length
  for (const [i, { group, command }] of steps.entries()) {
    // The ids of requests on a link are positive.
    const id = -(request.id * STEPS_MAX + i)
    handle(
      { ...request, id, kind: 'mutate', group, body: command },
      ({ outcome, applied, body }) => {
        if (outcome === 'ok') replies[i] = { applied, result: body }
        if (--remaining === 0) responder.respond(ok(0, encodeStepReplies(replies)))
      }
    )
  }
}
