import { probe } from '../../../../base/platform/code-probe.ts'
import type { Member } from '../../../../base/protocol/cluster-map.ts'
import { REPAIR_IN_PLACE_SINCE, SHARED_LOGS_SINCE } from '../../../../base/protocol/formats.ts'
import type { GroupId, NodeId } from '../../../../base/protocol/ids.ts'
import type { LogReplica } from '../../../replication/log/log-replica.ts'
import type { ReplicaHost } from '../../../replication/replica-host.ts'
import type { Snapshots } from '../../../replication/snapshots/snapshots.ts'
import { StateDamaged } from '../../../state/damage.ts'
import type { WriteBackCache } from '../../../storage/cache/write-back-cache.ts'
import type { NodeDeps } from '../../ports.ts'
import { type DamageMarks, UnusableData } from '../identity/identity.ts'

/** A damaged replica campaigns only after this many election timeouts without a leader. */
const TIMEOUTS_BEFORE_CAMPAIGN = 5
/** How often a leader looks for damaged followers. Their nodes report once a second. */
const REPAIR_CHECK_MS = 1_000

export interface DamageDeps {
  /** The logs whose replicas are recorded on disk as damaged. */
  readonly marks: () => DamageMarks
  readonly saveMarks: (marks: DamageMarks) => void
  /** Ends the replica's requests, and tells the other nodes. */
  readonly onMarked: (group: GroupId) => void
  /** Whether `node` is reachable and has an intact replica of the group. */
  readonly mayLead: (node: NodeId, group: GroupId) => boolean
  readonly isDamaged: (peer: NodeId, group: GroupId) => boolean
  readonly fatal: (fault: Error) => void
}

interface DamagedReplicasDeps extends DamageDeps, Pick<NodeDeps, 'timers' | 'logger' | 'limits'> {
  readonly host: ReplicaHost
  readonly cache: WriteBackCache
  readonly snapshots: () => Snapshots
}

/**
 * Takes replicas with a damaged state out of service, while the node serves its other groups. The
 * node's status tells the leaders, which send a snapshot. In a cluster of an older version, the
 * placement driver replaces each damaged replica with a new one on the same node instead.
 */
export class DamagedReplicas {
  readonly #deps: DamagedReplicasDeps
  #repairCheckAt = 0
  /** Further damage in marked logs. One block can concern all partitions, and saving is slow. */
  readonly #unsaved = new Map<LogReplica, readonly GroupId[]>()

  constructor(deps: DamagedReplicasDeps) {
    this.#deps = deps
  }

  isMarked(group: GroupId): boolean {
    return this.#deps.marks().damaged.includes(group)
  }

  /** Confines the damage of one group to its replica. Any other fault stops the node. */
  onFault(fault: Error): void {
    if (fault instanceof StateDamaged) this.mark(fault.group, fault.message)
    else this.#deps.fatal(fault)
  }

  /**
   * Marks the whole log of the partition, even in the middle of a read or entry. Stops the node if
   * no other replica exists. `foundIn` is for a log whose damage has kept it from opening that
   * partition.
   */
  mark(group: GroupId, reason: string, foundIn: readonly GroupId[] = [group]): void {
    const { host, cache, logger, timers } = this.#deps
    const replica = host.logOf(group)
    if (replica === undefined || host.isStopped) return
    if (replica.damage !== undefined) {
      this.#unsaved.set(replica, [...new Set([...(this.#unsaved.get(replica) ?? []), ...foundIn])])
      return
    }
    replica.markDamaged(reason)
    const groups = Array.from(replica.replicas(), (one) => one.group)
    for (const one of groups) cache.abandon(one)
    if (isOnlyVoter(replica)) {
      const advice =
        'No other replica can repair it. If a restart fails too, restore a backup into a new ' +
        'cluster; `keymesh recover --accept-data-loss` makes one that has the intact partitions ' +
        'of this node'
      this.#deps.fatal(new UnusableData(`${reason}. ${advice}`))
      return
    }
    probe('server: takes a damaged replica out of service')
    if (replica.isDiscarded) logger.log('warn', 'replica discarded', { log: replica.group })
    else logger.log('error', 'replica damaged', { reason })
    this.#save(replica, foundIn)
    timers.soon(() => {
      if (host.isStopped) return
      for (const one of groups) this.#deps.onMarked(one)
      replica.waits.failAll()
    })
  }

