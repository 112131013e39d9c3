import { probe } from '../../../base/platform/code-probe.ts'
import type { ClusterMap, Placement } from '../../../base/protocol/cluster/map.ts'
import { groupName, type LogId, type NodeId } from '../../../base/protocol/ids.ts'
import type { DamageMarks } from '../../mesh/identity/identity.ts'
import { combineLosses, lossBeyond, UNKNOWN_LOSS } from '../../raft/loss.ts'
import type { Loss, RaftStart } from '../../raft/types.ts'
import type { LogReplica } from '../../replication/log/log-replica.ts'
import type { LogTruncator } from '../../replication/maintenance/log-truncation.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { NodeDeps } from '../../runtime/ports.ts'
import { UnusableData } from '../../runtime/unusable-data.ts'
import { type EntriesDamaged, KEEP_DIRECTORY } from '../../storage/errors.ts'
import type { NodeLog } from '../../storage/log/log.ts'
import type { DamageDeps } from '../damaged-replicas.ts'

/** A log that has had no leader for this many election timeouts is reported. */
const TIMEOUTS_BEFORE_REPORT = 10
const FINDINGS_LOGGED_MAX = 20
const STALLED =
  'This replica has lost log records, and the others have elected no leader. Start any node ' +
  'that is down. If all are running, keep all data directories: stop the nodes, and run ' +
  '`keymesh recover` with all of them.'

export interface LossesDeps
  extends Pick<NodeDeps, 'logger' | 'limits'>,
    Pick<DamageDeps, 'marks' | 'saveMarks' | 'fatal'> {
  readonly self: NodeId
  readonly nodeReplicas: NodeReplicas
  readonly map: () => ClusterMap | undefined
  readonly truncator: LogTruncator
}

/** The losses that an earlier process has saved, together with those that `log` shows. */
export function knownLosses({ lostRecords = [] }: DamageMarks, log: NodeLog): Map<LogId, Loss> {
  const losses = new Map(log.damage.losses)
  for (const [group, isTermLost, lastIndex, lastTerm, seenIn = 0] of lostRecords) {
    const saved = { isTermLost: isTermLost !== 0, lastIndex, lastTerm }
    const found = losses.get(group)
    // A hole outlives the segment with the damage. The log then takes a recent term for that of
    // its entries, but the replica has begun that term since, and no candidate would cover it.
    // It is the same hole if it was seen after the oldest segment began, and no record changes it.
    const isOldHole = log.damage.unchangedEnds.has(group) && log.segmentRange()[0] <= seenIn
    losses.set(group, isOldHole ? saved : (combineLosses(saved, found) ?? saved))
  }
  return losses
}

/**
 * Remembers what damage to the log has cost each replica, until Raft has made up for it. The losses
 * are saved in the identity before the log gets another record, because later records hide them.
 */
export class Losses {
  readonly #deps: LossesDeps
  readonly #losses: Map<LogId, Loss>
  readonly #leaderlessTicks = new Map<LogId, number>()
  #isSaving = false
  #savedSegment = 0

