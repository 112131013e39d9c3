import { spawn } from '../../../base/platform/coroutine.ts'
import { RELEASE } from '../../../base/platform/release.ts'
import { PARTITION_BYTES } from '../../../base/protocol/cluster/partition-sizes.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { LogPort } from '../../../core/replication/partition/replica-port.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { decodeOrReject, ok, type Responder, rejected } from '../../../core/replication/replies.ts'
import type { ReporterDeps } from '../ports.ts'
import {
  decodeJson,
  encodeJson,
  type Queries,
  type Query,
  type QueryType,
  type Reports
} from '../queries.ts'
import { reportChanges } from './changes.ts'
import { countKeys, Listing } from './listing.ts'
import { ListingCache } from './listing-cache.ts'
import { reportLocks } from './locks.ts'
import { LoadMeter, RoundTripMeter } from './meters.ts'
import { PartitionUsageReporter } from './partition-usage.ts'
import { PartitionSizes } from './sizes.ts'
import { notReadable, runTasks, StoreReader } from './store-reader.ts'
import { reportTransactions } from './transactions.ts'

const REPORT_BYTES_MAX = 8 * 1024 * 1024
/**
 * Leadership is transferred only to a follower that is at most this many entries behind, because
 * the partition accepts no writes while the follower catches up.
 */
const TRANSFER_LAG_ENTRIES_MAX = 256

interface Context<T extends QueryType> {
  /** The replicas of the query's `groups`, in the same order. */
  readonly replicas: readonly Replica[]
  readonly reader: StoreReader
  readonly done: (report: Reports[T]) => void
}

type Handlers = { readonly [T in QueryType]: (query: Queries[T], context: Context<T>) => void }

/** Answers the `inspect` requests of other nodes from the state of this one. */
export class Reporter {
  readonly #deps: ReporterDeps
  readonly #load: LoadMeter
  readonly #roundTrips: RoundTripMeter
  readonly #sizes = new PartitionSizes()
  readonly #usage: PartitionUsageReporter
  readonly #listings: ListingCache
  readonly #startTime: number

  constructor(deps: ReporterDeps) {
    this.#deps = deps
    this.#load = new LoadMeter(deps)
    this.#roundTrips = new RoundTripMeter(deps)
    this.#usage = new PartitionUsageReporter(deps, this.#sizes)
    this.#listings = new ListingCache(deps.nodeReplicas.watches)
    this.#startTime = this.#timeOf(deps.startedAt)
  }

  tick(now: number): void {
    this.#listings.tick(now)
    this.#load.tick(now)
    this.#roundTrips.tick(now)
  }

  serve(body: Uint8Array, responder: Responder): void {
    const query = decodeOrReject(body, decodeJson<Query>, responder)
    if (query === undefined) return
    const { nodeReplicas } = this.#deps
    const groups = 'groups' in query ? query.groups : []
    const missing = groups.find((group) => !nodeReplicas.get(group)?.hasState)
    if (missing !== undefined) responder.respond(notReadable(missing))
    else if (Object.hasOwn(this.#handlers, query.type)) {
      this.#handle(query.type, query, {
        replicas: groups.map((group) => nodeReplicas.get(group) as Replica),
        reader: new StoreReader(this.#deps, responder),
        done: (report) => respondWith(responder, encodeJson(report))
      })
    } else responder.respond(rejected('invalid_argument', 'this node does not support the query'))
  }

  /**
   * Answers a client, which may not send queries. Followers are included, because leaders may have
   * changed since the client chose this node.
   */
  serveSizes(responder: Responder): void {
    const replicas = [...this.#deps.nodeReplicas.replicas()].filter(
      ({ group, hasState }) => group !== SYSTEM_GROUP && hasState
    )
    const reader = new StoreReader(this.#deps, responder)
    spawn(this.#sizes.report(reader, replicas, this.#deps.clock.monotonic()), (report) => {
      const sizes = new Map(report.map(([group, , bytes]) => [group, bytes]))
      respondWith(responder, PARTITION_BYTES.encode(sizes))
    })
  }

