import { LISTED_ENTRY_FIELDS, LISTING_FIELDS } from '../../../base/protocol/inspection/bodies.ts'
import {
  consistency,
  expiresIn,
  GET,
  KEY_QUERY,
  offByDefault,
  respondsWith,
  revision,
  SESSION_HEADERS,
  strictObject,
  textField,
  WRITE_HEADERS,
  wholeNumber
} from './schemas.ts'
import type { Endpoints } from './types.ts'

export const PAGE_ENTRIES_DEFAULT = 100
const PAGE_ENTRIES_MAX = 10_000

const key = { type: 'string', title: 'a key or key prefix' } as const

/** If several of these parameters are given, a key must match all of them. */
export const RANGE = {
  prefix: { ...key, description: 'Only keys that start with this prefix.' },
  start: { ...key, description: 'The lower bound, inclusive.' },
  end: { ...key, description: 'The upper bound, exclusive. If empty, there is no upper bound.' }
} as const

export const limit = wholeNumber(
  1,
  PAGE_ENTRIES_MAX,
  'The maximum number of entries in the page.',
  { unit: 'entries', default: PAGE_ENTRIES_DEFAULT }
)

const cursor = {
  type: 'string',
  pattern: '^[A-Za-z0-9_-]*$',
  title: 'a cursor returned by a scan',
  description: 'The opaque cursor of the previous page. Use the same range and direction.'
} as const

const delimiter = {
  type: 'string',
  pattern: '^[\\s\\S]{0,16}$',
  title: 'up to 16 characters',
  description:
    'Lists the keys like a directory, with sizes instead of values. Keys that have one of ' +
    'these characters after `prefix` are grouped into `folders`. An empty `delimiter` groups ' +
    'no keys. A listing has `eventual` consistency and at most 1,000 items per page.'
} as const

const partialAfter = {
  type: 'integer',
  minimum: 1,
  maximum: 60_000,
  title: 'a number of ms from 1 to 60000',
  description:
    'With `delimiter`: stop reading after this many ms. An incomplete page has ' +
    '`missingPartitions` and no cursor. Repeat the request without this parameter to complete it.'
} as const

export const bytes = {
  oneOf: [{ type: 'string' }, strictObject(['base64'], { base64: { type: 'string' } })]
} as const

const PAGE = strictObject(['entries'], {
  entries: {
    type: 'array',
    items: strictObject(['key', 'revision'], {
      key: bytes,
      value: { ...bytes, description: 'Absent with `keysOnly` or `delimiter`.' },
      revision,
      ...LISTED_ENTRY_FIELDS,
      expiresIn,
      leased: { const: true, description: 'Only with `leases`: the key is leased to a lock.' }
    })
  },
  ...LISTING_FIELDS,
  cursor: textField('The cursor for the next page; absent on the last page.')
})

export const SCAN_ENDPOINTS = {
  scan: {
    ...GET,
    path: '/v1/kv',
    summary: 'Scan a range of keys in byte order',
    description:
      'A page is a consistent read of each partition, but not a snapshot across partitions. ' +
      'A page may be shorter than `limit`, or empty: the scan ends only with a response that ' +
      'has no cursor. Above 1,000 partitions, the default `timeout` is 5 ms per partition.',
    query: {
      ...KEY_QUERY,
      consistency,
      ...RANGE,
      limit,
      cursor,
      keysOnly: offByDefault('Omit the values.'),
      leases: offByDefault('Mark the keys that are leased to a lock.'),
      reverse: offByDefault('Return the keys in descending order.'),
      delimiter,
      partialAfter
    },
    headers: SESSION_HEADERS,
    responses: respondsWith('A page of keys, in order.', PAGE, [
      'keymesh-session',
      'keymesh-staleness-ms'
    ]),
    errors: ['too_few_nodes', 'unavailable', 'timeout']
  },
  count: {
    ...GET,
    path: '/v1/count',
    summary: 'Count the keys of a range',
    description: 'It reads every key of the range, and is not a snapshot.',
    query: { ...KEY_QUERY, ...RANGE },
    responses: respondsWith(
      'The number of keys.',
      strictObject(['count'], { count: { type: 'integer', minimum: 0 } })
    ),
    errors: ['unavailable', 'timeout']
  },
  deleteRange: {
    method: 'DELETE',
    path: '/v1/kv',
    summary: 'Delete all keys with a prefix',
    description:
      'Keys are deleted one by one, not atomically. If the outcome is unknown, some keys may ' +
      'have been deleted, and the request is safe to retry.',
    query: { ...KEY_QUERY, prefix: RANGE.prefix },
    headers: WRITE_HEADERS,
    responses: respondsWith(
      'The number of keys that were deleted. The deletions are durable.',
      strictObject(['deleted'], { deleted: { type: 'integer', minimum: 0 } }),
      ['keymesh-session']
    ),
    errors: ['idempotency_reused', 'unavailable', 'unknown_outcome']
  }
} as const satisfies Endpoints
