import { probe } from '../../base/platform/code-probe.ts'
import type { Member } from '../../base/protocol/cluster/map.ts'
import {
  type GroupId,
  groupName,
  type LogId,
  type NodeId,
  type ReplicaId
} from '../../base/protocol/ids.ts'
import type { DamageMarks } from '../mesh/identity/identity.ts'
import type { LogReplica } from '../replication/log/log-replica.ts'
import type { ReplicaStorage } from '../replication/maintenance/flusher.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { UnusableData } from '../runtime/unusable-data.ts'
import { StateDamaged } from '../state/rows/damage.ts'
import { IndexDamaged, StoreDamaged } from '../storage/errors.ts'
import { Findings } from './repair/findings.ts'

/*
 * Damage to stored data takes one replica out of service, and the node serves its other logs.
 * Reads, entries, the check at the start (state-verifier.ts) and scrubs (scrubber.ts) all report it
 * here. Damage to the Raft log is handled apart, in lost-records/.
 *
 * The replica of a log is in one of these states:
 * - intact.
 * - repairable: its unflushed changes are given up, and repair/ restores the rows of its last flush
 *   from any peer. It is then opened as after a restart, and applies its log again.
 * - distrusted: only a snapshot can replace its state. No checksum can refute the damage, or a
 *   split or merge that other logs build on has followed its last flush.
 * - in quarantine: no peer could supply some rows, so it serves without them, and requests that
 *   need them fail (repair/quarantines.ts). It becomes repairable again when a retry is due.
 *
 * A repairable or distrusted replica still votes and stores entries, because its log is intact and
 * a majority may depend on it. Its mark is saved, so that a restart does not put it back into
 * service. An only voter saves none, since no peer could clear it. If it can neither repair itself
 * nor use a quarantine, the node stops.
 *
 * The invariant is that known damage changes no result: a replica answers as an intact one would,
 * or not at all. A repair therefore trusts no peer. Each flush stores the sum of the hashes of a
 * partition's rows, and that sum decides whether the fetched rows are the right ones.
 *
 * Rows are repaired in place because a snapshot copies the whole log's state, and needs a leader
 * with an intact copy. Replicas that are damaged in different rows can still repair each other.
 */

/** A damaged replica campaigns only after this many election timeouts without a leader. */
const TIMEOUTS_BEFORE_CAMPAIGN = 5

export interface DamageDeps {
  /** The logs whose replicas are recorded on disk as damaged. */
  readonly marks: () => DamageMarks
  readonly saveMarks: (changes: Partial<DamageMarks>) => void
  /** Ends the replica's requests, and tells the other nodes. */
  readonly onMarked: (group: GroupId) => void
  /** Whether `node` is reachable and has an intact replica of the group. */
  readonly mayLead: (node: NodeId, group: GroupId) => boolean
  readonly fatal: (fault: Error) => void
}

interface DamagedReplicasDeps
  extends DamageDeps,
    Pick<NodeDeps, 'logger' | 'limits'>,
    ReplicaStorage {
  readonly startRepairs: () => void
}

interface Mark {
  readonly reason: string
  readonly foundIn: readonly GroupId[]
  /** Whether the replica is right again once its rows match their checksums. */
  readonly isRepairable: boolean
}

/** Takes replicas with a damaged state out of service. `Repairs` brings them back. */
export class DamagedReplicas {
  readonly counts = { marks: 0 }
  readonly findings: Findings
  readonly #deps: DamagedReplicasDeps
  readonly #repairable = new WeakSet<LogReplica>()
  readonly #needingLostRows = new WeakSet<LogReplica>()
  /** Further damage in marked logs. One block can concern all partitions, and saving is slow. */
  readonly #unsaved = new Map<LogReplica, readonly GroupId[]>()

  constructor(deps: DamagedReplicasDeps) {
    this.#deps = deps
    this.findings = new Findings(deps.cache)
  }

  isMarked(group: GroupId): boolean {
    return this.#deps.marks().damaged.includes(group)
  }

  /** Whether the log is marked for a reason that no checksum can refute. */
  isDistrusted(log: LogId): boolean {
    return this.isMarked(log) && !this.#deps.marks().repairable?.includes(log)
  }

