import { LruMap } from '../../../base/platform/lru-map.ts'
import { TurnAllowance } from '../../../base/platform/turn-allowance.ts'
import type { CommandSpec } from '../engine/command.ts'
import type { Command, ServerDeps, ServerState } from './client.ts'
import { CLIENT_COMMANDS, CLIENT_QUERIES } from './commands/clients.ts'
import { CONFIG_COMMANDS } from './commands/config.ts'
import { CONNECTION_COMMANDS } from './commands/connection.ts'
import { DISCOVERY_COMMANDS, DISCOVERY_QUERIES } from './commands/discovery.ts'
import { INFO_COMMANDS } from './commands/info.ts'
import { INTROSPECTION_COMMANDS } from './commands/introspection.ts'
import { PUBSUB_COMMANDS, PUBSUB_QUERIES } from './commands/pubsub.ts'
import { SERVER_COMMANDS } from './commands/server.ts'
import { SLOW_LOG_COMMANDS } from './commands/slow-log.ts'
import { UNBLOCK_QUERIES, UNBLOCKINGS_MAX } from './commands/unblock.ts'
import { Connection } from './connection.ts'
import type { ClientSocket } from './connection-output.ts'
import { findEndpoints } from './endpoints.ts'
import type { ServerStats } from './metrics.ts'
import { isSentinelChannel, SentinelEvents } from './sentinel-events.ts'
import { SlowLog } from './slow-log.ts'
import { Subscriptions } from './subscriptions.ts'
import { TRANSACTION_COMMANDS } from './transactions.ts'

/** Once all subscribers together have been sent this much, each gets one slice per turn. */
const MESSAGE_BYTES_PER_TURN = 8 * 1024 * 1024

const LOCAL_COMMANDS: readonly Command[] = [
  ...CLIENT_COMMANDS,
  ...CONFIG_COMMANDS,
  ...CONNECTION_COMMANDS,
  ...DISCOVERY_COMMANDS,
  ...INFO_COMMANDS,
  ...INTROSPECTION_COMMANDS,
  ...PUBSUB_COMMANDS,
  ...SERVER_COMMANDS,
  ...SLOW_LOG_COMMANDS,
  ...TRANSACTION_COMMANDS
]
const QUERIES = new Map(
  Object.entries({ ...CLIENT_QUERIES, ...DISCOVERY_QUERIES, ...PUBSUB_QUERIES, ...UNBLOCK_QUERIES })
)

/** A local command replaces a command of the executor that has the same name. */
export function allCommands(remote: Iterable<CommandSpec>): ReadonlyMap<string, Command> {
  return new Map([...remote, ...LOCAL_COMMANDS].map((command) => [command.name, command]))
}

/** Serves the Redis connections of one node. It does no I/O itself. */
export class RedisServer {
  readonly #state: ServerState
  #lastClientId: number

  constructor(deps: ServerDeps, stats: ServerStats) {
    const state: ServerState = {
      ...deps,
      stats,
      startedAt: deps.clock.wall(),
      allowance: new TurnAllowance(deps.timers, MESSAGE_BYTES_PER_TURN),
      commands: allCommands(deps.executor.commands.values()),
      clients: new Map(),
      subscriptions: new Subscriptions(),
      sentinelEvents: new SentinelEvents({
        timers: deps.timers,
        findEndpoints: () => findEndpoints(deps.executor),
        hasQuorum: () => deps.executor.hasQuorum(),
        // `isSentinelChannel` keeps these events from subscribers to general patterns such as `*`,
        // which do not expect them.
        publish: (channel, message) =>
          state.subscriptions.deliver(channel, message, false, isSentinelChannel)
      }),
      slowLog: new SlowLog(deps.slowMs),
      unblockings: new LruMap(UNBLOCKINGS_MAX),
      settings: new Map()
    }
    this.#state = state
    // Start the client ids at a random number, so that different nodes are unlikely to use the same
    // id.
    this.#lastClientId = Number.parseInt(deps.runId.slice(0, 12), 16)
    deps.executor.listen({
      onMessage: (channel, message, isSharded) =>
        state.subscriptions.deliver(channel, message, isSharded),
      onQuery: ([name = '', ...args]) => QUERIES.get(name)?.(state, args) ?? []
    })
  }

  /** Returns undefined if the connection is refused. */
  accept(socket: ClientSocket): Connection | undefined {
    const { clients, clientsMax, clock, stats } = this.#state
    if (clients.size >= clientsMax) {
      stats.disconnects.connection_limit++
      socket.write('-ERR max number of clients reached\r\n')
      socket.end()
      return undefined
    }
    const write: ClientSocket['write'] = (bytes) => {
      stats.outputBytes.add(bytes.length, clock.monotonic())
      socket.write(bytes)
    }
    const connection = new Connection(++this.#lastClientId, this.#state, { ...socket, write })
    clients.set(connection.client.id, connection.client)
    stats.acceptedConnections++
    return connection
  }

  /** Closes each connection as soon as its commands in flight have been answered. */
  drain(): void {
    for (const { link } of this.#state.clients.values()) link.quit()
  }
}
