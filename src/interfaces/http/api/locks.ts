import {
  LOCK_OWNER_BYTES_MAX,
  LOCK_TTL_MS_MAX,
  LOCK_TTL_MS_MIN,
  LOCK_WAIT_MS_MAX,
  SEMAPHORE_LIMIT_MAX
} from '../../../base/protocol/limits.ts'
import {
  countField,
  GET,
  jsonBody,
  KEY_QUERY,
  lifetime,
  optionalJsonBody,
  respondsWith,
  SESSION_HEADERS,
  strictObject,
  WRITE_HEADERS,
  wholeNumber
} from './schemas.ts'
import type { Endpoints } from './types.ts'

const token = {
  type: 'integer',
  minimum: 1,
  maximum: Number.MAX_SAFE_INTEGER,
  title: `a lock token from 1 to ${Number.MAX_SAFE_INTEGER}`,
  description: 'The fencing token. It increases with every grant of the same lock.'
} as const

export const fenceKey = {
  type: 'string',
  pattern: '^.+$',
  title: 'the percent-encoded key of a lock',
  description:
    'The key of a lock. The write applies only if that lock is held with the token in ' +
    '`keymesh-fence-token`.'
} as const

export const fenceToken = {
  ...token,
  description: 'The token of the lock that `keymesh-fence-key` names.'
} as const

export const lease = {
  type: 'boolean',
  default: false,
  title: 'true or false',
  description:
    'Deletes the key when the grant in the fence headers ends. The key needs the name or the ' +
    '`{tag}` of that lock.'
} as const

const limit = wholeNumber(
  1,
  SEMAPHORE_LIMIT_MAX,
  'Makes the lock a semaphore with at most this many holders. All must name the same.'
)

const ttl = lifetime(
  LOCK_TTL_MS_MIN,
  LOCK_TTL_MS_MAX,
  'The lock expires this many ms after the request was sent, unless it is renewed.'
)

const LOCK_BODY = optionalJsonBody({
  ttl: { ...ttl, default: 10_000 },
  wait: wholeNumber(
    0,
    LOCK_WAIT_MS_MAX,
    'How long to wait for the lock, in ms, in addition to `timeout`. A client that ' +
      'disconnects leaves the queue.',
    { unit: 'milliseconds', default: 5_000 }
  ),
  owner: {
    type: 'string',
    default: '',
    title: `text of at most ${LOCK_OWNER_BYTES_MAX} bytes`,
    description: 'A label for the holder, shown to other clients.'
  },
  shared: {
    type: 'boolean',
    default: false,
    title: 'true or false',
    description: 'Hold the lock together with other shared holders.'
  },
  limit
})

const RENEW_BODY = jsonBody(
  strictObject(['token'], {
    token,
    ttl: { ...ttl, description: 'The new TTL in ms. By default the lock keeps its TTL.' }
  })
)

const HEADERS = ['keymesh-session'] as const

const grantedTtl = {
  ...ttl,
  type: 'integer',
  minimum: 0,
  description: "The TTL in ms. It is shorter than requested if a visitor's token expires earlier."
} as const

const count = { type: 'integer', minimum: 0 } as const

const STATE = {
  oneOf: [
    strictObject(['held', 'token', 'owner', 'expiresIn', 'waiters', 'shared', 'holders'], {
      held: { const: true },
      token,
      owner: { type: 'string' },
      expiresIn: countField('The remaining TTL in ms.'),
      waiters: count,
      shared: { type: 'boolean' },
      holders: { type: 'integer', minimum: 1 },
      limit
    }),
    strictObject(['held', 'token'], {
      held: { const: false },
      token: countField('The token of the last grant, or 0 if none is stored.')
    })
  ]
}

const CHANGE = {
  path: '/v1/locks/{key}',
  query: KEY_QUERY,
  headers: WRITE_HEADERS,
  errors: ['lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
} as const

export const LOCK_ENDPOINTS = {
  lock: {
    ...CHANGE,
    method: 'POST',
    summary: 'Acquire a lock',
    description: 'Waiters are queued. A lock is independent of the value with the same key.',
    body: LOCK_BODY,
    responses: respondsWith(
      'The lock was acquired. It is held for `ttl` ms, counted from when the request was sent.',
      strictObject(['token', 'ttl'], { token, ttl: grantedTtl }),
      HEADERS
    ),
    errors: ['locked', ...CHANGE.errors]
  },
  keepLock: {
    ...CHANGE,
    method: 'PUT',
    summary: 'Renew a lock',
    body: RENEW_BODY,
    responses: respondsWith(
      'The lock is still held, and its TTL has restarted.',
      strictObject(['token'], { token, ttl: grantedTtl }),
      HEADERS
    )
  },
  unlock: {
    ...CHANGE,
    method: 'DELETE',
    summary: 'Release a lock',
    query: { ...KEY_QUERY, token },
    responses: respondsWith(
      'The lock was released and passes to the next waiter, if there is one.',
      strictObject(['released'], { released: { const: true } }),
      HEADERS
    )
  },
  lockState: {
    ...GET,
    path: '/v1/locks/{key}',
    summary: 'Get the state of a lock',
    query: KEY_QUERY,
    headers: SESSION_HEADERS,
    responses: respondsWith(
      'The state of the lock. For a shared lock, the oldest holder is shown.',
      STATE,
      HEADERS
    ),
    errors: ['unavailable', 'timeout']
  }
} as const satisfies Endpoints
