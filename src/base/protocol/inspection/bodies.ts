import { CAUSE_KINDS } from './causes.ts'
import {
  choice,
  count,
  described,
  flag,
  integer,
  list,
  number,
  object,
  orNull,
  type Schema,
  text
} from './schema.ts'

// The schemas of the other responses that inspect a cluster.

const numberOrNull = orNull(number)
const numbersByName: Schema<Readonly<Record<string, number>>> = {
  type: 'object',
  additionalProperties: number
}
const textsByName: Schema<Readonly<Record<string, string>>> = {
  type: 'object',
  additionalProperties: text
}
const time = described(integer, 'In ms since the Unix epoch.')
const node = described(text, 'A node id.')
export const KEY: Schema<string | { readonly base64: string }> = {
  oneOf: [text, object({ base64: text })]
}
const prefixes = described(list(KEY), 'Key prefixes; the empty prefix stands for all keys.')
const missingPartitions = described(count, 'The number of partitions that did not answer.')
const merged = {
  time,
  unreachable: described(
    list(node),
    'The nodes that did not answer. The response lacks their data.'
  )
}

const rates = <T>(value: Schema<T>) =>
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

/** In a cluster without users, every caller is an admin. */
export const IDENTITY = object({
  user: described(orNull(text), 'The name of the user, or null if the caller sent no user token.'),
  roles: list(text),
  admin: flag,
  monitor: flag,
  read: prefixes,
  write: prefixes,
  lock: prefixes,
  clusterId: text,
  node: described(text, 'The id of the responding node.'),
  /** The nodes that have an HTTP address, including the responding one. */
  endpoints: list(object({ node, http: text }))
})

export const NODE_LOAD = object({
  busy: described(number, 'The share of time in which the main thread was busy, from 0 to 1.'),
  requests: described(number, 'The reads, writes and transactions that it served per second.'),
  transactions: described(number, 'The transactions among them, committed or aborted.'),
  twoPhaseCommits: described(number, 'The two-phase commits that it began per second.')
})

export const STATS = object({
  ...merged,
  rates: rates(number),
  nodes: list(
    object(
      {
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
      },
      {
        load: described(NODE_LOAD, 'The load of the node in the last five seconds.'),
        cpu: described(number, 'The CPU time of the process in the last second; 1 is one core.'),
        memoryBytes: described(count, 'The resident memory of the process.'),
        urls: described(textsByName, 'The URL of each open port, by the name of its option.')
      }
    )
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

/** The lists are indexed by partition; null means that no replica answered. */
export const LOAD = object({
  ...merged,
  requests: described(list(numberOrNull), 'Requests per second.'),
  bytes: described(list(numberOrNull), 'The estimated size of one replica.'),
  keys: list(numberOrNull),
  warnings: list(object({ type: choice(['redis-database-size']), partition: count, message: text }))
})

/** Point i begins at `start + i * stepMs`; the last is incomplete. */
export const HISTORY = object({
  ...merged,
  start: time,
  stepMs: count,
  /** 60 points each, with null where no responding node was running. */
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
  ...['setting', 'placement', 'leaders-changed', 'leaders-lost', 'moves-started']
]

export const EVENTS = object({
  ...merged,
  events: list(
    object(
      { time, type: choice(eventTypes), message: text },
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
          KEY,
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

/** Without parameters, the plan has the moves that are running or waiting. */
export const PLAN = object(
  {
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
    /** Added nodes are named `new-1`, `new-2`, ... */
    nodes: described(list(object({ id: node, now: count, later: count })), 'Replicas per node.'),
    logs: described(object({ now: count, later: count }), 'The number of Raft logs.'),
    copies: described(count, 'The number of replicas to create.'),
    bytes: described(count, 'An estimate of the bytes that remain to be sent.'),
    estimatedMs: count
  },
  { sizeUnknown: described(flag, 'Set if a node did not answer, so the estimates are too low.') }
)

export const LOCATION = object({ partition: count, leader: orNull(text) })

const parties = list(
  object(
    {
      owner: text,
      shared: flag,
      since: described(time, 'When a holder got the lock, or when a waiter asked for it.'),
      ttl: count,
      expiresIn: count,
      token: described(count, 'The fencing token; 0 for a waiter.')
    },
    {
      limit: described(count, 'The limit of a semaphore.'),
      leasedKeys: described(count, 'How many keys end with this grant, if any do.')
    }
  )
)

export const LOCKS = object({
  time,
  locks: list(
    object({
      key: KEY,
      partition: count,
      holderCount: count,
      waiterCount: count,
      /** `holders` and `queue` have only their first entry, unless the call names one `key`. */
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
        choice(['locking', 'pending', 'committed', 'aborted']),
        'An item in the state `locking` describes one pessimistic lock of a transaction.'
      ),
      since: time,
      partitions: list(count),
      keys: described(
        list(object({ key: KEY, access: choice(['read', 'write', 'lock']) })),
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

const cause = object({ kind: choice(CAUSE_KINDS), name: KEY })

export const USAGE = object({
  ...merged,
  users: list(
    object({
      user: described(text, '`ISSUER/*` stands for all visitors of that user.'),
      requests: described(count, 'Reads and writes since each node started.'),
      denied: described(count, 'Refusals for lack of a token or permission.'),
      limited: described(count, 'Refusals because of a rate or a share.')
    })
  ),
  keys: list(
    object({
      key: described(KEY, 'The first 128 bytes of the key.'),
      perMinute: described(count, 'Requests, estimated from a sample.')
    })
  ),
  partitions: list(
    object(
      {
        partition: integer,
        bytes: described(orNull(count), 'Estimated; null if its leader did not answer.'),
        keys: orNull(count),
        workShare: described(number, 'Its part of the work of the last ten minutes, from 0 to 1.')
      },
      {
        sizeCause: described(cause, 'What takes most of its space.'),
        workCause: described(cause, 'What causes most of its work.')
      }
    )
  )
})

export const QUEUES = object({
  time,
  queues: list(
    object({
      name: text,
      prefix: described(text, 'The namespace of the queue.'),
      pending: described(count, 'The jobs that are waiting, delayed or running.'),
      delayed: count,
      dead: count,
      ageMs: described(count, 'The time since the oldest pending job was first due.')
    })
  ),
  total: described(count, 'The number of queues, including those beyond `limit`.'),
  missingPartitions: described(count, 'The number of partitions whose queues are not all counted.')
})

/** Large numbers are estimated from a sample of the partitions. */
const keyCount = { keys: count, accuracy: choice(['exact', 'estimate', 'at-least']) }

export const LISTING_FIELDS = {
  folders: described(list(object({ prefix: KEY, ...keyCount })), 'Only with `delimiter`.'),
  total: described(object(keyCount), 'Only with `delimiter`: all keys with the prefix.'),
  missingPartitions: described(count, 'Set if `partialAfter` has ended the listing early.')
}

export const LISTED_ENTRY_FIELDS = {
  size: described(count, 'Only with `delimiter`: the length of the value in bytes.'),
  partition: described(count, 'Only with `delimiter`.')
}
