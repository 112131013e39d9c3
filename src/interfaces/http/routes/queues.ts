import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, runInterruptible, suspend } from '../../../base/platform/coroutine.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { NO_BYTES, utf8 } from '../../../base/protocol/bytes.ts'
import { errorOf, failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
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
import { API } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import { readBody } from '../body.ts'
import type { HttpReply } from '../exchange.ts'
import {
  digestOfTransaction,
  type IdempotencyKey,
  idempotentRequestOf,
  markRepeatable,
  readIdempotencyKey,
  transactIdempotent,
  withInnerKey
} from '../idempotency.ts'
import { jsonBytes } from '../json-bytes.ts'
import { decodeParameter, requestReader } from '../request.ts'
import { DISCONNECTED } from '../request-input.ts'
import { failureOfError, runCancellable, sendError } from '../response.ts'
import {
  type Change,
  type ChangeOutcome,
  runChange,
  serveChange,
  storingResponse
} from '../stored-responses.ts'
import { parseTraceId, traceOf } from '../tracing.ts'
import { ScanSlots } from './scan-slots.ts'

const READERS = {
  add: requestReader(API.addJob),
  count: requestReader(API.countJobs),
  pendingJobs: requestReader(API.pendingJobs),
  deadLetters: requestReader(API.deadLetters),
  retry: requestReader(API.retryJob),
  discard: requestReader(API.discardJob)
} as const

/** A page of jobs ends when its values and errors have reached this size. */
const PAGE_BYTES = 256 * 1024
const BUSY = failure(
  'overloaded',
  'the request timed out waiting for other reads of queues on this node; retry later'
)
const TIMED_OUT = failure('timeout', 'the queue was not read in time; retry with a longer timeout')

type Finish = (outcome: ChangeOutcome) => void
type Use = (jobs: Queue<Uint8Array>, options: CallOptions) => Promise<object>

interface QueueRequest {
  readonly query: { readonly prefix?: string }
  readonly timeoutMs: number
  readonly backend?: Backend
}

interface NewJob {
  /** The prefix of the queue's keys. */
  readonly prefix: string
  readonly id: string
  readonly value: Uint8Array
  readonly delayMs: number
  readonly traceContext: Uint8Array | undefined
  readonly idempotencyKey: IdempotencyKey | undefined
}

export class QueueRoutes {
  /** The pages of scans are outside the output budget, so reads take turns. */
  readonly #slots = new ScanSlots(realClock, realTimers)
  #added = 0

  handle(name: keyof typeof QUEUE_ENDPOINTS, reply: HttpReply): void {
    if (name === 'addJob') this.#add(reply)
    else if (name === 'retryJob') this.#removeDead('retry', reply)
    else if (name === 'discardJob') this.#removeDead('discard', reply)
    else if (name !== 'countJobs') this.#list(name, reply)
    else this.#read(reply, READERS.count(reply.request), (jobs, options) => jobs.counts(options))
  }

  /**
   * With an idempotency key, it first stores the job's id as the response, so that every repeat
   * writes the same keys. That write is then applied once, even if this node crashes in between.
   */
  #add(reply: HttpReply): void {
    const { request } = reply
    const { query, headers, timeoutMs } = READERS.add(request)
    const { delay: delayMs = 0 } = query
    const prefix = prefixOf(reply, query)
    const backend = request.backend()
    const idempotencyKey = readIdempotencyKey(request, headers)
    const limits = { bytesMax: VALUE_BYTES_MAX, timeoutMs }
    readBody(reply, limits, (value, remainingMs) => {
      const options = { timeoutMs: remainingMs, trace: traceOf(request) }
      const id = newJobId(clientOf(backend).runtime, delayMs, this.#added++)
      const job = {
        prefix,
        id,
        value,
        delayMs,
        idempotencyKey,
        traceContext: traceContextOf(reply)
      }
      const run = (finish: Finish) => runInterruptible(addJob(backend, job, options), finish)
      serveChange(reply, { idempotency: undefined, run }, options)
    })
  }

  #list(call: 'pendingJobs' | 'deadLetters', reply: HttpReply): void {
    const parsed = READERS[call](reply.request)
    const { after, limit = JOBS_LIMIT.default } = parsed.query
    this.#read(reply, parsed, async (jobs, options) => {
      const entries: { readonly id: string }[] = []
      let size = 0
      const start = after === undefined ? {} : { after: unescapeId(after) }
      for await (const { id, value, ...details } of jobs[call]({ ...options, ...start })) {
        if (entries.length === limit || size >= PAGE_BYTES)
          return { entries, next: entries.at(-1)?.id }
        const entry = { id: escapeId(id), value: jsonBytes(value), ...details }
        entries.push(entry)
        size += id.length + value.length + JSON.stringify(details).length
      }
      return { entries }
    })
  }

  #removeDead(call: 'retry' | 'discard', reply: HttpReply): void {
    const { request } = reply
    const { query, headers, timeoutMs } = READERS[call](request)
    const { id } = query
    if (id === undefined) throw new BadRequest('id is missing; give the id of a dead letter')
    const backend = request.backend()
    const idempotencyKey = readIdempotencyKey(request, headers)
    const prefix = utf8(prefixOf(reply, query))
    const idempotency = idempotentRequestOf(idempotencyKey, `${call}Job`, prefix, { id })
    const run: Change['run'] = (finish) => {
      const use: Use = async (jobs, options) => ({
        existed: await jobs[call](unescapeId(id), options)
      })
      const storing = storingResponse(backend, idempotency, { existed: true })
      const stop = this.#start(reply, { query, timeoutMs, backend: storing }, use, finish)
      return () => stop.abort(errorOf(DISCONNECTED))
    }
    serveChange(reply, { idempotency, run }, { timeoutMs, trace: traceOf(request) })
  }

  #read(reply: HttpReply, request: QueueRequest, use: Use): void {
    prefixOf(reply, request.query)
    const start = (finish: Finish): Cancel =>
      this.#slots.acquire(
        request.timeoutMs,
        (remainingMs, leave) => {
          const stopTimer = realTimers.after(remainingMs, () => stop.abort(errorOf(TIMED_OUT)))
          const stop = this.#start(reply, request, use, (outcome) => {
            stopTimer()
            leave()
            finish(outcome)
          })
          return () => stop.abort(errorOf(DISCONNECTED))
        },
        () => finish({ ok: false, failure: BUSY })
      )
    runCancellable(reply, start, (outcome) => {
      if (outcome.ok) reply.send(outcome.body)
      else sendError(reply, outcome.failure)
    })
  }

  /** Runs `use` with the caller's permissions. Aborting the result cancels it. */
  #start(reply: HttpReply, parsed: QueueRequest, use: Use, finish: Finish) {
    const { request } = reply
    const { query, timeoutMs, backend = request.backend() } = parsed
    const stop = new AbortController()
    const run = async (): Promise<object> => {
      const kv = clientOf(backend, traceOf(request)).namespace(query.prefix ?? '')
      const jobs = queue(kv, nameOf(reply), { codec: bytes })
      return await use(jobs, { signal: stop.signal, timeout: timeoutMs })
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
  const idempotency = idempotentRequestOf(idempotencyKey, 'addJob', job.value, { prefix, delayMs })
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
  if (idempotencyKey === undefined) return backend.transact(transaction, options, done)
  const digest = digestOfTransaction(transaction)
  return transactIdempotent(backend, { transaction, idempotencyKey, digest }, options, done)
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

/** Returns the prefix of the queue's keys. Throws BadRequest if there can be no such queue. */
function prefixOf(reply: HttpReply, { prefix = '' }: QueueRequest['query']): string {
  try {
    const full = prefix + prefixOfQueue(nameOf(reply))
    checkOnePartition(utf8(full))
    return full
  } catch (error) {
    if (!(error instanceof KeyMeshError)) throw error
    throw new BadRequest(error.message)
  }
}

const nameOf = ({ request }: HttpReply): string => decodeParameter(request, 'name')
