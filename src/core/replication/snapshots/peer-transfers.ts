import { probe } from '../../../base/platform/code-probe.ts'
import { sum } from '../../../base/platform/sum.ts'
import { SIZE_PRECISION_BYTES } from '../../../base/protocol/cluster/balance.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { HealthReport, TransferProgress } from '../../../base/protocol/health/report.ts'
import {
  type LogId,
  type NodeId,
  partitionOfGroup,
  type ReplicaId
} from '../../../base/protocol/ids.ts'
import { SNAPSHOT_ORDER } from '../../../base/protocol/links/node-messages.ts'
import {
  ABSENT_MS,
  LOCAL_COMMIT_MS,
  REPLY_MS,
  SLOW_REPLY_MS
} from '../../../base/protocol/timing.ts'
import type { Index } from '../../raft/types.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { PeerCopy } from './discard-rule.ts'

/** Concurrent outgoing transfers per node. */
export const SENDING_MAX = 2
/** A follower that cannot begin within this time drops the order. It usually needs a flush. */
export const ORDER_MS = SLOW_REPLY_MS

export interface PeerTransfersDeps {
  readonly self: NodeId
  readonly nodeReplicas: Pick<NodeReplicas, 'getLog' | 'clock' | 'links' | 'diskSpace'>
  readonly map: () => ClusterMap | undefined
  readonly reportOf: (peer: NodeId) => HealthReport | undefined
  readonly copyOn: (node: NodeId, log: LogId) => PeerCopy
  readonly isLinked: (node: NodeId) => boolean
  /** The earliest snapshot of the log that the disk of `node` has room for. */
  readonly indexMinFor: (log: LogReplica, node: NodeId) => Index
  readonly sendOrder: (node: NodeId, parts: readonly Uint8Array[]) => void
}

/** A snapshot of the log of the local `replica`, on its way to `node`. */
export interface Transfer {
  readonly replica: LogReplica
  readonly node: NodeId
  readonly progress: TransferProgress
}

interface PeerTransfer extends Transfer {
  readonly sender: NodeId
  /** It is given up then, unless a report lists it. */
  readonly until: number
}

/**
 * The snapshots that other nodes send for the logs of this node. Their health reports list them, so
 * a new leader knows of a running transfer, and forgets it when its sender fails.
 */
export class PeerTransfers {
  readonly #deps: PeerTransfersDeps
  #reported: readonly PeerTransfer[] = []
  /** Those that this node has asked for, until a report lists them. */
  #ordered: PeerTransfer[] = []

  constructor(deps: PeerTransfersDeps) {
    this.#deps = deps
  }

  get all(): readonly Transfer[] {
    return [...this.#reported, ...this.#ordered]
  }

  find(replica: LogReplica, node: NodeId): Transfer | undefined {
    return this.all.find(isTo(replica, node))
  }

  tick(now: number): void {
    const { map, isLinked, reportOf } = this.#deps
    const reported = (map()?.nodes ?? []).flatMap(({ id }) => this.#reportedBy(id, now))
    // A silent sender may return. A voter does not wait for that, as a majority may depend on it.
    const silent = this.#reported.filter(
      ({ replica, node, sender, until }) =>
        now < until && reportOf(sender) === undefined && isLearnerOn(node, replica)
    )
    this.#reported = [...reported, ...silent]
    this.#ordered = this.#ordered.filter(
      ({ replica, node, sender, until }) =>
        now < until && isLinked(sender) && !reported.some(isTo(replica, node))
    )
  }

