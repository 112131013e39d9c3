import type { Result } from '../../base/protocol/commands/result.ts'
import { formatTransactionId } from '../../base/protocol/commit/transaction.ts'
import {
  boundsProblem,
  type Increment,
  type PutExpiry
} from '../../base/protocol/keys/operation.ts'
import type {
  Condition,
  GetResult,
  StepResult,
  TransactionOutcome,
  TransactionRequest,
  TransactionStep
} from '../../client/operations/transactions/transaction-steps.ts'
import { TRANSACTION_BODY } from './api/transactions.ts'
import { BadRequest } from './bad-request.ts'
import { jsonReader } from './json-body.ts'
import { bytesOf, checkSize, type JsonBytes, jsonBytes } from './json-bytes.ts'
import { type Encoding, readBase64url } from './url-keys.ts'
import { isSameJsonOrText } from './value-conditions.ts'

// The JSON form of transactions, shared by the HTTP API and the command line.

export type TransactionState = 'pending' | 'committed' | 'aborted' | 'unknown'

type JsonCondition = NonNullable<JsonTransaction['if']>[number]
type JsonStep = NonNullable<JsonTransaction['ops']>[number]
type JsonTransaction = ReturnType<typeof readJson>

const readJson = jsonReader(TRANSACTION_BODY.schema)

/** With `encoding`, all string keys are base64url. Throws BadRequest. */
export function readTransaction(body: Uint8Array, encoding: Encoding): TransactionRequest {
  const json = readJson(body)
  const stepsOf = (list: 'ops' | 'else'): TransactionStep[] =>
    (json[list] ?? []).map((step, i) => stepOf(step, `${list}.${i}`, encoding))
  const request = {
    if: (json.if ?? []).map((condition, i) => checkOf(condition, `if.${i}`, encoding)),
    steps: stepsOf('ops'),
    otherwise: stepsOf('else')
  }
  checkTransaction(request)
  return request
}

/** Throws BadRequest for an empty transaction. Its total size is checked when it runs. */
export function checkTransaction({ if: checks, steps }: TransactionRequest): void {
  if (checks.length > 0 || steps.length > 0) return
  throw new BadRequest('the transaction is empty; add an operation or a condition')
}

function checkOf(json: JsonCondition, location: string, encoding: Encoding): Condition {
  if (json.token !== undefined) {
    const key = asKey(json.lock, `${location}.lock`, encoding)
    return { type: 'lock', key, isInternal: false, token: json.token }
  }
  const key = asKey(json.key, `${location}.key`, encoding)
  if (json.revision !== undefined) return { type: 'revision', key, revision: json.revision }
  if (json.exists !== undefined) return { type: 'exists', key, exists: json.exists }
  const value = asValue(json.value, `${location}.value`)
  return { type: 'value', key, value, isSameValue: isSameJsonOrText }
}

function stepOf(json: JsonStep, location: string, encoding: Encoding): TransactionStep {
  const { put, delete: deleteKey, get, increment, ttl } = json
  if (ttl !== undefined && (put ?? increment) === undefined)
    throw new BadRequest(`${location} has the field "ttl", which only put and increment accept`)
  if (put !== undefined) {
    const key = asKey(put, `${location}.put`, encoding)
    const value = asValue(json.value, `${location}.value`)
    return { type: 'put', key, value, ...putExpiryOf(json) }
  }
  if (deleteKey !== undefined)
    return { type: 'delete', key: asKey(deleteKey, `${location}.delete`, encoding) }
  if (get !== undefined) return { type: 'get', key: asKey(get, `${location}.get`, encoding) }
  const key = asKey(increment, `${location}.increment`, encoding)
  return incrementOf(key, json)
}

/** Throws BadRequest. */
export function putExpiryOf({ ttl, keepTtl }: Pick<JsonStep, 'ttl' | 'keepTtl'>): PutExpiry {
  if (ttl === undefined) return keepTtl ? { keepTtl } : {}
  if (keepTtl) throw new BadRequest('keepTtl and ttl cannot be combined')
  return { ttlMs: Math.ceil(ttl) }
}

/** Throws BadRequest. */
export function incrementOf(
  key: Uint8Array,
  { by = 1, ttl, min, max }: Pick<JsonStep, 'by' | 'ttl' | 'min' | 'max'>
): Increment {
  const bounds = { ...(min === undefined ? {} : { min }), ...(max === undefined ? {} : { max }) }
  const problem = boundsProblem(bounds)
  if (problem !== undefined) throw new BadRequest(problem)
  return {
    type: 'increment',
    key,
    by,
    ...(ttl === undefined ? {} : { ttlMs: Math.ceil(ttl) }),
    ...bounds
  }
}

function asKey(json: JsonBytes | undefined, location: string, encoding: Encoding): Uint8Array {
  const isBase64url = encoding !== undefined && typeof json === 'string'
  const key = isBase64url ? readBase64url(json, location) : bytesOf(json, location)
  return checkSize(key, 'key', location)
}

function asValue(json: JsonBytes | undefined, location: string): Uint8Array {
  return checkSize(bytesOf(json, location), 'value', location)
}

type ValueEncoder = (value: Uint8Array) => unknown

export function jsonOutcome(
  outcome: TransactionOutcome & { ok: true },
  encode: ValueEncoder = jsonBytes
): object | undefined {
  const { id, committed, failed } = outcome
  const results = outcome.results.map((result) => jsonResult(result, encode))
  if (results.includes(undefined)) return undefined
  const idText = id === undefined ? null : formatTransactionId(id)
  return { id: idText, committed, ...(committed ? {} : { failed }), results }
}

export function stateOf(result: Result): TransactionState | undefined {
  switch (result.type) {
    case 'pending':
      return 'pending'
    case 'ended':
      return result.committed ? 'committed' : 'aborted'
    case 'gone':
      return 'unknown'
    default:
      return undefined
  }
}

function jsonResult(result: StepResult, encode: ValueEncoder): object | null | undefined {
  switch (result.type) {
    case 'written':
      return { revision: result.revision }
    case 'deleted':
      return { existed: true, revision: result.revision }
    case 'absent':
      return { existed: false }
    case 'counted':
      return { value: result.value, revision: result.revision, ...expiry(result.expiresInMs) }
    case 'got':
      return jsonRecord(result, encode)
    default:
      return undefined
  }
}

function jsonRecord({ record }: GetResult, encode: ValueEncoder): object | null {
  if (record === undefined) return null
  const { value, revision, expiresInMs } = record
  return { value: encode(value), revision, ...expiry(expiresInMs) }
}

function expiry(expiresInMs: number | undefined): { readonly expiresIn?: number } {
  return expiresInMs === undefined ? {} : { expiresIn: expiresInMs }
}
