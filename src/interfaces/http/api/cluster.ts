import { WEIGHT_TEXT } from '../../../base/protocol/cluster/preferences.ts'
import {
  EPOCH,
  NODE,
  SETTINGS,
  STATUS,
  settingSchemas
} from '../../../base/protocol/inspection/status.ts'
import { WEIGHT_BOUNDS } from '../../../base/protocol/limits.ts'
import { settingRows } from '../../../base/protocol/settings/table.ts'
import { GET, idempotencyKey, jsonBody, respondsWith, strictObject, timeout } from './schemas.ts'
import type { Endpoints } from './types.ts'

export const SETTINGS_BODY = jsonBody({
  type: 'object',
  additionalProperties: false,
  minProperties: 1,
  properties: settingSchemas(settingRows())
})

const WEIGHT_BODY = jsonBody(
  strictObject(['weight'], {
    weight: {
      type: 'number',
      minimum: WEIGHT_BOUNDS[0],
      maximum: WEIGHT_BOUNDS[1],
      title: WEIGHT_TEXT,
      description: 'The capacity relative to other nodes, whose weight is 1 by default.'
    }
  })
)

/** The fields shared by drain, undrain and remove, which are all safe to retry. */
const NODE_ENDPOINT = {
  query: { timeout },
  headers: { 'idempotency-key': idempotencyKey },
  responses: respondsWith('The node after the change. Its replicas move in the background.', NODE),
  errors: ['unknown_node', 'idempotency_reused', 'unavailable', 'unknown_outcome']
} as const

const SETTINGS_ENDPOINT = {
  ...NODE_ENDPOINT,
  responses: respondsWith(
    'All settings after the change.',
    strictObject(['epoch', 'settings'], { epoch: EPOCH, settings: SETTINGS })
  ),
  errors: ['too_few_nodes', 'idempotency_reused', 'unavailable', 'unknown_outcome']
} as const

export const CLUSTER_ENDPOINTS = {
  cluster: {
    ...GET,
    path: '/v1/cluster',
    summary: 'Get the nodes, settings and partitions',
    query: { timeout },
    responses: respondsWith('The cluster as the responding node sees it.', STATUS),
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
  }
} as const satisfies Endpoints
