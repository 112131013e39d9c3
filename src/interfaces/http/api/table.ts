import { BROWSING_API } from './browsing.ts'
import { CLUSTER_ENDPOINTS } from './cluster.ts'
import { FILE_ENDPOINTS } from './files.ts'
import { INSPECTION_API } from './inspection.ts'
import { KEY_ENDPOINTS } from './keys.ts'
import { LOCK_ENDPOINTS } from './locks.ts'
import { QUEUE_ENDPOINTS } from './queues.ts'
import { GET_REDIS_VALUE } from './redis.ts'
import { SCAN_ENDPOINTS } from './scans.ts'
import { GET, json, respondsWith, timeout } from './schemas.ts'
import { TRANSACTION_ENDPOINTS } from './transactions.ts'
import type { Endpoint } from './types.ts'
import { WATCH_ENDPOINTS } from './watches.ts'

/**
 * Shared by the health probes. They ignore the query string, because monitoring tools add
 * parameters to bypass caches.
 */
const PROBE = { ...GET, anonymous: true, query: {}, errors: [] } as const

const addresses = (description: string) =>
  ({ type: 'array', items: { type: 'string' }, description }) as const

/** An object that has all of `properties`, and may get further ones in later releases. */
const openObject = (properties: object) =>
  ({ type: 'object', required: Object.keys(properties), properties }) as const

const LIVENESS_RESPONSES = respondsWith(
  'The process is alive.',
  openObject({ live: { const: true } })
)

const reasons = { type: 'array', minItems: 1, items: { type: 'string' } }

const READINESS_RESPONSES = {
  ...respondsWith('The node is ready.', openObject({ ready: { const: true } })),
  503: {
    description: 'The node is not ready; the body lists the reasons.',
    content: json(openObject({ ready: { const: false }, reasons }))
  }
}

/**
 * All endpoints of the HTTP API. Routing, permissions, validation and `/openapi.json` are derived
 * from this table, so they cannot diverge.
 */
export const API = {
  ...KEY_ENDPOINTS,
  ...SCAN_ENDPOINTS,
  ...WATCH_ENDPOINTS,
  ...TRANSACTION_ENDPOINTS,
  ...LOCK_ENDPOINTS,
  ...QUEUE_ENDPOINTS,
  redisValue: GET_REDIS_VALUE,
  ...BROWSING_API,
  ...FILE_ENDPOINTS,
  ...CLUSTER_ENDPOINTS,
  ...INSPECTION_API,
  openapi: {
    ...GET,
    path: '/openapi.json',
    summary: 'Get the OpenAPI document',
    query: { timeout },
    responses: respondsWith('The document in OpenAPI 3.1.', {}),
    errors: []
  },
  metrics: {
    ...GET,
    path: '/metrics',
    summary: 'Get the metrics of this node',
    permission: 'monitor',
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
    responses: respondsWith(
      'The libp2p addresses of this node, each with the node id.',
      openObject({
        seeds: addresses('For nodes, and for clients without a token.'),
        tokenSeeds: addresses('For clients with a token. Empty until the cluster has users.')
      })
    ),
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
