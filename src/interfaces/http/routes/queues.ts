import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, runInterruptible, suspend } from '../../../base/platform/coroutine.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { NO_BYTES, utf8 } from '../../../base/protocol/bytes.ts'
import { errorOf, failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { JOB_KEYS } from '../../../base/protocol/queue/jobs.ts'
import type { CallOptions } from '../../../client/api/key-api.ts'
import { bytes } from '../../../client/codecs/codecs.ts'
import type { TransactionOutcome } from '../../../client/operations/transactions/transaction-steps.ts'
import type { Queue } from '../../../layers/queue/api.ts'
import { escapeId, unescapeId } from '../../../layers/queue/job-id.ts'
import { checkOnePartition, newJobId, prefixOfQueue } from '../../../layers/queue/names.ts'
import { queue } from '../../../layers/queue/queue.ts'
import { encodeTraceContext, traceTtlOf } from '../../../layers/queue/trace-context.ts'
import type { Backend, OperationOptions } from '../../backend/backend.ts'
import { clientOf } from '../../backend/client.ts'
import { JOBS_LIMIT, type QUEUE_ENDPOINTS } from '../api/queues.ts'
import { BadRequest } from '../bad-request.ts'
import type { EndpointCall, Routes } from '../endpoint-call.ts'
import type { HttpReply } from '../exchange.ts'
import {
  type IdempotencyKey,
  idempotentRequestOf,
  markRepeatable,
  transactIdempotent,
  withInnerKey
} from '../idempotency.ts'
import { jsonBytes } from '../json-bytes.ts'
import { decodeParameter } from '../request.ts'
import { DISCONNECTED } from '../request-input.ts'
import { failureOfError, runCancellable, sendError } from '../response.ts'
import {
  type Change,
  type ChangeOutcome,
  runChange,
  serveChange,
  storingResponse
} from '../stored-responses.ts'
import { parseTraceId } from '../tracing.ts'
import { ScanSlots } from './scan-slots.ts'

/** A page of jobs ends when its values and errors have reached this size. */
const PAGE_BYTES = 256 * 1024
const BUSY = failure(
  'overloaded',
  'the request timed out waiting for other reads of queues on this node; retry later'
)
const TIMED_OUT = failure('timeout', 'the queue was not read in time; retry with a longer timeout')

type QueueCall = EndpointCall<keyof typeof QUEUE_ENDPOINTS>
type Finish = (outcome: ChangeOutcome) => void
type Use = (jobs: Queue<Uint8Array>, options: CallOptions) => Promise<object>

interface NewJob {
  /** The prefix of the queue's keys. */
  readonly prefix: string
  readonly id: string
  readonly value: Uint8Array
  readonly delayMs: number
  readonly traceContext: Uint8Array | undefined
  readonly idempotencyKey: IdempotencyKey | undefined
}

export class QueueRoutes implements Routes<keyof typeof QUEUE_ENDPOINTS> {
  /** The pages of scans are outside the output budget, so reads take turns. */
  readonly #slots = new ScanSlots(BUSY, { clock: realClock, timers: realTimers })
  #added = 0

  /**
   * With an idempotency key, it first stores the job's id as the response, so that every repeat
   * writes the same keys. That write is then applied once, even if this node crashes in between.
   */
  addJob(call: EndpointCall<'addJob'>): void {
    const { backend, options, idempotencyKey, body: value } = call
    const { delay: delayMs = 0 } = call.query
    const prefix = prefixOf(call)
    const id = newJobId(clientOf(backend).runtime, delayMs, this.#added++)
    const traceContext = traceContextOf(call.reply)
    const job = { prefix, id, value, delayMs, idempotencyKey, traceContext }
    serveChange(call, { run: (finish) => runInterruptible(addJob(backend, job, options), finish) })
  }

  countJobs(call: QueueCall): void {
    this.#read(call, (jobs, options) => jobs.counts(options))
  }

  readonly pendingJobs = this.#list.bind(this)
  readonly deadLetters = this.pendingJobs
  readonly retryJob = removeDead
  readonly discardJob = removeDead

  #list(call: EndpointCall<'pendingJobs' | 'deadLetters'>): void {
    const { after, limit = JOBS_LIMIT.default } = call.query
    this.#read(call, async (jobs, options) => {
      const entries: { readonly id: string }[] = []
      let size = 0
      const start = after === undefined ? {} : { after: unescapeId(after) }
      for await (const { id, value, ...details } of jobs[call.endpoint]({ ...options, ...start })) {
        if (entries.length === limit || size >= PAGE_BYTES)
          return { entries, next: entries.at(-1)?.id }
        const entry = { id: escapeId(id), value: jsonBytes(value), ...details }
        entries.push(entry)
        size += id.length + value.length + JSON.stringify(details).length
      }
      return { entries }
    })
  }

  #read(call: QueueCall, use: Use): void {
    prefixOf(call)
    const read = (remainingMs: number, finish: Finish): Cancel => {
      const stopTimer = realTimers.after(remainingMs, () => stop.abort(errorOf(TIMED_OUT)))
      const stop = useQueue(call, use, (outcome) => {
        stopTimer()
        finish(outcome)
      })
      return () => stop.abort(errorOf(DISCONNECTED))
    }
    const start = (finish: Finish): Cancel => this.#slots.run(call.options.timeoutMs, read, finish)
    runCancellable(call.reply, start, (outcome) => {
      if (outcome.ok) call.reply.send(outcome.body)
      else sendError(call.reply, outcome.failure)
    })
  }
}