  /** Throws DiskFault. */
  constructor(deps: LossesDeps) {
    const { nodeReplicas, logger, marks, truncator } = deps
    const { findings, losses, mayHideReplicas } = nodeReplicas.log.damage
    this.#deps = deps
    this.#losses = knownLosses(marks(), nodeReplicas.log)
    if (findings.length + losses.size === 0) return
    for (const reason of findings.slice(0, FINDINGS_LOGGED_MAX))
      logger.log('error', 'log segment damaged', { reason })
    for (const placement of mayHideReplicas ? (deps.map()?.placements ?? []) : []) {
      if (this.#mayHaveOtherReplica(placement)) this.#losses.set(placement.group, UNKNOWN_LOSS)
    }
    if (this.#losses.size > 0) this.#save()
    nodeReplicas.log.checkpoint(true)
    truncator.dropSegments()
    if (this.#losses.size === 0) logger.log('info', 'log repaired')
  }

  saved(group: LogId): Loss | undefined {
    return this.#losses.get(group)
  }

  /** The loss with which a replica starts. */
  of(group: LogId, start: RaftStart): Loss | undefined {
    const { lastIndex, termRuns, snapshot, applied } = start
    const lastTerm = termRuns.at(-1)?.[1] ?? snapshot.term
    return lossBeyond(this.#losses.get(group), { lastIndex, lastTerm, commit: applied })
  }

  /**
   * Returns the error that ends the node, if `replica` has lost entries that no other replica can
   * have.
   */
  refusalOf({ id, group, raft, locations }: LogReplica): UnusableData | undefined {
    const members = [...raft.configuration.members, ...locations.placement.members]
    const hasPeer = members.some(({ replica, voter }) => voter && replica !== id)
    if (hasPeer || raft.loss === undefined || raft.loss.lastIndex === 0) return undefined
    const [cause = 'entries are missing from the log'] = this.#deps.nodeReplicas.log.damage.findings
    return new UnusableData(
      `${cause}. The stored state of ${groupName(group)} may lack writes from there, and there ` +
        `is no other replica. ${KEEP_DIRECTORY}`
    )
  }

  /** Damaged entries that the flushed state covers are not needed, so the log is cut after them. */
  onEntriesDamaged({ group, problem }: EntriesDamaged): void {
    const { nodeReplicas, logger, truncator } = this.#deps
    const replica = nodeReplicas.getLog(group)
    probe('integrity: reads a damaged log record while it runs')
    logger.log('error', 'log segment damaged', { reason: problem })
    if (replica !== undefined) truncator.dropFlushed(replica)
    truncator.dropSegments()
  }

  tick(): void {
    if (this.#losses.size === 0 || this.#isSaving) return
    const { nodeReplicas, fatal } = this.#deps
    if (nodeReplicas.log.segmentRange()[1] > this.#savedSegment) this.#save()
    const changes = [...this.#losses].flatMap(([group, saved]) => {
      const loss = this.#currentLoss(group, saved)
      return loss?.isTermLost === saved.isTermLost ? [] : [[group, loss] as const]
    })
    for (const group of this.#losses.keys()) this.#reportIfStalled(group)
    if (changes.length === 0) return
    this.#isSaving = true
    nodeReplicas.log.commit((fault) => {
      this.#isSaving = false
      if (fault !== undefined) fatal(fault)
      else if (!nodeReplicas.isStopped) this.#update(changes)
    })
  }

  /** Whether the lost records may have created a replica that the log does not have. */
  #mayHaveOtherReplica(placement: Placement): boolean {
    const replica = this.#deps.nodeReplicas.log.layoutOf(placement.group)?.replica
    return replica === undefined || this.#plannedIds(placement).some((id) => id > replica)
  }

  #plannedIds(placement: Placement | undefined): readonly number[] {
    if (placement === undefined || placement.log !== undefined) return []
    const members = [...placement.members, ...(placement.initialMembers ?? [])]
    return members.filter(({ node }) => node === this.#deps.self).map(({ replica }) => replica)
  }

  #currentLoss(group: LogId, saved: Loss): Loss | undefined {
    const { nodeReplicas, map } = this.#deps
    const layout = nodeReplicas.log.layoutOf(group)
    if (layout === undefined) {
      const planned = this.#plannedIds(map()?.placements.find((one) => one.group === group))
      return planned.some((id) => id >= nodeReplicas.log.firstUnusedReplica(group))
        ? saved
        : undefined
    }
    const raft = nodeReplicas.getLog(group)?.raft
    // Raft may have recovered its term without having written it yet.
    return raft === undefined || layout.hardState.term < raft.currentTerm ? saved : raft.loss
  }

  #update(changes: readonly (readonly [LogId, Loss | undefined])[]): void {
    for (const [group, loss] of changes) {
      if (loss !== undefined) this.#losses.set(group, loss)
      else this.#losses.delete(group)
    }
    this.#save()
    if (this.#losses.size > 0) return
    probe('integrity: makes up for all lost log records')
    this.#deps.logger.log('info', 'log repaired')
  }

  #save(): void {
    const { log } = this.#deps.nodeReplicas
    this.#savedSegment = log.segmentRange()[1]
    const lostRecords = [...this.#losses].map(([group, { isTermLost, lastIndex, lastTerm }]) => {
      const layout = log.layoutOf(group)
      const endsInHole = layout !== undefined && layout.presentUpTo(layout.last) < layout.last
      return [
        group,
        Number(isTermLost),
        lastIndex,
        lastTerm,
        endsInHole ? this.#savedSegment : 0
      ] as const
    })
    this.#deps.saveMarks({ lostRecords: lostRecords.length === 0 ? undefined : lostRecords })
  }

  #reportIfStalled(group: LogId): void {
    const { nodeReplicas, limits, logger } = this.#deps
    const isStalled = nodeReplicas.getLog(group)?.raft.leader === 0
    const ticks = isStalled ? (this.#leaderlessTicks.get(group) ?? 0) + 1 : 0
    this.#leaderlessTicks.set(group, ticks)
    if (ticks === TIMEOUTS_BEFORE_REPORT * limits.electionTicks)
      logger.log('error', 'log not repaired', { log: group, reason: STALLED })
  }
}
