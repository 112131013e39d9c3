import { createHash } from 'node:crypto'
import type { Cancel, Clock } from '../../base/platform/clock.ts'
import { ByteWriter, concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import type { IdempotentRequest } from '../../base/protocol/commands/idempotency.ts'
import { type Check, writeCheck } from '../../base/protocol/commit/transaction.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import { type DataOperation, encodeOperation } from '../../base/protocol/keys/operation.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../../base/protocol/limits.ts'
import { notRunFailure } from '../../client/operations/transactions/transaction.ts'
import type {
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../../client/operations/transactions/transaction-steps.ts'
import type { CallOutcome } from '../../client/routing/calls/types.ts'
import type { Backend, OperationOptions } from '../backend/backend.ts'
import { scopedIdempotencyKey } from './access/credentials.ts'
import type { EndpointName } from './api/table.ts'
import { BadRequest } from './bad-request.ts'
import type { HttpRequest } from './exchange.ts'

/** `notAfter` is the cluster time after which the request must not run. */
export interface IdempotencyKey {
  readonly key: Uint8Array
  readonly notAfter: number
}

interface IdempotentWrite {
  readonly idempotencyKey: IdempotencyKey
  readonly digest: Uint8Array
  readonly operation: DataOperation
  readonly timeoutMs: number
  readonly trace?: string
}

/** The first byte of the hash input. It keeps different kinds of requests from sharing a digest. */
const TRANSACTION_TAG = 0xff
const ENDPOINT_TAG = 0xfe
const GET_TAG = 0
/** No header has a NUL, and a user's own keys continue with hex digits. */
const INNER_KEY_PREFIX = utf8('\0job ')

/**
 * Applies a write at most once per idempotency key, in two steps:
 * 1. Claim the idempotency key in the partition that it hashes to. This detects reuse of the key.
 * 2. Send the write. Its partition applies it and stores its result in one log entry.
 * If this request fails, an earlier request with the same key may still have been applied.
 */
export function runIdempotent(
  backend: Pick<Backend, 'call'>,
  clock: Clock,
  { idempotencyKey, digest, operation, trace = '', ...request }: IdempotentWrite,
  done: (outcome: CallOutcome<'mutate'>) => void
): Cancel {
  const idempotency: IdempotentRequest = { ...idempotencyKey, digest }
  // Time out before the idempotency key can expire. After it expires, a retry could run the write a
  // second time.
  const timeoutMs = Math.min(request.timeoutMs, IDEMPOTENT_REQUEST_TTL_MS)
  const startedAt = clock.monotonic()
  let cancelWrite: Cancel | undefined
  const claim = { kind: 'claim', operation: { type: 'claim', idempotency } } as const
  const cancelClaim = backend.call(claim, { timeoutMs, trace }, (claimed) => {
    if (!claimed.ok) return done({ ok: false, failure: claimFailure(claimed.failure) })
    // Only a transaction stores such a result, so the key was used for another request.
    if (claimed.kind === 'stored') return done({ ok: false, failure: notRunFailure('reused') })
    if (claimed.result.type !== 'done') return done(claimed)
    const remainingMs = Math.max(1, timeoutMs - Math.floor(clock.monotonic() - startedAt))
    const write = { kind: 'mutate', operation: { type: 'once', idempotency, operation } } as const
    cancelWrite = backend.call(write, { timeoutMs: remainingMs, trace }, (outcome) =>
      done(outcome.ok ? outcome : { ok: false, failure: markRepeatable(outcome.failure) })
    )
  })
  return () => (cancelWrite ?? cancelClaim)()
}

/**
 * Runs a transaction, at most once if it has an idempotency key. The partition of that key then
 * coordinates it, and stores the commit decision and the response in one log entry.
 */
export function transactIdempotent(
  backend: Pick<Backend, 'transact'>,
  {
    transaction,
    idempotencyKey
  }: { transaction: TransactionRequest; idempotencyKey?: IdempotencyKey | undefined },
  options: OperationOptions,
  done: (outcome: TransactionOutcome) => void
): Cancel {
  if (idempotencyKey === undefined) return backend.transact(transaction, options, done)
  const idempotency = { ...idempotencyKey, digest: digestOfTransaction(transaction) }
  const timeoutMs = Math.min(options.timeoutMs, IDEMPOTENT_REQUEST_TTL_MS)
  return backend.transact({ ...transaction, idempotency }, { ...options, timeoutMs }, (outcome) => {
    done(outcome.ok ? outcome : { ...outcome, failure: markRepeatable(outcome.failure) })
  })
}

/** Reports a failure to claim the idempotency key as `not_applied`: the write was never sent. */
export function claimFailure(failed: Failure): Failure {
  if (failed.outcome === 'not_applied') return failed
  const message =
    'the Idempotency-Key could not be reserved, so the write was not ' +
    'attempted; retry the request'
  return failure('unavailable', message)
}

/** Marks a write with an unknown outcome as safe to retry, since it has an idempotency key. */
export function markRepeatable(failed: Failure): Failure {
  if (failed.outcome === 'not_applied') return failed
  const message = 'the write may have been applied; retry with the same Idempotency-Key to find out'
  return { ...failed, message, repeatable: true }
}

/** `text` is the header value, which Node.js decodes as Latin-1. `time` is cluster time in ms. */
export function idempotencyKeyOf(text: string, time: number): IdempotencyKey {
  return { key: Buffer.from(text, 'latin1'), notAfter: time + IDEMPOTENT_REQUEST_TTL_MS }
}

/** The key for one step of a request whose own key stores something else. */
export function withInnerKey<Request extends IdempotencyKey>(request: Request): Request {
  const hash = createHash('sha256').update(request.key).digest()
  return { ...request, key: concatBytes([INNER_KEY_PREFIX, hash]) }
}

/** Throws BadRequest if the header occurs more than once. */
export function readIdempotencyKey(
  { raw, login, backend }: HttpRequest,
  { 'idempotency-key': key }: { readonly 'idempotency-key'?: string }
): IdempotencyKey | undefined {
  if (key === undefined) return undefined
  if (raw.headersDistinct['idempotency-key']?.length === 1)
    return idempotencyKeyOf(scopedIdempotencyKey(login, key), backend().time())
  throw new BadRequest('Idempotency-Key is given twice; send it once')
}

/** Hashes the type, key, value, TTL and condition of a write. */
export function digestOf(operation: DataOperation): Uint8Array {
  return createHash('sha256').update(digestInput(operation)).digest()
}

/**
 * Encodes a write for hashing, without its content encoding. Older cluster versions ignore that
 * header, and a request must keep its digest when it is retried after an upgrade.
 */
function digestInput(operation: DataOperation): Uint8Array {
  if (operation.type !== 'put') return encodeOperation(operation)
  const { contentEncoding: _, ...put } = operation
  return encodeOperation(put)
}

export function idempotentRequestOf(
  {
    idempotencyKey,
    endpoint
  }: { idempotencyKey: IdempotencyKey | undefined; endpoint: EndpointName },
  key: Uint8Array,
  parameters: object
): IdempotentRequest | undefined {
  if (idempotencyKey === undefined) return undefined
  const head = new ByteWriter(64)
    .u8(ENDPOINT_TAG)
    .text(JSON.stringify([endpoint, parameters]))
    .finish()
  return { ...idempotencyKey, digest: createHash('sha256').update(head).update(key).digest() }
}

/** Hashes the parsed transaction, so the formatting of its JSON does not matter. */
function digestOfTransaction(request: TransactionRequest): Uint8Array {
  const { if: checks, steps, otherwise } = request
  const hash = createHash('sha256').update(encodeChecks(checks))
  for (const list of [steps, otherwise]) {
    hash.update(new ByteWriter(8).varint(list.length).finish())
    for (const step of list) hash.update(encodeStep(step))
  }
  return hash.digest()
}

function encodeChecks(checks: readonly Check[]): Uint8Array {
  const writer = new ByteWriter(64).u8(TRANSACTION_TAG).varint(checks.length)
  for (const check of checks) writeCheck(writer, check)
  return writer.finish()
}

/** Encodes a step for hashing, with a length prefix that separates it from the next step. */
function encodeStep(step: TransactionStep): Uint8Array {
  const encoded =
    step.type === 'get'
      ? new ByteWriter(step.key.length + 1).u8(GET_TAG).raw(step.key).finish()
      : digestInput(step)
  return new ByteWriter(encoded.length + 8).bytes(encoded).finish()
}
