import type { FastifyReply, FastifyRequest } from 'fastify'
import { FENCED, type FencedChange, type FencedOutcome } from '../../operations/fenced-write.ts'
import { notRunFailure } from '../../operations/transaction.ts'
import type { TransactionOutcome, TransactionStep } from '../../operations/transaction-steps.ts'
import { unreachable } from '../../platform/assert.ts'
import type { Cancel } from '../../platform/clock.ts'
import { realClock } from '../../platform/system.ts'
import { failure } from '../../protocol/errors.ts'
import { ATTRIBUTES_SINCE } from '../../protocol/formats.ts'
import type { DataOperation } from '../../protocol/key-operation.ts'
import { VALUE_BYTES_MAX } from '../../protocol/limits.ts'
import type { ReadRecord } from '../../protocol/read.ts'
import type { KeyResult } from '../../protocol/result.ts'
import type { Check, LockCheck } from '../../protocol/transaction.ts'
import type { CallOperation, CallOutcome } from '../../routing/types.ts'
import { API } from '../api/table.ts'
import type { Calls, TransactionCall } from '../backend.ts'
import type { Bodies } from '../body.ts'
import {
  digestOf,
  digestOfTransaction,
  onceOf,
  type Repeatable,
  repeatableOf,
  runOnce,
  transactOnce
} from '../idempotency.ts'
import { jsonReader } from '../json-body.ts'
import { isAdmitted } from '../load-shedding.ts'
import { keyReader } from '../request.ts'
import { beginSession, conflict, fail, raiseSession, revisionHeaders, runFor } from '../response.ts'
import { inSession, momentHeaders, withoutPast } from '../session-token.ts'
import { type Change, makeChange } from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'
import { BadRequest, keyInHeader } from '../url-keys.ts'

const JSON_BYTES_MAX = 64 * 1024

const READ = {
  get: keyReader(API.get),
  put: keyReader(API.put),
  delete: keyReader(API.delete),
  increment: keyReader(API.increment),
  touch: keyReader(API.touch)
} as const

const readIncrement = jsonReader(API.increment.body.schema)
const readTouch = jsonReader(API.touch.body.schema)

/** Node.js joins what is given twice, and it would mean something else. */
const ONCE_ONLY = ['idempotency-key', 'keymesh-fence-key', 'keymesh-fence-token'] as const

const NO_SUCH_KEY = failure('not_found', 'there is no such key')

type Done = (outcome: CallOutcome) => void

interface EncodingHeaders {
  readonly 'content-encoding'?: string
}

interface HowHeaders extends FenceHeaders {
  readonly 'idempotency-key'?: string
}

/** What the headers of a change ask for beside its condition. */
interface How {
  readonly repeatable: Repeatable | undefined
  readonly fence: LockCheck | undefined
}

interface Fenced extends FencedChange {
  readonly repeatable: Repeatable | undefined
}

interface KeyWrite extends How {
  readonly operation: DataOperation
  readonly timeoutMs: number
}

interface Wanted {
  readonly operation: CallOperation
  readonly timeoutMs: number
  /** Has it done in another way than by one call. */
  readonly start?: ((end: Done) => Cancel) | undefined
}

/** The calls on single keys: `/v1/kv/{key}` and its actions. */
export class KeyRoutes {
  readonly #calls: () => Calls
  readonly #bodies: Bodies

  constructor(calls: () => Calls, bodies: Bodies) {
    this.#calls = calls
    this.#bodies = bodies
  }

