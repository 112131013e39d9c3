import { type LiveTopics, LOCK_OFFSET_MAX } from '../../../base/protocol/inspection/api.ts'
import {
  EVENTS,
  HISTORY,
  IDENTITY,
  LOAD,
  LOCATION,
  LOCKS,
  PLAN,
  QUEUES,
  SLOW_REQUESTS,
  STATS,
  TRANSACTIONS,
  USAGE
} from '../../../base/protocol/inspection/bodies.ts'
import { settingSchemas } from '../../../base/protocol/inspection/status.ts'
import { settingRows } from '../../../base/protocol/settings/table.ts'
import { EVENTS_MAX } from '../../../core/server/recording/events.ts'
import { SLOW_REQUESTS_MAX } from '../../../core/server/recording/requests.ts'
import { PAGE_ENTRIES_DEFAULT, RANGE } from './scans.ts'
import {
  GET,
  jsonBody,
  KEY_QUERY,
  respondsWith,
  strictObject,
  text,
  timeout,
  wholeNumber
} from './schemas.ts'
import type { Endpoints } from './types.ts'

export const LISTED_MAX = 1_000

const TOPICS: readonly (keyof LiveTopics)[] = [
  'whoami',
  'cluster',
  'stats',
  'load',
  'history',
  'events',
  'slow',
  'plan',
  'locks',
  'lock',
  'transactions',
  'queues',
  'usage',
  'changes'
]

const limitOf = (maximum: number) =>
  wholeNumber(1, maximum, 'The maximum number of items.', { default: PAGE_ENTRIES_DEFAULT })

const nodeList = (description: string) =>
  ({ type: 'string', title: 'node ids, separated by commas', description }) as const

const key = { type: 'string', pattern: '[\\s\\S]', title: 'a key' } as const

const LOCK_QUERY = {
  ...KEY_QUERY,
  prefix: RANGE.prefix,
  key: { ...key, description: 'Return only this lock, with all its holders and waiters.' },
  sort: {
    type: 'string',
    enum: ['waiters', 'age', 'key'],
    default: 'waiters',
    description: 'The sort order: most waiters first, longest held first, or by key.'
  },
  offset: wholeNumber(0, LOCK_OFFSET_MAX, 'The number of locks to skip.'),
  limit: limitOf(LISTED_MAX)
} as const

const READ = { ...GET, query: { timeout }, errors: ['too_few_nodes', 'unavailable'] } as const

