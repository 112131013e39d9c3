import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, spawn, suspend } from '../../../base/platform/coroutine.ts'
import { CLEAR_SINCE } from '../../../base/protocol/commands/clear.ts'
import type { LockCheck } from '../../../base/protocol/commit/transaction.ts'
import { CODES, type Failure, failure, failureAt } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { BATCH_WRITES_MAX, CLEAR_KEYS_MAX } from '../../../base/protocol/limits.ts'
import type { KeySpan, ScanEntry } from '../../../base/protocol/reads/scan.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { ObservedGroup, OnOutcome, RequestOptions } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { CANCELLED } from '../requests.ts'
import type { TransactionOutcome, TransactionRequest } from '../transactions/transaction-steps.ts'
import { WriteBatches } from '../write-batches.ts'
import {
  type ScanBatch,
  type ScanContext,
  ScanStream,
  type StreamOptions,
  type StreamQuery
} from './scan.ts'

/** The keys that are deleted at once. They may all enter one log entry, which delays others. */
const ROUND_KEYS = { min: 64, max: CLEAR_KEYS_MAX }
/** The next round is larger if this one has taken less than this share of its timeout. */
const PROMPT_SHARE = 1 / 8
/** A partition's first step is small, so that one round can finish many that have few keys. */
const STEP_KEYS_MIN = 16
const STEP_GROWTH = 64
/** A round of steps also waits for their keys to be listed, so it takes this many times as many. */
const STEP_ROUND_FACTOR = 4

const RETRY_ADVICE = 'Repeat the call to delete the remaining keys.'

/** `deleted` counts confirmed deletes; after a failure, more keys may be gone. */
export type DeleteRangeOutcome = {
  readonly deleted: number
  readonly groups: readonly ObservedGroup[]
} & ({ readonly ok: true } | { readonly ok: false; readonly failure: Failure })

type Context = ScanContext & Pick<CallContext, 'call'>

interface Range {
  readonly groups: readonly GroupId[]
  readonly span: KeySpan
}

interface DeleteOptions extends StreamOptions {
  /** Spares the keys with a higher revision than the counter of their partition. */
  readonly counters?: ReadonlyMap<GroupId, number> | undefined
  readonly fence?: DeleteFence | undefined
}

/** Only a transaction can check a lock in another partition, so each fenced round is one. */
export interface DeleteFence {
  readonly check: LockCheck
  transact(
    request: TransactionRequest,
    options: RequestOptions,
    done: (outcome: TransactionOutcome) => void
  ): Cancel
}

/** What the leader of a partition deletes next. */
interface Step {
  readonly group: GroupId
  readonly start: Uint8Array
  readonly keysMax: number
}

/** Starts a request, and calls `end` once it has its outcome. */
type Send = (options: RequestOptions, end: () => void) => Cancel | Cancel[]

/**
 * Deletes the keys of the span, not atomically. Keys that are written during the call may remain.
 * `timeoutMs` applies to each request. Unless `deadline` is set, it also covers the whole operation.
 */
export function deleteRange(
  context: Context,
  range: Range,
  options: DeleteOptions,
  done: (outcome: DeleteRangeOutcome) => void
): Cancel {
  const { deadline = context.clock.monotonic() + options.timeoutMs } = options
  const deletion = new Deletion(context, range, { ...options, deadline })
  spawn(deletion.run(), done)
  return () => deletion.cancel()
}

class Deletion {
  readonly #context: Context
  readonly #range: Range
  readonly #options: DeleteOptions & { readonly deadline: number }
  readonly #batches: WriteBatches
  readonly #applied = new Map<GroupId, number>()
  #roundKeys = ROUND_KEYS.min
  #deleted = 0
  #isInDoubt = false
  /** The first failure. After it, no further delete is sent. */
  #failure: Failure | undefined
  /** They end the current wait. Deletes that have been sent may still be applied. */
  #cancels: readonly Cancel[] = []

  constructor(context: Context, range: Range, options: DeleteOptions & { deadline: number }) {
    this.#context = context
    this.#range = range
    this.#options = options
    this.#batches = new WriteBatches(context, () => context.map)
  }

