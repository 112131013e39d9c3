import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, spawn, suspend } from '../../../base/platform/coroutine.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KeySpan, ScanEntry } from '../../../base/protocol/reads/scan.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { ObservedGroup, OnOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { CANCELLED } from '../requests.ts'
import { WriteBatches } from '../write-batches.ts'
import { type ScanBatch, type ScanContext, ScanStream, type StreamOptions } from './scan.ts'

/** The keys that are deleted at once. They may all enter one log entry, which delays others. */
const STEP_KEYS = { min: 64, max: 1_024 }
/** The next step is larger if this one has taken less than this share of its timeout. */
const PROMPT_SHARE = 1 / 8

const RETRY_ADVICE = 'Repeat the call to delete the remaining keys.'

/** `deleted` counts confirmed deletes; after a failure, more keys may be gone. */
export type DeleteRangeOutcome = {
  readonly deleted: number
  readonly groups: readonly ObservedGroup[]
} & ({ readonly ok: true } | { readonly ok: false; readonly failure: Failure })

type Context = ScanContext & Pick<CallContext, 'call'>

interface DeleteOptions extends StreamOptions {
  readonly keeps?: ((entry: ScanEntry) => boolean) | undefined
}

/**
 * Scans the span and deletes its keys in batches of single writes, not atomically. Keys that are
 * written during the call may remain. `timeoutMs` applies to each request. Unless `deadline` is
 * set, it also covers the whole operation.
 */
export function deleteRange(
  context: Context,
  { groups, span }: { readonly groups: readonly GroupId[]; readonly span: KeySpan },
  options: DeleteOptions,
  done: (outcome: DeleteRangeOutcome) => void
): Cancel {
  const { deadline = context.clock.monotonic() + options.timeoutMs } = options
  const areKeysEnough = options.keeps === undefined
  const order = { reverse: false, keysOnly: true, areKeysEnough, limit: undefined } as const
  const deletion = new Deletion(context, { ...options, deadline })
  const query = { groups, span, ...order, consistency: 'strong', onRead: deletion.observe } as const
  spawn(deletion.run(new ScanStream(context, query, { ...options, deadline })), done)
  return () => deletion.cancel()
}

class Deletion {
  readonly #context: Context
  readonly #options: DeleteOptions & { readonly deadline: number }
  readonly #batches: WriteBatches
  readonly #applied = new Map<GroupId, number>()
  #stepKeys = STEP_KEYS.min
  #deleted = 0
  #isInDoubt = false
  /** The first failure. After it, no further delete is sent. */
  #failure: Failure | undefined
  /** They end the current wait. Deletes that have been sent may still be applied. */
  #cancels: readonly Cancel[] = []

  constructor(context: Context, options: DeleteOptions & { readonly deadline: number }) {
    this.#context = context
    this.#options = options
    this.#batches = new WriteBatches(context, () => context.map)
  }

  *run(stream: ScanStream): Coroutine<DeleteRangeOutcome> {
    while (this.#failure === undefined) {
      const batch = yield* suspend<ScanBatch>((done) => {
        this.#cancels = [() => done({ ok: false, failure: CANCELLED })]
        stream.next(done)
      })
      if (!batch.ok) this.#failure ??= batch.failure
      else if (batch.entries.length === 0) break
      else yield* this.#deleteAll(batch.entries.filter((entry) => !this.#options.keeps?.(entry)))
    }
    stream.stop()
    const groups = [...this.#applied].map(([group, applied]) => ({ group, applied }))
    const progress = { deleted: this.#deleted, groups }
    if (this.#failure === undefined) return { ok: true, ...progress }
    return { ok: false, failure: this.#describe(this.#failure), ...progress }
  }

  cancel(): void {
    this.#failure ??= CANCELLED
    for (const cancel of this.#cancels) cancel()
  }

  *#deleteAll(entries: readonly ScanEntry[]): Coroutine {
    const { clock, map } = this.#context
    const { deadline, timeoutMs: requestMs } = this.#options
    // A batch costs the nodes least if all its keys are in one partition.
    const byGroup = Map.groupBy(entries, ({ key }) => groupOf(key, map?.settings.partitions ?? 1))
    for (const rest = [...byGroup.values()].flat(); rest.length > 0 && !this.#failure;) {
      const startedAt = clock.monotonic()
      const timeoutMs = Math.min(requestMs, deadline - startedAt)
      if (timeoutMs > 0) yield* this.#delete(rest.splice(-this.#stepKeys), timeoutMs)
      else
        this.#failure = failure('timeout', `the timeout of ${Math.round(requestMs)} ms has passed.`)
      const isPrompt = clock.monotonic() - startedAt < PROMPT_SHARE * requestMs
      this.#stepKeys = isPrompt ? Math.min(STEP_KEYS.max, 2 * this.#stepKeys) : STEP_KEYS.min
    }
  }

  /** Returns when every delete has its outcome, so that `#describe` denies none that was applied. */
  #delete(entries: readonly ScanEntry[], timeoutMs: number): Coroutine {
    const options = { ...this.#options, timeoutMs, queues: true, isNeeded: () => !this.#failure }
    let unanswered = entries.length
    return suspend((resume) => {
      const done: OnOutcome<'mutate'> = (outcome) => {
        if (outcome.ok) this.observe([outcome])
        else this.#failure ??= outcome.failure
        if (outcome.ok && outcome.result.type === 'deleted') this.#deleted++
        this.#isInDoubt ||= !outcome.ok && outcome.failure.outcome === 'unknown'
        if (--unanswered === 0) resume()
      }
      this.#cancels = entries.flatMap(({ key }) =>
        this.#batches.send([{ operation: { type: 'delete', key }, options, done }])
      )
    })
  }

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
