import { TTL_MS_MAX, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { bytes } from './scans.ts'
import {
  countField,
  GET,
  respondsWith,
  strictObject,
  text,
  textField,
  timeout,
  WRITE_HEADERS,
  wholeNumber
} from './schemas.ts'
import type { Endpoints } from './types.ts'

export const JOBS_LIMIT = wholeNumber(1, 1_000, 'The maximum number of jobs in the page.', {
  default: 100
})

const prefix = text(
  'a key prefix',
  'The namespace of the client that was passed to `queue`. By default there is none.'
)

const id = { type: 'string', title: 'the id of a job' } as const
const count = { type: 'integer', minimum: 0 } as const
const QUERY = { timeout, prefix } as const

const PAGE_QUERY = {
  ...QUERY,
  after: { ...id, description: 'The `next` of the previous page.' },
  limit: JOBS_LIMIT
} as const

const READ = { ...GET, errors: ['unavailable', 'timeout'] } as const

const WRITE = {
  headers: WRITE_HEADERS,
  errors: ['contention', 'idempotency_reused', 'unavailable', 'timeout', 'unknown_outcome']
} as const

const REMOVAL = {
  ...WRITE,
  query: { ...QUERY, id: { ...id, description: 'The id of the dead letter. It is required.' } },
  responses: respondsWith(
    'Whether there was such a dead letter.',
    strictObject(['existed'], { existed: { type: 'boolean' } }),
    ['keymesh-session']
  )
} as const

function pageOf(required: readonly string[], fields: object) {
  const job = strictObject(['id', 'value', ...required], {
    id: { type: 'string' },
    value: bytes,
    ...fields
  })
  const next = textField('Absent on the last page.')
  const page = strictObject(['entries'], { entries: { type: 'array', items: job }, next })
  return respondsWith('A page, in the order of the ids. It may be shorter than `limit`.', page)
}

export const QUEUE_ENDPOINTS = {
  addJob: {
    ...WRITE,
    method: 'POST',
    path: '/v1/queues/{queue}/jobs',
    summary: 'Add a job',
    query: {
      ...QUERY,
      delay: wholeNumber(0, TTL_MS_MAX, 'The time until the job is due, in ms.', {
        unit: 'milliseconds',
        default: 0
      })
    },
    body: {
      type: 'bytes',
      description: `Up to ${VALUE_BYTES_MAX} bytes in the codec of the workers, by default JSON.`
    },
    responses: respondsWith(
      'The job is durable.',
      strictObject(['id'], { id: { type: 'string' } }),
      ['keymesh-session']
    )
  },
  pendingJobs: {
    ...READ,
    path: '/v1/queues/{queue}/jobs',
    summary: 'List pending jobs',
    query: PAGE_QUERY,
    responses: pageOf(['state', 'attempts'], {
      state: { type: 'string', enum: ['waiting', 'delayed', 'blocked', 'running'] },
      attempts: countField('How many attempts have begun.'),
      dueIn: countField('The time until a delayed job is due, in ms.'),
      error: textField('Why an earlier attempt failed.')
    })
  },
  countJobs: {
    ...READ,
    path: '/v1/queues/{queue}/counts',
    summary: 'Count jobs',
    query: QUERY,
    responses: respondsWith(
      'The counts, which are not a snapshot.',
      strictObject(['pending', 'delayed', 'dead'], {
        pending: countField('The jobs that are waiting, delayed or running.'),
        delayed: countField('The pending jobs that are not due yet.'),
        dead: count
      })
    )
  },
  deadLetters: {
    ...READ,
    path: '/v1/queues/{queue}/dead',
    summary: 'List dead letters',
    query: PAGE_QUERY,
    responses: pageOf(['error'], {
      error: textField('Why the last attempt failed.'),
      stack: textField('The stacks of that error and its causes.')
    })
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
} as const satisfies Endpoints
