import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { Responder } from '../replies.ts'
import type { StampClock } from './stamp-clock.ts'

export interface CloseWaiter {
  /** An expired waiter is dropped without a call. */
  isExpired(now: number): boolean
  onClosed(): void
}

interface ClosingLog {
  proposeDeferred(): void
}

interface ClosingReplica {
  readonly group: GroupId
  readonly log: ClosingLog
  readonly stamp: Stamp
  readonly closedStamp: Stamp
  readonly isLeader: boolean
  readonly mayServe: boolean
  readonly leaderNode: NodeId | undefined
  readonly writes: {
    readonly needsAdjacentEntries: boolean
    commitTime(responder: Responder): void
  }
}

interface Wait {
  readonly stamp: Stamp
  readonly waiter: CloseWaiter
}

interface StampCloserDeps {
  readonly stamps: StampClock
  now(): number
  /** The request may be lost. */
  askLeader(node: NodeId, group: GroupId, stamp: Stamp): void
}

/**
 * The readers that wait until a local replica is closed up to a stamp. A log that is behind gets an
 * empty entry. A prepared part is left to its coordinator or to OrphanChecks, so that no reader
 * aborts a transaction.
 */
export class StampCloser {
  readonly #deps: StampCloserDeps
  /** In descending order of their stamps, so that an entry concerns only the last ones. */
  readonly #waits = new Map<ClosingReplica, Wait[]>()
  /** The logs that have an empty entry in flight. */
  readonly #proposing = new Set<ClosingLog>()
  /** What the followers have asked their leaders for since the last tick. */
  readonly #asked = new Map<ClosingLog, Stamp>()

  constructor(deps: StampCloserDeps) {
    this.#deps = deps
  }

  wait(replica: ClosingReplica, stamp: Stamp, waiter: CloseWaiter): void {
    if (replica.closedStamp >= stamp) return waiter.onClosed()
    const waits = this.#waits.get(replica) ?? []
    const index = indexOfFirst(waits, (other) => other.stamp < stamp)
    waits.splice(index, 0, { stamp, waiter })
    this.#waits.set(replica, waits)
    this.#advance(replica, stamp)
  }

  /** Handles the request of a follower. */
  onRequest(replica: ClosingReplica, stamp: Stamp): void {
    this.#deps.stamps.observe(stamp)
    const isExpired = (): boolean => !replica.isLeader || replica.stamp >= stamp
    if (!isExpired()) this.wait(replica, stamp, { isExpired, onClosed: () => {} })
  }

  /** An entry also closes the partitions of its log that it does not concern. */
  onApplied(log: { replicas(): Iterable<ClosingReplica> }): void {
    if (this.#waits.size > 0) for (const replica of log.replicas()) this.#check(replica)
  }

  tick(): void {
    this.#asked.clear()
    const now = this.#deps.now()
    for (const [replica, waits] of this.#waits) {
      const unexpired = waits.filter(({ waiter }) => !waiter.isExpired(now))
      this.#waits.set(replica, unexpired)
      this.#check(replica)
    }
  }

  #check(replica: ClosingReplica): void {
    const waits = this.#waits.get(replica)
    if (waits === undefined) return
    const { closedStamp } = replica
    const closed = waits.splice(indexOfFirst(waits, ({ stamp }) => stamp <= closedStamp))
    const next = waits.at(-1)
    if (next === undefined) this.#waits.delete(replica)
    else this.#advance(replica, next.stamp)
    const now = this.#deps.now()
    for (const { waiter } of closed) if (!waiter.isExpired(now)) waiter.onClosed()
  }

  #advance(replica: ClosingReplica, stamp: Stamp): void {
    const { stamps } = this.#deps
    // A stamp of the future waits for its time, because no reader may move the clock.
    if (stamp > stamps.next()) return
    if (!replica.isLeader) this.#ask(replica, stamp)
    else if (replica.stamp < stamp) this.#propose(replica)
    else replica.log.proposeDeferred()
  }

  #ask({ log, group, leaderNode, stamp: ofLog }: ClosingReplica, stamp: Stamp): void {
    if (leaderNode === undefined || ofLog >= stamp || (this.#asked.get(log) ?? 0) > ofLog) return
    this.#asked.set(log, stamp)
    this.#deps.askLeader(leaderNode, group, stamp)
  }

  #propose({ log, mayServe, writes }: ClosingReplica): void {
    if (!mayServe || writes.needsAdjacentEntries || this.#proposing.has(log)) return
    probe('replication: a reader asks for an entry that closes a stamp')
    this.#proposing.add(log)
    writes.commitTime({ respond: () => this.#proposing.delete(log), isExpired: () => false })
  }
}
