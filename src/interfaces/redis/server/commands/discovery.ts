import { fieldsReply, OK, type Reply } from '../../../../client/redis/reply.ts'
import { subcommands } from '../../engine/subcommands.ts'
import { SLOTS, slotOf } from '../../key-slot.ts'
import type { Client, LocalResult, ServerState } from '../client.ts'
import { type Endpoint, findEndpoints, leaderFirst } from '../endpoints.ts'
import { MASTER_NAMES } from '../sentinel-events.ts'
import { commandGroup, type Queries, textReply } from './definition.ts'

// Every node serves every key. `CLUSTER` and `SENTINEL` only tell clients the other nodes'
// addresses. Both report a single master: with several, clients would run `SCAN` and `DBSIZE` on
// each and see every key repeatedly. For `CLUSTER`, it is the longest-running reachable node, so
// all nodes agree and clients do not switch back to a restarted node. `SENTINEL` names the leader
// of database 0, which saves each command a hop.

interface Topology {
  readonly master: Endpoint
  readonly replicas: readonly Endpoint[]
  /** The master comes first. */
  readonly nodes: readonly Endpoint[]
  readonly ownId: string
}

type Describe = (topology: Topology, name: string) => Reply

const endpointOf = ({ host, port, runId, startedAt, executor }: ServerState): Endpoint => [
  host,
  port,
  runId,
  startedAt,
  executor.leaderTerm(0)
]

export const DISCOVERY_QUERIES: Queries = {
  endpoint: (server, [masterName = '']) => {
    server.sentinelEvents.addName(masterName)
    return [endpointOf(server)]
  }
}

const sentinelReplicas = asSentinel(({ master, replicas }) =>
  replicas.map((node) =>
    fieldsReply({
      ...sentinelFields(node, 'slave'),
      'master-link-status': 'ok',
      'master-host': master[0],
      'master-port': String(master[1])
    })
  )
)

export const DISCOVERY_COMMANDS = commandGroup('cluster', {
  cluster: {
    arity: -2,
    runLocally: subcommands<Client, LocalResult>({
      info: [2, withTopology(clusterInfo)],
      keyslot: [3, (_, [key = '']) => slotOf(key)],
      myid: [2, ({ server }) => server.runId],
      nodes: [2, withTopology(clusterNodes)],
      shards: [2, withTopology(clusterShards)],
      slots: [
        2,
        withTopology(({ nodes }) => [
          [0, SLOTS - 1, ...nodes.map(([host, port, id]) => [host, port, id, fieldsReply({})])]
        ])
      ]
    })
  },
  sentinel: {
    arity: -2,
    runLocally: subcommands<Client, LocalResult>({
      'get-master-addr-by-name': [3, asSentinel(({ master }) => [master[0], String(master[1])])],
      master: [3, asSentinel(sentinelMaster)],
      masters: [
        2,
        asSentinel((topology) => MASTER_NAMES.map((name) => sentinelMaster(topology, name)))
      ],
      myid: [2, ({ server }) => server.runId],
      replicas: [3, sentinelReplicas],
      sentinels: [
        3,
        asSentinel(({ nodes, ownId }) =>
          nodes
            .filter(([, , id]) => id !== ownId)
            .map((node) => fieldsReply(sentinelFields(node, 'sentinel')))
        )
      ],
      slaves: [3, sentinelReplicas]
    })
  },
  asking: { arity: 1, flags: ['fast'], runLocally: () => OK },
  readonly: { arity: 1, flags: ['fast'], runLocally: (client) => setReadOnly(client, true) },
  readwrite: { arity: 1, flags: ['fast'], runLocally: (client) => setReadOnly(client, false) }
})

function setReadOnly(client: Client, isReadOnly: boolean): Reply {
  client.hasSentReadOnly = isReadOnly
  return OK
}

/**
 * Whether this is the connection of a Cluster client to a replica. `READONLY` alone does not tell,
 * because node-redis does not take it back when the replica becomes the master.
 */
export async function isReplicaConnection({ hasSentReadOnly, server }: Client): Promise<boolean> {
  if (!hasSentReadOnly) return false
  const [[, , masterId] = endpointOf(server)] = await findEndpoints(server.executor)
  return masterId !== server.runId
}

function asSentinel(describe: Describe) {
  return withTopology(describe, leaderFirst)
}

function withTopology(describe: Describe, arrange = (nodes: readonly Endpoint[]) => nodes) {
  return async ({ server }: Client, [name = '']: readonly string[]): Promise<Reply> => {
    const endpoints = await findEndpoints(server.executor, name)
    const [master = endpointOf(server), ...replicas] = arrange(endpoints)
    return describe({ master, replicas, nodes: [master, ...replicas], ownId: server.runId }, name)
  }
}

function clusterInfo({ nodes }: Topology): Reply {
  const fields = {
    state: 'ok',
    slots_assigned: SLOTS,
    slots_ok: SLOTS,
    slots_pfail: 0,
    slots_fail: 0,
    known_nodes: nodes.length,
    size: 1,
    current_epoch: 1,
    my_epoch: 1
  }
  return textReply(
    Object.entries(fields)
      .map(([name, value]) => `cluster_${name}:${value}\r\n`)
      .join('')
  )
}

function clusterNodes({ nodes, master, ownId }: Topology): Reply {
  const lines = nodes.map(([host, port, id], at) => {
    const [role, slots] = at === 0 ? ['master -', ` 0-${SLOTS - 1}`] : [`slave ${master[2]}`, '']
    const myself = id === ownId ? 'myself,' : ''
    return `${id} ${host}:${port}@${port} ${myself}${role} 0 0 1 connected${slots}\n`
  })
  return textReply(lines.join(''))
}

function clusterShards(topology: Topology): Reply {
  const nodes = topology.nodes.map(([ip, port, id], at) =>
    fieldsReply({
      id,
      port,
      ip,
      endpoint: ip,
      role: at === 0 ? 'master' : 'replica',
      'replication-offset': 1,
      health: 'online'
    })
  )
  return [fieldsReply({ slots: [0, SLOTS - 1], nodes })]
}

function sentinelMaster({ master, replicas }: Topology, name: string): Reply {
  const others = String(replicas.length)
  return fieldsReply({
    ...sentinelFields(master, 'master'),
    name,
    'num-slaves': others,
    'num-other-sentinels': others,
    quorum: '1'
  })
}

function sentinelFields([ip, port, runid]: Endpoint, flags: string): Record<string, Reply> {
  return { name: `${ip}:${port}`, ip, port: String(port), runid, flags }
}
