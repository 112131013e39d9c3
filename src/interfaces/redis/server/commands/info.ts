import { DATABASES } from '../../../../base/protocol/redis/databases.ts'
import type { SectionCount } from '../../../../client/redis/key-counts.ts'
import type { Argv, Reply } from '../../../../client/redis/reply.ts'
import type { KeyspaceStats } from '../../executor/key-counts.ts'
import { REDIS_VERSION } from '../../version.ts'
import { mayMonitor } from '../authorization.ts'
import type { Client, ServerState } from '../client.ts'
import { REJECTED } from '../metrics.ts'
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
  Memory: { maxmemory: 0, maxmemory_human: '0B', maxmemory_policy: 'noeviction' },
  Persistence: {
    loading: 0,
    async_loading: 0,
    // No acknowledged write waits for a save.
    rdb_changes_since_last_save: 0,
    rdb_last_bgsave_status: 'ok',
    rdb_bgsave_in_progress: 0,
    aof_enabled: 1,
    aof_rewrite_in_progress: 0,
    aof_rewrite_scheduled: 0
  },
  Stats: { evicted_keys: 0 },
  Replication: { role: 'master', connected_slaves: 0 },
  CPU: {},
  Cluster: { cluster_enabled: 0 },
  Errorstats: {},
  Commandstats: {},
  Keyspace: {}
}
/** As in Redis, a plain `INFO` omits this section. */
const OPTIONAL_SECTION = 'Commandstats'

/** Every user may see these fields too. */
const NODE_FIELDS: Readonly<Record<string, (server: ServerState) => Fields>> = {
  Server: ({ map }) => ({ keymesh_cluster_id: map()?.clusterId ?? '' }),
  Clients: ({ clientsMax }) => ({ maxclients: clientsMax })
}

/** These fields need the permission `monitor`. */
const MEASURED_FIELDS: Readonly<Record<string, (server: ServerState) => Fields>> = {
  Server: ({ runId, port, clock, startedAt, processStats }) => {
    const seconds = Math.floor((clock.wall() - startedAt) / 1_000)
    return {
      process_id: processStats().id,
      server_time_usec: Math.floor(clock.wall() * 1_000),
      run_id: runId,
      tcp_port: port,
      uptime_in_seconds: seconds,
      uptime_in_days: Math.floor(seconds / 86_400)
    }
  },
  Clients: ({ clients }) => ({
    connected_clients: clients.size,
    blocked_clients: [...clients.values()].filter(({ session }) => session.isBlocked).length,
    pubsub_clients: [...clients.values()].filter((client) => client.subscriptionCount > 0).length
  }),
  Memory: ({ measure, processStats }) => {
    const { heapBytes } = measure()
    const { residentBytes, residentBytesPeak, systemBytes } = processStats()
    return {
      ...sizeFields('used_memory', heapBytes),
      ...sizeFields('used_memory_rss', residentBytes),
      ...sizeFields('used_memory_peak', Math.max(heapBytes, residentBytesPeak)),
      ...sizeFields('total_system_memory', systemBytes),
      mem_fragmentation_ratio: (residentBytes / heapBytes).toFixed(2)
    }
  },
  Persistence: ({ clock }) => ({ rdb_last_save_time: Math.floor(clock.wall() / 1_000) }),
  Stats: ({ stats, subscriptions, executor, clock }) => {
    const { commandRate, inputBytes, outputBytes } = stats
    const now = clock.monotonic()
    return {
      total_connections_received: stats.acceptedConnections,
      total_commands_processed: commandRate.total,
      instantaneous_ops_per_sec: Math.round(commandRate.perSecond(now)),
      total_net_input_bytes: inputBytes.total,
      total_net_output_bytes: outputBytes.total,
      instantaneous_input_kbps: (inputBytes.perSecond(now) / 1_024).toFixed(2),
      instantaneous_output_kbps: (outputBytes.perSecond(now) / 1_024).toFixed(2),
      total_error_replies: [...stats.errors.values()].reduce((sum, count) => sum + count, 0),
      rejected_connections: stats.disconnects.connection_limit,
      keyspace_hits: executor.lookups.hits,
      keyspace_misses: executor.lookups.misses,
      pubsub_channels: subscriptions.of('channel').size,
      pubsub_patterns: subscriptions.of('pattern').size,
      pubsubshard_channels: subscriptions.of('shard').size
    }
  },
  CPU: ({ processStats }) => {
    const { systemCpuSeconds, userCpuSeconds } = processStats()
    return { used_cpu_sys: systemCpuSeconds.toFixed(6), used_cpu_user: userCpuSeconds.toFixed(6) }
  },
  Errorstats: ({ stats }) =>
    Object.fromEntries(
      [...stats.errors].map(([code, count]) => [`errorstat_${code}`, `count=${count}`])
    ),
  Commandstats: ({ stats: { commands, rejections } }) => {
    const names = new Set([...commands.kinds.keys(), ...rejections.keys()])
    names.delete(REJECTED)
    const fieldOf = (name: string): [string, string] => {
      const { latency, outcomes } = commands.kinds.get(name) ?? {}
      const calls = latency?.count ?? 0
      const micros = Math.round((latency?.sum ?? 0) * 1_000)
      const time = `usec=${micros},usec_per_call=${(micros / (calls || 1)).toFixed(2)}`
      const rejected = `rejected_calls=${rejections.get(name) ?? 0}`
      const failed = `failed_calls=${outcomes?.get('error') ?? 0}`
      return [`cmdstat_${name}`, `calls=${calls},${time},${rejected},${failed}`]
    }
    return Object.fromEntries([...names].map(fieldOf))
  }
}

