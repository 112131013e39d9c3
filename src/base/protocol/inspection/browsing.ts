import { KEY } from './bodies.ts'
import { choice, count, described, flag, list, object, type Schema, text } from './schema.ts'

// The schemas of the responses that browse layers and the history of a key.

const names = list(text)

export const TABLES = object({
  tables: list(
    object({
      name: text,
      key: described(names, 'The columns of the primary key.'),
      shardBy: names,
      shards: count,
      columns: described(names, 'The declared columns. Rows may have others.'),
      indexes: list(
        object({
          name: text,
          on: names,
          unique: flag,
          state: choice(['building', 'ready', 'dropping'])
        })
      )
    })
  )
})

const row: Schema<Readonly<Record<string, unknown>>> = { type: 'object' }

export const ROWS = object(
  {
    rows: described(
      list(row),
      'The rows as they are stored. Dates are ISO text, bytes are `{"base64":"…"}`, and numbers ' +
        'that JSON cannot hold are strings.'
    )
  },
  { next: described(text, 'Present if more rows follow. Pass it as `after`.') }
)

export const REDIS_KEYS = object(
  {
    databases: described(list(count), 'The databases that have ever been used.'),
    keys: list(
      object(
        {
          key: KEY,
          storedKey: described(KEY, 'The key that permissions apply to.'),
          type: choice(['string', 'hash', 'list', 'set', 'zset', 'stream']),
          length: described(count, 'The bytes of a string, or the elements of a collection.'),
          size: described(count, 'The bytes of the value; estimated for a collection.')
        },
        { expiresIn: described(count, 'The remaining TTL in ms.') }
      )
    )
  },
  { next: described(KEY, 'Present if more keys may follow. Pass it as `start`.') }
)

export const KEY_OWNER = object(
  {},
  {
    layer: described(
      object({
        name: described(text, 'For example `tables`, `files` or `redis`.'),
        prefix: described(text, 'The prefix of the store or the Redis database.')
      }),
      'Absent if the key belongs to no layer.'
    )
  }
)

export const KEY_HISTORY = object(
  {
    versions: list(
      object(
        { type: choice(['put', 'delete']), revision: count },
        {
          time: described(
            count,
            'In Unix ms. Absent for the value that the oldest change of the page replaced, which ' +
              'a later page may repeat with its time.'
          ),
          value: KEY,
          valueType: described(choice(['counter', 'redis']), 'As the header `keymesh-value-type`.'),
          contentEncoding: text,
          expired: flag
        }
      )
    ),
    oldest: described(count, 'When the history of the partition begins, in Unix ms.')
  },
  { next: described(count, 'Present if earlier changes may exist. Pass it as `before`.') }
)
