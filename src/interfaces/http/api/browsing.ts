import { KEY_OWNER, REDIS_KEYS, ROWS, TABLES } from '../../../base/protocol/inspection/browsing.ts'
import { DATABASE_PARAMETER } from './redis.ts'
import { PAGE_ENTRIES_DEFAULT } from './scans.ts'
import { GET, KEY_QUERY, respondsWith, text, timeout, wholeNumber } from './schemas.ts'
import type { Endpoints } from './types.ts'

export const limit = wholeNumber(1, 1_000, 'The maximum number of items.', {
  default: PAGE_ENTRIES_DEFAULT
})

const prefix = {
  type: 'string',
  pattern: '^[^{]*$',
  title: 'a key prefix without braces, such as tables/',
  description: 'The key prefix of the store; `tables/` by default.'
} as const

const READ = { ...GET, errors: ['unavailable', 'timeout'] } as const

/** Each of these reads keys with the permissions of its caller. */
export const BROWSING_API = {
  listRedisKeys: {
    ...READ,
    path: '/v1/redis',
    summary: 'List Redis keys with their types and sizes',
    description:
      'Lists the keys that the caller may read, in byte order. A page may be shorter than ' +
      '`limit`, or empty: the list ends only with a response that has no `next`.',
    query: {
      ...KEY_QUERY,
      database: {
        ...DATABASE_PARAMETER.schema,
        default: 0,
        title: `a whole number from 0 to ${DATABASE_PARAMETER.schema.maximum}`,
        description: DATABASE_PARAMETER.description
      },
      match: text('a pattern', 'A glob pattern, as in `SCAN`. By default, all keys match.'),
      start: text('a key', 'The inclusive lower bound.'),
      limit
    },
    responses: respondsWith('One page of keys.', REDIS_KEYS),
    errors: [...READ.errors, 'too_few_nodes', 'contention']
  },
  listTables: {
    ...READ,
    path: '/v1/tables',
    summary: 'List tables with their indexes',
    query: { timeout, prefix },
    responses: respondsWith('The tables, sorted by name.', TABLES),
    errors: [...READ.errors, 'undecodable']
  },
  listRows: {
    ...READ,
    path: '/v1/tables/{table}/rows',
    summary: 'Read rows',
    description: 'A page shows one moment, and ends early once it has 1 MiB.',
    query: {
      timeout,
      prefix,
      index: text('the name of an index', 'Sorts by this index instead of the primary key.'),
      equals: text(
        'a value',
        'Only the rows with this value in the first column of the index or primary key. It ' +
          'matches a string, and the number, boolean, ISO date, `null`, `""` or ' +
          '`{"base64":"…"}` that it spells. A date without a time matches its whole day in UTC.'
      ),
      reverse: { type: 'boolean', description: 'Sorts in descending order.' },
      after: text('a cursor', 'The `next` field of the previous page.'),
      limit
    },
    responses: respondsWith('One page of rows.', ROWS),
    errors: [...READ.errors, 'not_found', 'contention', 'undecodable']
  },
  findLayer: {
    ...READ,
    path: '/v1/layer',
    summary: 'Find the layer that owns a key',
    description:
      'Writing such a key directly can damage the data of its layer. A store is found only if ' +
      'the caller may read its key `.layer`.',
    query: { ...KEY_QUERY, key: text('a key', 'A key or a prefix. It need not exist.') },
    responses: respondsWith('The layer, if there is one.', KEY_OWNER)
  }
} as const satisfies Endpoints