  /**
   * Whether the replica is damaged, and may return to its last flush. It may not if a split or a
   * merge has followed that flush, because other logs on this node already build on it.
   */
  isRepairable(replica: LogReplica): boolean {
    const { nodeReplicas, flusher } = this.#deps
    if (!this.#repairable.has(replica) || nodeReplicas.getLog(replica.group) !== replica)
      return false
    return !replica.isDormant && flusher.durableIndex(replica) >= replica.changedAt
  }

  /** Whether the replica has stopped at an entry that needs a row in quarantine. */
  needsLostRow(replica: LogReplica): boolean {
    return this.#needingLostRows.has(replica)
  }

  /**
   * Confines the damage of one group to its replica. Any other fault stops the node. `log` is for a
   * log whose damage has kept it from opening that group.
   */
  onFault(fault: Error, log?: LogId): void {
    if (fault instanceof IndexDamaged) return this.#onIndexDamaged(fault)
    if (!(fault instanceof StateDamaged)) return this.#deps.fatal(fault)
    if (this.#deps.nodeReplicas.isStopped) return
    const { group, place, message: reason } = fault
    const replica = this.#deps.nodeReplicas.logOf(group)
    // The repair of rows would compact the block, which hides where its bit has flipped.
    if (place.isCorrectable && replica && isOnlyVoter(replica))
      return this.#deps.fatal(new StoreDamaged(reason))
    const { quarantine } = this.#deps.cache.table(group)
    if (place.row && quarantine?.covers(place.row)) {
      // A read fails by itself. Only an entry cannot be left out.
      if (!replica?.isStatePartial) return
      if (quarantine.mode !== 'catching-up') this.#needingLostRows.add(replica)
    }
    this.findings.add(fault)
    this.#mark(log ?? group, { reason, foundIn: [group], isRepairable: true })
  }

  #onIndexDamaged({ message: reason, block }: IndexDamaged): void {
    if (this.#deps.nodeReplicas.isStopped) return
    this.#deps.logger.log('warn', 'key index damaged', { reason })
    this.#deps.cache.keyIndex.onDamagedBlock(block)
  }

  /** Marks the log of the partition as one that only a snapshot can repair. */
  mark(group: GroupId, reason: string, foundIn: readonly GroupId[] = [group]): void {
    this.#mark(group, { reason, foundIn, isRepairable: false })
  }

  /** Like `mark`, before the log is opened. */
  markUnopened(log: LogId): void {
    const marks = this.#deps.marks()
    if (!this.isMarked(log)) this.#saveMarks({ ...marks, damaged: [...marks.damaged, log] })
  }

  /** Call for a log that was opened without its state, because it was marked before. */
  restoreMark(log: LogId): void {
    const reason = `the replica of ${groupName(log)} on this node is marked as damaged`
    this.#mark(log, { reason, foundIn: [], isRepairable: !this.isDistrusted(log) })
  }

  /** Marks the whole log of the partition, even in the middle of a read or entry. */
  #mark(group: GroupId, { reason, foundIn, isRepairable }: Mark): void {
    const { nodeReplicas, cache, logger } = this.#deps
    const replica = nodeReplicas.logOf(group)
    if (replica === undefined || nodeReplicas.isStopped) return
    const groups = Array.from(replica.replicas(), (one) => one.group)
    if (replica.damage !== undefined) {
      if (!isRepairable) for (const one of groups) cache.giveUpRepair(one)
      if (!isRepairable && this.#repairable.delete(replica)) this.#save(replica, foundIn)
      this.#unsaved.set(replica, [...new Set([...(this.#unsaved.get(replica) ?? []), ...foundIn])])
      return
    }
    replica.markDamaged(reason, this.#successorOf(replica))
    if (isRepairable && !replica.isDormant) this.#repairable.add(replica)
    for (const one of groups) cache.abandon(one, { isRepairable })
    // The only voter saves no mark, because no peer could clear it. A restart checks it again.
    if (!isOnlyVoter(replica)) this.#save(replica, foundIn)
    else if (!this.isRepairable(replica)) return this.stopIfOnlyVoter(replica)
    probe('integrity: takes a damaged replica out of service')
    if (replica.isDiscarded) logger.log('warn', 'replica discarded', { log: replica.group })
    else {
      logger.log('error', 'replica damaged', { reason })
      this.counts.marks++
    }
    nodeReplicas.afterTurn(() => {
      for (const one of groups) this.#deps.onMarked(one)
      replica.waits.failAll()
      this.#deps.startRepairs()
    })
  }

  /** Durably marks a replica whose state is about to be deleted, to make room for a snapshot. */
  markDiscarded(replica: LogReplica): void {
    replica.isDiscarded = true
    this.mark(replica.group, 'the disk has no room for a snapshot beside the old state', [])
    this.#save(replica, [])
  }

  /** Call when the damage of `replica` is certain. */
  stopIfOnlyVoter(replica: LogReplica): void {
    if (!isOnlyVoter(replica)) return
    const advice =
      'No other replica can repair it. If a restart fails too, run `keymesh recover ' +
      '--accept-data-loss` with the data directories of all nodes, which keeps the intact ' +
      'keys. Or restore a backup into a new cluster'
    this.#deps.fatal(new UnusableData(`${replica.damage}. ${advice}`))
  }

  /** `keymesh recover` trusts the other partitions of the log. */
  #save(replica: LogReplica, partitions: readonly GroupId[]): void {
    const log = replica.group
    const { damaged, damageFoundIn: known = [], repairable = [] } = this.#deps.marks()
    const found = partitions
      .filter((group) => !known.some((pair) => pair[0] === log && pair[1] === group))
      .map((group) => [log, group] as const)
    const isRepairable = this.isRepairable(replica)
    const isKnown = damaged.includes(log) && repairable.includes(log) === isRepairable
    if (isKnown && found.length === 0) return
    this.#saveMarks({
      damaged: [...new Set([...damaged, log])],
      damageFoundIn: [...known, ...found],
      repairable: [...repairable.filter((other) => other !== log), ...(isRepairable ? [log] : [])]
    })
  }

