import { TTL_MS_MAX, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { bytes } from './scans.ts'
import { idempotencyKey, json, SESSION_HEADERS, strictObject, timeout } from './schemas.ts'
import type { Endpoint } from './types.ts'

export const QUEUE_PARAMETER = {
  name: 'queue',
  description: 'The name of the queue, percent-encoded. It has no braces.',
  in: 'path',
  required: true,
  schema: { type: 'string', minLength: 1 }
} as const

export const JOBS_LIMIT = {
  type: 'integer',
  minimum: 1,
  maximum: 1_000,
  default: 100,
  title: 'a whole number from 1 to 1000',
  description: 'The maximum number of jobs in the page.'
} as const

const prefix = {
  type: 'string',
  title: 'a key prefix',
  description: 'The namespace of the client that was passed to `queue`. By default there is none.'
} as const

const id = { type: 'string', title: 'the id of a job' } as const
const count = { type: 'integer', minimum: 0 } as const
const QUERY = { timeout, prefix } as const

const PAGE_QUERY = {
  ...QUERY,
  after: { ...id, description: 'The `next` of the previous page.' },
  limit: JOBS_LIMIT
} as const

const READ = {
  method: 'GET',
  head: true,
  headers: {},
  errors: ['unavailable', 'timeout']
} as const

const WRITE = {
  headers: { ...SESSION_HEADERS, 'idempotency-key': idempotencyKey },
  errors: ['contention', 'idempotency_reused', 'unavailable', 'timeout', 'unknown_outcome']
} as const

const REMOVAL = {
  ...WRITE,
  query: { ...QUERY, id: { ...id, description: 'The id of the dead letter. It is required.' } },
  responses: {
    200: {
      description: 'Whether there was such a dead letter.',
      content: json(strictObject(['existed'], { existed: { type: 'boolean' } })),
      headers: ['keymesh-session']
    }
  }
} as const

export const QUEUE_ENDPOINTS = {
  addJob: {
    ...WRITE,
    method: 'POST',
    path: '/v1/queues/{queue}/jobs',
    summary: 'Add a job',
    query: {
      ...QUERY,
      delay: {
        type: 'integer',
        minimum: 0,
        maximum: TTL_MS_MAX,
        default: 0,
        title: `a whole number of milliseconds from 0 to ${TTL_MS_MAX}`,
        description: 'The time until the job is due, in ms.'
      }
    },
    body: {
      type: 'bytes',
      description: `Up to ${VALUE_BYTES_MAX} bytes in the codec of the workers, by default JSON.`
    },
    responses: {
      200: {
        description: 'The job is durable.',
        content: json(strictObject(['id'], { id: { type: 'string' } })),
        headers: ['keymesh-session']
      }
    }
  },
  pendingJobs: {
    ...READ,
    path: '/v1/queues/{queue}/jobs',
    summary: 'List pending jobs',
    query: PAGE_QUERY,
    responses: {
      200: {
        description: 'A page, in the order of the ids. It may be shorter than `limit`.',
        content: json(
          strictObject(['entries'], {
            entries: {
              type: 'array',
              items: strictObject(['id', 'value', 'state', 'attempts'], {
                id: { type: 'string' },
                value: bytes,
                state: { type: 'string', enum: ['waiting', 'delayed', 'blocked', 'running'] },
                attempts: { ...count, description: 'How many attempts have begun.' },
                dueIn: { ...count, description: 'The time until a delayed job is due, in ms.' },
                error: { type: 'string', description: 'Why an earlier attempt failed.' }
              })
            },
            next: { type: 'string', description: 'Absent on the last page.' }
          })
        )
      }
    }
  },
  countJobs: {
    ...READ,
    path: '/v1/queues/{queue}/counts',
    summary: 'Count jobs',
    query: QUERY,
    responses: {
      200: {
        description: 'The counts, which are not a snapshot.',
        content: json(
          strictObject(['pending', 'delayed', 'dead'], {
            pending: { ...count, description: 'The jobs that are waiting, delayed or running.' },
            delayed: { ...count, description: 'The pending jobs that are not due yet.' },
            dead: count
          })
        )
      }
    }
  },
  deadLetters: {
    ...READ,
    path: '/v1/queues/{queue}/dead',
    summary: 'List dead letters',
    query: PAGE_QUERY,
    responses: {
      200: {
        description: 'A page, in the order of the ids. It may be shorter than `limit`.',
        content: json(
          strictObject(['entries'], {
            entries: {
              type: 'array',
              items: strictObject(['id', 'value', 'error'], {
                id: { type: 'string' },
                value: bytes,
                error: { type: 'string', description: 'Why the last attempt failed.' },
                stack: { type: 'string', description: 'The stacks of that error and its causes.' }
              })
            },
            next: { type: 'string', description: 'Absent on the last page.' }
          })
        )
      }
    }
  },
  retryJob: {
    ...REMOVAL,
    method: 'POST',
    path: '/v1/queues/{queue}/retry',
    summary: 'Retry a dead letter'
  },
  discardJob: {
    ...REMOVAL,
    method: 'DELETE',
    path: '/v1/queues/{queue}/dead',
    summary: 'Discard a dead letter'
  }
} as const satisfies Readonly<Record<string, Endpoint>>
