import { DELAY_CAUSES, DELAYED_WORK } from '../health/delays.ts'
import { STANDBY_PHASES } from '../health/standby.ts'
import { DISK_LEVELS } from '../limits.ts'
import {
  type SettingField,
  type SettingRow,
  type SettingValues,
  settingRows
} from '../settings/table.ts'
import type { SchemaOf } from '../settings/types.ts'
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

// The schema of `GET /v1/cluster`.

const node = described(text, 'The node id.')

const log = described(integer, 'Partitions with the same number share one Raft log.')

type SettingSchemas = {
  readonly [F in SettingField]: SchemaOf<SettingValues[F]> & Schema<SettingValues[F]>
}

export function settingSchemas(rows: readonly SettingRow[]): SettingSchemas {
  const schemas = rows.map(({ field, type, meaning, note = '' }) => {
    const description = `${meaning.charAt(0).toUpperCase()}${meaning.slice(1)}. ${note}`.trim()
    return [field, { ...type.schema, description }]
  })
  return Object.fromEntries(schemas)
}

const { leaderZones, ...alwaysShown } = settingSchemas(settingRows())

export const SETTINGS = object(
  { partitions: integer, ...alwaysShown, hash: text, clusterVersion: integer },
  { leaderZones }
)

export const EPOCH = described(
  integer,
  'The epoch of the cluster map; it increases with every change.'
)

export const NODE = object(
  {
    id: node,
    addresses: list(text),
    http: described(text, 'The URL of the HTTP API; empty if the node has none.'),
    zone: described(text, 'The failure domain; empty if none is set.'),
    /** A node that is `up` in the map but unreachable is reported as `down`. */
    state: described(
      choice(['joining', 'up', 'draining', 'removing', 'down', 'removed']),
      'A `draining` or `removing` node is moving its replicas to other nodes. A `removed` ' +
        'node cannot rejoin.'
    ),
    reachable: described(
      flag,
      'Whether the responding node hears this node, directly or through another.'
    ),
    disk: described(
      choice(DISK_LEVELS),
      'The free disk space. At `low`, the node rejects all writes except deletes. At `full`, ' +
        'it rejects all writes.'
    ),
    leads: described(count, 'The number of partitions that the node leads.'),
    replicas: described(count, 'The number of partitions with a replica on the node.')
  },
  {
    machine: described(text, 'With `--processes`, the id of the first node on the same machine.'),
    weight: described(number, 'The capacity relative to other nodes; absent if it is 1.'),
    spare: described(flag, 'Present only while the setting `spares` keeps the node empty.'),
    stalled: described(flag, 'Present only while the disk of the node does not finish its writes.'),
    discarded: described(flag, 'Present only while a replica on the node has discarded its data.'),
    losesPackets: described(flag, 'Present only while the network of the node loses packets.'),
    slowSyncMs: described(
      count,
      'The time of a sync. Present only while the disk is much slower than those of its peers.'
    ),
    unlinked: described(
      list(node),
      'The reachable nodes to which this one has no link; absent if there are none.'
    ),
    version: described(
      integer,
      'The highest cluster version that the node supports; absent if the node is unreachable.'
    )
  }
)

const group = {
  leader: described(
    orNull(text),
    'The node id of the leader, or null if the responding node cannot reach one.'
  ),
  /** The first replica is the preferred leader; during a move, the first of `moving.to` is. */
  replicas: described(
    list(object({ node, voter: flag })),
    'The current replicas. A replica that is not a voter is still catching up.'
  ),
  liveReplicas: described(count, 'The number of voters on reachable nodes.'),
  state: described(
    choice(['serving', 'degraded', 'unavailable']),
    'A `degraded` partition has too few replicas; an `unavailable` one has no leader.'
  )
}

const groupOptions = {
  lagging: described(
    list(node),
    'The voters that are over 3 s behind the leader; absent if there are none.'
  ),
  discarded: described(
    list(node),
    'The voters that have deleted their data to make room for a snapshot, and have yet to get ' +
      'it; absent if there are none.'
  ),
  moving: described(
    object({
      to: described(list(node), 'The destination nodes of the move.'),
      sentBytes: described(count, 'The snapshot bytes sent so far to the new replicas.')
    }),
    'Present only while the partition moves to other nodes.'
  )
}

const advice = {
  reason: described(text, 'What is the matter, for people to read.'),
  remedy: described(text, 'What an operator can do about it.')
}

const warning = object(
  {
    type: choice([
      'slow-disk',
      'critical-zone',
      'full-table',
      'history-dropped',
      'clock',
      'large-partition',
      'standby-lag',
      'open-cluster',
      'open-node',
      'tls-files',
      'tls-expiry',
      'loopback-node'
    ]),
    ...advice
  },
  { node, zone: text, partition: integer }
)

const delay = object(
  {
    work: choice(DELAYED_WORK),
    count: described(
      count,
      'The number of partition moves, log merges, node removals, catch-ups or repairs.'
    ),
    cause: choice(DELAY_CAUSES),
    blocked: described(flag, 'Whether they wait for a fault to end, rather than for other work.'),
    ...advice
  },
  { node }
)

const clock = object(
  { offsetMs: described(integer, 'How far most wall clocks are ahead of cluster time.') },
  {
    correctedAt: described(
      integer,
      'When the cluster recorded the offset, in ms since the Unix epoch; absent if it has not.'
    )
  }
)

const standby = object(
  {
    phase: described(
      choice(STANDBY_PHASES),
      'It is `following` unless a copier is starting, or the clusters are changing their roles.'
    ),
    incomplete: described(flag, 'Whether a copy is unfinished, so that the keys match no moment.')
  },
  {
    source: described(text, 'The id of the cluster that it follows; absent in the phase `sealed`.'),
    time: described(
      integer,
      'Its last whole moment of the source, in ms since the Unix epoch; absent before the first.'
    ),
    lagMs: described(count, 'The age of that moment.')
  }
)

export const STATUS = object(
  {
    clusterId: text,
    epoch: EPOCH,
    /** `healthy` also means that no node is down, short of disk space, stalled or unlinked. */
    health: described(
      choice(['healthy', 'degraded', 'unavailable']),
      'In a `healthy` cluster, every replica that the present nodes allow is reachable and ' +
        'current. In an `unavailable` one, some partition has no leader.'
    ),
    settings: SETTINGS,
    nodes: list(NODE),
    moves: described(
      object({ running: count, waiting: count }),
      'The number of partition moves, including a move of the system group.'
    ),
    system: object(group, groupOptions),
    partitions: list(object({ partition: integer, log, ...group }, groupOptions))
  },
  {
    warnings: described(
      list(warning),
      'Risks that do not affect `health`; absent if there are none.'
    ),
    delays: described(list(delay), 'Why work such as a move or merge waits; absent if none does.'),
    standby: described(standby, 'Present while the cluster is a standby, and refuses writes.'),
    clock: described(clock, 'Absent unless the wall clocks have been set by over a second.'),
    upgradeTo: described(
      integer,
      'The version that `POST /v1/cluster/upgrade` would set. Present only if all ' +
        'nodes support a version above `settings.clusterVersion`.'
    )
  }
)
