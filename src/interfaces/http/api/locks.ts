import {
  LOCK_OWNER_BYTES_MAX,
  LOCK_TTL_MS_MAX,
  LOCK_TTL_MS_MIN,
  LOCK_WAIT_MS_MAX,
  SEMAPHORE_LIMIT_MAX
} from '../../../base/protocol/limits.ts'
import { json, jsonBody, optionalJsonBody, strictObject, wholeNumber } from './schemas.ts'
import type { ResponseShape } from './types.ts'

export const token = {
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

const ttl = wholeNumber(
  LOCK_TTL_MS_MIN,
  LOCK_TTL_MS_MAX,
  'The lock expires this many ms after the request was sent, unless it is renewed.',
  { unit: 'milliseconds' }
)

export const LOCK_BODY = optionalJsonBody({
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

export const RENEW_BODY = jsonBody(
  strictObject(['token'], {
    token,
    ttl: { ...ttl, description: 'The new TTL in ms. By default the lock keeps its TTL.' }
  })
)

const HEADERS = ['keymesh-session'] as const

const grantedTtl = {
  ...ttl,
  minimum: 0,
  description: "The TTL in ms. It is shorter than requested if a visitor's token expires earlier."
} as const

export const ACQUIRE_RESPONSE = {
  description:
    'The lock was acquired. It is held for `ttl` ms, counted from when the request was sent.',
  content: json(strictObject(['token', 'ttl'], { token, ttl: grantedTtl })),
  headers: HEADERS
} as const satisfies ResponseShape

export const RENEW_RESPONSE = {
  description: 'The lock is still held, and its TTL has restarted.',
  content: json(strictObject(['token'], { token, ttl: grantedTtl })),
  headers: HEADERS
} as const satisfies ResponseShape

export const RELEASE_RESPONSE = {
  description: 'The lock was released and passes to the next waiter, if there is one.',
  content: json(strictObject(['released'], { released: { const: true } })),
  headers: HEADERS
} as const satisfies ResponseShape

const count = { type: 'integer', minimum: 0 } as const

export const LOCK_STATE_RESPONSE = {
  description: 'The state of the lock. For a shared lock, the oldest holder is shown.',
  content: json({
    oneOf: [
      strictObject(['held', 'token', 'owner', 'expiresIn', 'waiters', 'shared', 'holders'], {
        held: { const: true },
        token,
        owner: { type: 'string' },
        expiresIn: { ...count, description: 'The remaining TTL in ms.' },
        waiters: count,
        shared: { type: 'boolean' },
        holders: { type: 'integer', minimum: 1 },
        limit
      }),
      strictObject(['held', 'token'], {
        held: { const: false },
        token: { ...count, description: 'The token of the last grant, or 0 if none is stored.' }
      })
    ]
  }),
  headers: HEADERS
} as const satisfies ResponseShape
