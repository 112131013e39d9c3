import { probe } from '../../../base/platform/code-probe.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import { type LogId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { holdsForMajority } from '../../raft/quorum.ts'
import type { LogState } from '../../state/log-state.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { PeerCopy } from '../snapshots/discard-rule.ts'
import type { DiskShortage } from './disk-shortage.ts'
import { SHORTAGE_MS } from './history-room.ts'

/**
 * A lagging follower is suspended when its free space falls to this share of the `low` threshold.
 * What it applies within one more tick can then still be flushed without making the disk `full`.
 */
const FLOOR_SHARE = 0.6

interface SuspensionsDeps {
  readonly self: NodeId
  readonly nodeReplicas: Pick<NodeReplicas, 'logs' | 'diskSpace' | 'discardedLogs'>
  readonly shortage: Pick<DiskShortage, 'isFrozen' | 'resetGrowth'>
  readonly isFlushBlocked: () => boolean
  readonly copyOn: (node: NodeId, log: LogId) => PeerCopy
  readonly logger: Logger
}

interface Suspended {
  readonly states: LogState
  /** Since when the log has had no majority of current replicas without this one. */
  neededSince?: number | undefined
}

/**
 * Stops the lagging followers whose missed entries do not fit on the disk. The entry that shortens
 * the history comes after all of them, and a `full` disk accepts no snapshot. So such a follower
 * must keep its last free space, and skip the entries with a snapshot.
 */
export class Suspensions {
  readonly #deps: SuspensionsDeps
  readonly #logs = new Map<LogReplica, Suspended>()

  constructor(deps: SuspensionsDeps) {
    this.#deps = deps
  }

  tick(now: number): void {
    const { nodeReplicas, shortage } = this.#deps
    for (const [log, { states }] of this.#logs) {
      const isReplaced = log.states !== states || ![...nodeReplicas.logs()].includes(log)
      if (isReplaced) shortage.resetGrowth()
      if (isReplaced || log.isLeader) this.#resume(log)
    }
    const lacksRoom = this.#lacksRoom
    // Do not resume on the space that a discarded state has freed; its snapshot needs that.
    if (!lacksRoom && nodeReplicas.discardedLogs.length === 0)
      for (const log of this.#logs.keys()) this.#resume(log)
    if (lacksRoom) for (const log of nodeReplicas.logs()) this.#suspendIfLagging(log)
    for (const [log, suspended] of this.#logs) log.suspension = this.#scopeOf(log, suspended, now)
  }

  get #lacksRoom(): boolean {
    const { nodeReplicas, shortage, isFlushBlocked } = this.#deps
    const { stateUsableBytes, unflushedBytes, lowBytes, isBacklogged } = nodeReplicas.diskSpace
    if (isBacklogged && isFlushBlocked()) return true
    return shortage.isFrozen && stateUsableBytes - unflushedBytes < FLOOR_SHARE * lowBytes
  }

  #suspendIfLagging(log: LogReplica): void {
    const { self, copyOn, logger } = this.#deps
    const { group, states, isLeader, damage } = log
    if (group === SYSTEM_GROUP || isLeader || damage !== undefined || this.#logs.has(log)) return
    if (copyOn(self, group) === 'current') return
    probe('replication: a follower has no room for the entries that it missed')
    logger.log('warn', 'replica has no room to catch up', { log: group })
    this.#logs.set(log, { states })
  }

  #resume(log: LogReplica): void {
    log.suspension = undefined
    this.#logs.delete(log)
  }

  /**
   * What a suspended replica must not do: store and apply entries (`all`), or only apply them.
   * While the log has no majority without it, it stores entries as far as they fit, so that the
   * leader can commit. It may then be unable to discard its state for a snapshot. So if the entries
   * have fitted for SHORTAGE_MS, it applies them too, up to the one that shortens the history.
   */
  #scopeOf(log: LogReplica, suspended: Suspended, now: number): LogReplica['suspension'] {
    const { self, nodeReplicas, copyOn } = this.#deps
    const isCurrent = (node: NodeId) => node !== self && copyOn(node, log.group) === 'current'
    const isNeeded = !holdsForMajority(log.raft.configuration, isCurrent)
    suspended.neededSince = isNeeded ? (suspended.neededSince ?? now) : undefined
    const { level, stateUsableBytes, catchUpBytesMin } = nodeReplicas.diskSpace
    if (suspended.neededSince === undefined) return 'all'
    const isOverdue = now - suspended.neededSince >= SHORTAGE_MS
    if (level === 'full' || (isOverdue && log.suspension !== 'all')) return undefined
    return stateUsableBytes > catchUpBytesMin ? 'applying' : 'all'
  }
}
