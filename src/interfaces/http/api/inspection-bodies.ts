import { strictObject } from './schemas.ts'

// The schemas of the types in base/protocol/inspection/api.ts.

type Properties = Readonly<Record<string, object>>

const object = (required: Properties, optional: Properties = {}) =>
  strictObject(Object.keys(required), { ...required, ...optional })
const list = (items: object) => ({ type: 'array', items })
const described = (schema: object, description: string) => ({ ...schema, description })

const text = { type: 'string' }
const flag = { type: 'boolean' }
const count = { type: 'integer', minimum: 0 }
const number = { type: 'number' }
const numberOrNull = { type: ['number', 'null'] }
const numbersByName = { type: 'object', additionalProperties: number }
const time = described({ type: 'integer' }, 'In ms since the Unix epoch.')
const node = described(text, 'A node id.')
const key = { oneOf: [text, object({ base64: text })] }
const prefixes = described(list(key), 'Key prefixes; the empty prefix stands for all keys.')
const missingPartitions = described(count, 'The number of partitions that did not answer.')
const merged = {
  time,
  unreachable: described(
    list(node),
    'The nodes that did not answer. The response lacks their data.'
  )
}

const rates = (value: object) =>
  object({
    reads: described(value, 'Reads per second.'),
    writes: described(value, 'Writes per second.'),
    transactions: described(value, 'Transactions per second.'),
    errors: described(
      value,
      'Errors per second, counting only error codes with an HTTP status of 429 or above.'
    ),
    p50Ms: value,
    p99Ms: value
  })

export const IDENTITY = object({
  user: described(
    { type: ['string', 'null'] },
    'The name of the user, or null if the caller sent no user token.'
  ),
  roles: list(text),
  admin: flag,
  monitor: flag,
  read: prefixes,
  write: prefixes,
  lock: prefixes,
  clusterId: text,
  node: described(text, 'The id of the responding node.'),
  endpoints: list(object({ node, http: text }))
})

export const STATS = object({
  ...merged,
  rates: rates(number),
  nodes: list(
    object({
      id: node,
      release: text,
      startedAt: time,
      diskUsed: described(
        numberOrNull,
        'The fraction of the file system that is in use, from 0 to 1.'
      ),
      requests: described(number, 'Requests per second.'),
      roundTripMs: described(
        numbersByName,
        'The round-trip time to each node, keyed by node id. It is measured only after the ' +
          'first call.'
      )
    })
  ),
  lag: described(
    numbersByName,
    'How many committed log entries each node is known to lack, keyed by node id.'
  ),
  downSince: described(
    numbersByName,
    'When each unreachable node became unreachable, keyed by node id.'
  )
})

export const LOAD = object({
  ...merged,
  requests: described(list(numberOrNull), 'Requests per second.'),
  bytes: described(list(numberOrNull), 'The estimated size of one replica.'),
  keys: list(numberOrNull),
  warnings: list(
    object({ type: { enum: ['redis-database-size'] }, partition: count, message: text })
  )
})

export const HISTORY = object({
  ...merged,
  start: time,
  stepMs: count,
  series: rates(list(numberOrNull)),
  errorCodes: described(
    numbersByName,
    'The number of failed requests in the last hour, by error code, except `not_found`.'
  )
})

const eventTypes = [
  ...['started', 'joined', 'unreachable', 'reachable', 'state', 'disk'].map(
    (name) => `node-${name}`
  ),
  ...['setting', 'leaders-changed', 'leaders-lost', 'moves-started']
]

export const EVENTS = object({
  ...merged,
  events: list(
    object(
      { time, type: { enum: eventTypes }, message: text },
      {
        node,
        release: text,
        state: text,
        disk: text,
        name: text,
        from: number,
        to: number,
        count,
        partitions: described(
          list(count),
          'Up to eight of the affected partitions; `count` is the total.'
        )
      }
    )
  )
})

export const SLOW_REQUESTS = object({
  ...merged,
  requests: list(
    object(
      { time, node, kind: text, code: text, tookMs: number },
      {
        partition: count,
        key: described(
          key,
          'The first 128 bytes of the key. Absent if the caller may not read the key.'
        ),
        trace: text,
        turnMs: described(
          number,
          'The time spent before the log sync (for a write) or the leader check (for a read).'
        ),
        syncMs: described(number, 'The time that a write spent on the log sync.'),
        roundMs: described(number, 'The time that a read spent on the leader check.'),
        restMs: described(number, 'The time spent after the log sync or the leader check.')
      }
    )
  )
})

export const PLAN = object({
  moves: list(
    object({
      partition: described(numberOrNull, 'Null for the system group.'),
      from: list(node),
      to: list(node),
      bytes: count,
      sentBytes: count,
      running: flag
    })
  ),
  nodes: described(list(object({ id: node, now: count, later: count })), 'Replicas per node.'),
  copies: described(count, 'The number of replicas to create.'),
  bytes: described(count, 'An estimate of the bytes that remain to be sent.'),
  estimatedMs: count
})

export const LOCATION = object({ partition: count, leader: { type: ['string', 'null'] } })

const parties = list(
  object({
    owner: text,
    shared: flag,
    since: described(time, 'When a holder got the lock, or when a waiter asked for it.'),
    ttl: count,
    expiresIn: count,
    token: described(count, 'The fencing token; 0 for a waiter.')
  })
)

export const LOCKS = object({
  time,
  locks: list(
    object({
      key,
      partition: count,
      holderCount: count,
      waiterCount: count,
      holders: parties,
      queue: parties
    })
  ),
  held: described(count, 'The number of matching locks on all pages.'),
  waiting: described(count, 'The number of waiters for the matching locks.'),
  missingPartitions
})

export const TRANSACTIONS = object({
  time,
  transactions: list(
    object({
      id: text,
      state: described(
        { enum: ['locking', 'pending', 'committed', 'aborted'] },
        'An item in the state `locking` describes one pessimistic lock of a transaction.'
      ),
      since: time,
      partitions: list(count),
      keys: described(
        list(object({ key, access: { enum: ['read', 'write', 'lock'] } })),
        'Up to 16 keys that the transaction holds. Keys that the caller may not read are ' +
          'omitted.'
      ),
      keyCount: count,
      blocked: described(count, 'The number of requests that wait for the transaction.'),
      blockedMs: described(count, 'How long the oldest blocked request has waited.')
    })
  ),
  missingPartitions
})

const keyCount = { keys: count, accuracy: { enum: ['exact', 'estimate', 'at-least'] } }

export const LISTING_FIELDS = {
  folders: described(list(object({ prefix: key, ...keyCount })), 'Only with `delimiter`.'),
  total: described(object(keyCount), 'Only with `delimiter`: all keys with the prefix.'),
  missingPartitions: described(count, 'Set if `partialAfter` has ended the listing early.')
}

export const LISTED_ENTRY_FIELDS = {
  size: described(count, 'Only with `delimiter`: the length of the value in bytes.'),
  partition: described(count, 'Only with `delimiter`.')
}
