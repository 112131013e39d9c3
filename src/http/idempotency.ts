import { createHash } from 'node:crypto'
import type { FastifyRequest } from 'fastify'
import type {
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../operations/transaction-steps.ts'
import type { Cancel, Clock } from '../platform/clock.ts'
import { ByteWriter } from '../protocol/bytes.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import type { IdempotentRequest } from '../protocol/idempotency.ts'
import { type DataOperation, encodeOperation } from '../protocol/key-operation.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../protocol/limits.ts'
import { type Check, writeCheck } from '../protocol/transaction.ts'
import type { CallOutcome } from '../routing/types.ts'
import type { EndpointName } from './api/table.ts'
import type { Backend, OperationOptions } from './backend.ts'
import { BadRequest } from './url-keys.ts'

/** What a request says of itself that may be repeated; made when its head came. */
export interface IdempotencyKey {
  readonly key: Uint8Array
  readonly notAfter: number
}

/** A change that bears an idempotency key. */
export interface IdempotentWrite {
  readonly idempotencyKey: IdempotencyKey
  /** SHA-256 of the operation, encoded. */
  readonly digest: Uint8Array
  readonly operation: DataOperation
  readonly timeoutMs: number
  /** See DriverCall. */
  readonly trace?: string
}

/** A transaction that bears an idempotency key. */
export interface IdempotentTransaction {
  readonly transaction: TransactionRequest
  readonly idempotencyKey: IdempotencyKey
  /** SHA-256 of all that makes it what it is. */
  readonly digest: Uint8Array
}

/**
 * Has the change run once for its idempotency key, whoever asks for it how often (decision 0062):
 * takes the key in the partition of the key, then changes. `done` is called once. A failure says
 * what became of this request; what an earlier one with the same key did is told by its repeat.
 */
export function runIdempotent(
  backend: Pick<Backend, 'call'>,
  clock: Clock,
  { idempotencyKey, digest, operation, trace = '', ...request }: IdempotentWrite,
  done: (outcome: CallOutcome) => void
): Cancel {
  const idempotency: IdempotentRequest = { ...idempotencyKey, digest }
  // It will not run later than that, and an answer that comes later may be that of another run:
  // of a request with the same key and operation, made when this one's first was forgotten.
  const timeoutMs = Math.min(request.timeoutMs, IDEMPOTENT_REQUEST_TTL_MS)
  const startedAt = clock.monotonic()
  let cancelWrite: Cancel | undefined
  const sendWrite = (): void => {
    const remainingMs = Math.max(1, timeoutMs - Math.floor(clock.monotonic() - startedAt))
    const write = { kind: 'mutate', operation: { type: 'once', idempotency, operation } } as const
    cancelWrite = backend.call(write, { timeoutMs: remainingMs, trace }, (outcome) =>
      done(writeOutcome(outcome))
    )
  }
  const claim = { kind: 'mutate', operation: { type: 'claim', idempotency } } as const
  const cancelClaim = backend.call(claim, { timeoutMs, trace }, (outcome) => {
    if (isClaimed(outcome)) sendWrite()
    else done(claimOutcome(outcome))
  })
  return () => (cancelWrite ?? cancelClaim)()
}

/**
 * The same for a transaction, whose attempts ask the partition of the key themselves (decision
 * 0092).
 */
export function transactIdempotent(
  backend: Pick<Backend, 'transact'>,
  { transaction, idempotencyKey, digest }: IdempotentTransaction,
  options: OperationOptions,
  done: (outcome: TransactionOutcome) => void
): Cancel {
  const request = { ...transaction, idempotency: { ...idempotencyKey, digest } }
  const timeoutMs = Math.min(options.timeoutMs, IDEMPOTENT_REQUEST_TTL_MS)
  return backend.transact(request, { ...options, timeoutMs }, (outcome) => {
    done(outcome.ok ? outcome : { ...outcome, failure: markRepeatable(outcome.failure) })
  })
}

function isClaimed(outcome: CallOutcome): boolean {
  return outcome.ok && outcome.kind === 'mutate' && outcome.result.type === 'done'
}

function claimOutcome(outcome: CallOutcome): CallOutcome {
  return outcome.ok ? outcome : { ok: false, failure: claimFailure(outcome.failure) }
}

/**
 * A claim changes nothing that anybody can see, whether it was made or not. What the failure says
 * of the claim, as that a write may have happened, is not true of the change.
 */
export function claimFailure(failed: Failure): Failure {
  if (failed.outcome === 'not_applied') return failed
  const message =
    'no sure answer came from the partition of the Idempotency-Key, so the change was not tried'
  return failure('unavailable', message)
}

function writeOutcome(outcome: CallOutcome): CallOutcome {
  return outcome.ok ? outcome : { ok: false, failure: markRepeatable(outcome.failure) }
}

/** A change nobody knows the fate of can be asked for again: it does not happen twice. */
export function markRepeatable(failed: Failure): Failure {
  if (failed.outcome === 'not_applied') return failed
  const message = 'no answer came. Send it again with the same Idempotency-Key to find out.'
  return { ...failed, message, repeatable: true }
}

/** No operation begins with it: a change and a transaction never have one digest. */
const TRANSACTION_TAG = 0xff
/** Nor do these and any other. */
const ENDPOINT_TAG = 0xfe
const GET_TAG = 0

/** `text` as Node.js gives it: a character for each byte. `time` of the cluster, ms since 1970. */
export function idempotencyKeyOf(text: string, time: number): IdempotencyKey {
  return { key: Buffer.from(text, 'latin1'), notAfter: time + IDEMPOTENT_REQUEST_TTL_MS }
}

/** By the header of `request`, if it has one, which came at `time`. Throws BadRequest. */
export function readIdempotencyKey(
  { raw }: FastifyRequest,
  { 'idempotency-key': key }: { readonly 'idempotency-key'?: string },
  time: () => number
): IdempotencyKey | undefined {
  if (key === undefined) return undefined
  if (raw.headersDistinct['idempotency-key']?.length === 1) return idempotencyKeyOf(key, time())
  throw new BadRequest('Idempotency-Key is given twice')
}

/** All that makes a change what it is: method, key, value, ttl and conditions. */
export function digestOf(operation: DataOperation): Uint8Array {
  return createHash('sha256').update(digestInput(operation)).digest()
}

/**
 * Without the content encoding, which is not sent before the cluster is upgraded: a repeat after
 * the upgrade is still one.
 */
function digestInput(operation: DataOperation): Uint8Array {
  if (operation.type !== 'put') return encodeOperation(operation)
  const { contentEncoding: _, ...put } = operation
  return encodeOperation(put)
}

/** What makes a call one with its repeats that is more than one operation. */
export function idempotentRequestOf(
  idempotencyKey: IdempotencyKey | undefined,
  endpoint: EndpointName,
  key: Uint8Array,
  /** What is asked for, beside the key. */
  parameters: object
): IdempotentRequest | undefined {
  if (idempotencyKey === undefined) return undefined
  const head = new ByteWriter(64)
    .u8(ENDPOINT_TAG)
    .text(JSON.stringify([endpoint, parameters]))
    .finish()
  return { ...idempotencyKey, digest: createHash('sha256').update(head).update(key).digest() }
}

/** All that makes a transaction what it is, in its order; not how its JSON was spelled. */
export function digestOfTransaction(request: TransactionRequest): Uint8Array {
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

/** With its length: where one ends the next begins. */
function encodeStep(step: TransactionStep): Uint8Array {
  const encoded =
    step.type === 'get'
      ? new ByteWriter(step.key.length + 1).u8(GET_TAG).raw(step.key).finish()
      : digestInput(step)
  return new ByteWriter(encoded.length + 8).bytes(encoded).finish()
}
