import { VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { fenceKey, fenceToken, lease } from './locks.ts'
import {
  COUNTER_FIELDS,
  consistency,
  contentEncoding,
  GET,
  jsonBody,
  KEY_QUERY,
  keepTtl,
  optionalJsonBody,
  respondsWith,
  revision,
  SESSION_HEADERS,
  strictObject,
  text,
  ttl,
  WRITE_HEADERS,
  wholeNumber
} from './schemas.ts'
import type { Endpoints } from './types.ts'

const tag = '"(0|[1-9][0-9]{0,15})"'

const ifMatch = {
  type: 'string',
  pattern: `^${tag}$`,
  title: 'one ETag returned by this API, with its double quotes (such as "17")',
  description: 'Write only if the key is at this revision; `"0"` means that the key must not exist.'
} as const

const writeIfNoneMatch = {
  type: 'string',
  pattern: '^\\*$',
  title: '"*" in a write request',
  description: 'With `*`, write only if the key does not exist.'
} as const

const readIfNoneMatch = text(
  'a list of ETags',
  'Respond with 304 if the ETag of the key is in this list.'
)

const byteCount = (description: string) =>
  wholeNumber(0, VALUE_BYTES_MAX, description, { unit: 'bytes' })

const WRITE_ERRORS = [
  'conflict',
  'fenced',
  'idempotency_reused',
  'contention',
  'unavailable',
  'unknown_outcome'
] as const

const KEY_WRITE_HEADERS = {
  ...WRITE_HEADERS,
  'if-match': ifMatch,
  'keymesh-fence-key': fenceKey,
  'keymesh-fence-token': fenceToken
} as const

const KEY_RESPONSE_HEADERS = [
  'ETag',
  'keymesh-revision',
  'keymesh-expires-in',
  'keymesh-session'
] as const

const VALUE_HEADERS = [
  ...KEY_RESPONSE_HEADERS,
  'keymesh-size',
  'keymesh-value-type',
  'keymesh-staleness-ms',
  'Content-Encoding'
]

const WRITTEN = respondsWith(
  'The write is durable on a majority of the replicas.',
  strictObject(['revision'], { revision }),
  KEY_RESPONSE_HEADERS
)

export const KEY_ENDPOINTS = {
  get: {
    ...GET,
    path: '/v1/kv/{key}',
    summary: 'Read a value',
    query: {
      ...KEY_QUERY,
      offset: byteCount('Skip this many bytes of the value.'),
      length: byteCount('Return at most this many bytes of the value.'),
      consistency
    },
    headers: { ...SESSION_HEADERS, 'if-none-match': readIfNoneMatch },
    responses: {
      200: {
        description: 'The value.',
        content: ['application/octet-stream', {}],
        headers: VALUE_HEADERS
      },
      304: { description: 'The key matches `If-None-Match`.', headers: VALUE_HEADERS }
    },
    errors: ['not_found', 'unavailable', 'timeout']
  },
  put: {
    method: 'PUT',
    path: '/v1/kv/{key}',
    summary: 'Write a value',
    query: { ...KEY_QUERY, ttl, keepTtl, lease },
    headers: {
      ...KEY_WRITE_HEADERS,
      'if-none-match': writeIfNoneMatch,
      'content-encoding': contentEncoding
    },
    body: { type: 'bytes', description: `The value: 0 to ${VALUE_BYTES_MAX} arbitrary bytes.` },
    responses: WRITTEN,
    errors: ['not_found', ...WRITE_ERRORS]
  },
  delete: {
    method: 'DELETE',
    path: '/v1/kv/{key}',
    summary: 'Delete a key',
    query: KEY_QUERY,
    headers: KEY_WRITE_HEADERS,
    responses: respondsWith(
      'Whether the key existed and, if so, the revision of the deletion.',
      {
        oneOf: [
          strictObject(['existed', 'revision'], { existed: { const: true }, revision }),
          strictObject(['existed'], { existed: { const: false } })
        ]
      },
      ['ETag', 'keymesh-revision', 'keymesh-session']
    ),
    errors: WRITE_ERRORS
  },
  increment: {
    method: 'POST',
    path: '/v1/kv/{key}/increment',
    summary: 'Increment a counter',
    description: 'The value is stored as decimal text. A missing key counts as 0. The TTL is kept.',
    query: KEY_QUERY,
    headers: { ...KEY_WRITE_HEADERS, 'if-none-match': writeIfNoneMatch },
    body: optionalJsonBody(COUNTER_FIELDS),
    responses: respondsWith(
      'The new value, which is durable on a majority of the replicas.',
      strictObject(['value', 'revision'], { value: { type: 'integer' }, revision }),
      KEY_RESPONSE_HEADERS
    ),
    errors: [...WRITE_ERRORS, 'not_a_number', 'out_of_bounds', 'too_few_nodes']
  },
  touch: {
    method: 'POST',
    path: '/v1/kv/{key}/touch',
    summary: 'Set or remove the TTL of a key',
    description: 'The key keeps its value and gets a new revision.',
    query: KEY_QUERY,
    headers: KEY_WRITE_HEADERS,
    body: jsonBody(
      strictObject(['ttl'], {
        ttl: {
          type: ['number', 'null'],
          minimum: ttl.minimum,
          maximum: ttl.maximum,
          title: `${ttl.title} or null`,
          description: 'The new TTL in ms from now, or null to remove the TTL.'
        }
      })
    ),
    responses: WRITTEN,
    errors: [...WRITE_ERRORS, 'not_found']
  }
} as const satisfies Endpoints
