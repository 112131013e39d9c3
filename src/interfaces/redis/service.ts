import type { Timers } from '../../base/platform/clock.ts'
import { spawn } from '../../base/platform/coroutine.ts'
import type { MeasureUsage } from '../../base/platform/resource-usage.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import type { KeyChange } from '../../base/protocol/keys/record.ts'
import type { CallContext } from '../../client/operations/call-context.ts'
import { toByteString, toBytes } from '../../client/redis/byte-string.ts'
import type { Message } from '../../client/redis/call.ts'
import {
  CATALOG_DATABASE,
  KeyLayout,
  NO_PLACEMENTS,
  redisKeyOf
} from '../../client/redis/key-layout.ts'
import {
  type Argv,
  type ByteString,
  errorReply,
  isArrayReply,
  OK,
  type Reply
} from '../../client/redis/reply.ts'
import type { AccessControl } from '../../core/auth/access-control.ts'
import type { Replica } from '../../core/replication/replica.ts'
import { changedKey } from '../../core/state/keys/keys.ts'
import type { CommandSpec } from './engine/command.ts'
import { CatalogCache } from './evaluation/catalog-cache.ts'
import { CommandTable } from './evaluation/commands.ts'
import { eventMessages, formatEventFlags, parseEventFlags } from './evaluation/keyspace-events.ts'
import { TimeSequence } from './evaluation/time-sequence.ts'
import { TimeSlices } from './evaluation/time-slices.ts'
import type { OnReply, RedisSession } from './executor/api.ts'
import { type Announcement, Broadcast, type BroadcastDeps } from './executor/broadcast.ts'
import { CatalogStore } from './executor/catalog-store.ts'
import type { ExecutorDeps } from './executor/deps.ts'
import { HeldKeys } from './executor/held-keys.ts'
import { KeyCounts, type KeyspaceStats } from './executor/key-counts.ts'
import { MessageOrder } from './executor/message-order.ts'
import { deleteKeys } from './executor/node-commands.ts'
import { failureReply, PartitionClient } from './executor/partition-client.ts'
import { Pipeline } from './executor/pipeline.ts'
import { PopQueues } from './executor/pops/pop-queues.ts'
import { fetchKeys } from './executor/remote-rows.ts'
import { ScanCursors } from './executor/scan-cursors.ts'
import { readCounters } from './executor/sequence-numbers.ts'
import { SessionPool } from './executor/session-pool.ts'
import { SettingsCache } from './executor/settings-cache.ts'
import { DatabaseSizes, type SizeDeps } from './leader/database-sizes.ts'
import { FieldExpiries } from './leader/field-expiries.ts'
import { LeaderService } from './leader/leader-service.ts'
import type { Workers } from './long-calls/job.ts'
import type { LongCallDeps } from './long-calls/long-call.ts'
import { scriptCommands } from './scripting/commands.ts'

/** What a node provides to its Redis service. */
export interface RedisDeps
  extends BroadcastDeps,
    SizeDeps,
    Pick<LongCallDeps, 'isDiskLow' | 'spaceProblem' | 'clockOffsetMs' | 'requests'> {
  readonly context: CallContext
  /** These timers stop with the node, unlike those of `context`. */
  readonly timers: Timers
  readonly access: AccessControl
  readonly replyBytesMax: number
  readonly scriptMsMax: number
  readonly inlineUnitsMax: number
  readonly chunkRowsMax: number
  partitions(): number
}

/** What differs between a real and a simulated node. */
export interface RedisPlatform {
  readonly measure: MeasureUsage
  readonly workers: Workers
}

/** The callbacks through which a node's Redis server receives cluster-wide messages and queries. */
interface NodeListener {
  /** Delivers a message to this node's subscribers, and returns their number. */
  onMessage(channel: ByteString, message: ByteString, isSharded: boolean): number
  /** Answers `queryNodes`. */
  onQuery(query: Argv): Reply
}

/** The interval at which a node reads the settings, in case it missed a change. */
const REFRESH_MS = 5_000
const EXPIRED_MESSAGES_PER_FRAME = 512
const INVALID_EVENT_FLAGS = errorReply(
  "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event " +
    "class character. Use 'Ag$lshzxeKEtmdn'."
)