export const INFO_COMMANDS = commandGroup('server', { info: { arity: -1, runLocally: info } })

function sizeFields(name: string, bytes: number): Fields {
  const [unit, size] = bytes < 2 ** 30 ? ['M', 2 ** 20] : ['G', 2 ** 30]
  return { [name]: bytes, [`${name}_human`]: `${(bytes / size).toFixed(2)}${unit}` }
}

async function info(client: Client, argv: Argv): Promise<Reply> {
  const { server } = client
  const wanted = new Set(
    argv.length === 1 ? ['default'] : argv.slice(1).map((name) => name.toLowerCase())
  )
  const isNamed = (title: string): boolean =>
    [title.toLowerCase(), 'all', 'everything'].some((name) => wanted.has(name))
  const titles = Object.keys(FIXED_FIELDS).filter(
    (title) => isNamed(title) || (wanted.has('default') && title !== OPTIONAL_SECTION)
  )
  const isMonitor = mayMonitor(client)
  const { databases, expiredKeys } =
    isMonitor && (titles.includes('Keyspace') || titles.includes('Stats'))
      ? await new Promise<KeyspaceStats>((resolve) => server.executor.keyspaceStats(resolve))
      : {}
  const counted: Record<string, Fields> = {
    Stats: expiredKeys === undefined ? {} : { expired_keys: expiredKeys },
    Keyspace: databases ? databaseFields(databases) : {}
  }
  if (databases === undefined && isNamed('Keyspace')) counted.Keyspace = await sizesOf(client)
  const sections = titles.map((title) => {
    const measured = isMonitor ? MEASURED_FIELDS[title]?.(server) : {}
    const fields = {
      ...FIXED_FIELDS[title],
      ...NODE_FIELDS[title]?.(server),
      ...measured,
      ...counted[title]
    }
    const lines = Object.entries(fields).map(([name, value]) => `${name}:${value}\r\n`)
    return `# ${title}\r\n${lines.join('')}`
  })
  return textReply(sections.join('\r\n'))
}

function databaseFields(databases: readonly SectionCount[]): Fields {
  return Object.fromEntries(
    databases.flatMap(({ keys, expiring, ttlSumMs }, database) => {
      const ttl = `expires=${expiring},avg_ttl=${Math.round(ttlSumMs / (expiring || 1))}`
      return keys === 0 ? [] : [[`db${database}`, `keys=${keys},${ttl}`]]
    })
  )
}

/**
 * The keys that the client may read, where there are no counts for it. This may scan, so a plain
 * `INFO` omits it. It needs a session of its own, because a script of the client may be waiting.
 */
async function sizesOf({ server, session: { principal } }: Client): Promise<Fields> {
  const session = server.executor.openSession()
  session.principal = principal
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
