import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, spawn, suspend, Task } from '../../../base/platform/coroutine.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KeySpan, ScanEntry } from '../../../base/protocol/reads/scan.ts'
import type { ObservedGroup } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { CANCELLED, request } from '../requests.ts'
import { type ScanBatch, ScanStream, type StreamOptions } from './scan.ts'

const DELETES_IN_FLIGHT_MAX = 64

const RETRY_ADVICE = 'Repeat the call to delete the remaining keys.'

/** `deleted` counts confirmed deletes; after a failure, more keys may be gone. */
export type DeleteRangeOutcome = {
  readonly deleted: number
  readonly groups: readonly ObservedGroup[]
} & ({ readonly ok: true } | { readonly ok: false; readonly failure: Failure })

type Context = Pick<CallContext, 'call' | 'clock' | 'timers'>

interface DeleteOptions extends StreamOptions {
  readonly keeps?: ((entry: ScanEntry) => boolean) | undefined
}

/**
 * Scans the span and deletes its keys one by one, not atomically. Keys that are written during the
 * call may remain. `timeoutMs` applies to each request. Unless `deadline` is set, it also covers
 * the whole operation.
 */
export function deleteRange(
  context: Context,
  { groups, span }: { readonly groups: readonly GroupId[]; readonly span: KeySpan },
  options: DeleteOptions,
  done: (outcome: DeleteRangeOutcome) => void
): Cancel {
  const { deadline = context.clock.monotonic() + options.timeoutMs } = options
  const order = { reverse: false, keysOnly: true, limit: undefined } as const
  const deletion = new Deletion(context, { ...options, deadline })
  const query = { groups, span, ...order, consistency: 'strong', onRead: deletion.observe } as const
  spawn(deletion.run(new ScanStream(context, query, { ...options, deadline })), done)
  return () => deletion.cancel()
}

class Deletion {
  readonly #context: Context
  readonly #options: DeleteOptions & { readonly deadline: number }
  readonly #applied = new Map<GroupId, number>()
  readonly #deletes = new Set<Task>()
  #deleted = 0
  #isInDoubt = false
  /** The first failure. After it, no further delete is sent. */
  #failure: Failure | undefined
  #endRead: (batch: ScanBatch) => void = () => {}
  #onDeleteEnd = (): void => {}

  constructor(context: Context, options: DeleteOptions & { readonly deadline: number }) {
    this.#context = context
    this.#options = options
  }

  *run(stream: ScanStream): Coroutine<DeleteRangeOutcome> {
    while (this.#failure === undefined) {
      const batch = yield* suspend<ScanBatch>((done) => {
        this.#endRead = done
        stream.next(done)
      })
      if (!batch.ok) this.#fail(batch.failure)
      else if (batch.entries.length === 0) break
      else yield* this.#startDeletes(batch.entries.filter((entry) => !this.#options.keeps?.(entry)))
    }
    stream.stop()
    yield* this.#untilInFlight(0)
    const groups = [...this.#applied].map(([group, applied]) => ({ group, applied }))
    const progress = { deleted: this.#deleted, groups }
    if (this.#failure === undefined) return { ok: true, ...progress }
    return { ok: false, failure: this.#describe(this.#failure), ...progress }
  }

  /** Cancels the deletes in flight; they may still be applied. */
  cancel(): void {
    this.#fail(CANCELLED)
    for (const task of this.#deletes) task.interrupt()
  }

  *#startDeletes(entries: readonly ScanEntry[]): Coroutine {
    for (const { key } of entries) {
      yield* this.#untilInFlight(DELETES_IN_FLIGHT_MAX - 1)
      if (this.#failure !== undefined) return
      const task: Task = new Task(this.#delete(key.slice()), () => {
        this.#deletes.delete(task)
        this.#onDeleteEnd()
      })
      this.#deletes.add(task)
      task.start()
    }
  }

  *#untilInFlight(atMost: number): Coroutine {
    while (this.#deletes.size > atMost)
      yield* suspend((done) => {
        this.#onDeleteEnd = done
      })
  }

  *#delete(key: Uint8Array): Coroutine {
    const { deadline, timeoutMs: requestMs } = this.#options
    const timeoutMs = Math.min(requestMs, deadline - this.#context.clock.monotonic())
    if (timeoutMs <= 0)
      return this.#fail(
        failure('timeout', `the timeout of ${Math.round(requestMs)} ms has passed.`)
      )
    const mutation = { kind: 'mutate', operation: { type: 'delete', key } } as const
    const isNeeded = (): boolean => this.#failure === undefined
    const options = { ...this.#options, timeoutMs, queues: true, isNeeded }
    const outcome = yield* request<'mutate'>(this.#context, mutation, options)
    if (!outcome.ok) {
      this.#isInDoubt ||= outcome.failure.outcome === 'unknown'
      return this.#fail(outcome.failure)
    }
    this.observe([outcome])
    if (outcome.result.type === 'deleted') this.#deleted++
  }

  #fail(failed: Failure): void {
    this.#failure ??= failed
    this.#endRead({ ok: false, failure: failed })
  }

  /** Call it only when every delete has its outcome, or it could deny one that was applied. */
  #describe(failed: Failure): Failure {
    const { code, message, outcome } = failed
    if (this.#deleted > 0 || this.#isInDoubt || outcome !== 'not_applied') {
      const progress = `at least ${this.#deleted} keys were deleted before a failure: ${message}`
      return failure('unknown_outcome', `${progress} ${RETRY_ADVICE}`, 'unknown')
    }
    if (code !== 'timeout') return failed
    return failure('unavailable', `nothing was deleted: ${message} ${CODES.unavailable.advice}`)
  }

  /** The outcome reports these indexes, so that later session reads see nothing older. */
  readonly observe = (groups: readonly ObservedGroup[]): void => {
    for (const { group, applied } of groups)
      this.#applied.set(group, Math.max(applied, this.#applied.get(group) ?? 0))
  }
}
