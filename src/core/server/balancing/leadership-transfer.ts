import type { TimeDeps } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { nodesInLeaderZones } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import { SETTLE_MS } from '../../../base/protocol/timing.ts'
import type { DiskMonitor } from '../../local-replicas/disk-monitor.ts'
import type { FailureDetector } from '../../mesh/links/failure-detector.ts'
import type { PeerLinks } from '../../mesh/links/seed-and-member-links.ts'
import { firstSiblings } from '../../placement/log-changes/log-leaders.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { Part } from '../../runtime/part.ts'

/** The limit on transfers started per tick, since each transfer briefly delays requests. */
const TRANSFERS_MAX = 8

/** Fixed, because the whole shutdown must fit into 10 s. An election replaces a slower transfer. */
const HANDOVER_MS_MAX = 2_000
const HANDOVER_POLL_MS = 50
/**
 * The wait before leadership is returned to a preferred leader that gave it up. That node may be
 * stopping, and a transfer to a node that exits blocks the group for an election timeout.
 */
const RETURN_DELAY_MS = 2 * HANDOVER_MS_MAX

interface TransferDeps {
  readonly health: { isSlow(node: NodeId): boolean }
  readonly nodeReplicas: NodeReplicas
  readonly peerLinks: PeerLinks
}

interface EvictorDeps extends TransferDeps {
  readonly deps: TimeDeps
  readonly diskMonitor: Pick<DiskMonitor, 'level'>
}

interface BalancerDeps extends TransferDeps {
  readonly detector: FailureDetector
  readonly membership: { readonly map: ClusterMap | undefined }
}

/**
 * Transfers leadership to each group's preferred replica, which spreads leaders evenly. While that
 * one cannot lead, a leader outside the leader zones transfers to any replica inside them, and the
 * halves of a large log gather at one leader. A leader with a slow disk or packet loss transfers
 * to any replica without that fault.
 */
export class LeaderBalancer implements Part {
  /**
   * It must differ from the check-quorum period, or balancing could always run just after that
   * check, when all followers look inactive.
   */
  readonly everyMs = 1_100
  readonly onlyWhileServing = true
  readonly #node: BalancerDeps
  readonly #linkedSince = new Map<string, number>()
  /** When each replica was last seen to follow each node. */
  readonly #followedAt = new WeakMap<LogReplica, Map<NodeId, number>>()
  #siblings: { readonly map: ClusterMap; readonly first: ReadonlyMap<LogId, LogId> } | undefined

  constructor(node: BalancerDeps) {
    this.#node = node
  }

