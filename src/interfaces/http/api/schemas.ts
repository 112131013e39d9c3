import { CONTENT_ENCODING_PATTERN } from '../../../base/protocol/keys/attributes.ts'
import {
  CONTENT_ENCODING_LENGTH_MAX,
  TIMEOUT_MS_DEFAULT,
  TIMEOUT_MS_MAX,
  TTL_MS_MAX
} from '../../../base/protocol/limits.ts'
import { TOKEN_PATTERN } from '../session-token.ts'
import type { Parameters } from './types.ts'

export const revision = {
  type: 'integer',
  minimum: 1,
  maximum: Number.MAX_SAFE_INTEGER,
  description: 'The revision of the key; it increases with every write.'
} as const

export const ttl = lifetime(
  1,
  TTL_MS_MAX,
  'The time to live in ms. By default the key does not expire.'
)

export const expiresIn = countField('The remaining TTL in ms, if the key has one.')

export const keepTtl = {
  type: 'boolean',
  title: 'true or false',
  description:
    'Keeps the expiry time and the lease of the key. A missing key gives `not_found`. Not ' +
    'with `ttl` or `lease`.'
} as const

const safeInteger = {
  type: 'integer',
  minimum: Number.MIN_SAFE_INTEGER,
  maximum: Number.MAX_SAFE_INTEGER,
  title: 'a safe integer'
} as const

/** The fields of an increment, alone or in a transaction. */
export const COUNTER_FIELDS = {
  by: { ...safeInteger, default: 1, description: 'The amount to add, which may be negative.' },
  ttl: { ...ttl, description: 'The time to live in ms, if the increment creates the key.' },
  min: { ...safeInteger, description: 'A smaller sum fails with `out_of_bounds`.' },
  max: { ...safeInteger, description: 'A greater sum fails with `out_of_bounds`.' }
} as const

export const timeout = wholeNumber(
  1,
  TIMEOUT_MS_MAX,
  'The timeout in ms, counted from the arrival of the request headers.',
  { unit: 'milliseconds', default: TIMEOUT_MS_DEFAULT }
)

const encoding = {
  type: 'string',
  enum: ['base64url'],
  description: 'Keys are given in base64url without padding. By default they are UTF-8 text.'
} as const

export const contentEncoding = {
  type: 'string',
  pattern: `^$|${CONTENT_ENCODING_PATTERN}`,
  title: `a list of content codings of at most ${CONTENT_ENCODING_LENGTH_MAX} characters`,
  description:
    'The encoding of the body. The body is stored unchanged, and GET returns this header.'
} as const

export const idempotencyKey = {
  type: 'string',
  pattern: '^.{1,128}$',
  title: '1 to 128 bytes of text',
  description:
    'For ten minutes, a retry with the same key returns the first response and is not applied ' +
    'again.'
} as const

export const consistency = {
  type: 'string',
  enum: ['strong', 'session', 'eventual'],
  default: 'strong',
  title: 'strong, session or eventual',
  description:
    '`strong` reflects every acknowledged write. `session` reflects everything the client ' +
    'has seen, and any replica may serve it. `eventual` returns the state of the nearest ' +
    'replica without waiting.'
} as const

const session = {
  type: 'string',
  pattern: TOKEN_PATTERN,
  title: 'a session token returned by this API',
  description:
    'The latest `keymesh-session` token that the client received from any node. With ' +
    '`consistency=session`, a read returns nothing older than the client has seen.'
} as const

export const KEY_QUERY = { timeout, encoding } as const satisfies Parameters

export const SESSION_HEADERS = { 'keymesh-session': session } as const satisfies Parameters

export const WRITE_HEADERS = { ...SESSION_HEADERS, 'idempotency-key': idempotencyKey } as const

/** An endpoint that also serves HEAD. It takes no headers, unless it lists some. */
export const GET = { method: 'GET', head: true, headers: {} } as const

