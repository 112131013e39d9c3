import type { Cancel } from '../../../base/platform/clock.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KeySpan, ScanEntry } from '../../../base/protocol/reads/scan.ts'
import type { CallOutcome, ObservedGroup } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { type ScanBatch, ScanStream, type StreamOptions } from './scan.ts'

const DELETES_IN_FLIGHT_MAX = 64

const RETRY_ADVICE = 'Repeat the call to delete the remaining keys.'

/** `deleted` counts confirmed deletes; after a failure, more keys may be gone. */
export type DeleteRangeOutcome = {
  readonly deleted: number
  readonly groups: readonly ObservedGroup[]
} & ({ readonly ok: true } | { readonly ok: false; readonly failure: Failure })

interface DeleteOptions extends StreamOptions {
  readonly keeps?: ((entry: ScanEntry) => boolean) | undefined
}

/**
 * Scans the span and deletes its keys one by one, not atomically. Keys that are written during the
 * call may remain. `timeoutMs` applies to each request. Unless `deadline` is set, it also covers
 * the whole operation.
 */
export function deleteRange(
  context: Pick<CallContext, 'call' | 'clock' | 'timers'>,
  { groups, span }: { readonly groups: readonly GroupId[]; readonly span: KeySpan },
  options: DeleteOptions,
  done: (outcome: DeleteRangeOutcome) => void
): Cancel {
  const { deadline = context.clock.monotonic() + options.timeoutMs } = options
  const order = { reverse: false, keysOnly: true, limit: undefined } as const
  const deletion = new Deletion(context, { ...options, deadline }, done)
  const query = { groups, span, ...order, consistency: 'strong', onRead: deletion.observe } as const
  deletion.run(new ScanStream(context, query, { ...options, deadline }))
  return () => deletion.cancel()
}

class Deletion {
  readonly #context: Pick<CallContext, 'call' | 'clock' | 'timers'>
  readonly #options: DeleteOptions & { readonly deadline: number }
  readonly #done: (outcome: DeleteRangeOutcome) => void
  readonly #applied = new Map<GroupId, number>()
  readonly #cancels = new Set<Cancel>()
  #keys: Uint8Array[] = []
  #stream: ScanStream | undefined
  #inFlight = 0
  #deleted = 0
  #isInDoubt = false
  #isScanning = false
  #isScanDone = false
  /** The first failure. After it, no further delete is sent. */
  #failure: Failure | undefined
  #isDone = false

  constructor(
    context: Pick<CallContext, 'call' | 'clock' | 'timers'>,
    options: DeleteOptions & { readonly deadline: number },
    done: (outcome: DeleteRangeOutcome) => void
  ) {
    this.#context = context
    this.#options = options
    this.#done = done
  }

  run(stream: ScanStream): void {
    this.#stream = stream
    this.#advance()
  }

  /** Cancels the deletes in flight; they may still be applied. */
  cancel(): void {
    this.#fail(failure('timeout', 'the call was cancelled'))
    for (const cancel of [...this.#cancels]) cancel()
  }

  #fail(failed: Failure): void {
    if (this.#failure === undefined && !this.#isDone) {
      this.#failure = failed
      this.#stream?.stop()
    }
    this.#advance()
  }

  /** Call it only when every delete has its outcome, or it could deny one that was applied. */
  #describe(failed: Failure): Failure {
    const isUnchanged = this.#deleted === 0 && !this.#isInDoubt && failed.outcome === 'not_applied'
    return isUnchanged ? nothingDeleted(failed) : this.#partialFailure(failed)
  }

  #partialFailure({ message }: Failure): Failure {
    const progress = `at least ${this.#deleted} keys were deleted before a failure: ${message}`
    return failure('unknown_outcome', `${progress} ${RETRY_ADVICE}`, 'unknown')
  }

  #end(failed: Failure | undefined): void {
    const groups = [...this.#applied].map(([group, applied]) => ({ group, applied }))
    const deleted = this.#deleted
    if (failed === undefined) this.#done({ ok: true, deleted, groups })
    else this.#done({ ok: false, failure: failed, deleted, groups })
  }

  #advance(): void {
    const maySend = () => this.#failure === undefined && this.#inFlight < DELETES_IN_FLIGHT_MAX
    while (maySend() && this.#keys.length > 0) {
      const requestDeadline = this.#context.clock.monotonic() + this.#options.timeoutMs
      const deadline = Math.min(this.#options.deadline, requestDeadline)
      this.#delete(this.#keys.pop() as Uint8Array, deadline)
    }
    const failed = this.#failure
    if (failed === undefined && (this.#isScanning || this.#keys.length > 0)) return
    if (failed === undefined && !this.#isScanDone) this.#readMore()
    else if (this.#inFlight === 0 && !this.#isDone) {
      this.#isDone = true
      this.#end(failed && this.#describe(failed))
    }
  }

  #readMore(): void {
    this.#isScanning = true
    this.#stream?.next((batch: ScanBatch) => {
      this.#isScanning = false
      if (this.#failure !== undefined) return
      if (!batch.ok) {
        this.#fail(batch.failure)
        return
      }
      this.#isScanDone = batch.entries.length === 0
      const entries = batch.entries.filter((entry) => !this.#options.keeps?.(entry))
      // Reversed, because keys are popped from the end.
      this.#keys = entries.map(({ key }) => key.slice()).reverse()
      this.#advance()
    })
  }

  #delete(key: Uint8Array, deadline: number): void {
    const timeoutMs = deadline - this.#context.clock.monotonic()
    if (timeoutMs <= 0) {
      this.#fail(
        failure('timeout', `the timeout of ${Math.round(this.#options.timeoutMs)} ms has passed.`)
      )
      return
    }
    const mutation = { kind: 'mutate', operation: { type: 'delete', key } } as const
    this.#inFlight++
    let hasCompleted = false
    let cancel: Cancel = () => {}
    const isNeeded = (): boolean => this.#failure === undefined
    const options = { ...this.#options, timeoutMs, queues: true, isNeeded }
    cancel = this.#context.call(mutation, options, (outcome) => {
      hasCompleted = true
      this.#inFlight--
      this.#cancels.delete(cancel)
      this.#onOutcome(outcome)
    })
    if (!hasCompleted) this.#cancels.add(cancel)
  }

  #onOutcome(outcome: CallOutcome<'mutate'>): void {
    if (!outcome.ok) {
      this.#isInDoubt ||= outcome.failure.outcome === 'unknown'
      this.#fail(outcome.failure)
      return
    }
    this.observe([outcome])
    if (outcome.result.type === 'deleted') this.#deleted++
    this.#advance()
  }

  /** The outcome reports these indexes, so that later session reads see nothing older. */
  readonly observe = (groups: readonly ObservedGroup[]): void => {
    for (const { group, applied } of groups)
      this.#applied.set(group, Math.max(applied, this.#applied.get(group) ?? 0))
  }
}

function nothingDeleted(failed: Failure): Failure {
  if (failed.code !== 'timeout') return failed
  return failure(
    'unavailable',
    `nothing was deleted: ${failed.message} ${CODES.unavailable.advice}`
  )
}
