import { DATABASES } from '../../../../base/protocol/redis/databases.ts'
import { pairsOf } from '../../../../client/redis/pairs.ts'
import {
  type Argv,
  isErrorReply,
  mapReply,
  OK,
  type Reply
} from '../../../../client/redis/reply.ts'
import { SLOW_REQUESTS_MAX } from '../../../../core/server/recording/requests.ts'
import { fail, failArity, integer } from '../../engine/arguments.ts'
import { matchesGlob } from '../../engine/glob.ts'
import { subcommands } from '../../engine/subcommands.ts'
import type { Client, LocalResult, ServerState } from '../client.ts'
import { COMMAND_BYTES_MAX } from '../request-parser.ts'
import { commandGroup } from './definition.ts'

/** The two settings with an effect. The first applies to the whole cluster. */
const KEYSPACE_EVENTS = 'notify-keyspace-events'
const SLOW_THRESHOLD = 'slowlog-log-slower-than'

/** These settings describe how KeyMesh behaves. `CONFIG SET` accepts only the values given here. */
const fixedSettingsOf = ({ clientsMax }: ServerState) =>
  settingsOf({
    appendfsync: 'always',
    appendonly: 'yes',
    'cluster-enabled': 'no',
    databases: DATABASES,
    maxclients: clientsMax,
    maxmemory: 0,
    'maxmemory-policy': 'noeviction',
    'min-replicas-to-write': 0,
    'proto-max-bulk-len': COMMAND_BYTES_MAX,
    save: '',
    'slowlog-max-len': SLOW_REQUESTS_MAX,
    timeout: 0
  })

/**
 * In Redis, these settings tune memory use. Here they can be set and read back, but have no effect.
 */
const TUNING_DEFAULTS = settingsOf({
  'hash-max-listpack-entries': 128,
  'hash-max-listpack-value': 64,
  'hash-max-ziplist-entries': 128,
  'hash-max-ziplist-value': 64,
  'hll-sparse-max-bytes': 3_000,
  'list-compress-depth': 0,
  'list-max-listpack-size': -2,
  'list-max-ziplist-size': -2,
  'set-max-intset-entries': 512,
  'set-max-listpack-entries': 128,
  'set-max-listpack-value': 64,
  'stream-node-max-bytes': 4_096,
  'stream-node-max-entries': 100,
  'zset-max-listpack-entries': 128,
  'zset-max-listpack-value': 64,
  'zset-max-ziplist-entries': 128,
  'zset-max-ziplist-value': 64
})

export const CONFIG_COMMANDS = commandGroup('server', {
  config: {
    arity: -2,
    runLocally: subcommands<Client, LocalResult>({
      get: [-3, get],
      // Resets only the error counts. The other statistics double as Prometheus counters, which
      // must never decrease.
      resetstat: [
        2,
        ({ server }) => {
          server.stats.errors.clear()
          return OK
        }
      ],
      set: [-4, set]
    })
  }
})

function settingsOf(values: Record<string, string | number>): ReadonlyMap<string, string> {
  return new Map(Object.entries(values).map(([name, value]) => [name, String(value)]))
}

async function get({ server }: Client, patterns: Argv): Promise<Reply> {
  const isWanted = (name: string) =>
    patterns.some((pattern) => matchesGlob(pattern.toLowerCase(), name))
  const settings = new Map([...fixedSettingsOf(server), ...TUNING_DEFAULTS, ...server.settings])
  settings.set(SLOW_THRESHOLD, `${server.slowLog.thresholdUs}`)
  if (isWanted(KEYSPACE_EVENTS)) {
    const flags = await new Promise<Reply>((resolve) => server.executor.keyspaceEvents(resolve))
    if (typeof flags !== 'string') return flags
    settings.set(KEYSPACE_EVENTS, flags)
  }
  return mapReply([...settings].filter(([name]) => isWanted(name)).flat())
}

async function set({ server }: Client, args: Argv): Promise<Reply> {
  if (args.length % 2 !== 0) failArity('config|set')
  const changes = new Map(pairsOf(args).map(([name, value]) => [name.toLowerCase(), value]))
  for (const [name, value] of changes) checkChange(server, name, value)
  const flags = changes.get(KEYSPACE_EVENTS)
  if (flags !== undefined) {
    const reply = await new Promise<Reply>((resolve) =>
      server.executor.setKeyspaceEvents(flags, resolve)
    )
    if (isErrorReply(reply)) return reply
  }
  for (const [name, value] of changes)
    if (TUNING_DEFAULTS.has(name)) server.settings.set(name, value)
    else if (name === SLOW_THRESHOLD) server.slowLog.thresholdUs = Number(value)
  return OK
}

function checkChange(server: ServerState, name: string, value: string): void {
  if (name === KEYSPACE_EVENTS) return
  if (name === SLOW_THRESHOLD) {
    integer(value, `ERR CONFIG SET failed: ${name} must be a number`)
    return
  }
  if (TUNING_DEFAULTS.has(name)) {
    if (!/^-?\d{1,20}([kmg]?b?)$/i.test(value))
      fail(`ERR CONFIG SET failed: ${name} must be a number`)
    return
  }
  const fixed =
    fixedSettingsOf(server).get(name) ??
    fail(`ERR CONFIG SET failed: KeyMesh does not support the setting '${name}'`)
  if (value.toLowerCase() !== fixed)
    fail(`ERR CONFIG SET failed: in KeyMesh, ${name} is always '${fixed}'`)
}