export const RESPONSE_HEADERS = {
  ETag: {
    description: 'The revision of the key, in double quotes.',
    schema: { type: 'string', pattern: '^"[1-9][0-9]*"$' }
  },
  'keymesh-revision': { description: 'The revision of the key.', schema: revision },
  'keymesh-expires-in': {
    description: 'The remaining TTL in ms, if the key has one. A put with `keepTtl` omits it.',
    schema: { type: 'integer', minimum: 0 }
  },
  'keymesh-size': {
    description: 'With `offset` or `length`, the size of the whole value in bytes.',
    schema: { type: 'integer', minimum: 0 }
  },
  'keymesh-value-type': {
    description:
      '`counter` if an increment wrote the value. `redis` if the value is only the head of a ' +
      'Redis collection or long string, which `GET /v1/redis/{database}/{key}` reads.',
    schema: { enum: ['counter', 'redis'] }
  },
  'keymesh-redis-type': {
    description: 'The type of the Redis key.',
    schema: { enum: ['string', 'hash', 'list', 'set', 'zset', 'stream'] }
  },
  'keymesh-session': {
    description:
      'An opaque token that records what the client has read and written. Send it with the ' +
      'next request.',
    schema: { type: 'string', pattern: TOKEN_PATTERN }
  },
  'keymesh-staleness-ms': {
    description: 'With `consistency=eventual`, an upper bound on the age of the data, in ms.',
    schema: { type: 'integer', minimum: 0 }
  },
  'Content-Encoding': {
    description: 'The Content-Encoding that the value was written with, if any.',
    schema: { type: 'string' }
  },
  'keymesh-trace': {
    description: 'The trace id of the request in the logs, if it has one.',
    schema: { type: 'string', minLength: 1, maxLength: 64 }
  },
  'Retry-After': {
    description: 'Seconds to wait before the next attempt.',
    schema: { type: 'integer', minimum: 1 }
  },
  'WWW-Authenticate': {
    description: 'The required authentication scheme.',
    schema: { type: 'string' }
  }
} as const

export const PROBLEM = strictObject(['error'], {
  error: strictObject(['code', 'message', 'outcome', 'retryable'], {
    code: textField('A stable error code; see docs/errors.md.'),
    message: textField('An explanation for people. The text may change.'),
    outcome: {
      enum: ['not_applied', 'unknown'],
      description:
        '`not_applied` guarantees that the request changed nothing and never will. ' +
        '`unknown` means that it may have been applied.'
    },
    retryable: {
      type: 'boolean',
      description: 'Whether a retry may succeed without applying the request twice.'
    },
    owner: textField(
      'For the error `locked`: the `owner` label of the client that holds the lock.'
    ),
    since: {
      type: 'integer',
      description: 'For the error `locked`: when the lock was granted, in ms since the Unix epoch.'
    },
    key: textField(
      'The key of a `conflict`, `out_of_bounds` or `not_a_number`, or the lock of `fenced`, as text.'
    ),
    value: {
      type: 'integer',
      description: 'For the error `out_of_bounds`: the counter without the increment.'
    },
    expiresIn: {
      type: 'integer',
      description: 'For the error `out_of_bounds`: the remaining TTL in ms, if the key has one.'
    },
    id: textField('The id of a transaction with an unknown outcome, for `GET /v1/txn/{id}`.')
  })
})

export function strictObject<const R extends readonly string[], const P extends object>(
  required: R,
  properties: P
) {
  return { type: 'object', required, additionalProperties: false, properties } as const
}

export function json(schema: object) {
  return ['application/json', schema] as const
}

export function wholeNumber<const O extends { unit?: string; default?: number }>(
  minimum: number,
  maximum: number,
  description: string,
  { unit, ...rest }: O = {} as O
) {
  const title = `a whole number${unit ? ` of ${unit}` : ''} from ${minimum} to ${maximum}`
  return { type: 'integer', minimum, maximum, ...rest, title, description } as const
}

/** A TTL may have a fraction, which its route rounds up. */
export function lifetime(minimum: number, maximum: number, description: string) {
  const title = `a number of milliseconds from ${minimum} to ${maximum}`
  return { type: 'number', minimum, maximum, title, description } as const
}

export const pathParameter = <const S>(name: string, description: string, schema: S) =>
  ({ name, description, in: 'path', required: true, schema }) as const

export const jsonBody = <const S extends object>(schema: S) =>
  ({ type: 'json', required: true, schema }) as const

export function optionalJsonBody<const P extends object>(properties: P) {
  const schema = { type: 'object', additionalProperties: false, properties } as const
  return { type: 'json', required: false, schema } as const
}

export const respondsWith = (
  description: string,
  schema: object,
  headers: readonly string[] = []
) => ({
  200: { description, content: json(schema), headers }
})

export const offByDefault = (description: string) =>
  ({ type: 'boolean', default: false, description }) as const

/** A query parameter or header. `title` completes "NAME must be ...". */
export function text(title: string, description: string) {
  return { type: 'string', title, description } as const
}

export function textField(description: string) {
  return { type: 'string', description } as const
}

export function countField(description: string) {
  return { type: 'integer', minimum: 0, description } as const
}
