import { VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { BROWSING_API } from './browsing.ts'
import {
  CLUSTER_RESPONSE,
  NODE_RESPONSE,
  SEEDS_RESPONSE,
  SETTINGS_BODY,
  SETTINGS_RESPONSE,
  WEIGHT_BODY
} from './cluster.ts'
import { FILE_ENDPOINTS } from './files.ts'
import { INSPECTION_API } from './inspection.ts'
import {
  ACQUIRE_RESPONSE,
  fenceKey,
  fenceToken,
  LOCK_BODY,
  LOCK_STATE_RESPONSE,
  lease,
  RELEASE_RESPONSE,
  RENEW_BODY,
  RENEW_RESPONSE,
  token
} from './locks.ts'
import { QUEUE_ENDPOINTS } from './queues.ts'
import { GET_REDIS_VALUE } from './redis.ts'
import {
  COUNT_RESPONSE,
  cursor,
  DELETE_RANGE_RESPONSE,
  delimiter,
  keysOnly,
  limit,
  partialAfter,
  RANGE,
  reverse,
  SCAN_RESPONSE
} from './scans.ts'
import {
  COUNTER_FIELDS,
  consistency,
  contentEncoding,
  DELETE_RESPONSE,
  GET,
  GET_RESPONSE,
  INCREMENT_RESPONSE,
  idempotencyKey,
  ifMatch,
  json,
  jsonBody,
  KEY_QUERY,
  keepTtl,
  LIVENESS_RESPONSES,
  optionalJsonBody,
  PART_QUERY,
  READINESS_RESPONSES,
  readIfNoneMatch,
  SESSION_HEADERS,
  strictObject,
  timeout,
  ttl,
  WRITE_RESPONSE,
  writeIfNoneMatch
} from './schemas.ts'
import {
  TRANSACTION_BODY,
  TRANSACTION_RESPONSE,
  TRANSACTION_STATE_RESPONSE
} from './transactions.ts'
import type { Endpoint } from './types.ts'
import { WATCH_ENDPOINTS } from './watches.ts'

/**
 * Shared by the health probes. They ignore the query string, because monitoring tools add
 * parameters to bypass caches.
 */
const PROBE = { ...GET, anonymous: true, query: {}, errors: [] } as const

const WRITE_ERRORS = [
  'conflict',
  'fenced',
  'idempotency_reused',
  'contention',
  'unavailable',
  'unknown_outcome'
] as const

const WRITE_HEADERS = { ...SESSION_HEADERS, 'idempotency-key': idempotencyKey } as const

/** The fields shared by drain, undrain and remove, which are all safe to retry. */
const NODE_ENDPOINT = {
  query: { timeout },
  headers: { 'idempotency-key': idempotencyKey },
  responses: { 200: NODE_RESPONSE },
  errors: ['unknown_node', 'idempotency_reused', 'unavailable', 'unknown_outcome']
} as const

const SETTINGS_ENDPOINT = {
  ...NODE_ENDPOINT,
  responses: { 200: SETTINGS_RESPONSE },
  errors: ['too_few_nodes', 'idempotency_reused', 'unavailable', 'unknown_outcome']
} as const

const KEY_WRITE_HEADERS = {
  ...WRITE_HEADERS,
  'if-match': ifMatch,
  'keymesh-fence-key': fenceKey,
  'keymesh-fence-token': fenceToken
} as const

/**
 * All endpoints of the HTTP API, by operation id. Routing, validation and `/openapi.json` are
 * derived from this table, so they cannot diverge.
 */
export const API = {
  get: {
    ...GET,
    path: '/v1/kv/{key}',
    summary: 'Read a value',
    query: {
      ...KEY_QUERY,
      ...PART_QUERY,
      consistency
    },
    headers: { ...SESSION_HEADERS, 'if-none-match': readIfNoneMatch },
    responses: {
      200: GET_RESPONSE,
      304: { description: 'The key matches `If-None-Match`.', headers: GET_RESPONSE.headers }
    },
    errors: ['not_found', 'unavailable', 'timeout']
  },
  put: {
    method: 'PUT',
    path: '/v1/kv/{key}',
    summary: 'Write a value',
    query: { ...KEY_QUERY, ttl, keepTtl, lease },
    headers: {
      ...KEY_WRITE_HEADERS,
      'if-none-match': writeIfNoneMatch,
      'content-encoding': contentEncoding
    },
    body: { type: 'bytes', description: `The value: 0 to ${VALUE_BYTES_MAX} arbitrary bytes.` },
    responses: { 200: WRITE_RESPONSE },
    errors: ['not_found', ...WRITE_ERRORS]
  },
  delete: {
    method: 'DELETE',
    path: '/v1/kv/{key}',
    summary: 'Delete a key',
    query: KEY_QUERY,
    headers: KEY_WRITE_HEADERS,
    responses: { 200: DELETE_RESPONSE },
    errors: WRITE_ERRORS
  },
  increment: {
    method: 'POST',
    path: '/v1/kv/{key}/increment',
    summary: 'Increment a counter',
    description: 'The value is stored as decimal text. A missing key counts as 0. The TTL is kept.',
    query: KEY_QUERY,
    headers: { ...KEY_WRITE_HEADERS, 'if-none-match': writeIfNoneMatch },
    body: optionalJsonBody(COUNTER_FIELDS),
    responses: { 200: INCREMENT_RESPONSE },
    errors: [...WRITE_ERRORS, 'not_a_number', 'out_of_bounds', 'too_few_nodes']
  },
  touch: {
    method: 'POST',
    path: '/v1/kv/{key}/touch',
    summary: 'Set or remove the TTL of a key',
    description: 'The key keeps its value and gets a new revision.',
    query: KEY_QUERY,
    headers: KEY_WRITE_HEADERS,
    body: jsonBody(
      strictObject(['ttl'], {
        ttl: {
          type: ['integer', 'null'],
          minimum: ttl.minimum,
          maximum: ttl.maximum,
          title: `${ttl.title} or null`,
          description: 'The new TTL in ms from now, or null to remove the TTL.'
        }
      })
    ),
    responses: { 200: WRITE_RESPONSE },
    errors: [...WRITE_ERRORS, 'not_found']
  },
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
      keysOnly,
      reverse,
      delimiter,
      partialAfter
    },
    headers: SESSION_HEADERS,
    responses: { 200: SCAN_RESPONSE },
    errors: ['too_few_nodes', 'unavailable', 'timeout']
  },
  count: {
    ...GET,
    path: '/v1/count',
    summary: 'Count the keys of a range',
    description: 'It reads every key of the range, and is not a snapshot.',
    query: { ...KEY_QUERY, ...RANGE },
    responses: { 200: COUNT_RESPONSE },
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
    responses: { 200: DELETE_RANGE_RESPONSE },
    errors: ['idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  ...WATCH_ENDPOINTS,
  txn: {
    method: 'POST',
    path: '/v1/txn',
    summary: 'Read and write several keys atomically',
    description:
      'Transactions are strictly serializable across all keys. Each operation sees the effects ' +
      'of the earlier ones.',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: TRANSACTION_BODY,
    responses: { 200: TRANSACTION_RESPONSE },
    errors: [
      'not_found',
      'not_a_number',
      'out_of_bounds',
      'too_few_nodes',
      'contention',
      'idempotency_reused',
      'unavailable',
      'timeout',
      'unknown_outcome'
    ]
  },
  txnState: {
    ...GET,
    path: '/v1/txn/{id}',
    summary: 'Get the state of a transaction',
    query: { timeout },
    headers: SESSION_HEADERS,
    responses: { 200: TRANSACTION_STATE_RESPONSE },
    errors: ['unavailable', 'timeout']
  },
  lock: {
    method: 'POST',
    path: '/v1/locks/{key}',
    summary: 'Acquire a lock',
    description: 'Waiters are queued. A lock is independent of the value with the same key.',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: LOCK_BODY,
    responses: { 200: ACQUIRE_RESPONSE },
    errors: ['locked', 'lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  keepLock: {
    method: 'PUT',
    path: '/v1/locks/{key}',
    summary: 'Renew a lock',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: RENEW_BODY,
    responses: { 200: RENEW_RESPONSE },
    errors: ['lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  unlock: {
    method: 'DELETE',
    path: '/v1/locks/{key}',
    summary: 'Release a lock',
    query: { ...KEY_QUERY, token },
    headers: WRITE_HEADERS,
    responses: { 200: RELEASE_RESPONSE },
    errors: ['lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  lockState: {
    ...GET,
    path: '/v1/locks/{key}',
    summary: 'Get the state of a lock',
    query: KEY_QUERY,
    headers: SESSION_HEADERS,
    responses: { 200: LOCK_STATE_RESPONSE },
    errors: ['unavailable', 'timeout']
  },
  ...QUEUE_ENDPOINTS,
  redisValue: GET_REDIS_VALUE,
  ...BROWSING_API,
  ...FILE_ENDPOINTS,
  cluster: {
    ...GET,
    path: '/v1/cluster',
    summary: 'Get the nodes, settings and partitions',
    query: { timeout },
    responses: { 200: CLUSTER_RESPONSE },
    errors: ['unavailable']
  },
  setCluster: {
    ...SETTINGS_ENDPOINT,
    method: 'PATCH',
    path: '/v1/cluster',
    summary: 'Change cluster settings',
    description: 'The given settings change atomically and start to take effect within a second.',
    body: SETTINGS_BODY
  },
  regroupCluster: {
    ...SETTINGS_ENDPOINT,
    method: 'POST',
    path: '/v1/cluster/regroup',
    summary: 'Move the partitions to as few sets of nodes as possible',
    description: 'Needs the placement `sets`. The replicas move in the background.'
  },
  upgradeCluster: {
    ...SETTINGS_ENDPOINT,
    method: 'POST',
    path: '/v1/cluster/upgrade',
    summary: 'Raise the cluster version',
    description:
      'Enables the features of the new version after all nodes have been updated. Nodes ' +
      'cannot be downgraded afterwards.'
  },
  drain: {
    ...NODE_ENDPOINT,
    method: 'POST',
    path: '/v1/cluster/nodes/{id}/drain',
    summary: 'Move all replicas off a node, which stays a member',
    errors: [...NODE_ENDPOINT.errors, 'too_few_nodes']
  },
  undrain: {
    ...NODE_ENDPOINT,
    method: 'DELETE',
    path: '/v1/cluster/nodes/{id}/drain',
    summary: 'Cancel the draining or removal of a node'
  },
  setWeight: {
    ...NODE_ENDPOINT,
    method: 'PUT',
    path: '/v1/cluster/nodes/{id}/weight',
    summary: 'Set the relative capacity of a node',
    body: WEIGHT_BODY,
    errors: [...NODE_ENDPOINT.errors, 'too_few_nodes']
  },
  removeNode: {
    ...NODE_ENDPOINT,
    method: 'DELETE',
    path: '/v1/cluster/nodes/{id}',
    summary: 'Move all replicas off a node and remove it permanently',
    description: 'The state of the node is `removing` until it has no replicas, then `removed`.',
    errors: [...NODE_ENDPOINT.errors, 'too_few_nodes']
  },
  ...INSPECTION_API,
  openapi: {
    ...GET,
    path: '/openapi.json',
    summary: 'Get the OpenAPI document',
    query: { timeout },
    responses: {
      200: { description: 'The document in OpenAPI 3.1.', content: json({}) }
    },
    errors: []
  },
  metrics: {
    ...GET,
    path: '/metrics',
    summary: 'Get the metrics of this node',
    query: {},
    responses: {
      200: {
        description: 'The metrics in Prometheus text format 0.0.4.',
        content: ['text/plain', {}]
      }
    },
    errors: []
  },
  seeds: {
    ...PROBE,
    path: '/v1/seeds',
    summary: 'Get the addresses at which clients connect to this node',
    responses: { 200: SEEDS_RESPONSE },
    errors: ['unavailable']
  },
  livez: {
    ...PROBE,
    path: '/livez',
    summary: 'Check that the process is alive',
    responses: LIVENESS_RESPONSES
  },
  healthz: {
    ...PROBE,
    path: '/healthz',
    summary: 'Alias of /livez',
    responses: LIVENESS_RESPONSES
  },
  readyz: {
    ...PROBE,
    path: '/readyz',
    summary: 'Check that the node is ready to serve requests',
    responses: READINESS_RESPONSES
  },
  readyzWritable: {
    ...PROBE,
    path: '/readyz/writable',
    summary: 'Check that the node is ready, and that its cluster is not a standby',
    responses: READINESS_RESPONSES
  }
} as const satisfies Readonly<Record<string, Endpoint>>

export type EndpointName = keyof typeof API