function removeDead(call: EndpointCall<'retryJob' | 'discardJob'>): void {
  const { id } = call.query
  if (id === undefined) throw new BadRequest('id is missing; give the id of a dead letter')
  const idempotency = idempotentRequestOf(call, utf8(prefixOf(call)), { id })
  const use: Use = async (jobs, options) => ({
    existed: await jobs[call.endpoint === 'retryJob' ? 'retry' : 'discard'](unescapeId(id), options)
  })
  const run: Change['run'] = (finish) => {
    const backend = storingResponse(call.backend, idempotency, { existed: true })
    const stop = useQueue({ ...call, backend }, use, finish)
    return () => stop.abort(errorOf(DISCONNECTED))
  }
  serveChange(call, { idempotency, run })
}

/** Runs `use` with the caller's permissions. Aborting the result cancels it. */
function useQueue(call: QueueCall, use: Use, finish: Finish): AbortController {
  const { backend, query, options } = call
  const stop = new AbortController()
  const run = async (): Promise<object> => {
    const kv = clientOf(backend, options.trace).namespace(query.prefix ?? '')
    const jobs = queue(kv, nameOf(call), { codec: bytes })
    return await use(jobs, { signal: stop.signal, timeout: options.timeoutMs })
  }
  run().then(
    (body) => finish({ ok: true, body, groups: [] }),
    (error: unknown) => {
      if (!(error instanceof KeyMeshError)) throw error
      finish({ ok: false, failure: failureOfError(error) })
    }
  )
  return stop
}

function* addJob(
  backend: Backend,
  job: NewJob,
  options: OperationOptions
): Coroutine<ChangeOutcome> {
  const { prefix, delayMs, idempotencyKey } = job
  const { length } = utf8(prefix + JOB_KEYS.pending + job.id)
  if (length > KEY_BYTES_MAX) {
    const message = `the job's key has ${length} bytes; the maximum is ${KEY_BYTES_MAX}`
    return { ok: false, failure: failure('too_large', `${message}. Use a shorter name or prefix`) }
  }
  if (idempotencyKey === undefined)
    return yield* suspend<ChangeOutcome>((done) => writeJob(backend, job, options, done))
  const idempotency = idempotentRequestOf({ idempotencyKey, endpoint: 'addJob' }, job.value, {
    prefix,
    delayMs
  })
  const chooseId: Change['run'] = (done) => {
    done({ ok: true, body: { id: job.id }, groups: [] })
    return () => {}
  }
  const deadline = realClock.monotonic() + options.timeoutMs
  const remaining = (): OperationOptions => ({
    ...options,
    timeoutMs: Math.max(1, Math.floor(deadline - realClock.monotonic()))
  })
  const chosen = yield* runChange(backend, { idempotency, run: chooseId }, options)
  if (!chosen.ok) return chosen
  const { id } = chosen.body as { readonly id: string }
  // Every repeat must send the same transaction, so the first stores its trace context before it.
  const trace = { if: [], steps: id === job.id ? traceStepsOf(job) : [], otherwise: [] }
  if (trace.steps.length > 0) {
    const put = yield* suspend<TransactionOutcome>((done) =>
      backend.transact(trace, remaining(), done)
    )
    if (!put.ok) return { ok: false, failure: markRepeatable(put.failure) }
  }
  const chosenJob = { ...job, id, idempotencyKey: withInnerKey(idempotencyKey) }
  return yield* suspend<ChangeOutcome>((done) => writeJob(backend, chosenJob, remaining(), done))
}

function writeJob(
  backend: Backend,
  job: NewJob,
  options: OperationOptions,
  finish: Finish
): Cancel {
  const { prefix, id, value, delayMs, idempotencyKey } = job
  const keyOf = (kind: string): Uint8Array => utf8(prefix + kind + id)
  const pending = { type: 'put', key: keyOf(JOB_KEYS.pending), value } as const
  const delay = {
    type: 'put',
    key: keyOf(JOB_KEYS.delay),
    value: NO_BYTES,
    ttlMs: delayMs
  } as const
  const steps = delayMs > 0 ? [pending, delay] : [pending]
  const traceSteps = idempotencyKey === undefined ? traceStepsOf(job) : []
  const transaction = { if: [], steps: [...steps, ...traceSteps], otherwise: [] }
  const done = (outcome: TransactionOutcome): void =>
    finish(outcome.ok ? { ok: true, body: { id }, groups: outcome.groups } : outcome)
  return transactIdempotent(backend, { transaction, idempotencyKey }, options, done)
}

function traceStepsOf({ prefix, id, delayMs, traceContext: value }: NewJob) {
  const key = utf8(prefix + JOB_KEYS.trace + id)
  return value ? [{ type: 'put', key, value, ttlMs: traceTtlOf(delayMs) } as const] : []
}

/** W3C Trace Context says to ignore both headers if `traceparent` is invalid. */
function traceContextOf({ request }: HttpReply): Uint8Array | undefined {
  const { traceparent, tracestate } = request.headers
  if (typeof traceparent !== 'string' || parseTraceId({ traceparent }) === '') return undefined
  return encodeTraceContext({ traceparent, ...(typeof tracestate === 'string' && { tracestate }) })
}

/** Returns the prefix of the queue's keys. Throws if there can be no such queue. */
function prefixOf(call: QueueCall): string {
  const prefix = (call.query.prefix ?? '') + prefixOfQueue(nameOf(call))
  checkOnePartition(utf8(prefix))
  return prefix
}

const nameOf = ({ reply }: QueueCall): string => decodeParameter(reply.request, 'name')
