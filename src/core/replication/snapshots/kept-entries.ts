import type { LogId, NodeId } from '../../../base/protocol/ids.ts'
import { ABSENT_MS, RECENT_MS } from '../../../base/protocol/timing.ts'
import type { Index } from '../../raft/types.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { LogTruncator } from '../maintenance/log-truncation.ts'
import type { NodeReplicas } from '../node-replicas.ts'

/** A follower that lags by at most this many entries counts as caught up. */
const LAG_ENTRIES_MAX = 256

export interface KeptEntriesDeps {
  readonly nodeReplicas: Pick<NodeReplicas, 'getLog' | 'clock'>
  readonly truncator: Pick<LogTruncator, 'pin' | 'unpin' | 'isOverUsualLimit'>
  readonly isLinked: (node: NodeId) => boolean
  /** Whether `node` reports that it has caught up, however poorly it is connected. */
  readonly isCurrent: (node: NodeId, log: LogId) => boolean
}

interface Receiver {
  readonly replica: LogReplica
  readonly node: NodeId
  readonly pin: number
  /** When its transfer was last seen running. */
  readonly seenAt: number
  readonly linkedAt: number
  /** The index with which it has caught up. Set once it lags only slightly. */
  caughtUpAt?: Index
}

/**
 * Keeps the log entries that follow a snapshot until its receiver has them. Followers do so too,
 * because any of them may be the leader by then.
 */
export class KeptEntries {
  readonly #deps: KeptEntriesDeps
  readonly #receivers = new Map<string, Receiver>()
  #pins = 0

  constructor(deps: KeptEntriesDeps) {
    this.#deps = deps
  }

  /**
   * Call when a transfer of the snapshot at `index` begins, and before each `tick` while it runs.
   */
  keep(replica: LogReplica, node: NodeId, index: Index): void {
    const { nodeReplicas, truncator, isLinked } = this.#deps
    const key = keyOf(replica, node)
    const seenAt = nodeReplicas.clock.monotonic()
    const known = this.#receivers.get(key)
    const pin = known?.pin ?? ++this.#pins
    const linkedAt = known === undefined || isLinked(node) ? seenAt : known.linkedAt
    this.#receivers.set(key, { replica, node, pin, seenAt, linkedAt })
    // The sender may be another node, which waits longer because its own log is smaller.
    if (seenAt - linkedAt > ABSENT_MS && truncator.isOverUsualLimit) truncator.unpin(pin)
    else truncator.pin(pin, replica.group, index)
  }

  release(replica: LogReplica, node: NodeId): void {
    const receiver = this.#receivers.get(keyOf(replica, node))
    if (receiver !== undefined) this.#deps.truncator.unpin(receiver.pin)
    this.#receivers.delete(keyOf(replica, node))
  }

  /** `now` is the time at which this tick began. */
  tick(now: number): void {
    for (const receiver of this.#receivers.values())
      if (receiver.seenAt < now && !this.#isBehind(receiver, now))
        this.release(receiver.replica, receiver.node)
  }

  /**
   * A short lag is not enough: a log that is too large would drop those few entries next. So the
   * receiver must also get every entry that existed when its lag became short.
   */
  #isBehind(receiver: Receiver, now: number): boolean {
    const { nodeReplicas, isLinked, isCurrent } = this.#deps
    const { replica, node, seenAt } = receiver
    const { raft, group } = replica
    const member = raft.configuration.members.findLast((one) => one.node === node)
    if (member === undefined || nodeReplicas.getLog(group) !== replica || !isLinked(node))
      return false
    // A follower does not learn whether the transfer has failed.
    if (!replica.isLeader) return !isCurrent(node, group) && now - seenAt < RECENT_MS
    const match = raft.progress(member.replica)?.match ?? 0
    const { lastIndex } = raft.status
    if (match + LAG_ENTRIES_MAX >= lastIndex) receiver.caughtUpAt ??= lastIndex
    return match < (receiver.caughtUpAt ?? lastIndex)
  }
}

const keyOf = ({ group }: LogReplica, node: NodeId): string => `${group} ${node}`
