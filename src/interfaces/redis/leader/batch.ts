import { LARGE_WRITE_BYTES } from '../../../base/protocol/limits.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { type Call, UNRESERVED_BYTES } from '../../../client/redis/call.ts'
import {
  callBytes,
  type Outcomes,
  outcomeBytes,
  type Program
} from '../../../client/redis/messages.ts'
import { WORK } from '../../../core/server/recording/partition-work.ts'
import type { Evaluation, Step } from '../evaluation/evaluation.ts'
import { TOO_SLOW } from '../evaluation/inline-limit.ts'

export const BATCH_CALLS_MAX = 4_096
/** A batch takes no further call once its calls and replies have this size. */
const BYTES_TARGET = 1024 * 1024
/** A batch takes no further call after this time, so that the node can do its other work. */
const DURATION_MS_TARGET = 25

/** An evaluation that is limited in its number of calls, its size and its duration. */
export class Batch {
  readonly evaluation: Evaluation
  calls = 0
  replyBytes = 0
  isFull = false
  readonly #callsMax: number
  #callBytes = 0

  constructor(evaluation: Evaluation, callsMax: number) {
    this.evaluation = evaluation
    this.#callsMax = callsMax
  }

  get hasLargeCalls(): boolean {
    return this.#callBytes > this.calls * LARGE_WRITE_BYTES
  }

  /** Runs as much of the program as fits, and calls `onCompleted` after each completed call. */
  run({ settings, runs, reservedBytes }: Program, onCompleted?: (step: Step) => void): Step[][] {
    return runs.map((calls, at) => {
      const steps: Step[] = []
      let roomBytes = roomOf(reservedBytes?.[at])
      for (const call of calls) {
        if (this.isFull) break
        const earlierBytes = this.replyBytes
        const step = this.#runCall(call, settings.events, roomBytes)
        roomBytes -= this.replyBytes - earlierBytes
        steps.push(step)
        if (step.outcome.type !== 'completed') break
        onCompleted?.(step)
        // Stop after a change to the stored scripts or functions. The connection's next call must
        // wait until the cached copies are dropped.
        if (step.outcome.hasChangedCatalog) break
      }
      return steps
    })
  }

  #runCall(call: Call, events: string, roomBytes: number): Step {
    const { deps, startedAt } = this.evaluation
    const sampledAt = deps.requests?.keys.isDue() ? deps.clock.monotonic() : undefined
    const step = this.evaluation.run(call, events, roomBytes)
    if (sampledAt !== undefined) this.#sample(step, sampledAt)
    this.calls++
    this.#callBytes += callBytes(call)
    this.replyBytes += outcomeBytes(step.outcome)
    this.isFull =
      step.outcome === TOO_SLOW ||
      this.calls >= this.#callsMax ||
      this.#callBytes + this.replyBytes >= BYTES_TARGET ||
      deps.clock.monotonic() - startedAt >= DURATION_MS_TARGET
    return step
  }

  /** A request carries many calls, and a script may take as long as thousands of others. */
  #sample({ call, changed }: Step, startedAt: number): void {
    const { deps, layout } = this.evaluation
    const now = deps.clock.monotonic()
    const work = Math.max(WORK.read, 1_000 * (now - startedAt)) + changed.length * WORK.write
    const named = call.commands
      .flatMap((argv) => deps.commands.keysOf(argv))
      .map((key) => ({ database: call.database, key }))
    const keys = named.length > 0 ? named : changed
    deps.requests?.addSample(
      keys.map(({ database, key }) => toBytes(layout.storedKey(database, key))),
      work,
      now
    )
  }
}

/** The size that the replies of a run may have. */
export const roomOf = (reservedBytes = Number.POSITIVE_INFINITY): number =>
  UNRESERVED_BYTES + reservedBytes

export function outcomesOf(runs: readonly (readonly Step[])[]): Outcomes {
  return runs.map((steps) => steps.map(({ outcome }) => outcome))
}

/** Only the programs of Redis connections have reservations. */
export const wantsLookups = ({ reservedBytes }: Program): boolean => reservedBytes !== undefined