  /** Leaves out the snapshots that the local log could not continue. */
  #reportedBy(sender: NodeId, now: number): readonly PeerTransfer[] {
    const { self, nodeReplicas, reportOf, isLinked, indexMinFor } = this.#deps
    return (reportOf(sender)?.snapshots ?? []).flatMap(({ log, node, progress }) => {
      const replica = nodeReplicas.getLog(log)
      if (!replica || !progress || node === self || !isLinked(sender)) return []
      const indexMin = Math.max(replica.raft.status.firstIndex - 1, indexMinFor(replica, node))
      return progress.index < indexMin
        ? []
        : [{ replica, node, progress, sender, until: now + ABSENT_MS }]
    })
  }

  /**
   * The follower that should send to a new member on `node`, if any. One in the receiver's zone is
   * best. Otherwise any nearby one spares the leader, unless it has more than `ownCount` transfers.
   */
  followerFor(leader: LogReplica, node: NodeId, ownCount: number): NodeId | undefined {
    const { self, nodeReplicas } = this.#deps
    const map = this.#deps.map()
    if (map === undefined || !isWorthOrdering(map, leader)) return undefined
    const zoneOf = (id: NodeId) => map.nodes.find((one) => one.id === id)?.zone
    const sharesZone = (id: NodeId): boolean => zoneOf(node) !== '' && zoneOf(id) === zoneOf(node)
    const isNearby = (id: NodeId): boolean =>
      (nodeReplicas.links.roundTripMs(id) ?? 0) < LOCAL_COMMIT_MS
    const able = leader.raft.configuration.members
      .filter((one) => one.voter && one.node !== self && this.#canSend(one.node, leader.group))
      .map((one) => one.node)
    const candidates = [...able, self].some(sharesZone)
      ? [...able, self].filter(sharesZone)
      : [...able.filter(isNearby), self]
    const countOf = (id: NodeId): number => (id === self ? ownCount : this.#countOf(id))
    const [best] = candidates.sort((a, b) => countOf(a) - countOf(b))
    return best === self ? undefined : best
  }

  #canSend(follower: NodeId, log: LogId): boolean {
    const { nodeReplicas, copyOn, reportOf } = this.#deps
    const { slowSyncMs, loss, unlinked } = reportOf(follower) ?? {}
    const isCutOff = unlinked?.some((node) => node === this.#deps.self || this.#deps.isLinked(node))
    if (slowSyncMs !== undefined || loss?.losesPackets || isCutOff) return false
    // A long read keeps old values on the disk.
    const hasRoom = nodeReplicas.diskSpace.levelOf(follower) === 'ok'
    return hasRoom && copyOn(follower, log) === 'current' && this.#countOf(follower) < SENDING_MAX
  }

  #countOf(follower: NodeId): number {
    const ordered = this.#ordered.filter(({ sender }) => sender === follower)
    return ordered.length + (this.#deps.reportOf(follower)?.snapshots?.length ?? 0)
  }

  /** Asks `sender` for a snapshot that is no older than the leader's own, which is at `index`. */
  order(sender: NodeId, receiver: Receiver, index: Index): Transfer {
    const { nodeReplicas, sendOrder } = this.#deps
    const { replica, to, node } = receiver
    const { group, id: from, raft } = replica
    probe('replication: a leader asks a follower to send a snapshot')
    const order = { group, from, to, term: raft.currentTerm, indexMin: index }
    sendOrder(sender, SNAPSHOT_ORDER.encode(order))
    const until = nodeReplicas.clock.monotonic() + ORDER_MS + REPLY_MS * nodeReplicas.links.slowdown
    const progress = { index, acknowledgedBytes: 0, partitions: 0, bytes: 0 }
    const ordered = { replica, node, progress, sender, until }
    this.#ordered.push(ordered)
    return ordered
  }
}

/** The member `to` of the log of the local `replica`, which is on `node`. */
export interface Receiver {
  readonly replica: LogReplica
  readonly to: ReplicaId
  readonly node: NodeId
}

const isTo =
  (replica: LogReplica, node: NodeId) =>
  (transfer: Transfer): boolean =>
    transfer.replica === replica && transfer.node === node

const isLearnerOn = (node: NodeId, { raft }: LogReplica): boolean =>
  raft.configuration.members.some((one) => one.node === node && !one.voter)

/** A small log is copied before a follower could begin. */
function isWorthOrdering({ balance }: ClusterMap, { states }: LogReplica): boolean {
  const bytes = sum(states.groups.map((group) => balance?.bytes?.[partitionOfGroup(group)] ?? 0))
  return bytes >= SIZE_PRECISION_BYTES
}
