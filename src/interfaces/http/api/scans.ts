import { LISTED_ENTRY_FIELDS, LISTING_FIELDS } from '../../../base/protocol/inspection/bodies.ts'
import { json, offByDefault, revision, strictObject, wholeNumber } from './schemas.ts'
import type { ResponseShape } from './types.ts'

export const PAGE_ENTRIES_DEFAULT = 100
const PAGE_ENTRIES_MAX = 10_000

const key = {
  type: 'string',
  title: 'a key or key prefix'
} as const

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

export const cursor = {
  type: 'string',
  pattern: '^[A-Za-z0-9_-]*$',
  title: 'a cursor returned by a scan',
  description: 'The opaque cursor of the previous page. Use the same range and direction.'
} as const

export const keysOnly = offByDefault('Omit the values.')

export const reverse = offByDefault('Return the keys in descending order.')

export const delimiter = {
  type: 'string',
  pattern: '^[\\s\\S]{0,16}$',
  title: 'up to 16 characters',
  description:
    'Lists the keys like a directory, with sizes instead of values. Keys that have one of ' +
    'these characters after `prefix` are grouped into `folders`. An empty `delimiter` groups ' +
    'no keys. A listing has `eventual` consistency and at most 1,000 items per page.'
} as const

export const partialAfter = {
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

export const SCAN_RESPONSE = {
  description: 'A page of keys, in order.',
  content: json(
    strictObject(['entries'], {
      entries: {
        type: 'array',
        items: strictObject(['key', 'revision'], {
          key: bytes,
          value: { ...bytes, description: 'Absent with `keysOnly` or `delimiter`.' },
          revision,
          ...LISTED_ENTRY_FIELDS,
          expiresIn: {
            type: 'integer',
            minimum: 0,
            description: 'The remaining TTL in ms, if the key has one.'
          }
        })
      },
      ...LISTING_FIELDS,
      cursor: {
        type: 'string',
        description: 'The cursor for the next page; absent on the last page.'
      }
    })
  ),
  headers: ['keymesh-session', 'keymesh-staleness-ms']
} as const satisfies ResponseShape

export const COUNT_RESPONSE = {
  description: 'The number of keys.',
  content: json(strictObject(['count'], { count: { type: 'integer', minimum: 0 } }))
} as const satisfies ResponseShape

export const DELETE_RANGE_RESPONSE = {
  description: 'The number of keys that were deleted. The deletions are durable.',
  content: json(strictObject(['deleted'], { deleted: { type: 'integer', minimum: 0 } })),
  headers: ['keymesh-session']
} as const satisfies ResponseShape
