import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import type { InputBudget } from '../../../base/platform/input-budget.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import type { LruMap } from '../../../base/platform/lru-map.ts'
import type { OutputBudget } from '../../../base/platform/output-budget.ts'
import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'
import type { TurnAllowance } from '../../../base/platform/turn-allowance.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Argv, ByteString, Reply } from '../../../client/redis/reply.ts'
import type { AccessControl } from '../../../core/auth/access-control.ts'
import type { Caller } from '../../../core/auth/caller.ts'
import type { CommandSpec } from '../engine/command.ts'
import type { SubscriptionKind } from '../evaluation/call-subscriptions.ts'
import type { RedisSession } from '../executor/api.ts'
import type { RedisService } from '../service.ts'
import type { DisconnectReason, ServerStats } from './metrics.ts'
import type { SentinelEvents } from './sentinel-events.ts'
import type { SlowLog } from './slow-log.ts'
import type { Subscriber, Subscriptions } from './subscriptions.ts'

export interface ProcessStats {
  readonly id: number
  readonly residentBytes: number
  readonly residentBytesPeak: number
  readonly systemBytes: number
  readonly userCpuSeconds: number
  readonly systemCpuSeconds: number
}

export interface ServerDeps extends TimeDeps {
  readonly executor: RedisService
  readonly access: AccessControl
  readonly logger: Logger
  readonly input: InputBudget
  readonly output: OutputBudget
  readonly measure: MeasureUsage
  readonly processStats: () => ProcessStats
  readonly slowMs: number
  /** Whether the node has an HTTP token. Clients then need a token even if there are no users. */
  readonly hasToken: boolean
  /** The address at which clients reach this node. */
  readonly host: string
  readonly port: number
  readonly clientsMax: number
  /** 40 random hex digits. */
  readonly runId: string
  readonly map: () => ClusterMap | undefined
}

/** What the connections of one node share. */
export interface ServerState extends ServerDeps {
  readonly startedAt: number
  readonly allowance: TurnAllowance
  readonly commands: ReadonlyMap<string, Command>
  readonly clients: Map<number, Client>
  readonly subscriptions: Subscriptions
  readonly sentinelEvents: SentinelEvents
  readonly settings: Map<string, ByteString>
  readonly stats: ServerStats
  readonly slowLog: SlowLog
  /** The replies to recent `CLIENT UNBLOCK`s, by sender and target. Null while undecided. */
  readonly unblockings: LruMap<string, { count: number | null }>
}

/** Undefined means that the command has sent its replies with `push`, or has none. */
export type LocalResult = Reply | undefined | Promise<Reply | undefined>

/** A Redis command. Unless it has `runLocally`, the executor runs it against the data. */
export interface Command extends CommandSpec {
  /**
   * Answers the command on this node. May throw a ReplyError. If it returns a promise, the
   * connection's later commands wait for it.
   */
  readonly runLocally?: (client: Client, argv: Argv) => LocalResult
}

export interface Request {
  readonly command: Command
  readonly argv: Argv
  readonly database: number
  /** The requests of a connection are numbered from 1. */
  readonly number: number
}

/** The commands between `MULTI` and `EXEC`. */
export interface Transaction {
  readonly requests: Request[]
  bytes: number
  /** See `memoryOf`. */
  memoryBytes: number
  hasFailed: boolean
}

export interface ClientLink extends Subscriber {
  readonly remoteHost: string
  readonly remotePort: number
  /** Sends a reply in the form of a message, such as the confirmation of `SUBSCRIBE`. */
  push(items: readonly Reply[]): void
  /** Closes the connection after the reply to the current command. */
  quit(): void
  disconnect(reason: DisconnectReason): void
}

/** The per-connection state that commands read and change. */
export class Client {
  readonly id: number
  readonly server: ServerState
  readonly link: ClientLink
  readonly session: RedisSession
  readonly connectedAt: number
  readonly subscriptions: Record<SubscriptionKind, Map<ByteString, Cancel>> = {
    channel: new Map(),
    pattern: new Map(),
    shard: new Map()
  }
  readonly attributes = { name: '', 'lib-name': '', 'lib-ver': '' }
  readonly #anonymous: Caller
  #loggedIn: Caller | undefined
  database = 0
  isResp3 = false
  /** Cluster clients send `READONLY` to replicas. It does not restrict the connection. */
  hasSentReadOnly = false
  /** The number of replies to omit, as set by `CLIENT REPLY`. */
  mutedReplies = 0
  transaction: Transaction | undefined
  requestCount = 0
  lastCommand = 'NULL'
  lastActiveAt: number

  constructor(id: number, server: ServerState, link: ClientLink) {
    this.id = id
    this.server = server
    this.link = link
    this.session = server.executor.openSession()
    this.connectedAt = server.clock.monotonic()
    this.lastActiveAt = this.connectedAt
    this.#anonymous = server.access.anonymous({ address: link.remoteHost, via: 'redis' })
  }

  get caller(): Caller {
    return this.#loggedIn ?? this.#anonymous
  }

  get isLoggedIn(): boolean {
    return this.#loggedIn !== undefined
  }

  get needsLogin(): boolean {
    return !this.isLoggedIn && (this.server.hasToken || this.server.access.isEnabled)
  }

  get userName(): string {
    return this.caller.principal || 'default'
  }

  get subscriptionCount(): number {
    const { channel, pattern, shard } = this.subscriptions
    return channel.size + pattern.size + shard.size
  }

  /**
   * RESP2 cannot distinguish messages from replies, so a subscriber may send only a few commands.
   */
  get isInSubscriberMode(): boolean {
    return !this.isResp3 && this.subscriptionCount > 0
  }

  /** Identifies a request in the audit log; by default the latest one. */
  requestId(number = this.requestCount): string {
    return this.server.access.audit === undefined ? '' : `${this.id}-${number}`
  }

  setCaller(caller: Caller | undefined): void {
    this.#loggedIn = caller
    this.session.principal = this.caller.principal
  }

  unsubscribeAll(): void {
    for (const byName of Object.values(this.subscriptions)) {
      for (const cancel of byName.values()) cancel()
      byName.clear()
    }
  }
}