  servePartitionUsage(responder: Responder): void {
    const reader = new StoreReader(this.#deps, responder)
    spawn(this.#usage.report(reader), (reports) => respondWith(responder, encodeJson(reports)))
  }

  #handle<T extends QueryType>(type: T, query: Queries[T], context: Context<T>): void {
    this.#handlers[type](query, context)
  }

  readonly #handlers: Handlers = {
    stats: (_query, { done }) => done(this.#stats()),
    history: ({ firstMinute }, { done }) => done(this.#deps.traffic.hourFrom(firstMinute)),
    events: ({ limit }, { done }) => done(this.#deps.events.events.latest(limit)),
    slow: ({ limit }, { done }) => {
      const records = this.#deps.requests.slow.latest(limit)
      done(records.map((record) => ({ ...record, time: this.#timeOf(record.time) })))
    },
    load: (_query, { done }) => {
      const oversized = [...this.#deps.databaseSizes()]
        .filter(([, { isOversized }]) => isOversized)
        .map(([database, { bytes }]) => [database, bytes] as const)
      this.#load.read((rates) => done({ rates, oversized }))
    },
    sizes: (_query, { reader, replicas, done }) =>
      spawn(this.#sizes.report(reader, replicas, this.#deps.clock.monotonic()), done),
    locks: (filter, { replicas, done }) => done(reportLocks(replicas, filter)),
    transactions: ({ limit }, { replicas, done }) => done(reportTransactions(replicas, limit)),
    queues: ({ limit }, { replicas, done }) => done(this.#deps.reportQueues(limit, replicas)),
    changes: (query, { replicas, done }) =>
      done(reportChanges(this.#deps.nodeReplicas.watches, replicas, query)),
    list: (filter, { reader, replicas, done }) => {
      const cached = this.#listings.of(filter, this.#deps.clock.monotonic())
      spawn(new Listing(reader, cached, filter).run(replicas), done)
    },
    count: ({ tasks, groups }, { reader, replicas, done }) => {
      const counting = runTasks(tasks, (task) =>
        countKeys(reader, replicas[groups.indexOf(task.group)] as Replica, task)
      )
      spawn(counting, done)
    },
    lead: (query, { done }) => done({ isLeader: this.#lead(query) })
  }

  #timeOf(monotonic: number): number {
    return Math.round(this.#deps.time() - (this.#deps.clock.monotonic() - monotonic))
  }

  #stats(): Reports['stats'] {
    const { traffic, events, requests, nodeReplicas, diskSpace } = this.#deps
    const { freeBytes, totalBytes } = diskSpace()
    const diskUsed = Math.round(1_000 * (1 - freeBytes / totalBytes)) / 1_000
    const load = this.#deps.recentLoad()
    return {
      release: RELEASE,
      startedAt: this.#startTime,
      diskUsed: Number.isFinite(diskUsed) ? diskUsed : null,
      ...this.#deps.processFigures(),
      ...(load && { load }),
      roundTripMs: this.#roundTrips.read(),
      counts: traffic.latest,
      lag: followerLag(nodeReplicas.logs()),
      events: events.events.added,
      slow: requests.slow.added
    }
  }

  /**
   * Performs this node's part in transferring leadership to `node`. Returns whether this node is
   * the leader.
   */
  #lead({ group, node }: Queries['lead']): boolean {
    const { nodeReplicas, self, mayLead } = this.#deps
    const replica = nodeReplicas.logOf(group)
    if (replica === undefined) return false
    const { raft, isLeader, mayServe } = replica
    if (node === self) replica.pinnedTerm = raft.currentTerm + (isLeader ? 0 : 1)
    else if (mayServe && mayLead(node, group)) {
      const target = raft.configuration.members.find((one) => one.voter && one.node === node)
      const progress = target && raft.progress(target.replica)
      const isClose =
        progress?.recentActive && progress.match + TRANSFER_LAG_ENTRIES_MAX >= raft.commit
      if (target !== undefined && isClose) replica.transfer(target.replica)
    }
    return mayServe && raft.committedInTerm
  }
}

function respondWith(responder: Responder, report: Uint8Array): void {
  const message =
    `the answer has ${report.length} bytes; the maximum is ${REPORT_BYTES_MAX}. ` +
    'Use a lower limit'
  responder.respond(
    report.length > REPORT_BYTES_MAX ? rejected('too_large', message) : ok(0, report)
  )
}

function followerLag(replicas: Iterable<LogPort>): Readonly<Record<NodeId, number>> {
  const lag: Record<NodeId, number> = {}
  for (const { raft } of replicas) {
    if (!raft.isLeader) continue
    for (const { replica, node } of raft.configuration.members) {
      // Assume no lag for a follower that has not answered this leader yet, because its match index
      // is unknown.
      const progress = raft.progress(replica)
      if (progress?.match && progress.lag > 0) lag[node] = (lag[node] ?? 0) + progress.lag
    }
  }
  return lag
}
