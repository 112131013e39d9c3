import type { SettingName } from '../../../base/protocol/cluster-map.ts'
import { DISK_LEVELS } from '../../../base/protocol/limits.ts'
import { SETTING_BOUNDS } from '../../../core/state/cluster.ts'
import { json, strictObject } from './schemas.ts'
import type { BodyShape, ResponseShape } from './types.ts'

const node = { type: 'string', description: 'The node id.' } as const
const count = { type: 'integer', minimum: 0 } as const

const MUTABLE_SETTINGS = {
  replicas: setting(
    'replicas',
    'The number of replicas per partition. A cluster with fewer nodes keeps one on each node.'
  ),
  replaceAfterMs: setting(
    'replaceAfterMs',
    'How long a node may be unreachable, in ms, before its replicas are rebuilt on other nodes.',
    'milliseconds'
  ),
  movesMax: setting('movesMax', 'The maximum number of partitions that move at the same time.'),
  moveBytesPerSecond: setting(
    'moveBytesPerSecond',
    'The maximum rate at which each node sends snapshots, in bytes per second.',
    'bytes per second'
  )
} as const satisfies Record<SettingName, object>

function setting(name: SettingName, description: string, unit?: string) {
  const [minimum, maximum] = SETTING_BOUNDS[name]
  const title = `a whole number${unit ? ` of ${unit}` : ''} from ${minimum} to ${maximum}`
  return { type: 'integer', minimum, maximum, title, description } as const
}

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

const SETTINGS = strictObject(
  ['partitions', ...Object.keys(MUTABLE_SETTINGS), 'hash', 'clusterVersion'],
  {
    partitions: { type: 'integer' },
    ...MUTABLE_SETTINGS,
    hash: { type: 'string' },
    clusterVersion: { type: 'integer' }
  }
)

const epoch = {
  type: 'integer',
  description: 'The epoch of the cluster map; it increases with every change.'
} as const

const NODE = strictObject(
  ['id', 'addresses', 'http', 'zone', 'state', 'reachable', 'disk', 'leads', 'replicas'],
  {
    id: node,
    addresses: { type: 'array', items: { type: 'string' } },
    http: { type: 'string', description: 'The URL of the HTTP API; empty if the node has none.' },
    zone: { type: 'string', description: 'The failure domain; empty if none is set.' },
    machine: {
      type: 'string',
      description: 'With `--processes`, the id of the first node on the same machine.'
    },
    state: {
      enum: ['joining', 'up', 'draining', 'removing', 'down', 'removed'],
      description:
        'A `draining` or `removing` node is moving its replicas to other nodes. A `removed` ' +
        'node cannot rejoin.'
    },
    reachable: {
      type: 'boolean',
      description: 'Whether the responding node hears this node, directly or through another.'
    },
    stalled: {
      type: 'boolean',
      description: 'Present only while the disk of the node does not finish its writes.'
    },
    unlinked: {
      type: 'array',
      items: node,
      description: 'The reachable nodes to which this one has no link; absent if there are none.'
    },
    disk: {
      enum: DISK_LEVELS,
      description:
        'The free disk space. At `low`, the node rejects all writes except deletes. At `full`, ' +
        'it rejects all writes.'
    },
    leads: { ...count, description: 'The number of partitions that the node leads.' },
    replicas: { ...count, description: 'The number of partitions with a replica on the node.' },
    version: {
      type: 'integer',
      description:
        'The highest cluster version that the node supports; absent if the node is unreachable.'
    }
  }
)

const group = {
  leader: {
    type: ['string', 'null'],
    description: 'The node id of the leader, or null if the responding node cannot reach one.'
  },
  replicas: {
    type: 'array',
    description: 'The current replicas. A replica that is not a voter is still catching up.',
    items: strictObject(['node', 'voter'], { node, voter: { type: 'boolean' } })
  },
  liveReplicas: { ...count, description: 'The number of voters on reachable nodes.' },
  lagging: {
    type: 'array',
    items: node,
    description: 'The voters that are over 3 s behind the leader; absent if there are none.'
  },
  state: {
    enum: ['serving', 'degraded', 'unavailable'],
    description: 'A `degraded` partition has too few replicas; an `unavailable` one has no leader.'
  },
  moving: {
    type: 'object',
    description: 'Present only while the partition moves to other nodes.',
    required: ['to', 'sentBytes'],
    additionalProperties: false,
    properties: {
      to: { type: 'array', items: node, description: 'The destination nodes of the move.' },
      sentBytes: { ...count, description: 'The snapshot bytes sent so far to the new replicas.' }
    }
  }
} as const

const requiredGroupFields = ['leader', 'replicas', 'liveReplicas', 'state'] as const

export const CLUSTER_RESPONSE = {
  description: 'The cluster as the responding node sees it.',
  content: json(
    strictObject(
      ['clusterId', 'epoch', 'health', 'settings', 'nodes', 'moves', 'system', 'partitions'],
      {
        clusterId: { type: 'string' },
        epoch,
        health: {
          enum: ['healthy', 'degraded', 'unavailable'],
          description:
            'In a `healthy` cluster, every replica that the present nodes allow is reachable and ' +
            'current. In an `unavailable` one, some partition has no leader.'
        },
        settings: SETTINGS,
        upgradeTo: {
          type: 'integer',
          description:
            'The version that `POST /v1/cluster/upgrade` would set. Present only if all ' +
            'nodes support a version above `settings.clusterVersion`.'
        },
        nodes: { type: 'array', items: NODE },
        moves: {
          type: 'object',
          description: 'The number of partition moves, including a move of the system group.',
          required: ['running', 'waiting'],
          additionalProperties: false,
          properties: { running: count, waiting: count }
        },
        system: strictObject(requiredGroupFields, group),
        partitions: {
          type: 'array',
          items: strictObject(['partition', ...requiredGroupFields], {
            partition: { type: 'integer' },
            ...group
          })
        }
      }
    )
  )
} as const satisfies ResponseShape

export const SETTINGS_RESPONSE = {
  description: 'All settings after the change.',
  content: json(strictObject(['epoch', 'settings'], { epoch, settings: SETTINGS }))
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
