import { strictObject } from './schemas.ts'

// The schemas of the types in protocol/inspection/api.ts.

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
  unreachable: described(list(node), 'The nodes that did not answer. Their share is missing.')
}

const rates = (value: object) =>
  object({
    reads: described(value, 'Per second.'),
    writes: described(value, 'Per second.'),
    transactions: described(value, 'Per second.'),
    errors: described(value, 'Per second. Counts the codes with an HTTP status of 429 or above.'),
    p50Ms: value,
    p99Ms: value
  })

export const IDENTITY = object({
  user: described({ type: ['string', 'null'] }, "Null if the caller has no user's token."),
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
      diskUsed: described(numberOrNull, 'The used share of the file system, from 0 to 1.'),
      requests: described(number, 'Per second.'),
      roundTripMs: described(numbersByName, 'By node id. Measuring begins with the first call.')
    })
  ),
  lag: described(numbersByName, 'By node id, the committed log entries that it is known to lack.'),
  downSince: described(numbersByName, 'By node id, since when it has been unreachable.')
})

export const LOAD = object({
  ...merged,
  requests: described(list(numberOrNull), 'Per second.'),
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
  errorCodes: described(numbersByName, 'The failed requests of the hour, except `not_found`.')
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
        partitions: described(list(count), 'The first eight of the `count` partitions.')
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
        key: described(key, 'The first 128 bytes. Absent if the caller may not read the key.'),
        trace: text,
        turnMs: described(number, 'The time before the log sync or the confirmation began.'),
        syncMs: described(number, 'The time of the log sync of a write.'),
        roundMs: described(number, 'The time that a read took to confirm the leader.'),
        restMs: described(number, 'The time after the log sync or the confirmation.')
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
  waiting: described(count, 'The number of their waiters.'),
  missingPartitions
})

export const TRANSACTIONS = object({
  time,
  transactions: list(
    object({
      id: text,
      state: described(
        { enum: ['locking', 'pending', 'committed', 'aborted'] },
        '`locking` stands for one pessimistic lock of a transaction.'
      ),
      since: time,
      partitions: list(count),
      keys: described(
        list(object({ key, access: { enum: ['read', 'write', 'lock'] } })),
        'Up to 16 of the keys that it holds, without those that the caller may not read.'
      ),
      keyCount: count,
      blocked: described(count, 'The number of requests that wait for it.'),
      blockedMs: described(count, 'How long the first of them has waited.')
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
