import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { Cluster } from '../moments/cluster.ts'
import { checkedSteps, hasChanges, type Seen, seenAfter } from '../moments/rollback.ts'
import type { StepQuery } from '../moments/step-reader.ts'
import type { Step } from '../moments/steps.ts'
import { StepEncoder } from './step-blocks.ts'

/** The contents of one file of changes. */
export interface StepBatch extends Seen {
  readonly stamp: Stamp
  /** Undefined if nothing has changed. Must be read before the next batch. */
  readonly blocks?: AsyncIterable<Uint8Array> | undefined
}

export const BATCH_MS = 5_000
/** A batch ends early at this size. */
const BATCH_BYTES = 6 * 1024 * 1024

/**
 * Yields a batch every BATCH_MS while the source advances. If the source fails or falls silent,
 * the steps that have arrived are still yielded, because they may be the last copy.
 */
export async function* stepBatches(
  source: Cluster,
  query: StepQuery,
  seen: Seen
): AsyncGenerator<StepBatch> {
  const stop = new AbortController()
  const signal = AbortSignal.any([stop.signal, source.signal ?? stop.signal])
  const steps = checkedSteps({ ...source, signal }, { ...query, perMillisecond: true }, seen)
  const collector = new Collector(source, steps, seen)
  try {
    for (;;) {
      const batch = await collector.collect()
      if (batch !== undefined) yield batch
      if (collector.failure !== undefined) throw collector.failure.error
    }
  } finally {
    stop.abort()
    await steps.return(undefined)
  }
}

class Collector {
  failure: { readonly error: unknown } | undefined
  readonly #source: Cluster
  readonly #steps: AsyncIterator<Step>
  #seen: Seen
  /** A read that outlasts its batch continues for the next one. */
  #reading: Promise<Step | undefined> | undefined

  constructor(source: Cluster, steps: AsyncIterator<Step>, seen: Seen) {
    this.#source = source
    this.#steps = steps
    this.#seen = seen
  }

  async collect(): Promise<StepBatch | undefined> {
    const encoder = new StepEncoder()
    let last: Step | undefined
    let isDue = false
    const due = Promise.withResolvers<undefined>()
    const cancel = this.#source.context.timers.after(BATCH_MS, () => {
      isDue = true
      due.resolve(undefined)
    })
    while (!isDue && !last?.isPartial && encoder.bytes < BATCH_BYTES) {
      const step = await this.#next(due.promise)
      if (step === undefined) break
      if (hasChanges(step) || step.isPartial) encoder.add(step)
      this.#seen = seenAfter(this.#seen, step)
      last = step
    }
    cancel()
    if (last === undefined) return undefined
    const blocks = encoder.bytes > 0 ? this.#blocks(encoder, last) : undefined
    return { ...this.#seen, stamp: last.stamp, blocks }
  }

  /**
   * A file ends at a moment. The pieces that lead there can have any size, so they are streamed.
   */
  async *#blocks(encoder: StepEncoder, last: Step): AsyncGenerator<Uint8Array> {
    yield* encoder.take()
    for (let step: Step | undefined = last; step.isPartial;) {
      step = await this.#next()
      if (step === undefined) throw this.failure?.error
      encoder.add(step)
      yield* encoder.take()
    }
  }

  /** Returns undefined after a failure, or if the batch is due first. */
  async #next(due?: Promise<undefined>): Promise<Step | undefined> {
    this.#reading ??= this.#steps.next().then(
      ({ value }) => value,
      (error: unknown) => {
        this.failure = { error }
      }
    )
    const step = await (due === undefined ? this.#reading : Promise.race([this.#reading, due]))
    if (step !== undefined) this.#reading = undefined
    return step
  }
}
