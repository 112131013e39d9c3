import {
  counter,
  gauge,
  labelled,
  type Metric,
  OperationMetrics,
  samplesOf
} from '../../../base/platform/metrics.ts'
import { decodeError, isErrorReply, type Reply } from '../../../client/redis/reply.ts'
import { RecentRate } from './recent-rate.ts'

/**
 * The most distinct error codes that are counted. A limit is needed because scripts can invent
 * codes.
 */
const ERROR_CODES_MAX = 128

/** The name under which refused requests are counted among the commands. */
export const REJECTED = 'rejected'

export class ServerStats {
  /** By command name, with the outcomes `ok` and `error`. */
  readonly commands = new OperationMetrics()
  /** The number of connections that the server has closed, by reason. */
  readonly disconnects = {
    connection_limit: 0,
    protocol_error: 0,
    http_request: 0,
    slow_reader: 0,
    input_budget: 0,
    revoked: 0,
    killed: 0
  }
  openConnections = 0
  clientsMax: number | undefined
  acceptedConnections = 0
  /** The number of error replies by their code, for `INFO`. */
  readonly errors = new Map<string, number>()

  /** By command name, the requests that were refused before they ran. */
  readonly rejections = new Map<string, number>()
  readonly commandRate = new RecentRate()
  readonly inputBytes = new RecentRate()
  readonly outputBytes = new RecentRate()

  record(command: string, reply: Reply, ms: number): void {
    const isError = isErrorReply(reply)
    this.commands.record(command, isError ? 'error' : 'ok', ms)
    if (!isError) return
    const code = decodeError(reply.text).code || 'ERR'
    const count = this.errors.get(code) ?? 0
    if (count > 0 || this.errors.size < ERROR_CODES_MAX) this.errors.set(code, count + 1)
  }
}

export type DisconnectReason = keyof ServerStats['disconnects']

export const REDIS_SERVER_METRICS: readonly Metric<ServerStats>[] = [
  gauge('keymesh_redis_connections', 'Open Redis connections.', (stats) => stats.openConnections),
  gauge(
    'keymesh_redis_connections_limit',
    'Redis connections beyond this number are refused.',
    (stats) => stats.clientsMax
  ),
  counter(
    'keymesh_redis_connections_accepted_total',
    'Accepted Redis connections.',
    (stats) => stats.acceptedConnections
  ),
  labelled.counter(
    'keymesh_redis_disconnects_total',
    'Redis connections that this node closed, by reason.',
    ['reason'],
    ({ disconnects }) => samplesOf(disconnects)
  ),
  labelled.counter(
    'keymesh_redis_commands_total',
    'Redis commands by name and outcome (ok or error).',
    ['command', 'outcome'],
    ({ commands }) => commands.counts()
  ),
  labelled.timing(
    'keymesh_redis_command_duration_seconds',
    'Time from starting a Redis command to its reply.',
    ['command'],
    ({ commands }) => commands.durations()
  )
]
