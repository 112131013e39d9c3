import { DATABASES } from '../../../base/protocol/redis/databases.ts'
import { GET, KEY_QUERY, pathParameter } from './schemas.ts'
import type { Endpoint } from './types.ts'

export const DATABASE_PARAMETER = pathParameter('database', 'The number of the Redis database.', {
  type: 'integer',
  minimum: 0,
  maximum: DATABASES - 1
})

const cursor = {
  type: 'string',
  pattern: '^(0|[1-9]\\d{0,14}|\\d{1,20}-\\d{1,20})$',
  title: '0 or the cursor of the previous page',
  description: 'Reads one page of the value. Pass 0 for the first page.'
} as const

export const GET_REDIS_VALUE = {
  ...GET,
  path: '/v1/redis/{database}/{key}',
  summary: 'Read a Redis key of any type',
  query: { ...KEY_QUERY, cursor },
  responses: {
    200: {
      description:
        'A collection as JSON, or a string as text/plain or application/octet-stream. ' +
        'With `cursor`, a JSON object with ' +
        '`type`, `value` and, unless this is the last page, `cursor`.',
      content: ['application/json', {}],
      headers: ['keymesh-redis-type', 'keymesh-expires-in']
    }
  },
  errors: ['not_found', 'too_few_nodes', 'contention', 'unavailable', 'timeout']
} as const satisfies Endpoint
