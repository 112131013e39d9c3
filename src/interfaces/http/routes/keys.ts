import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realClock } from '../../../base/platform/system.ts'
import { ATTRIBUTES_SINCE } from '../../../base/protocol/formats.ts'
import type { DataOperation } from '../../../base/protocol/key-operation.ts'
import { VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { LockCheck } from '../../../base/protocol/transaction.ts'
import { type FencedChange, type FencedOutcome } from '../../../client/operations/fenced-write.ts'
import type { CallOperation, CallOutcome } from '../../../client/routing/types.ts'
import { scopedIdempotencyKey } from '../access/credentials.ts'
import type { BackendOf } from '../access/http-access.ts'
import { API } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import type { RequestBodies } from '../body.ts'
import { digestOf, type IdempotencyKey, idempotencyKeyOf, runIdempotent } from '../idempotency.ts'
import { writeFencedOnce } from '../idempotent-fence.ts'
import { JSON_BYTES_MAX, jsonReader } from '../json-body.ts'
import { isAdmitted } from '../load-shedding.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import { targetOf } from '../output/response-output.ts'
import { keyRequestReader } from '../request.ts'
import { advanceSession, readSession, runCancellable, send, sendError } from '../response.ts'
import { hideExpired, inSession, sessionHeaders } from '../session-token.ts'
import { traceOf } from '../tracing.ts'
import { decodeHeaderKey } from '../url-keys.ts'
import { heldBytesOf, partOf, recordResponse, writeResultResponse } from './key-responses.ts'

const READERS = {
  get: keyRequestReader(API.get),
  put: keyRequestReader(API.put),
  delete: keyRequestReader(API.delete),
  increment: keyRequestReader(API.increment),
  touch: keyRequestReader(API.touch)
} as const

const readIncrement = jsonReader(API.increment.body.schema)
const readTouch = jsonReader(API.touch.body.schema)

/** Headers that must not be repeated, because Node.js would join their values with commas. */
const SINGLE_VALUE_HEADERS = [
  'idempotency-key',
  'keymesh-fence-key',
  'keymesh-fence-token'
] as const

type OnDone = (outcome: CallOutcome) => void

interface EncodingHeaders {
  readonly 'content-encoding'?: string
}

interface WriteHeaders extends FenceHeaders {
  readonly 'idempotency-key'?: string
}

interface WriteOptions {
  readonly idempotencyKey: IdempotencyKey | undefined
  readonly fence: LockCheck | undefined
}

interface FencedWrite extends FencedChange {
  readonly idempotencyKey: IdempotencyKey | undefined
}

interface KeyWrite extends WriteOptions {
  readonly operation: DataOperation
  readonly timeoutMs: number
}

interface KeyCall {
  readonly operation: CallOperation
  readonly timeoutMs: number
  /** If set, this function runs the operation instead of `backend.call`. */
  readonly start?: ((finish: OnDone) => Cancel) | undefined
}

interface ConditionHeaders {
  readonly 'if-match'?: string
  readonly 'if-none-match'?: string
}

interface FenceHeaders {
  readonly 'keymesh-fence-key'?: string
  readonly 'keymesh-fence-token'?: number
}

export class KeyRoutes {
  readonly #backend: BackendOf
  readonly #bodies: RequestBodies

  constructor(backend: BackendOf, bodies: RequestBodies) {
    this.#backend = backend
    this.#bodies = bodies
  }

  get(request: FastifyRequest, reply: FastifyReply): void {
    const { key, query, headers, timeoutMs } = READERS.get(request)
    const ifNoneMatch = headers['if-none-match']
    const { consistency = 'strong' } = query
    const operation = { kind: 'get', key, consistency } as const
    this.#run(reply, { operation, timeoutMs }, (outcome) => {
      if (!outcome.ok) sendError(reply, outcome.failure)
      else if (outcome.kind === 'get')
        send(reply, partOf(recordResponse(outcome.record, ifNoneMatch), query))
    })
  }

  put(request: FastifyRequest, reply: FastifyReply): void {
    const { key, query, headers, timeoutMs } = READERS.put(request)
    const { ttl } = query
    const condition = {
      ...conditionOf(headers),
      ...(ttl === undefined ? {} : { ttlMs: ttl }),
      ...this.#contentEncodingOf(request, headers)
    }
    const writeOptions = this.#writeOptionsOf(request, headers)
    this.#bodies.read(
      request,
      reply,
      { bytesMax: VALUE_BYTES_MAX, timeoutMs },
      (value, remainingMs) => {
        const operation = { type: 'put', key, value, ...condition } as const
        this.#mutate(reply, { operation, timeoutMs: remainingMs, ...writeOptions })
      }
    )
  }

  delete(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READERS.delete(request)
    const operation = { type: 'delete', key, ...conditionOf(headers) } as const
    const writeOptions = this.#writeOptionsOf(request, headers)
    this.#mutate(reply, { operation, timeoutMs, ...writeOptions })
  }

  increment(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READERS.increment(request)
    const condition = conditionOf(headers)
    const writeOptions = this.#writeOptionsOf(request, headers)
    this.#bodies.read(
      request,
      reply,
      { bytesMax: JSON_BYTES_MAX, timeoutMs },
      (body, remainingMs) => {
        const { by = 1 } = readIncrement(body)
        const operation = { type: 'increment', key, by, ...condition } as const
        this.#mutate(reply, { operation, timeoutMs: remainingMs, ...writeOptions })
      }
    )
  }

  touch(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READERS.touch(request)
    const condition = conditionOf(headers)
    const writeOptions = this.#writeOptionsOf(request, headers)
    this.#bodies.read(
      request,
      reply,
      { bytesMax: JSON_BYTES_MAX, timeoutMs },
      (body, remainingMs) => {
        const { ttl } = readTouch(body)
        const expiry = ttl === null ? {} : { ttlMs: ttl }
        const operation = { type: 'touch', key, ...condition, ...expiry } as const
        this.#mutate(reply, { operation, timeoutMs: remainingMs, ...writeOptions })
      }
    )
  }

  /** Ignores Content-Encoding if the cluster version is too old to store it with the value. */
  #contentEncodingOf(
    request: FastifyRequest,
    { 'content-encoding': contentEncoding = '' }: EncodingHeaders
  ) {
    const { clusterVersion = 1 } = this.#backend(request).map() ?? {}
    return contentEncoding === '' || clusterVersion < ATTRIBUTES_SINCE ? {} : { contentEncoding }
  }

  /** Call this before reading the body: the idempotency deadline starts when the headers arrive. */
  #writeOptionsOf(request: FastifyRequest, headers: WriteHeaders): WriteOptions {
    const { raw } = request
    const key = headers['idempotency-key']
    const fence = fenceOf(headers)
    for (const name of SINGLE_VALUE_HEADERS) {
      if (headers[name] !== undefined && (raw.headersDistinct[name]?.length ?? 0) > 1)
        throw new BadRequest(`${name} is given twice; send it once`)
    }
    if (key === undefined) return { idempotencyKey: undefined, fence }
    return {
      idempotencyKey: idempotencyKeyOf(
        scopedIdempotencyKey(raw, key),
        this.#backend(request).time()
      ),
      fence
    }
  }

  #mutate(reply: FastifyReply, change: KeyWrite): void {
    const { operation, timeoutMs, idempotencyKey, fence } = change
    if (fence !== undefined) {
      this.#writeFenced(reply, { fence, operation, idempotencyKey }, timeoutMs)
      return
    }
    const mutation = { kind: 'mutate', operation } as const
    const start =
      idempotencyKey === undefined
        ? undefined
        : (finish: OnDone): Cancel => {
            const digest = digestOf(operation)
            const trace = traceOf(reply.request)
            const request = { idempotencyKey, digest, operation, timeoutMs, trace }
            return runIdempotent(this.#backend(reply.request), realClock, request, finish)
          }
    this.#run(reply, { operation: mutation, timeoutMs, start }, (outcome) => {
      if (!outcome.ok) sendError(reply, outcome.failure)
      else if (outcome.kind === 'mutate')
        send(reply, writeResultResponse(operation, outcome.result))
    })
  }

  #writeFenced(reply: FastifyReply, change: FencedWrite, timeoutMs: number): void {
    const { fence, operation, idempotencyKey } = change
    const backend = this.#backend(reply.request)
    const session = readSession(reply, backend)
    const options = { timeoutMs, trace: traceOf(reply.request) }
    runCancellable<FencedOutcome>(
      reply,
      (finish) => {
        return idempotencyKey === undefined
          ? backend.writeFenced({ fence, operation }, options, finish)
          : writeFencedOnce(backend, { fence, operation, idempotencyKey }, options, finish)
      },
      (outcome) => {
        advanceSession(reply, session, outcome.groups)
        if (outcome.ok) send(reply, writeResultResponse(operation, outcome.result))
        else sendError(reply, outcome.failure)
      }
    )
  }

  #run(reply: FastifyReply, { operation, timeoutMs, start }: KeyCall, done: OnDone): void {
    const backend = this.#backend(reply.request)
    const session = readSession(reply, backend)
    const { request } = reply
    const options = { timeoutMs, trace: traceOf(request), admitted: isAdmitted(request.raw) }
    const sessionCall = inSession(operation, session.state, session.cluster)
    const read = (finish: OnDone): Cancel =>
      new BudgetedRead<CallOutcome>(targetOf(backend.output, reply.raw), {
        timeoutMs,
        start: (remainingMs, mayHold, end) =>
          backend.call(sessionCall.operation, { ...options, timeoutMs: remainingMs }, (outcome) => {
            mayHold(heldBytesOf(outcome, request.headers['if-none-match']))
            end(outcome)
          }),
        done: finish,
        fail: (failed) => finish({ ok: false, failure: failed })
      }).start()
    const begin = (finish: OnDone): Cancel =>
      request.method === 'GET'
        ? read(finish)
        : (start?.(finish) ?? backend.call(sessionCall.operation, options, finish))
    runCancellable(reply, begin, (outcome) => {
      reply.headers(sessionHeaders(operation, outcome, session))
      done(hideExpired(outcome, sessionCall.observedExpiry))
    })
  }
}

/** Revision 0 means that the key must not exist. Throws BadRequest. */
export function conditionOf(headers: ConditionHeaders): { readonly ifRevision?: number } {
  const match = headers['if-match']
  const noneMatch = headers['if-none-match']
  if (match === undefined) return noneMatch === undefined ? {} : { ifRevision: 0 }
  if (noneMatch !== undefined)
    throw new BadRequest('send either If-Match or If-None-Match, not both')
  const ifRevision = Number(match.slice(1, -1))
  if (Number.isSafeInteger(ifRevision)) return { ifRevision }
  throw new BadRequest(
    `If-Match must be a revision from 0 to ${Number.MAX_SAFE_INTEGER}; ${match} is too large`
  )
}

function fenceOf(headers: FenceHeaders): LockCheck | undefined {
  const key = headers['keymesh-fence-key']
  const token = headers['keymesh-fence-token']
  if (key === undefined && token === undefined) return undefined
  if (key === undefined || token === undefined) {
    throw new BadRequest('send both keymesh-fence-key and keymesh-fence-token, or neither')
  }
  return { type: 'lock', key: decodeHeaderKey('keymesh-fence-key', key), guard: false, token }
}
