import type { Timers } from '../platform/clock.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import type { Index } from '../raft/types.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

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
    // Idle groups are all queried in the same tick, so that they share frames and ReadIndex rounds.
    const isFullRound = now >= this.#nextFullRoundAt
    if (isFullRound) this.#nextFullRoundAt = now + IDLE_MS
    const groupsByLeader = new Map<NodeId, GroupId[]>()
    for (const replica of this.#deps.host.replicas()) {
      const { staleness } = replica
      if (!isFullRound && !staleness.needsRefresh) continue
      if (replica.isLeader) this.#querySelf(replica, now)
      else if (!addToQuery(replica, groupsByLeader)) continue
      staleness.needsRefresh = false
    }
    for (const [node, groups] of groupsByLeader) {
      this.#inFlight.set(++this.#round, now)
      this.#deps.sendQuery(node, this.#round, groups)
    }
  }

  /**
   * Answers a follower's query, on the leader. Groups whose leadership is confirmed in the same
   * turn are answered in one report.
   */
  onQuery(
    node: NodeId,
    query: {
      readonly nonce: number
      readonly round: number
      readonly groups: readonly GroupId[]
    }
  ): void {
    const { host, timers, sendReport } = this.#deps
    let indexes: [GroupId, Index][] = []
    const flush = (): void => {
      const report = { round: query.round, indexes }
      indexes = []
      sendReport(node, query.nonce, report)
    }
    for (const group of query.groups) {
      const replica = host.get(group)
      if (replica === undefined) continue
      const onConfirmed = (): void => {
        if (indexes.length === 0) timers.soon(flush)
        indexes.push([group, replica.state.applied.index])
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

function addToQuery(replica: Replica, groupsByLeader: Map<NodeId, GroupId[]>): boolean {
  const leader = replica.leaderNode
  if (leader === undefined) return false
  const groups = groupsByLeader.get(leader)
  if (groups === undefined) groupsByLeader.set(leader, [replica.group])
  else groups.push(replica.group)
  return true
}
