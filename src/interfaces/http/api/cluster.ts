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
import { json, jsonBody, strictObject } from './schemas.ts'
import type { ResponseShape } from './types.ts'

export const SETTINGS_BODY = jsonBody({
  type: 'object',
  additionalProperties: false,
  minProperties: 1,
  properties: settingSchemas(settingRows())
})

export const WEIGHT_BODY = jsonBody(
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

export const CLUSTER_RESPONSE = {
  description: 'The cluster as the responding node sees it.',
  content: json(STATUS)
} as const satisfies ResponseShape

export const SETTINGS_RESPONSE = {
  description: 'All settings after the change.',
  content: json(strictObject(['epoch', 'settings'], { epoch: EPOCH, settings: SETTINGS }))
} as const satisfies ResponseShape

export const NODE_RESPONSE = {
  description: 'The node after the change. Its replicas move in the background.',
  content: json(NODE)
} as const satisfies ResponseShape

const addresses = (description: string) =>
  ({ type: 'array', items: { type: 'string' }, description }) as const

export const SEEDS_RESPONSE = {
  description: 'The libp2p addresses of this node, each with the node id.',
  content: json({
    type: 'object',
    required: ['seeds', 'tokenSeeds'],
    properties: {
      seeds: addresses('For nodes, and for clients without a token.'),
      tokenSeeds: addresses('For clients with a token. Empty until the cluster has users.')
    }
  })
} as const satisfies ResponseShape