  get(request: FastifyRequest, reply: FastifyReply): void {
    const { key, query, headers, timeoutMs } = READ.get(request)
    const unless = headers['if-none-match']
    const { consistency = 'strong' } = query
    const operation = { kind: 'get', key, consistency } as const
    this.#run(reply, { operation, timeoutMs }, (outcome) => {
      if (!outcome.ok) fail(reply, outcome.failure)
      else if (outcome.kind === 'get') answerRead(reply, outcome.record, unless)
    })
  }

  put(request: FastifyRequest, reply: FastifyReply): void {
    const { key, query, headers, timeoutMs } = READ.put(request)
    const { ttl } = query
    const condition = {
      ...conditionOf(headers),
      ...(ttl === undefined ? {} : { ttlMs: ttl }),
      ...this.#contentEncodingOf(headers)
    }
    const how = this.#how(request, headers)
    this.#bodies.read(request, reply, { bytesMax: VALUE_BYTES_MAX, timeoutMs }, (value, leftMs) => {
      const operation = { type: 'put', key, value, ...condition } as const
      this.#mutate(reply, { operation, timeoutMs: leftMs, ...how })
    })
  }

  delete(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READ.delete(request)
    const operation = { type: 'delete', key, ...conditionOf(headers) } as const
    const how = this.#how(request, headers)
    this.#mutate(reply, { operation, timeoutMs, ...how })
  }

  increment(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READ.increment(request)
    const condition = conditionOf(headers)
    const how = this.#how(request, headers)
    this.#bodies.read(request, reply, { bytesMax: JSON_BYTES_MAX, timeoutMs }, (body, leftMs) => {
      const { by = 1 } = readIncrement(body)
      const operation = { type: 'increment', key, by, ...condition } as const
      this.#mutate(reply, { operation, timeoutMs: leftMs, ...how })
    })
  }

  touch(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READ.touch(request)
    const condition = conditionOf(headers)
    const how = this.#how(request, headers)
    this.#bodies.read(request, reply, { bytesMax: JSON_BYTES_MAX, timeoutMs }, (body, leftMs) => {
      const { ttl } = readTouch(body)
      const lasting = ttl === null ? {} : { ttlMs: ttl }
      const operation = { type: 'touch', key, ...condition, ...lasting } as const
      this.#mutate(reply, { operation, timeoutMs: leftMs, ...how })
    })
  }

  /** Nothing before the cluster is upgraded: until then no record can hold it. */
  #contentEncodingOf({ 'content-encoding': contentEncoding = '' }: EncodingHeaders) {
    const { clusterVersion = 1 } = this.#calls().view()?.map ?? {}
    return contentEncoding === '' || clusterVersion < ATTRIBUTES_SINCE ? {} : { contentEncoding }
  }

  /** Its time to run counts from the head of the request on. Throws BadRequest. */
  #how({ raw }: FastifyRequest, headers: HowHeaders): How {
    const key = headers['idempotency-key']
    const fence = fenceOf(headers)
    for (const name of ONCE_ONLY) {
      if ((raw.headersDistinct[name]?.length ?? 0) > 1)
        throw new BadRequest(`${name} is given twice`)
    }
    if (key === undefined) return { repeatable: undefined, fence }
    return { repeatable: repeatableOf(key, this.#calls().time()), fence }
  }

  #mutate(reply: FastifyReply, change: KeyWrite): void {
    const { operation, timeoutMs, repeatable, fence } = change
    if (fence !== undefined) {
      this.#writeFenced(reply, { fence, operation, repeatable }, timeoutMs)
      return
    }
    const mutation = { kind: 'mutate', operation } as const
    const start =
      repeatable === undefined
        ? undefined
        : (end: Done): Cancel => {
            const digest = digestOf(operation)
            const trace = traceOf(reply.request)
            const request = { repeatable, digest, operation, timeoutMs, trace }
            return runOnce(this.#calls(), realClock, request, end)
          }
    this.#run(reply, { operation: mutation, timeoutMs, start }, (outcome) => {
      if (!outcome.ok) fail(reply, outcome.failure)
      else if (outcome.kind === 'mutate') answerChange(reply, operation, outcome.result)
    })
  }

  #writeFenced(reply: FastifyReply, change: Fenced, timeoutMs: number): void {
    const { fence, operation, repeatable } = change
    const calls = this.#calls()
    const seen = beginSession(reply, calls)
    const call = { timeoutMs, trace: traceOf(reply.request) }
    runFor<FencedOutcome>(
      reply,
      (end) => {
        return repeatable === undefined
          ? calls.writeFenced({ fence, operation }, call, end)
          : writeFencedOnce(calls, { fence, operation, repeatable }, call, end)
      },
      (outcome) => {
        raiseSession(reply, seen, outcome.groups)
        if (outcome.ok) answerChange(reply, change.operation, outcome.result)
        else fail(reply, outcome.failure)
      }
    )
  }

  /** A caller who hangs up gives the call up. */
  #run(reply: FastifyReply, { operation, timeoutMs, start }: Wanted, done: Done): void {
    const calls = this.#calls()
    const seen = beginSession(reply, calls)
    const { request } = reply
    const call = { timeoutMs, trace: traceOf(request), admitted: isAdmitted(request.raw) }
    const how = inSession(operation, seen.state, seen.cluster)
    const begin = (end: Done): Cancel => start?.(end) ?? calls.call(how.operation, call, end)
    runFor(reply, begin, (outcome) => {
      reply.headers(momentHeaders(operation, outcome, seen))
      done(withoutPast(outcome, how.observedExpiry))
    })
  }
}

