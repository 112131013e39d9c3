import type { Timers } from '../../../base/platform/clock.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { Index } from '../../raft/types.ts'
import type { Replica } from '../replica.ts'
import type { ReplicaHost } from '../replica-host.ts'

interface StalenessDeps {
  readonly host: ReplicaHost
  readonly timers: Timers
  /** `node` is the presumed leader of `groups`. */
  sendQuery(node: NodeId, round: number, groups: readonly GroupId[]): void
  /**
   * `nonce` is echoed from the query. It lets `node` ignore replies to queries from before its
   * restart.
   */
  sendReport(node: NodeId, nonce: number, report: ProgressReport): void
}

export interface ProgressReport {
  readonly round: number
  /** The leader's applied index per group. It covers everything committed before the query. */
  readonly indexes: readonly (readonly [GroupId, Index])[]
}

interface Query {
  readonly nonce: number
  readonly round: number
  readonly groups: readonly GroupId[]
}

interface PlannedQuery {
  readonly groups: GroupId[]
  /** Whether none of the groups is being read. */
  isIdle: boolean
}

/**
 * Round numbers from this one on mark a query as idle. A node that does not know the mark answers
 * at once, and never counts this far itself.
 */
const IDLE_ROUND_MIN = 2 ** 48
/** The query interval for groups that are not being read. */
const IDLE_MS = 1_000
/** The maximum time between a query and the leader's report. Later reports are ignored. */
const ROUND_AGE_MS_MAX = 10_000

/**
 * Measures the staleness of local replicas by querying their leaders. A leader reports only after a
 * ReadIndex round, and staleness counts from the time of the query. So neither a slow network nor a
 * deposed leader can make a state look newer than it is.
 */
export class StalenessRounds {
  readonly #deps: StalenessDeps
  /** The start time of each round, oldest first. */
  readonly #inFlight = new Map<number, number>()
  /** The latest idle query of each peer, until the next heartbeats. */
  readonly #idleQueries = new Map<NodeId, Query>()
  /** Each function sends what has been confirmed so far for one idle query. */
  readonly #incompleteReports: (() => void)[] = []
  #round = 0
  #nextFullRoundAt = 0

  constructor(deps: StalenessDeps) {
    this.#deps = deps
  }

  /**
   * Queries the leaders: at every tick for groups with recent reads, otherwise every IDLE_MS. `now`
   * is monotonic.
   */
  tick(now: number): void {
    for (const [round, requestedAt] of this.#inFlight) {
      if (now - requestedAt < ROUND_AGE_MS_MAX) break
      this.#inFlight.delete(round)
    }
    this.#sendQueries(now)
    for (const flush of this.#incompleteReports.splice(0)) flush()
    if (!this.#deps.host.isHeartbeatTick) return
    for (const [node, query] of this.#idleQueries) this.#answer(node, query)
    this.#idleQueries.clear()
  }

  #sendQueries(now: number): void {
    const { host, sendQuery } = this.#deps
    // Idle groups are all queried in the same tick, so that they share frames and ReadIndex rounds.
    const isFullRound = now >= this.#nextFullRoundAt && host.isHeartbeatTick
    if (isFullRound) this.#nextFullRoundAt = now + IDLE_MS
    const queries = new Map<NodeId, PlannedQuery>()
    for (const replica of host.replicas()) {
      const { staleness } = replica
      if (!isFullRound && !staleness.needsRefresh) continue
      if (replica.isLeader) this.#querySelf(replica, now)
      else if (!addToQuery(replica, queries)) continue
      staleness.needsRefresh = false
    }
    for (const [node, { groups, isIdle }] of queries) {
      const round = ++this.#round + (isIdle ? IDLE_ROUND_MIN : 0)
      this.#inFlight.set(round, now)
      sendQuery(node, round, groups)
    }
  }

  /**
   * Answers a follower's query, on the leader. An idle query waits for the next heartbeats, which
   * then share their network writes with its ReadIndex round. A round of its own would reach most
   * peers, so the writes of an idle node would grow with the square of the cluster's size.
   */
  onQuery(node: NodeId, query: Query): void {
    if (isIdle(query)) this.#idleQueries.set(node, query)
    else this.#answer(node, query)
  }

  /**
   * Groups whose leadership is confirmed in the same turn are answered in one report. The report
   * for an idle query waits for all of its groups, but at most until the next tick.
   */
  #answer(node: NodeId, query: Query): void {
    const { host, timers, sendReport } = this.#deps
    const replicas = query.groups.flatMap((group) => host.get(group) ?? [])
    let awaited = isIdle(query) ? replicas.length : 0
    let indexes: [GroupId, Index][] = []
    const flush = (): void => {
      const report = { round: query.round, indexes }
      awaited = 0
      indexes = []
      if (report.indexes.length > 0) sendReport(node, query.nonce, report)
    }
    if (awaited > 0) this.#incompleteReports.push(flush)
    for (const replica of replicas) {
      const onConfirmed = (): void => {
        if (awaited > 0 ? --awaited === 0 : indexes.length === 0) timers.soon(flush)
        indexes.push([replica.group, replica.state.applied.index])
      }
      this.#confirm(replica, onConfirmed)
    }
  }

  onReport({ round, indexes }: ProgressReport): void {
    const requestedAt = this.#inFlight.get(round)
    if (requestedAt === undefined) return
    for (const [group, index] of indexes) {
      const replica = this.#deps.host.get(group)
      replica?.staleness.record(requestedAt, index, replica.state.applied.index)
    }
  }

  #querySelf(replica: Replica, now: number): void {
    const onConfirmed = (): void => {
      const { index } = replica.state.applied
      replica.staleness.record(now, index, index)
    }
    this.#confirm(replica, onConfirmed)
  }

  /** Calls `run` once leadership is confirmed. Ignores failure, since queries are repeated. */
  #confirm(replica: Replica, run: () => void): void {
    const { host } = this.#deps
    const until = host.clock.monotonic() + ROUND_AGE_MS_MAX
    host.readIndex.request(replica, { run, fail: () => {}, isExpired: (now) => now > until })
  }
}

const isIdle = ({ round }: Query): boolean => round >= IDLE_ROUND_MIN

function addToQuery(replica: Replica, queries: Map<NodeId, PlannedQuery>): boolean {
  const leader = replica.leaderNode
  if (leader === undefined) return false
  const query = queries.get(leader) ?? { groups: [], isIdle: true }
  query.groups.push(replica.group)
  if (replica.staleness.needsRefresh) query.isIdle = false
  queries.set(leader, query)
  return true
}
