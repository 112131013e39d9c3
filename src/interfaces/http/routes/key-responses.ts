import { unreachable } from '../../../base/platform/assert.ts'
import type { KeyResult } from '../../../base/protocol/commands/result.ts'
import { failure } from '../../../base/protocol/errors.ts'
import type { Attributes } from '../../../base/protocol/keys/attributes.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import { outOfBounds, refusedIncrement } from '../../../base/protocol/keys/out-of-bounds.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import { notRunFailure } from '../../../client/operations/transactions/transaction.ts'
import type { CallOutcome } from '../../../client/routing/calls/types.ts'
import { conflict, failureResponse, type ResponseParts, revisionHeaders } from '../response.ts'

const NO_SUCH_KEY = failure('not_found', 'the key does not exist')
const NOT_A_NUMBER = failure(
  'not_a_number',
  'cannot increment: the stored value or the result is not a safe integer'
)

export function recordResponse(
  record: ReadRecord | undefined,
  ifNoneMatch: string | undefined
): ResponseParts {
  if (record === undefined) return failureResponse(NO_SUCH_KEY)
  const { value, revision, expiresInMs, attributes } = record
  const headers = keyHeaders(revision, expiresInMs)
  if (ifNoneMatch !== undefined && matchesRevision(ifNoneMatch, revision)) {
    return { status: 304, code: undefined, headers, body: undefined }
  }
  const contentEncoding = attributes?.contentEncoding
  if (contentEncoding !== undefined) headers['content-encoding'] = contentEncoding
  const valueType = valueTypeOf(attributes)
  if (valueType !== undefined) headers['keymesh-value-type'] = valueType
  headers['content-type'] = 'application/octet-stream'
  return ok(headers, Buffer.from(value.buffer, value.byteOffset, value.length))
}

/** The bytes of the value that the response to a `get` holds until it has been sent. */
export function heldBytesOf(outcome: CallOutcome<'get'>, ifNoneMatch: string | undefined): number {
  const record = outcome.ok ? outcome.record : undefined
  if (record === undefined) return 0
  const isNotModified = ifNoneMatch !== undefined && matchesRevision(ifNoneMatch, record.revision)
  return isNotModified ? 0 : record.value.length
}

export interface Part {
  readonly offset?: number
  readonly length?: number
}

export const isPart = ({ offset, length }: Part): boolean => (offset ?? length) !== undefined

/**
 * Reduces the body to the requested byte range. Drops Content-Encoding, because a fragment cannot
 * be decompressed.
 */
export function partOf(response: ResponseParts, part: Part): ResponseParts {
  const { body } = response
  if (!isPart(part) || !Buffer.isBuffer(body)) return response
  const { offset = 0, length = body.length } = part
  const { 'content-encoding': _, ...headers } = response.headers
  return ok(
    { ...headers, 'keymesh-size': String(body.length) },
    body.subarray(offset, offset + length)
  )
}

export function writeResultResponse(operation: DataOperation, result: KeyResult): ResponseParts {
  switch (result.type) {
    case 'written': {
      // Report the full TTL: the time elapsed since the write is unknown.
      const ttlMs = 'ttlMs' in operation ? operation.ttlMs : undefined
      return ok(keyHeaders(result.revision, ttlMs), { revision: result.revision })
    }
    case 'counted': {
      const { value, revision, expiresInMs } = result
      return ok(keyHeaders(revision, expiresInMs), { value, revision })
    }
    case 'deleted':
      return ok(revisionHeaders(result.revision), { existed: true, revision: result.revision })
    case 'absent':
      return operation.type === 'delete' ? ok({}, { existed: false }) : failureResponse(NO_SUCH_KEY)
    case 'conflict':
      return failureResponse(conflict(operation.key, result.revision))
    case 'not-a-number':
      return failureResponse({ ...NOT_A_NUMBER, key: operation.key })
    case 'out-of-bounds':
      return failureResponse(outOfBounds(refusedIncrement(operation, result)))
    case 'refused':
      return failureResponse(failure('invalid_argument', result.reason))
    case 'not-run':
      return failureResponse(notRunFailure(result.why))
    case 'done':
      return ok({}, {})
    default:
      return unreachable(result)
  }
}

function ok(headers: ResponseParts['headers'], body: object): ResponseParts {
  return { status: 200, code: undefined, headers, body }
}

function keyHeaders(revision: number, expiresInMs: number | undefined): ResponseParts['headers'] {
  const headers = revisionHeaders(revision)
  if (expiresInMs !== undefined) headers['keymesh-expires-in'] = String(expiresInMs)
  return headers
}

/** Evaluates `If-None-Match` with weak comparison. */
export function matchesRevision(header: string, revision: number): boolean {
  return header
    .split(',')
    .map((tag) => tag.trim().replace(/^W\//, ''))
    .some((tag) => tag === '*' || tag === `"${revision}"`)
}

export function valueTypeOf(attributes: Attributes | undefined): 'counter' | 'redis' | undefined {
  if (attributes?.isCounter) return 'counter'
  return attributes?.pageSet === undefined ? undefined : 'redis'
}