function answerRead(
  reply: FastifyReply,
  record: ReadRecord | undefined,
  unless: string | undefined
): void {
  if (record === undefined) {
    fail(reply, NO_SUCH_KEY)
    return
  }
  const { value, revision, expiresInMs, attributes } = record
  reply.headers(revisionHeaders(revision))
  if (expiresInMs !== undefined) reply.header('keymesh-expires-in', String(expiresInMs))
  if (unless !== undefined && names(unless, revision)) {
    reply.code(304).send()
    return
  }
  const contentEncoding = attributes?.contentEncoding
  if (contentEncoding !== undefined) reply.header('content-encoding', contentEncoding)
  reply.type('application/octet-stream').send(buffer(value))
}

/** Fastify sends a Buffer as it is. */
function buffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

function answerChange(reply: FastifyReply, operation: DataOperation, result: KeyResult): void {
  switch (result.type) {
    case 'written':
      reply.headers(revisionHeaders(result.revision))
      // The whole of it: how much of it the way of the answer took, nobody knows.
      if ('ttlMs' in operation) reply.header('keymesh-expires-in', String(operation.ttlMs))
      reply.send({ revision: result.revision })
      return
    case 'counted':
      reply.headers(revisionHeaders(result.revision))
      if (result.expiresInMs !== undefined) {
        reply.header('keymesh-expires-in', String(result.expiresInMs))
      }
      reply.send({ value: result.value, revision: result.revision })
      return
    case 'deleted':
      reply.headers(revisionHeaders(result.revision))
      reply.send({ existed: true, revision: result.revision })
      return
    case 'absent':
      if (operation.type === 'touch') fail(reply, NO_SUCH_KEY)
      else reply.send({ existed: false })
      return
    case 'conflict':
      fail(reply, conflict(result.revision))
      return
    case 'not-a-number':
      fail(reply, failure('not_a_number', 'the value is not a safe integer, or would not be one'))
      return
    case 'refused':
      fail(reply, failure('invalid_argument', result.reason))
      return
    case 'not-run':
      fail(reply, notRunFailure(result.why))
      return
    case 'done':
      reply.send({})
      return
    default:
      unreachable(result)
  }
}

/**
 * A change that needs a lock and bears an idempotency key: a transaction under that key, which
 * reads the revision of the key where the change may not be. A touch is none of a transaction's
 * steps, and does no harm twice: of that only the answer is kept.
 */
