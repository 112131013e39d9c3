import { DATABASES } from '../../../../client/redis/key-layout.ts'
import type { Argv, Reply } from '../../../../client/redis/reply.ts'
import { REDIS_VERSION } from '../../version.ts'
import { mayMonitor } from '../authorization.ts'
import type { Client, ServerState } from '../client.ts'
import { commandGroup, textReply } from './definition.ts'

type Fields = Readonly<Record<string, string | number>>

/** Libraries read these fields when they connect, so every user may see them. */
const FIXED_FIELDS: Readonly<Record<string, Fields>> = {
  Server: {
    redis_version: REDIS_VERSION,
    server_name: 'keymesh',
    redis_mode: 'standalone',
    arch_bits: 64
  },
  Clients: {},
  Memory: { maxmemory: 0, maxmemory_policy: 'noeviction' },
  Persistence: {
    loading: 0,
    rdb_bgsave_in_progress: 0,
    aof_enabled: 1,
    aof_rewrite_in_progress: 0,
    aof_rewrite_scheduled: 0
  },
  Stats: { evicted_keys: 0 },
  Replication: { role: 'master', connected_slaves: 0 },
  Cluster: { cluster_enabled: 0 },
  Errorstats: {},
  Commandstats: {},
  Keyspace: {}
}
/** These sections are long or expensive, so a plain `INFO` omits them. */
const OPTIONAL_SECTIONS = ['Commandstats', 'Keyspace']

/** Every user may see these fields too. */
const NODE_FIELDS: Readonly<Record<string, (server: ServerState) => Fields>> = {
  Server: ({ map }) => ({ keymesh_cluster_id: map()?.clusterId ?? '' }),
  Clients: ({ clientsMax }) => ({ maxclients: clientsMax })
}

/** These fields need the permission `monitor`. */
const MEASURED_FIELDS: Readonly<Record<string, (server: ServerState) => Fields>> = {
  Server: ({ runId, port, clock, startedAt }) => {
    const seconds = Math.floor((clock.wall() - startedAt) / 1_000)
    return {
      run_id: runId,
      tcp_port: port,
      uptime_in_seconds: seconds,
      uptime_in_days: Math.floor(seconds / 86_400)
    }
  },
  Clients: ({ clients }) => ({
    connected_clients: clients.size,
    blocked_clients: [...clients.values()].filter(({ session }) => session.isBlocked).length
  }),
  Memory: ({ measure }) => {
    const { heapBytes } = measure()
    return { used_memory: heapBytes, used_memory_human: `${(heapBytes / 2 ** 20).toFixed(2)}M` }
  },
  Stats: ({ stats, subscriptions }) => ({
    total_connections_received: stats.acceptedConnections,
    total_commands_processed: [...stats.commands.kinds.values()].reduce(
      (sum, { latency }) => sum + latency.count,
      0
    ),
    total_error_replies: [...stats.errors.values()].reduce((sum, count) => sum + count, 0),
    rejected_connections: stats.disconnects.connection_limit,
    pubsub_channels: subscriptions.of('channel').size,
    pubsub_patterns: subscriptions.of('pattern').size
  }),
  Errorstats: ({ stats }) =>
    Object.fromEntries(
      [...stats.errors].map(([code, count]) => [`errorstat_${code}`, `count=${count}`])
    ),
  Commandstats: ({ stats }) =>
    Object.fromEntries(
      [...stats.commands.kinds].map(([name, { latency, outcomes }]) => {
        const micros = Math.round(latency.sum * 1_000)
        const time = `usec=${micros},usec_per_call=${(micros / latency.count).toFixed(2)}`
        const failures = `failed_calls=${outcomes.get('error') ?? 0}`
        return [`cmdstat_${name}`, `calls=${latency.count},${time},${failures}`]
      })
    )
}

export const INFO_COMMANDS = commandGroup('server', { info: { arity: -1, runLocally: info } })

async function info(client: Client, argv: Argv): Promise<Reply> {
  const wanted = new Set(
    argv.length === 1 ? ['default'] : argv.slice(1).map((name) => name.toLowerCase())
  )
  const sections: string[] = []
  for (const [title, fixed] of Object.entries(FIXED_FIELDS)) {
    const isDefault = wanted.has('default') && !OPTIONAL_SECTIONS.includes(title)
    if (!isDefault && ![title.toLowerCase(), 'all', 'everything'].some((name) => wanted.has(name)))
      continue
    const own = NODE_FIELDS[title]?.(client.server)
    const measured = mayMonitor(client) ? MEASURED_FIELDS[title]?.(client.server) : {}
    const fields =
      title === 'Keyspace' ? await keyCounts(client) : { ...fixed, ...own, ...measured }
    const lines = Object.entries(fields).map(([name, value]) => `${name}:${value}\r\n`)
    sections.push(`# ${title}\r\n${lines.join('')}`)
  }
  return textReply(sections.join('\r\n'))
}

/** Omits the databases that are empty or that the client cannot read. */
async function keyCounts({ session }: Client): Promise<Fields> {
  const counts = await Promise.all(
    Array.from(
      { length: DATABASES },
      (_, database) => new Promise<Reply>((resolve) => session.run(database, ['dbsize'], resolve))
    )
  )
  return Object.fromEntries(
    counts.flatMap((count, database) =>
      typeof count === 'number' && count > 0 ? [[`db${database}`, `keys=${count}`]] : []
    )
  )
}
