import type { CallContext } from '../../client/operations/call-context.ts'
import type { FailedJob, WorkOptions } from './api.ts'
import { summaryOf } from './failures.ts'

/** A worker repeats a warning of one kind at most this often. */
const WARNING_INTERVAL_MS = 60_000

/** An attempt that will be repeated needs no warning. */
const WARNINGS = {
  attempt: undefined,
  dead: 'a job has become a dead letter',
  late: 'a handler has failed after the end of its job',
  isolated: 'the worker takes no other jobs for now',
  claim: 'the worker could not take or finish a job',
  poll: 'the worker gets no jobs, and keeps trying',
  schedule: 'a schedule adds no jobs, and keeps trying',
  hook: 'onError has thrown'
} as const

type Kind = keyof typeof WARNINGS
export type WarningTimes = Map<Kind, number>

/** Passes the errors that a worker survives to `onError`, or else prints warnings. */
export class ErrorReporter {
  readonly #queueName: string
  readonly #context: CallContext
  readonly #onError: WorkOptions['onError']
  readonly #warnedAt: WarningTimes

  constructor(
    queueName: string,
    context: CallContext,
    onError: WorkOptions['onError'],
    warnedAt: WarningTimes = new Map()
  ) {
    this.#queueName = queueName
    this.#context = context
    this.#onError = onError
    this.#warnedAt = warnedAt
  }

  report(kind: Kind, error: unknown, job?: Omit<FailedJob, 'dead'>): void {
    const onError = this.#onError
    const call = async () => await onError?.(error, job && { ...job, dead: kind === 'dead' })
    if (onError === undefined) this.#warn(kind, error)
    else call().catch((thrown: unknown) => this.#warn('hook', thrown))
  }

  #warn(kind: Kind, error: unknown): void {
    const now = this.#context.clock.monotonic()
    const isRecent = now - (this.#warnedAt.get(kind) ?? -Infinity) < WARNING_INTERVAL_MS
    if (WARNINGS[kind] === undefined || isRecent) return
    this.#warnedAt.set(kind, now)
    const message = `in the queue ${this.#queueName}, ${WARNINGS[kind]}: ${summaryOf(error)}`
    this.#context.warn?.(message, 'KEYMESH_QUEUE')
  }
}
