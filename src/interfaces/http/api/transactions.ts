import { TRANSACTION_OPERATIONS_MAX } from '../../../base/protocol/limits.ts'
import {
  COUNTER_FIELDS,
  expiresIn,
  GET,
  jsonBody,
  KEY_QUERY,
  keepTtl,
  respondsWith,
  revision,
  SESSION_HEADERS,
  strictObject,
  timeout,
  ttl,
  WRITE_HEADERS
} from './schemas.ts'
import type { Endpoints } from './types.ts'

/** Fits the largest transaction (8 MiB) even if JSON escapes triple its size. */
export const TRANSACTION_BODY_BYTES_MAX = 25 * 1024 * 1024

const BYTES = 'a string or {"base64":"…"}'

const bytes = {
  title: BYTES,
  anyOf: [
    { type: 'string' },
    strictObject(['base64'], { base64: { type: 'string', contentEncoding: 'base64' } })
  ]
} as const

const key = { ...bytes, title: `a key (${BYTES})` } as const
const value = { ...bytes, title: `a value (${BYTES})` } as const

const CONDITION = {
  type: 'object',
  title:
    'exactly one condition ("key" with one of "revision", "exists" and "value", or "lock" ' +
    'with "token")',
  additionalProperties: false,
  properties: {
    key,
    revision: {
      type: 'integer',
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      title: 'a revision',
      description: 'The revision that the key must have; 0 means that the key must not exist.'
    },
    exists: { type: 'boolean', title: 'true or false' },
    value,
    lock: { ...key, description: 'The key of a lock that must be held with `token`.' },
    token: {
      type: 'integer',
      minimum: 1,
      maximum: Number.MAX_SAFE_INTEGER,
      title: 'a lock token'
    }
  },
  minProperties: 2,
  maxProperties: 2,
  anyOf: [
    { required: ['key', 'revision'] },
    { required: ['key', 'exists'] },
    { required: ['key', 'value'] },
    { required: ['lock', 'token'] }
  ]
} as const

const STEP = {
  type: 'object',
  title: 'exactly one operation (put, delete, get or increment)',
  additionalProperties: false,
  properties: {
    put: key,
    value,
    delete: key,
    get: key,
    increment: key,
    ...COUNTER_FIELDS,
    ttl: {
      ...ttl,
      description: 'The TTL in ms of a put, or of an increment that creates its key.'
    },
    keepTtl
  },
  oneOf: [
    { required: ['put'] },
    { required: ['delete'] },
    { required: ['get'] },
    { required: ['increment'] }
  ],
  dependentRequired: {
    put: ['value'],
    value: ['put'],
    keepTtl: ['put'],
    by: ['increment'],
    min: ['increment'],
    max: ['increment']
  }
} as const

const listOf = <T extends object>(items: T, title: string, description: string) =>
  ({ type: 'array', title, description, maxItems: TRANSACTION_OPERATIONS_MAX, items }) as const

export const TRANSACTION_BODY = jsonBody({
  type: 'object',
  additionalProperties: false,
  properties: {
    if: listOf(
      CONDITION,
      'a list of conditions',
      'The conditions that must all hold for `ops` to run.'
    ),
    ops: listOf(
      STEP,
      'a list of operations',
      'The operations to run, in order, if all conditions hold.'
    ),
    else: listOf(
      STEP,
      'a list of operations',
      'The operations to run instead if a condition fails.'
    )
  }
})

const RESULT = {
  description:
    'The result of a put, an increment, a delete (of an existing or a missing key) or a get.',
  oneOf: [
    strictObject(['revision'], { revision }),
    strictObject(['value', 'revision'], { value: { type: 'integer' }, revision, expiresIn }),
    strictObject(['existed', 'revision'], { existed: { const: true }, revision }),
    strictObject(['existed'], { existed: { const: false } }),
    {
      type: ['object', 'null'],
      required: ['value', 'revision'],
      additionalProperties: false,
      properties: { value: bytes, revision, expiresIn }
    }
  ]
} as const

const id = {
  type: ['string', 'null'],
  description: 'The id for `GET /v1/txn/{id}`, or null if the transaction wrote nothing.'
} as const

const results = {
  type: 'array',
  items: RESULT,
  description: 'One result for each operation that ran, in order.'
}

const OUTCOME = {
  oneOf: [
    strictObject(['id', 'committed', 'results'], {
      id,
      committed: { const: true, description: 'All conditions held, and `ops` ran.' },
      results
    }),
    strictObject(['id', 'committed', 'failed', 'results'], {
      id,
      committed: { const: false, description: 'A condition failed, and `else` ran.' },
      failed: {
        type: 'array',
        minItems: 1,
        items: { type: 'integer', minimum: 0 },
        description: 'The indexes in `if` of the conditions that failed.'
      },
      results
    })
  ]
}

export const TRANSACTION_ENDPOINTS = {
  txn: {
    method: 'POST',
    path: '/v1/txn',
    summary: 'Read and write several keys atomically',
    description:
      'Transactions are strictly serializable across all keys. Each operation sees the effects ' +
      'of the earlier ones.',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: TRANSACTION_BODY,
    responses: respondsWith(
      'The transaction ran atomically and is durable on a majority of the replicas of each ' +
        'partition.',
      OUTCOME,
      ['keymesh-session']
    ),
    errors: [
      'not_found',
      'not_a_number',
      'out_of_bounds',
      'too_few_nodes',
      'contention',
      'idempotency_reused',
      'unavailable',
      'timeout',
      'unknown_outcome'
    ]
  },
  txnState: {
    ...GET,
    path: '/v1/txn/{id}',
    summary: 'Get the state of a transaction',
    query: { timeout },
    headers: SESSION_HEADERS,
    responses: respondsWith(
      'The state of the transaction; `unknown` if the cluster has no record of it.',
      strictObject(['id', 'state'], {
        id: { type: 'string' },
        state: { enum: ['pending', 'committed', 'aborted', 'unknown'] }
      }),
      ['keymesh-session']
    ),
    errors: ['unavailable', 'timeout']
  }
} as const satisfies Endpoints