export function writeFencedOnce(
  calls: Calls,
  change: FencedChange & { readonly repeatable: Repeatable },
  call: TransactionCall,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const { fence, operation, repeatable } = change
  if (operation.type === 'touch') return touchFencedOnce(calls, change, call, done)
  const { ifRevision, ...step } = operation
  const { key } = operation
  const condition: Check[] =
    ifRevision === undefined ? [] : [{ type: 'revision', key, revision: ifRevision }]
  const otherwise: TransactionStep[] = [{ type: 'get', key }]
  const transaction = { if: [fence, ...condition], steps: [step], otherwise }
  const digest = digestOfTransaction(transaction)
  return transactOnce(calls, { transaction, repeatable, digest }, call, (outcome) => {
    done(fencedOutcome(outcome))
  })
}

function touchFencedOnce(
  calls: Calls,
  { fence, operation, repeatable }: FencedChange & { readonly repeatable: Repeatable },
  call: TransactionCall,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const { key, ...rest } = operation
  const said = { ...rest, lock: Buffer.from(fence.key).toString('base64'), token: fence.token }
  const idempotency = onceOf(repeatable, 'touch', key, said)
  const make: Change['make'] = (end) =>
    calls.writeFenced({ fence, operation }, call, (outcome) => {
      end(outcome.ok ? { ...outcome, body: outcome.result } : outcome)
    })
  return makeChange({ calls, clock: realClock }, { idempotency, make }, call, (outcome) => {
    // What `make` put there, now or the first time.
    done(outcome.ok ? { ...outcome, result: outcome.body as KeyResult } : outcome)
  })
}

function fencedOutcome(outcome: TransactionOutcome): FencedOutcome {
  if (!outcome.ok) return { ok: false, failure: outcome.failure }
  const { committed, failed, groups, results } = outcome
  const [result] = results
  if (committed && result !== undefined && result.type !== 'got') {
    return { ok: true, result, groups }
  }
  if (result?.type !== 'got') {
    return { ok: false, failure: failure('internal', 'a change has no result', 'unknown') }
  }
  const revision = result.record?.revision ?? 0
  // The lock is the first condition.
  if (failed.includes(0)) return { ok: false, failure: { ...FENCED, revision }, groups }
  return { ok: true, result: { type: 'conflict', revision }, groups }
}

/** Headers of a change, as the table of calls describes them. */
interface ConditionHeaders {
  readonly 'if-match'?: string
  readonly 'if-none-match'?: string
}

/** What they ask of the revision; 0: there must be no such key. Throws BadRequest. */
export function conditionOf(headers: ConditionHeaders): { readonly ifRevision?: number } {
  const match = headers['if-match']
  const none = headers['if-none-match']
  if (match === undefined) return none === undefined ? {} : { ifRevision: 0 }
  if (none !== undefined) throw new BadRequest('give either If-Match or If-None-Match')
  const ifRevision = Number(match.slice(1, -1))
  if (Number.isSafeInteger(ifRevision)) return { ifRevision }
  throw new BadRequest('If-Match must be an entity tag as we gave it: this number is none of ours')
}

/** The same of those that name a lock. */
export interface FenceHeaders {
  readonly 'keymesh-fence-key'?: string
  readonly 'keymesh-fence-token'?: number
}

/** The lock that a change depends on. Throws BadRequest. */
export function fenceOf(headers: FenceHeaders): LockCheck | undefined {
  const key = headers['keymesh-fence-key']
  const token = headers['keymesh-fence-token']
  if (key === undefined && token === undefined) return undefined
  if (key === undefined || token === undefined) {
    throw new BadRequest('give both keymesh-fence-key and keymesh-fence-token')
  }
  return { type: 'lock', key: keyInHeader('keymesh-fence-key', key), guard: false, token }
}

/** Whether an `If-None-Match` names `revision`: any of its tags, weak or strong, or `*`. */
export function names(header: string, revision: number): boolean {
  return header
    .split(',')
    .map((tag) => tag.trim().replace(/^W\//, ''))
    .some((tag) => tag === '*' || tag === `"${revision}"`)
}
