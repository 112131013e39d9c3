import type { Timers } from '../platform/clock.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import type { Index } from '../raft/types.ts'
import type { Replica } from './replica.ts'
import type { ReplicaHost } from './replica-host.ts'

export interface StalenessDeps {
  readonly host: ReplicaHost
  readonly timers: Timers
  /** Asks `node`, which leads these groups as far as known here. */
  sendQuery(node: NodeId, round: number, groups: readonly GroupId[]): void
  /** Answers round `round` of `node`, which it asked in its life `nonce`. */
  sendReport(node: NodeId, nonce: number, report: ProgressReport): void
}

export interface ProgressReport {
  readonly round: number
  /** Each with the applied index of its leader, at or after everything committed by then. */
  readonly indexes: readonly (readonly [GroupId, Index])[]
}

/** Without reads that want to know, a leader is asked so often. */
const IDLE_MS = 1_000
/** An answer that comes later is of no use any more. */
const ROUND_AGE_MS_MAX = 10_000

/**
 * Lets each replica know how old its state is: asks the leader of its group, which answers only
 * after a majority confirmed it (see ReadRounds), and counts the age from the moment of asking. So
 * neither a slow network nor a leader that was replaced unawares makes a state look newer than it
 * is. Groups of one leader share a frame; those that are being read are asked at every tick.
 */
export class StalenessRounds {
  readonly #deps: StalenessDeps
  /** Rounds asked, oldest first, and when. */
  readonly #inFlight = new Map<number, number>()
  #round = 0
  #nextFullRoundAt = 0

  constructor(deps: StalenessDeps) {
    this.#deps = deps
  }

  /** Call it at each tick of the node; `now` is monotonic. */
  tick(now: number): void {
    for (const [round, requestedAt] of this.#inFlight) {
      if (now - requestedAt < ROUND_AGE_MS_MAX) break
      this.#inFlight.delete(round)
    }
    // All at the same time: a frame and a round cost more than what is in them.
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

  /** `node` asks how far the groups that we lead are. Groups of one answer were ready together. */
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

  /** Whoever asked in vain learns nothing, and asks again. */
  #confirm(replica: Replica, run: () => void): void {
    const { host } = this.#deps
    const until = host.clock.monotonic() + ROUND_AGE_MS_MAX
    host.read(replica, { run, fail: () => {}, isExpired: (now) => now > until })
  }
}

/** False: nobody is known who could be asked. */
function addToQuery(replica: Replica, groupsByLeader: Map<NodeId, GroupId[]>): boolean {
  const leader = replica.leaderNode
  if (leader === undefined) return false
  const groups = groupsByLeader.get(leader)
  if (groups === undefined) groupsByLeader.set(leader, [replica.group])
  else groups.push(replica.group)
  return true
}