  /** Leaves out the details of logs that are not in `damaged`. */
  #saveMarks({ damaged, damageFoundIn = [], repairable = [] }: DamageMarks): void {
    const unlessEmpty = <T>(items: readonly T[]) => (items.length === 0 ? undefined : items)
    this.#deps.saveMarks({
      damaged,
      damageFoundIn: unlessEmpty(damageFoundIn.filter(([log]) => damaged.includes(log))),
      repairable: unlessEmpty(repairable.filter((log) => damaged.includes(log)))
    })
  }

  /** Call when the group's replica has been repaired, or removed from this node. */
  unmark(group: GroupId): void {
    // Saving blocks the event loop for two syncs.
    if (!this.isMarked(group)) return
    const marks = this.#deps.marks()
    this.#saveMarks({ ...marks, damaged: marks.damaged.filter((other) => other !== group) })
  }

  tick(): void {
    const { nodeReplicas, marks } = this.#deps
    for (const { damage } of this.findings.all()) {
      if (nodeReplicas.get(damage.group)?.hasState) this.onFault(damage)
    }
    for (const group of marks().damaged) {
      const replica = nodeReplicas.getLog(group)
      if (replica?.damage === undefined) continue
      this.#save(replica, this.#unsaved.get(replica) ?? [])
      this.#handOverLog(replica)
    }
    this.#unsaved.clear()
  }

  /**
   * If only damaged replicas have the latest entries, no intact one can win an election. A damaged
   * one then leads just long enough to copy those entries and transfer its leadership.
   */
  #handOverLog(replica: LogReplica): void {
    const { raft } = replica
    const successor = this.#successorOf(replica)
    const ticksMax = TIMEOUTS_BEFORE_CAMPAIGN * this.#deps.limits.electionTicks
    if (raft.isLeader) {
      if (successor === undefined) replica.stepDown()
      else if (!raft.transferring) replica.transfer(successor)
    } else if (successor !== undefined && raft.silentTicks >= ticksMax) {
      replica.campaign()
    }
  }

  #successorOf({ raft, group, id }: LogReplica): ReplicaId | undefined {
    const { mayLead } = this.#deps
    // A follower that needs a snapshot cannot catch up with a damaged leader.
    const matchOf = ({ replica }: Member): number => raft.progress(replica)?.match ?? 0
    return raft.configuration.members
      .filter((member) => member.voter && member.replica !== id && mayLead(member.node, group))
      .sort((a, b) => matchOf(b) - matchOf(a))[0]?.replica
  }
}

export function isOnlyVoter({ id, raft }: LogReplica): boolean {
  const voters = raft.configuration.members.filter(({ voter }) => voter)
  return voters.length === 1 && voters[0]?.replica === id
}