/** Everything that a node does for Redis commands, apart from speaking the protocol. */
export class RedisService {
  readonly leader: LeaderService
  readonly broadcast: Broadcast
  readonly databaseSizes: DatabaseSizes
  /** The sums over the calls of this node's connections. */
  readonly lookups = { hits: 0, misses: 0 }
  readonly #node: RedisDeps
  readonly #deps: ExecutorDeps
  readonly #pops: PopQueues
  readonly #fieldExpiries: FieldExpiries
  readonly #messageOrder: MessageOrder
  #listener: NodeListener | undefined
  readonly #scheduled: Pipeline[] = []
  readonly #expiredMessages: Message[] = []
  #refreshAt = 0

  constructor(node: RedisDeps, platform: RedisPlatform) {
    const { context, nodeReplicas, random, partitions } = node
    this.#node = node
    const shared = evaluationDeps(node, platform)
    const settings = new SettingsCache(context, partitions)
    const databaseSizes = new DatabaseSizes(node)
    this.databaseSizes = databaseSizes
    this.#fieldExpiries = new FieldExpiries({
      nodeReplicas,
      timers: node.timers,
      run: (database, argv, done) => this.openSession().run(database, argv, done)
    })
    this.leader = new LeaderService({
      ...shared,
      databaseSizes,
      fieldExpiries: this.#fieldExpiries
    })
    this.#messageOrder = new MessageOrder({
      ...node,
      readCounters: (done) => readCounters(this.#deps, done)
    })
    this.broadcast = new Broadcast(node, this.#messageOrder, (announcement, answer) =>
      this.#onAnnouncement(announcement, answer)
    )
    this.#deps = {
      ...shared,
      settings,
      broadcast: this.broadcast,
      catalogStore: new CatalogStore({
        broadcast: this.broadcast,
        run: (argv, done) => this.#deps.runInternal(CATALOG_DATABASE, argv, done)
      }),
      client: new PartitionClient(node, () => settings.settings),
      keyCounts: new KeyCounts({ ...node, settings }),
      lookups: this.lookups,
      cursors: new ScanCursors(random),
      // The offset keeps apart the readings that different nodes make in the same millisecond.
      times: new TimeSequence(0, 100 + random.below(800)),
      heldKeys: new HeldKeys({
        timers: context.timers,
        random,
        fetch: (key, done) =>
          fetchKeys(this.#deps, { storedKeys: [key], mode: 'revisions', onKey: () => {} }, done)
      }),
      waitSessions: new SessionPool(random),
      runInternal: (database, argv, done) => {
        new Pipeline(this.#deps, this.#pops, this.#schedule, true).run(database, argv, done)
      }
    }
    this.#pops = new PopQueues(this.#deps)
    node.nodeReplicas.watches.listeners.add((replica, change) => this.#onChange(replica, change))
  }

  /** The commands that a session accepts, by their names in lower case. */
  get commands(): ReadonlyMap<string, CommandSpec> {
    return this.#deps.commands.specs
  }

  openSession(): RedisSession {
    return new Pipeline(this.#deps, this.#pops, this.#schedule, false)
  }

  keyspaceStats(done: (stats: KeyspaceStats) => void): void {
    this.#deps.keyCounts.stats(done)
  }

  /** The stored form of a Redis key, by the database placements that this node currently knows. */
  storedKey(database: number, key: ByteString): Uint8Array {
    return toBytes(this.#deps.settings.layout.storedKey(database, key))
  }

  listen(listener: NodeListener): void {
    this.#listener = listener
    this.#messageOrder.start()
  }

  /** Concatenates the answers of all reachable nodes that have a listener, including this one. */
  async queryNodes<Item extends Reply>(argv: Argv): Promise<Item[]> {
    const answers = await new Promise<readonly Reply[]>((resolve) =>
      this.#node.context.timers.soon(() =>
        this.broadcast.announce({ type: 'query', argv }, resolve)
      )
    )
    return answers.filter(isArrayReply).flat() as Item[]
  }

  /** The term in which this node leads the database's home partition, or 0 if it does not. */
  leaderTerm(database: number): number {
    const { nodeReplicas, partitions } = this.#node
    const replica = nodeReplicas.get(new KeyLayout(NO_PLACEMENTS, partitions()).homeGroup(database))
    return replica?.isLeader ? replica.term : 0
  }

  /** Whether this node can make a strong read. */
  hasQuorum(): Promise<boolean> {
    return new Promise((resolve) => this.#deps.settings.refresh((failed) => resolve(!failed)))
  }

  /** The cluster's `notify-keyspace-events`, or an error. */
  keyspaceEvents(done: OnReply): void {
    const cache = this.#deps.settings
    cache.refresh((failed) =>
      done(failed ? failureReply(failed) : formatEventFlags(cache.settings.events))
    )
  }

  setKeyspaceEvents(flags: ByteString, done: OnReply): void {
    const events = parseEventFlags(flags)
    const onStored = (failed: Failure | undefined): void => {
      if (failed !== undefined) done(failureReply(failed))
      else this.broadcast.announce({ type: 'settings-changed' }, () => done(OK))
    }
    if (events === undefined) this.#deps.context.timers.soon(() => done(INVALID_EVENT_FLAGS))
    else this.#deps.settings.update((settings) => ({ ...settings, events }), onStored)
  }

  /** Deletes the stored scripts and function libraries whose catalog names start with `prefix`. */
  clearCatalog(prefix: string, done: OnReply): void {
    this.#deps.settings.refresh((failed) => {
      if (failed !== undefined) return done(failureReply(failed))
      spawn(deleteKeys(this.#deps, CATALOG_DATABASE, `${prefix}*`), (error) => {
        this.broadcast.announce({ type: 'catalog-changed' }, () => done(error ?? OK))
      })
    })
  }

  tick(now: number): void {
    this.leader.tick(now)
    this.#fieldExpiries.tick()
    if (now < this.#refreshAt) return
    this.#refreshAt = Number.POSITIVE_INFINITY
    const cache = this.#deps.settings
    cache.refresh(() => {
      this.#refreshAt = now + REFRESH_MS
      this.databaseSizes.update(cache.layout, now)
      if (this.#listener === undefined) return
      // If expiry events are on, make all nodes read the settings. A restarted leader reports no
      // expired keys until it has read them.
      if (cache.settings.events.includes('x')) this.broadcast.announce({ type: 'settings-changed' })
    })
  }

  /** One callback starts all pipelines that received commands in this turn. */
  readonly #schedule = (pipeline: Pipeline): void => {
    if (this.#scheduled.push(pipeline) > 1) return
    this.#deps.context.timers.soon(() => {
      for (const scheduled of this.#scheduled.splice(0)) scheduled.advance()
      this.#deps.client.sendAll()
    })
  }

  #onAnnouncement(announcement: Announcement, answer: (reply: Reply | undefined) => void): void {
    const listener = this.#listener
    if (announcement.type === 'publish') {
      const deliver = ({ channel, payload, isSharded }: Message): number =>
        listener?.onMessage(channel, payload, isSharded) ?? 0
      answer(announcement.messages.map(deliver))
    } else if (announcement.type === 'query') answer(listener?.onQuery(announcement.argv))
    else if (announcement.type === 'cursor')
      answer(this.#deps.cursors.keyOf(`${announcement.argv[0]}`))
    else if (announcement.type === 'settings-changed') this.#deps.settings.refresh(() => answer(OK))
    else {
      this.#deps.catalog.clear()
      this.#deps.catalogStore.forgetUnstored()
      answer(OK)
    }
  }

  #onChange(replica: Replica, change: KeyChange): void {
    this.leader.onChange(replica, change)
    const { events } = this.#deps.settings.settings
    const hasLostLastField = this.#fieldExpiries.onChange(replica, change)
    if (!change.expired || events === '') return
    const key = redisKeyOf(toByteString(changedKey(change)))
    if (key === undefined) return
    const isScheduled = this.#expiredMessages.length > 0
    const raise = (eventClass: string, event: string): void =>
      void this.#expiredMessages.push(...eventMessages(events, eventClass, event, key))
    if (hasLostLastField) {
      raise('h', 'hexpired')
      raise('g', 'del')
    } else raise('x', 'expired')
    if (!isScheduled && this.#expiredMessages.length > 0)
      this.#deps.context.timers.soon(() => this.#publishExpired())
  }

  #publishExpired(): void {
    while (this.#expiredMessages.length > 0) {
      const messages = this.#expiredMessages.splice(0, EXPIRED_MESSAGES_PER_FRAME)
      this.broadcast.publish(messages)
    }
  }
}

function evaluationDeps(node: RedisDeps, platform: RedisPlatform): RedisDeps & LongCallDeps {
  const { clock } = node.context
  return {
    ...node,
    ...platform,
    clock,
    isSealed: (group) => node.nodeReplicas.get(group)?.state.barriers.isSealed ?? false,
    commands: new CommandTable(scriptCommands(platform.measure)),
    slices: new TimeSlices(clock, node.timers),
    catalog: new CatalogCache(clock),
    denial: (principal, permission, storedKey) => {
      if (principal === '') return undefined
      const failed = node.access.checkPrincipal(principal, [
        { permission, key: toBytes(storedKey) }
      ])
      return failed && toByteString(utf8(`NOPERM ${failed.message}`))
    }
  }
}