  tick(): void {
    const now = this.#node.nodeReplicas.clock.monotonic()
    const linked = new Set(this.#node.detector.relayedNodes)
    for (const { peer } of this.#node.peerLinks.links()) linked.add(peer)
    for (const peer of this.#linkedSince.keys())
      if (!linked.has(peer)) this.#linkedSince.delete(peer)
    for (const peer of linked) if (!this.#linkedSince.has(peer)) this.#linkedSince.set(peer, now)
    const { map } = this.#node.membership
    const inLeaderZones = map === undefined ? new Set<NodeId>() : nodesInLeaderZones(map)
    let remaining = TRANSFERS_MAX
    for (const replica of this.#node.nodeReplicas.logs()) {
      const { isLeader, leaderNode = '' } = replica
      if (!isLeader)
        this.#followedAt.getOrInsertComputed(replica, () => new Map()).set(leaderNode, now)
      else if (remaining > 0) {
        const successors = this.#successorsOf(replica, inLeaderZones)
        if (successors.some((node) => this.#transferTo(node, replica, now))) remaining--
      }
    }
  }

  /** The nodes that should rather lead the log, the best first. */
  #successorsOf(replica: LogReplica, inLeaderZones: ReadonlySet<NodeId>): readonly NodeId[] {
    const { leaderNode = '', locations, group } = replica
    const [preferred = '', ...others] = locations.placement.members.map(({ node }) => node)
    const inZones = others.filter((node) => inLeaderZones.has(node))
    if (this.#node.health.isSlow(leaderNode)) return [preferred, ...inZones, ...others]
    if (leaderNode === preferred) return []
    const sibling = this.#leaderOfSibling(group)
    return inZones.includes(leaderNode)
      ? [preferred, ...inZones.filter((node) => node === sibling)]
      : [preferred, ...inZones, ...others.filter((node) => node === sibling)]
  }

  #leaderOfSibling(log: LogId): NodeId | undefined {
    const { map } = this.#node.membership
    if (map === undefined) return undefined
    if (this.#siblings?.map !== map) this.#siblings = { map, first: firstSiblings(map) }
    const first = this.#siblings.first.get(log)
    return first === undefined ? undefined : this.#node.nodeReplicas.getLog(first)?.leaderNode
  }

  #transferTo(successor: NodeId, replica: LogReplica, now: number): boolean {
    const { raft, leaderNode = '' } = replica
    if (this.#node.health.isSlow(successor)) return false
    const shouldStay = replica.pinnedTerm === raft.currentTerm || isSendingSnapshot(replica)
    if (shouldStay && !this.#node.health.isSlow(leaderNode)) return false
    // Match by node id, because the map and the Raft configuration may have different replica ids
    // for the same node.
    const preferred = raft.configuration.members.find(({ node }) => node === successor)
    if (preferred === undefined) return false
    if (!this.#node.peerLinks.mayLead(preferred.node, replica.group)) return false
    const since = this.#linkedSince.get(preferred.node)
    if (since === undefined || now - since < SETTLE_MS) return false
    const followedAt = this.#followedAt.get(replica)?.get(successor)
    if (followedAt !== undefined && now - followedAt < RETURN_DELAY_MS) return false
    if (!canTakeOver(replica, preferred.replica)) return false
    probe('server: transfers leadership to the preferred replica')
    replica.transfer(preferred.replica)
    return true
  }
}

function canTakeOver(leader: LogReplica, successor: ReplicaId): boolean {
  const { status } = leader.raft
  const progress = leader.raft.progress(successor)
  if (status.transferring || !status.committedInTerm || progress === undefined) return false
  return progress.recentActive && progress.lag === 0
}

/**
 * Whether the leader is sending a snapshot. After a leadership transfer, the new leader would have
 * to send it again.
 */
function isSendingSnapshot({ raft }: LogReplica): boolean {
  return raft.configuration.members.some(({ replica }) => {
    const progress = raft.progress(replica)
    return progress?.state === 'snapshot' && progress.recentActive
  })
}

/** Such a voter cannot remove itself, so as the leader it would hand the leadership back. */
function isAboutToLeave({ raft, locations }: LogReplica, voter: NodeId): boolean {
  const isVoter = (node: NodeId): boolean =>
    raft.configuration.members.some((member) => member.voter && member.node === node)
  return locations.placement.members.every(({ node }) => node !== voter && isVoter(node))
}

/** Moves all leaders off this node before it stops or while its disk space is low. */
export class LeaderEvictor implements Part {
  readonly onlyWhileServing = true
  readonly #node: EvictorDeps

  constructor(node: EvictorDeps) {
    this.#node = node
  }

  tick(): void {
    if (this.#node.diskMonitor.level !== 'ok') this.transferAll()
  }

  /** Transfers leadership where possible. Calls `done` when finished, or after at most 2 s. */
  run(done: () => void): void {
    const { clock, timers } = this.#node.deps
    const deadline = clock.monotonic() + HANDOVER_MS_MAX
    const step = (): void => {
      const isLate = clock.monotonic() >= deadline
      if (isLate) probe('server: stops before all leadership is transferred')
      if (!this.transferAll({ isStopping: true }) || isLate) done()
      else timers.after(HANDOVER_POLL_MS, step)
    }
    step()
  }

  /** Returns whether any transfer is in progress. */
  transferAll({ isStopping } = { isStopping: false }): boolean {
    let isPending = false
    for (const replica of this.#node.nodeReplicas.logs()) {
      isPending ||= replica.awaitsNewLeader
      if (!replica.isLeader) continue
      const transferee = this.#chooseTransferee(replica, isStopping)
      if (transferee === undefined) continue
      isPending = true
      if (!replica.raft.status.transferring) replica.transfer(transferee)
    }
    return isPending
  }

  #chooseTransferee(replica: LogReplica, isStopping: boolean): ReplicaId | undefined {
    let best: { readonly id: ReplicaId; readonly match: number } | undefined
    for (const { replica: id, node, voter } of replica.raft.status.configuration.members) {
      if (!voter || id === replica.id || !this.#node.peerLinks.mayLead(node, replica.group))
        continue
      if (!isStopping && isAboutToLeave(replica, node)) continue
      const progress = replica.raft.progress(id)
      // Writes wait during each attempt, and attempts with a lagging voter could fail for ever.
      if (!isStopping && progress?.lag !== 0) continue
      // A slow disk is the last choice.
      const match = this.#node.health.isSlow(node) ? -1 : (progress?.match ?? 0)
      if (best === undefined || match > best.match) best = { id, match }
    }
    return best?.id
  }
}
