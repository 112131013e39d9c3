import type { SettingName } from '../../protocol/cluster-map.ts'
import { DISK_LEVELS } from '../../protocol/limits.ts'
import { SETTING_BOUNDS } from '../../state/cluster.ts'
import type { BodyShape, ResponseShape } from './types.ts'

const node = { type: 'string', description: 'Id of a node.' } as const
const count = { type: 'integer', minimum: 0 } as const

/** What an operator may change, by name. */
const MUTABLE_SETTINGS = {
  replicas: setting('replicas', 'Replicas wanted of each partition; fewer while nodes are fewer.'),
  replaceAfterMs: setting(
    'replaceAfterMs',
    'Of a node that is silent for so long the replicas are made anew elsewhere.'
  ),
  movesMax: setting('movesMax', 'Partitions that get other replicas at a time.'),
  moveBytesPerSecond: setting(
    'moveBytesPerSecond',
    'What each node sends at most to bring replicas up.'
  )
} as const satisfies Record<SettingName, object>

function setting(name: SettingName, description: string) {
  const [minimum, maximum] = SETTING_BOUNDS[name]
  const title = `a whole number from ${minimum} to ${maximum}`
  return { type: 'integer', minimum, maximum, title, description } as const
}

/** Any of them, and at least one. */
export const SETTINGS_BODY = {
  type: 'json',
  required: true,
  schema: {
    type: 'object',
    additionalProperties: false,
    minProperties: 1,
    properties: MUTABLE_SETTINGS
  }
} as const satisfies BodyShape

const SETTINGS = {
  type: 'object',
  required: ['partitions', ...Object.keys(MUTABLE_SETTINGS), 'hash', 'clusterVersion'],
  additionalProperties: false,
  properties: {
    partitions: { type: 'integer' },
    ...MUTABLE_SETTINGS,
    hash: { type: 'string' },
    clusterVersion: { type: 'integer' }
  }
} as const

const epoch = { type: 'integer', description: 'Grows with every change of the map.' } as const

const NODE = {
  type: 'object',
  required: ['id', 'addresses', 'http', 'zone', 'state', 'disk', 'leads', 'replicas'],
  additionalProperties: false,
  properties: {
    id: node,
    addresses: { type: 'array', items: { type: 'string' } },
    http: { type: 'string', description: 'URL of its HTTP API; empty: none.' },
    zone: { type: 'string', description: 'Failure domain; empty: none.' },
    state: {
      enum: ['joining', 'up', 'draining', 'removing', 'down', 'removed'],
      description: 'draining, removing: its replicas go elsewhere; removed: it may not come back.'
    },
    disk: {
      enum: DISK_LEVELS,
      description: 'low: it takes no writes but deletes; full: none at all.'
    },
    leads: { ...count, description: 'Partitions it leads.' },
    replicas: { ...count, description: 'Partitions it has a replica of.' },
    version: {
      type: 'integer',
      description: 'The newest cluster version that it knows; absent while it cannot be reached.'
    }
  }
} as const

const group = {
  leader: {
    type: ['string', 'null'],
    description: 'Id of a node; null: the answering node can reach none that leads.'
  },
  replicas: {
    type: 'array',
    description: 'Those that are there. One that does not vote yet is being brought up.',
    items: {
      type: 'object',
      required: ['node', 'voter'],
      additionalProperties: false,
      properties: { node, voter: { type: 'boolean' } }
    }
  },
  state: {
    enum: ['serving', 'degraded', 'unavailable'],
    description: 'degraded: fewer replicas than wanted; unavailable: no leader.'
  },
  moving: {
    type: 'object',
    description: 'Only while it gets other replicas.',
    required: ['to', 'sentBytes'],
    additionalProperties: false,
    properties: {
      to: { type: 'array', items: node, description: 'Who will have it.' },
      sentBytes: { ...count, description: 'Of its state, to nodes that lack some of it yet.' }
    }
  }
} as const

const requiredGroupFields = ['leader', 'replicas', 'state'] as const

/** What `clusterStatus` gives. */
export const CLUSTER_RESPONSE = {
  description: 'The cluster as the answering node sees it.',
  content: [
    'application/json',
    {
      type: 'object',
      required: ['clusterId', 'epoch', 'settings', 'nodes', 'moves', 'system', 'partitions'],
      additionalProperties: false,
      properties: {
        clusterId: { type: 'string' },
        epoch,
        settings: SETTINGS,
        upgradeTo: {
          type: 'integer',
          description:
            'Only while all nodes know a newer version than `settings.clusterVersion`: ' +
            'POST /v1/cluster/upgrade sets it.'
        },
        nodes: { type: 'array', items: NODE },
        moves: {
          type: 'object',
          description: 'Partitions that get other replicas; the system group counts, too.',
          required: ['running', 'waiting'],
          additionalProperties: false,
          properties: { running: count, waiting: count }
        },
        system: {
          type: 'object',
          required: requiredGroupFields,
          additionalProperties: false,
          properties: group
        },
        partitions: {
          type: 'array',
          items: {
            type: 'object',
            required: ['partition', ...requiredGroupFields],
            additionalProperties: false,
            properties: { partition: { type: 'integer' }, ...group }
          }
        }
      }
    }
  ]
} as const satisfies ResponseShape

export const SETTINGS_RESPONSE = {
  description: 'All settings as they are now.',
  content: [
    'application/json',
    {
      type: 'object',
      required: ['epoch', 'settings'],
      additionalProperties: false,
      properties: { epoch, settings: SETTINGS }
    }
  ]
} as const satisfies ResponseShape

export const NODE_RESPONSE = {
  description: 'The node as it is now. What it has to give away goes on its way from here on.',
  content: ['application/json', NODE]
} as const satisfies ResponseShape
