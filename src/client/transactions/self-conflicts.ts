import { equalBytes } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { losslessText } from '../../base/protocol/lossless-text.ts'
import type { CallContext } from '../operations/call-context.ts'
import {
  holds,
  type KeyCondition,
  nameOfKey,
  type StepResult,
  type TransactionRequest,
  type TransactionStep
} from '../operations/transactions/transaction-steps.ts'
import { type RunningCallback, runningCallbacks } from './callback-context.ts'
import type { Attempt } from './transaction-attempt.ts'

const CHANGES: ReadonlySet<StepResult['type']> = new Set(['written', 'deleted', 'counted'])

/**
 * Watches one attempt of a transaction for writes that its callback makes through the client, to
 * keys that the attempt has read. Each retry would repeat such a write, and conflict with it again.
 *
 * One attempt may do so, because a callback that creates a missing key in this way commits on its
 * second run. In a later attempt, the write is refused and the transaction fails. A write that may
 * change nothing this time, such as a delete, is sent, and counts only if it does change the key.
 */
export class SelfConflicts implements RunningCallback {
  readonly context: CallContext
  readonly #attempt: Attempt
  readonly #stop: (error: unknown) => void
  readonly #changed: Uint8Array[] = []
  /** The key on which an earlier attempt has conflicted with itself. */
  readonly #earlier: Uint8Array | undefined

  /** Throws invalid_argument if `previous` was the second attempt that conflicted with itself. */
  constructor(
    context: CallContext,
    attempt: Attempt,
    stop: (error: unknown) => void,
    previous: SelfConflicts | undefined
  ) {
    this.context = context
    this.#attempt = attempt
    this.#stop = stop
    if (previous === undefined) return
    const key = previous.#changed.find((changed) => previous.#attempt.hasRead(changed))
    if (key !== undefined && previous.#earlier !== undefined) throw selfConflict(key)
    this.#earlier = key ?? previous.#earlier
  }

  onUnhandled(error: unknown): void {
    this.#attempt.work.fail(error)
  }

  /** Throws invalid_argument. */
  beforeWrite(steps: readonly TransactionStep[]): void {
    const earlier = this.#earlier
    if (earlier === undefined || this.#attempt.isEnded) return
    for (const step of steps) {
      if (step.type === 'get' || step.type === 'delete') continue
      const { key, ifRevision: revision } = step
      if (revision !== undefined && this.#mayFail({ type: 'revision', key, revision })) continue
      if (!this.#attempt.mayRead(key)) continue
      if (!equalBytes(key, earlier) && !this.#attempt.hasRead(key)) continue
      const error = selfConflict(key)
      this.#stop(error)
      throw error
    }
  }

  /** Like `beforeWrite`. */
  beforeRequest({ if: conditions, steps, otherwise }: TransactionRequest): void {
    const mayFail = conditions.some((each) => each.type !== 'lock' && this.#mayFail(each))
    if (!mayFail) this.beforeWrite([...steps, ...otherwise])
  }

  afterWrite(steps: readonly TransactionStep[], results: readonly StepResult[]): void {
    for (const [i, { key }] of steps.entries()) {
      const isChanged = CHANGES.has(results[i]?.type ?? 'got')
      if (isChanged && this.#attempt.mayRead(key)) this.#changed.push(key)
    }
  }

  /** Whether the attempt's reads cover the key, and do not show that the condition holds. */
  #mayFail(condition: KeyCondition): boolean {
    const read = this.#attempt.readSet.get(nameOfKey(condition.key))
    return read ? !holds(condition, read.record) : this.#attempt.mayRead(condition.key)
  }
}

/** The attempts of this client whose callbacks are making the current call. */
export function enclosingAttempts(context: CallContext): readonly SelfConflicts[] {
  const running = runningCallbacks() as readonly SelfConflicts[]
  return running.length === 0 ? running : running.filter((each) => each.context === context)
}

function selfConflict(key: Uint8Array): Error {
  const name = JSON.stringify(losslessText(key))
  return invalid(
    `the transaction conflicts with itself: its callback reads the key ${name} through tx, and ` +
      'writes it in a separate call, such as kv.put or a nested transaction. Write it through tx ' +
      'instead. The transaction has written nothing, but the separate call has taken effect'
  )
}