  /** Durably marks a replica whose state is about to be deleted, to make room for a snapshot. */
  markDiscarded(replica: LogReplica): void {
    replica.isDiscarded = true
    this.mark(replica.group, 'the disk has no room for a snapshot beside the old state', [])
    this.#save(replica, [])
  }

  /** `keymesh recover` trusts the other partitions of the log. */
  #save({ group: log, clusterVersion }: LogReplica, partitions: readonly GroupId[]): void {
    const { damaged, damageFoundIn: known = [] } = this.#deps.marks()
    const found = (clusterVersion < SHARED_LOGS_SINCE ? [] : partitions)
      .filter((group) => !known.some((pair) => pair[0] === log && pair[1] === group))
      .map((group) => [log, group] as const)
    if (damaged.includes(log) && found.length === 0) return
    this.#saveMarks([...new Set([...damaged, log])], [...known, ...found])
  }

  #saveMarks(damaged: readonly GroupId[], found: DamageMarks['damageFoundIn'] = []): void {
    const own = found.filter(([log]) => damaged.includes(log))
    this.#deps.saveMarks({ damaged, damageFoundIn: own.length === 0 ? undefined : own })
  }

  /** Call when the group's replica has been repaired, or removed from this node. */
  unmark(group: GroupId): void {
    // Saving blocks the event loop for two syncs.
    if (!this.isMarked(group)) return
    const { damaged, damageFoundIn } = this.#deps.marks()
    this.#saveMarks(
      damaged.filter((other) => other !== group),
      damageFoundIn
    )
  }

  tick(now: number): void {
    for (const [replica, foundIn] of this.#unsaved) {
      if (this.#deps.host.getLog(replica.group) === replica) this.#save(replica, foundIn)
      this.#unsaved.delete(replica)
    }
    for (const group of this.#deps.marks().damaged) {
      const replica = this.#deps.host.getLog(group)
      if (replica?.damage !== undefined) this.#handOverLog(replica)
    }
    if (now < this.#repairCheckAt) return
    this.#repairCheckAt = now + REPAIR_CHECK_MS
    for (const replica of this.#deps.host.logs()) {
      if (replica.isLeader && replica.clusterVersion >= REPAIR_IN_PLACE_SINCE)
        this.#repairFollowers(replica)
    }
  }

  #repairFollowers(leader: LogReplica): void {
    const snapshots = this.#deps.snapshots()
    for (const { replica, node } of leader.raft.configuration.members) {
      if (!this.#deps.isDamaged(node, leader.group)) continue
      if (!snapshots.isRequested(leader, replica)) snapshots.request(leader, [replica])
    }
  }

  /**
   * If only damaged replicas have the latest entries, no intact one can win an election. A damaged
   * one then leads just long enough to copy those entries and transfer its leadership.
   */
  #handOverLog(replica: LogReplica): void {
    const { raft, group, id } = replica
    const { mayLead, limits } = this.#deps
    // A follower that needs a snapshot cannot catch up with a damaged leader.
    const matchOf = ({ replica: other }: Member): number => raft.progress(other)?.match ?? 0
    const [successor] = raft.configuration.members
      .filter((member) => member.voter && member.replica !== id && mayLead(member.node, group))
      .sort((a, b) => matchOf(b) - matchOf(a))
    if (raft.isLeader) {
      if (successor === undefined) replica.stepDown()
      else if (!raft.transferring) replica.transfer(successor.replica)
    } else if (successor && raft.silentTicks >= TIMEOUTS_BEFORE_CAMPAIGN * limits.electionTicks) {
      replica.campaign()
    }
  }
}

function isOnlyVoter({ id, raft }: LogReplica): boolean {
  const voters = raft.configuration.members.filter(({ voter }) => voter)
  return voters.length === 1 && voters[0]?.replica === id
}
