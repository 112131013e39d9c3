import { VALUE_BYTES_MAX } from '../../protocol/limits.ts'
import { CLUSTER_RESPONSE, NODE_RESPONSE, SETTINGS_BODY, SETTINGS_RESPONSE } from './cluster.ts'
import {
  ACQUIRE_RESPONSE,
  fenceKey,
  fenceToken,
  LOCK_BODY,
  LOCK_STATE_RESPONSE,
  RELEASE_RESPONSE,
  RENEW_BODY,
  RENEW_RESPONSE,
  token
} from './locks.ts'
import {
  cursor,
  DELETE_RANGE_RESPONSE,
  keysOnly,
  lastEventId,
  limit,
  RANGE,
  reverse,
  SCAN_RESPONSE,
  WATCH_QUERY,
  WATCH_RESPONSE
} from './scans.ts'
import {
  consistency,
  contentEncoding,
  DELETE_RESPONSE,
  GET_RESPONSE,
  INCREMENT_RESPONSE,
  idempotencyKey,
  ifMatch,
  KEY_QUERY,
  LIVENESS_RESPONSES,
  READINESS_RESPONSES,
  readIfNoneMatch,
  SESSION_HEADERS,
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

/** Whoever probes may add to the query what they like, against caches for example: none is read. */
const PROBE = {
  method: 'GET',
  head: true,
  anonymous: true,
  query: {},
  headers: {},
  errors: []
} as const

const WRITE_ERRORS = [
  'conflict',
  'fenced',
  'idempotency_reused',
  'contention',
  'unavailable',
  'unknown_outcome'
] as const

/** Headers that every change takes. */
const WRITE_HEADERS = { ...SESSION_HEADERS, 'idempotency-key': idempotencyKey } as const

/** What every change of a node has in common. To ask for it again does no harm. */
const NODE_ENDPOINT = {
  query: { timeout },
  headers: { 'idempotency-key': idempotencyKey },
  responses: { 200: NODE_RESPONSE },
  errors: ['unknown_node', 'idempotency_reused', 'unavailable', 'unknown_outcome']
} as const

/** And every change of a key. */
const KEY_WRITE_HEADERS = {
  ...WRITE_HEADERS,
  'if-match': ifMatch,
  'keymesh-fence-key': fenceKey,
  'keymesh-fence-token': fenceToken
} as const

/**
 * Every call of the HTTP API, once: requests are routed and validated by this table, and
 * `/openapi.json` is made of it. By the name of the call.
 */
export const API = {
  get: {
    method: 'GET',
    path: '/v1/kv/{key}',
    head: true,
    summary: 'Read a value',
    query: {
      ...KEY_QUERY,
      consistency
    },
    headers: { ...SESSION_HEADERS, 'if-none-match': readIfNoneMatch },
    responses: {
      200: GET_RESPONSE,
      304: { description: 'The caller knows this revision.', headers: GET_RESPONSE.headers }
    },
    errors: ['not_found', 'unavailable', 'timeout']
  },
  put: {
    method: 'PUT',
    path: '/v1/kv/{key}',
    summary: 'Write a value',
    query: { ...KEY_QUERY, ttl },
    headers: {
      ...KEY_WRITE_HEADERS,
      'if-none-match': writeIfNoneMatch,
      'content-encoding': contentEncoding
    },
    body: { type: 'bytes', description: `The value: 0 to ${VALUE_BYTES_MAX} bytes of any kind.` },
    responses: { 200: WRITE_RESPONSE },
    errors: WRITE_ERRORS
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
    summary: 'Add to a whole number',
    description: 'The value is decimal text; an absent key counts as 0. A ttl stays as it is.',
    query: KEY_QUERY,
    headers: { ...KEY_WRITE_HEADERS, 'if-none-match': writeIfNoneMatch },
    body: {
      type: 'json',
      required: false,
      schema: {
        type: 'object',
        additionalProperties: false,
        properties: {
          by: {
            type: 'integer',
            minimum: Number.MIN_SAFE_INTEGER,
            maximum: Number.MAX_SAFE_INTEGER,
            default: 1,
            title: 'a safe integer'
          }
        }
      }
    },
    responses: { 200: INCREMENT_RESPONSE },
    errors: [...WRITE_ERRORS, 'not_a_number']
  },
  touch: {
    method: 'POST',
    path: '/v1/kv/{key}/touch',
    summary: 'Give a key another ttl, or none',
    description: 'The value stays as it is; the revision is a new one.',
    query: KEY_QUERY,
    headers: KEY_WRITE_HEADERS,
    body: {
      type: 'json',
      required: true,
      schema: {
        type: 'object',
        required: ['ttl'],
        additionalProperties: false,
        properties: {
          ttl: {
            type: ['integer', 'null'],
            minimum: ttl.minimum,
            maximum: ttl.maximum,
            title: `a whole number from ${ttl.minimum} to ${ttl.maximum}, or null`,
            description: 'In ms from now on; null: the key stays.'
          }
        }
      }
    },
    responses: { 200: WRITE_RESPONSE },
    errors: [...WRITE_ERRORS, 'not_found']
  },
  scan: {
    method: 'GET',
    path: '/v1/kv',
    head: true,
    summary: 'Read keys of a range in the order of their bytes',
    description:
      'Over all partitions: what a page shows of one partition stood there at one moment, the ' +
      'page as a whole did not. A page may be shorter than asked for, or empty: only an answer ' +
      'without cursor is the last one. Over more than 1,000 partitions `timeout` is 5 ms for ' +
      'each of them by default.',
    query: { ...KEY_QUERY, consistency, ...RANGE, limit, cursor, keysOnly, reverse },
    headers: SESSION_HEADERS,
    responses: { 200: SCAN_RESPONSE },
    errors: ['unavailable', 'timeout']
  },
  deleteRange: {
    method: 'DELETE',
    path: '/v1/kv',
    summary: 'Delete all keys that begin with a prefix',
    description:
      'Not atomic: one key after the other, as they are found. With an outcome that is unknown ' +
      'some may be gone; to send it again does no harm.',
    query: { ...KEY_QUERY, prefix: RANGE.prefix },
    headers: WRITE_HEADERS,
    responses: { 200: DELETE_RANGE_RESPONSE },
    errors: ['idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  watch: {
    method: 'GET',
    head: true,
    path: '/v1/watch',
    summary: 'Hear of every change of a key, or of keys with a prefix',
    description:
      'Each change once, those of a key in their order, from now on or from a cursor. A caller ' +
      'who comes back with `Last-Event-ID` misses nothing.',
    query: { ...KEY_QUERY, ...WATCH_QUERY },
    headers: { ...SESSION_HEADERS, 'last-event-id': lastEventId },
    responses: { 200: WATCH_RESPONSE },
    errors: ['compacted']
  },
  txn: {
    method: 'POST',
    path: '/v1/txn',
    summary: 'Read and write several keys at one moment',
    description: 'Strictly serializable over any keys. Operations see what earlier ones did.',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: TRANSACTION_BODY,
    responses: { 200: TRANSACTION_RESPONSE },
    errors: [
      'not_a_number',
      'contention',
      'idempotency_reused',
      'unavailable',
      'timeout',
      'unknown_outcome'
    ]
  },
  txnState: {
    method: 'GET',
    path: '/v1/txn/{id}',
    head: true,
    summary: 'What became of a transaction',
    query: { timeout },
    headers: SESSION_HEADERS,
    responses: { 200: TRANSACTION_STATE_RESPONSE },
    errors: ['unavailable', 'timeout']
  },
  lock: {
    method: 'POST',
    path: '/v1/locks/{key}',
    summary: 'Wait in line for a lock',
    description: 'A lock and a value of one key have nothing to do with each other.',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: LOCK_BODY,
    responses: { 200: ACQUIRE_RESPONSE },
    errors: ['locked', 'lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  keepLock: {
    method: 'PUT',
    path: '/v1/locks/{key}',
    summary: 'Keep a lock that is held',
    query: KEY_QUERY,
    headers: WRITE_HEADERS,
    body: RENEW_BODY,
    responses: { 200: RENEW_RESPONSE },
    errors: ['lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  unlock: {
    method: 'DELETE',
    path: '/v1/locks/{key}',
    summary: 'Give a lock back',
    query: { ...KEY_QUERY, token },
    headers: WRITE_HEADERS,
    responses: { 200: RELEASE_RESPONSE },
    errors: ['lock_lost', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  lockState: {
    method: 'GET',
    path: '/v1/locks/{key}',
    head: true,
    summary: 'Who holds a lock',
    query: KEY_QUERY,
    headers: SESSION_HEADERS,
    responses: { 200: LOCK_STATE_RESPONSE },
    errors: ['unavailable', 'timeout']
  },
  cluster: {
    method: 'GET',
    path: '/v1/cluster',
    head: true,
    summary: 'Nodes, settings and partitions',
    query: { timeout },
    headers: {},
    responses: { 200: CLUSTER_RESPONSE },
    errors: ['unavailable']
  },
  setCluster: {
    method: 'PATCH',
    path: '/v1/cluster',
    summary: 'Change settings of the cluster',
    description: 'All that are named, at one moment. What follows from it begins within a second.',
    query: { timeout },
    headers: { 'idempotency-key': idempotencyKey },
    body: SETTINGS_BODY,
    responses: { 200: SETTINGS_RESPONSE },
    errors: ['idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  upgradeCluster: {
    method: 'POST',
    path: '/v1/cluster/upgrade',
    summary: 'Allow what the newest version of all nodes brought',
    description:
      'Once all nodes are updated. From then on no node can go back to the version before.',
    query: { timeout },
    headers: { 'idempotency-key': idempotencyKey },
    responses: { 200: SETTINGS_RESPONSE },
    errors: ['too_few_nodes', 'idempotency_reused', 'unavailable', 'unknown_outcome']
  },
  drain: {
    ...NODE_ENDPOINT,
    method: 'POST',
    path: '/v1/cluster/nodes/{id}/drain',
    summary: 'Move everything off a node that stays',
    errors: [...NODE_ENDPOINT.errors, 'too_few_nodes']
  },
  undrain: {
    ...NODE_ENDPOINT,
    method: 'DELETE',
    path: '/v1/cluster/nodes/{id}/drain',
    summary: 'Let a node have replicas again that was to be drained or removed'
  },
  removeNode: {
    ...NODE_ENDPOINT,
    method: 'DELETE',
    path: '/v1/cluster/nodes/{id}',
    summary: 'Move everything off a node, then let it go for good',
    description: 'Its state is `removing` until nothing is left on it, then `removed`.',
    errors: [...NODE_ENDPOINT.errors, 'too_few_nodes']
  },
  openapi: {
    method: 'GET',
    path: '/openapi.json',
    head: true,
    summary: 'This document',
    query: { timeout },
    headers: {},
    responses: { 200: { description: 'OpenAPI 3.1.', content: ['application/json', {}] } },
    errors: []
  },
  metrics: {
    method: 'GET',
    path: '/metrics',
    head: true,
    summary: 'Figures of this node for Prometheus',
    query: {},
    headers: {},
    responses: { 200: { description: 'Text format 0.0.4.', content: ['text/plain', {}] } },
    errors: []
  },
  livez: {
    ...PROBE,
    path: '/livez',
    summary: 'Whether the process answers',
    responses: LIVENESS_RESPONSES
  },
  healthz: {
    ...PROBE,
    path: '/healthz',
    summary: 'The same as /livez',
    responses: LIVENESS_RESPONSES
  },
  readyz: {
    ...PROBE,
    path: '/readyz',
    summary: 'Whether this node takes part',
    responses: READINESS_RESPONSES
  }
} as const satisfies Readonly<Record<string, Endpoint>>

export type EndpointName = keyof typeof API