  /** A short range takes one scan and one batch, which cost less than a step in each partition. */
  *run(): Coroutine<DeleteRangeOutcome> {
    const firstPage = this.#scan({ limit: BATCH_WRITES_MAX, isOneRound: true })
    const entries = yield* this.#read(firstPage)
    if (firstPage.rest === undefined) yield* this.#deleteKeys(entries)
    else if (!(yield* this.#clearOnNodes())) yield* this.#scanAndDelete()
    const groups = [...this.#applied].map(([group, applied]) => ({ group, applied }))
    const progress = { deleted: this.#deleted, groups }
    if (this.#failure === undefined) return { ok: true, ...progress }
    return { ok: false, failure: this.#describe(this.#failure), ...progress }
  }

  cancel(): void {
    this.#failure ??= CANCELLED
    for (const cancel of this.#cancels) cancel()
  }

  /** Returns false if the nodes take only deletes that name their keys. */
  *#clearOnNodes(): Coroutine<boolean> {
    if ((this.#context.map?.clusterVersion ?? 0) < CLEAR_SINCE || this.#options.fence) return false
    const { groups, span } = this.#range
    const steps = groups.map(
      (group): Step => ({ group, start: span.start, keysMax: STEP_KEYS_MIN })
    )
    let isDeclined = false
    const send =
      ({ group, start, keysMax }: Step): Send =>
      (options, end) => {
        const rest = { start, end: span.end }
        const revisionMax = this.#revisionMaxOf(group)
        const operation = { type: 'clear', span: rest, keysMax, revisionMax } as const
        return this.#context.call({ kind: 'clear', group, operation }, options, (outcome) => {
          if (outcome.ok) {
            const { deleted, next } = outcome.result
            this.#onDeleted(outcome, deleted)
            // A step that deletes nothing has passed over spared or hidden keys.
            const nextMax = STEP_GROWTH * (deleted || keysMax)
            if (next !== undefined) steps.push({ group, start: next, keysMax: nextMax })
          } else if (isDecline(outcome.failure)) isDeclined = true
          else this.#onFailure(outcome.failure)
          end()
        })
      }
    while (steps.length > 0 && !isDeclined && !this.#failure)
      yield* this.#round(takeSteps(steps, STEP_ROUND_FACTOR * this.#roundKeys).map(send))
    return !isDeclined
  }

  *#scanAndDelete(): Coroutine {
    const stream = this.#scan({ limit: undefined })
    while (this.#failure === undefined) {
      const entries = yield* this.#read(stream)
      if (entries.length === 0) break
      yield* this.#deleteKeys(entries)
    }
    stream.stop()
  }

  #scan(extent: Pick<StreamQuery, 'limit' | 'isOneRound'>): ScanStream {
    const areKeysEnough = this.#options.counters === undefined
    const read = { reverse: false, keysOnly: true, areKeysEnough, consistency: 'strong' } as const
    const query = { ...this.#range, ...read, ...extent, onRead: this.#observe }
    return new ScanStream(this.#context, query, this.#options)
  }

  /** Returns no entries at the end, or after a failure. */
  *#read(stream: ScanStream): Coroutine<readonly ScanEntry[]> {
    const batch = yield* suspend<ScanBatch>((done) => {
      this.#cancels = [() => done({ ok: false, failure: CANCELLED })]
      stream.next(done)
    })
    if (batch.ok) return batch.entries
    this.#failure ??= batch.failure
    stream.stop()
    return []
  }

  *#deleteKeys(entries: readonly ScanEntry[]): Coroutine {
    const partitions = this.#context.map?.settings.partitions ?? 1
    // A batch costs the nodes least if all its keys are in one partition.
    const byGroup = Map.groupBy(entries, ({ key }) => groupOf(key, partitions))
    const rest = [...byGroup].flatMap(([group, own]) =>
      own.filter(({ revision }) => revision <= (this.#revisionMaxOf(group) ?? revision))
    )
    const { fence } = this.#options
    if (fence !== undefined) return yield* this.#deleteFenced(rest, fence)
    const send =
      ({ key }: ScanEntry): Send =>
      (options, end) => {
        const done: OnOutcome<'mutate'> = (outcome) => {
          if (outcome.ok) this.#onDeleted(outcome, Number(outcome.result.type === 'deleted'))
          else this.#onFailure(outcome.failure)
          end()
        }
        return this.#batches.send([{ operation: { type: 'delete', key }, options, done }])
      }
    while (rest.length > 0 && !this.#failure)
      yield* this.#round(rest.splice(-this.#roundKeys).map(send))
  }

  /** Checks the lock even if there are no keys, as the fenced delete of a missing key does. */
  *#deleteFenced(rest: ScanEntry[], { check, transact }: DeleteFence): Coroutine {
    const send: Send = (options, end) => {
      const steps = rest
        .splice(-this.#roundKeys)
        .map(({ key }) => ({ type: 'delete', key }) as const)
      return transact({ if: [check], steps, otherwise: [] }, options, (outcome) => {
        if (!outcome.ok) this.#onFailure(outcome.failure)
        else if (!outcome.committed) this.#onFailure(failureAt(check.key, 'fenced'))
        else {
          this.#observe(outcome.groups)
          this.#deleted += outcome.results.filter(({ type }) => type === 'deleted').length
        }
        end()
      })
    }
    while (!this.#failure) {
      yield* this.#round([send])
      if (rest.length === 0) return
    }
  }

  /** Returns when every request has its outcome, so that `#describe` denies no applied delete. */
  *#round(sends: readonly Send[]): Coroutine {
    const { clock } = this.#context
    const { deadline, timeoutMs: requestMs } = this.#options
    const startedAt = clock.monotonic()
    const timeoutMs = Math.min(requestMs, deadline - startedAt)
    if (timeoutMs <= 0) {
      this.#failure = failure('timeout', `the timeout of ${Math.round(requestMs)} ms has passed.`)
      return
    }
    const options = { ...this.#options, timeoutMs, queues: true, isNeeded: () => !this.#failure }
    let unanswered = sends.length
    yield* suspend<void>((resume) => {
      const end = (): void => {
        if (--unanswered === 0) resume()
      }
      this.#cancels = sends.flatMap((send) => send(options, end))
    })
    const isPrompt = clock.monotonic() - startedAt < PROMPT_SHARE * requestMs
    this.#roundKeys = isPrompt ? Math.min(ROUND_KEYS.max, 2 * this.#roundKeys) : ROUND_KEYS.min
  }

  #revisionMaxOf(group: GroupId): number | undefined {
    const { counters } = this.#options
    return counters && (counters.get(group) ?? 0)
  }

  #onDeleted(served: ObservedGroup, count: number): void {
    this.#observe([served])
    this.#deleted += count
  }

  #onFailure(failed: Failure): void {
    this.#failure ??= failed
    this.#isInDoubt ||= failed.outcome === 'unknown'
  }

  #describe(failed: Failure): Failure {
    const { code, message, outcome } = failed
    if (this.#deleted > 0 || this.#isInDoubt || outcome !== 'not_applied') {
      const progress = `at least ${this.#deleted} keys were deleted before a failure: ${message}`
      if (code === 'fenced') return { ...failed, message: progress, outcome: 'unknown' }
      return failure('unknown_outcome', `${progress} ${RETRY_ADVICE}`, 'unknown')
    }
    if (code !== 'timeout') return failed
    return failure('unavailable', `nothing was deleted: ${message} ${CODES.unavailable.advice}`)
  }

  /** The outcome reports these indexes, so that later session reads see nothing older. */
  readonly #observe = (groups: readonly ObservedGroup[]): void => {
    for (const { group, applied } of groups)
      this.#applied.set(group, Math.max(applied, this.#applied.get(group) ?? 0))
  }
}

/** Single deletes may be allowed where a step is not, or else get the exact error. */
const isDecline = ({ code, outcome }: Failure): boolean =>
  code === 'forbidden' && outcome === 'not_applied'

/** Removes the first steps, and shortens the last of them so that they have at most `keys`. */
function takeSteps(steps: Step[], keys: number): Step[] {
  const taken: Step[] = []
  for (let left = keys; left > 0 && steps.length > 0;) {
    const step = steps.shift() as Step
    const keysMax = Math.min(step.keysMax, CLEAR_KEYS_MAX, left)
    taken.push({ ...step, keysMax })
    left -= keysMax
  }
  return taken
}