export const INSPECTION_API = {
  whoami: {
    ...READ,
    path: '/v1/whoami',
    summary: 'Get the permissions of the caller and the addresses of all nodes',
    responses: respondsWith('The caller. Without users, every caller is an admin.', IDENTITY),
    errors: ['unavailable']
  },
  listLocks: {
    ...READ,
    path: '/v1/locks',
    summary: 'List the locks that are held',
    description: 'Lists only locks for which the caller has the `lock` permission.',
    query: LOCK_QUERY,
    responses: respondsWith('The locks, each with its first holder and first waiter.', LOCKS)
  },
  listTransactions: {
    ...READ,
    path: '/v1/transactions',
    summary: 'List the open transactions and what they block',
    permission: 'monitor',
    query: { ...KEY_QUERY, limit: limitOf(LISTED_MAX) },
    responses: respondsWith('The transactions that hold keys, oldest first.', TRANSACTIONS)
  },
  listQueues: {
    ...READ,
    path: '/v1/cluster/queues',
    summary: 'List the queues with their depth, age and dead letters',
    query: { timeout, limit: limitOf(LISTED_MAX) },
    responses: respondsWith('The queues, those with the most jobs first.', QUEUES)
  },
  stats: {
    ...READ,
    path: '/v1/cluster/stats',
    summary: 'Get the current request rates and the figures of each node',
    responses: respondsWith('The figures of the last second.', STATS)
  },
  history: {
    ...READ,
    path: '/v1/cluster/history',
    summary: 'Get the request rates, latency and errors of the last hour',
    responses: respondsWith(
      'One point per minute. A point is null if none of the responding nodes was running then.',
      HISTORY
    )
  },
  load: {
    ...READ,
    path: '/v1/cluster/load',
    summary: 'Get the requests, keys and bytes of each partition',
    description:
      'Requests are counted since the previous call. If there was no call in the last 30 s, ' +
      'they are sampled for 100 ms.',
    responses: respondsWith(
      'Arrays with one item per partition. An item is null if no replica answered.',
      LOAD
    )
  },
  events: {
    ...READ,
    path: '/v1/cluster/events',
    summary: 'List recent changes of nodes, leaders and settings',
    query: { timeout, limit: limitOf(EVENTS_MAX) },
    responses: respondsWith('The events, newest first.', EVENTS)
  },
  usage: {
    ...READ,
    path: '/v1/cluster/usage',
    summary: 'List the requests and refusals of each user, and the busiest keys and partitions',
    permission: 'admin',
    query: { ...KEY_QUERY, limit: limitOf(LISTED_MAX) },
    responses: respondsWith('The users and the keys, the busiest first.', USAGE)
  },
  slowRequests: {
    ...READ,
    path: '/v1/cluster/slow',
    summary: 'List recent slow requests',
    query: { ...KEY_QUERY, limit: limitOf(SLOW_REQUESTS_MAX) },
    responses: respondsWith(
      'The requests that the nodes logged as slow, newest first.',
      SLOW_REQUESTS
    )
  },
  locate: {
    ...READ,
    path: '/v1/cluster/locate',
    summary: 'Get the partition of a key',
    permission: 'user',
    query: { ...KEY_QUERY, key: { ...key, description: 'Required. The key need not exist.' } },
    responses: respondsWith('The partition and the node id of its leader.', LOCATION),
    errors: ['unavailable']
  },
  plan: {
    ...READ,
    path: '/v1/cluster/plan',
    summary: 'Preview the moves that a change would cause',
    description:
      'Changes nothing. Without parameters, lists the moves that are running or waiting.',
    query: {
      timeout,
      drain: nodeList('The nodes to drain.'),
      undrain: nodeList('The nodes to stop draining or removing.'),
      remove: nodeList('The nodes to remove.'),
      ...(settingSchemas(settingRows().filter(({ moves }) => moves === 'replicas')) as object),
      regroup: { type: 'boolean', title: 'true or false', description: 'Previews a regrouping.' },
      add: wholeNumber(
        0,
        32,
        'The number of nodes to add. They are named `new-1`, `new-2` and so on.'
      ),
      zone: text('a zone', 'The zone of the added nodes.')
    },
    responses: respondsWith('The moves, with estimates of their size and duration.', PLAN),
    errors: [...READ.errors, 'unknown_node', 'timeout']
  },
  transferLeader: {
    method: 'POST',
    path: '/v1/cluster/partitions/{partition}/leader',
    summary: 'Make another replica the leader of a partition',
    description:
      'No data moves. The node leads all partitions of the same log until the next election. ' +
      'The request is safe to retry.',
    query: { timeout },
    headers: {},
    body: jsonBody(
      strictObject(['node'], {
        node: { type: 'string', maxLength: 128, title: 'a node id', description: 'The new leader.' }
      })
    ),
    responses: respondsWith('The node leads the partition.', LOCATION),
    errors: [...READ.errors, 'unknown_node', 'unknown_outcome']
  },
  live: {
    ...READ,
    path: '/v1/live',
    summary: 'Stream live updates about the cluster',
    description:
      'The topic `locks` takes the parameters of `GET /v1/locks`. The topic `lock` needs the ' +
      'parameter `key`. The topic `changes` sends a sample of the changes to keys that begin ' +
      'with `prefix`.',
    query: {
      ...LOCK_QUERY,
      topics: {
        type: 'string',
        pattern: `^(?:(?:${TOPICS.join('|')})(?:, ?|$))+$`,
        title: `a comma-separated list of ${TOPICS.join(', ')}`,
        description: 'The topics to send. The default is `cluster,stats`.'
      }
    },
    responses: {
      200: {
        description:
          'Server-sent events. Each is named after its topic and has the same JSON as the ' +
          'corresponding endpoint. A `heartbeat` event is sent every second. If a topic ' +
          'cannot be read, a `failure` event reports its `topic`, `code` and `message`.',
        content: ['text/event-stream', { type: 'string' }]
      }
    },
    errors: ['unavailable']
  }
} as const satisfies Endpoints

export type InspectionEndpoint = keyof typeof INSPECTION_API
