import { probe } from '../../../base/platform/code-probe.ts'
import type { HistoryLimit, LogFootprint } from '../../../base/protocol/health/space.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { LogState } from '../../state/log-state.ts'
import type { LogReplica } from '../log/log-replica.ts'
import type { NodeReplicas } from '../node-replicas.ts'
import type { IncomingSnapshots } from '../snapshots/incoming-snapshots.ts'
import { historyBytesIn } from './footprints.ts'
import { historyRoom, KEPT_BYTES_MIN, limitPerLog, SHORTAGE_MS } from './history-room.ts'

/** A shortage begins below this multiple of the free space of a `low` disk. */
const AMPLE_FACTOR = 2
/**
 * During a shortage, the history may grow by this share of the free space between `full` and `low`.
 * So a brief shortage costs no history, and the store keeps room for its garbage.
 */
const GROWTH_SHARE = 1 / 4

interface ShortageDeps {
  readonly nodeReplicas: Pick<NodeReplicas, 'logs' | 'diskSpace'>
  readonly incoming: Pick<IncomingSnapshots, 'receiving' | 'hasLackedRoom' | 'retryAll'>
  /** The size of the state on disk, with its garbage; Infinity if it is unknown. */
  readonly storedBytes: () => number
  /** The leader's figures, or else those of the local replica. */
  readonly footprintOf: (log: LogReplica) => LogFootprint | undefined
}

interface Shortage {
  /** The size of each history at the last tick. */
  readonly sizes: WeakMap<LogState, number>
  grownBytes: number
  usableBytesMax: number
  isFrozen: boolean
  /** The limit for each log, once a review has found that a limit helps. */
  bytesMax?: number
  /** Set while the disk is not `ok`, or a replica needs a snapshot. */
  need?: Need | undefined
}

interface Need {
  reviewAt: number
  isReviewed: boolean
  /** Whether the last review has found room for the snapshots. */
  fits: boolean
}

/**
 * Decides which limit this node asks its leaders to put on the history. Dropped history is gone on
 * all nodes, so the node first only stops its growth. If the disk stays `low` or a replica cannot
 * catch up, it asks to drop as much as ends that, and nothing if no amount would.
 */
export class DiskShortage {
  readonly #deps: ShortageDeps
  #shortage: Shortage | undefined
  #needsSnapshot = false

  constructor(deps: ShortageDeps) {
    this.#deps = deps
  }

  get isShort(): boolean {
    return this.#shortage !== undefined
  }

  /** Whether the history has used up the growth that the shortage allows. */
  get isFrozen(): boolean {
    return this.#shortage?.isFrozen === true
  }

  /** Whether snapshots are expected to fit, once the leaders have applied `limit`. */
  get hasRoomForSnapshots(): boolean {
    return this.#shortage?.need?.fits === true
  }

  get limit(): HistoryLimit | undefined {
    const bytesMax = this.#shortage?.bytesMax
    if (bytesMax === undefined) return this.isFrozen ? 'frozen' : undefined
    return this.#needsSnapshot ? bytesMax : Math.max(bytesMax, KEPT_BYTES_MIN)
  }

  /** Call when a snapshot has replaced a state, whose growth no longer counts. */
  resetGrowth(): void {
    if (this.#shortage !== undefined) Object.assign(this.#shortage, noGrowth())
  }

  tick(now: number): void {
    const { diskSpace } = this.#deps.nodeReplicas
    this.#needsSnapshot = this.#votingLogs().some(
      (log) => log.isDiscarded || log.suspension || hasMissedSplit(log)
    )
    if (diskSpace.stateUsableBytes >= AMPLE_FACTOR * diskSpace.lowBytes && !this.#needsSnapshot) {
      this.#shortage = undefined
      return
    }
    this.#shortage ??= noGrowth()
    const shortage = this.#shortage
    this.#measureGrowth(shortage)
    if (diskSpace.level === 'ok' && !this.#needsSnapshot) shortage.need = undefined
    else shortage.need ??= { reviewAt: now + SHORTAGE_MS, isReviewed: false, fits: false }
    const { need } = shortage
    if (need === undefined || now < need.reviewAt) return
    // A lower limit would restart the running snapshot transfers, so wait for their result.
    if (need.isReviewed && this.#deps.incoming.receiving > 0) return
    if (this.#review(shortage, need)) need.reviewAt = now + SHORTAGE_MS
  }

  #measureGrowth(shortage: Shortage): void {
    const { nodeReplicas } = this.#deps
    const { stateUsableBytes, lowBytes, fullBytes } = nodeReplicas.diskSpace
    for (const { states } of nodeReplicas.logs()) {
      const bytes = historyBytesIn(states)
      shortage.grownBytes += bytes - (shortage.sizes.get(states) ?? bytes)
      shortage.sizes.set(states, bytes)
    }
    shortage.usableBytesMax = Math.max(shortage.usableBytesMax, stateUsableBytes)
    const spareBytes = Math.max(0, Math.min(shortage.usableBytesMax, lowBytes) - fullBytes)
    shortage.isFrozen ||= shortage.grownBytes > GROWTH_SHARE * spareBytes
  }

  /** Returns false if the size of a log is not known yet. */
  #review(shortage: Shortage, need: Need): boolean {
    const { nodeReplicas, incoming, footprintOf } = this.#deps
    const logs = this.#votingLogs()
    const footprints = logs.flatMap((log) => footprintOf(log) ?? [])
    if (footprints.length < logs.length) return false
    const sumOf = (field: keyof LogFootprint): number =>
      footprints.reduce((sum, footprint) => sum + footprint[field], 0)
    const historyBytes = sumOf('historyDiskBytes')
    const measuredBytes = this.#deps.storedBytes()
    const storedBytes = measuredBytes < Infinity ? measuredBytes : sumOf('dataBytes') + historyBytes
    const { stateUsableBytes, lowBytes, catchUpBytesMin } = nodeReplicas.diskSpace
    const disk = { capacityBytes: stateUsableBytes + storedBytes, lowBytes, catchUpBytesMin }
    const roomBytes = historyRoom({ ...disk, footprints, needsSnapshot: this.#needsSnapshot })
    // If a snapshot did not fit although the last review expected it to, the estimates are too low.
    const wasTooLarge = need.fits && this.#needsSnapshot && incoming.hasLackedRoom
    need.isReviewed = true
    need.fits = roomBytes !== undefined && this.#needsSnapshot
    const histories = footprints.filter(({ log }) => log !== SYSTEM_GROUP)
    if (roomBytes === undefined || roomBytes === Infinity || histories.length === 0) return true
    const allowedBytes = wasTooLarge ? Math.min(roomBytes, historyBytes / 2) : roomBytes
    const previous = need.fits ? shortage.bytesMax : undefined
    shortage.bytesMax = Math.min(limitPerLog(histories, allowedBytes), previous ?? Infinity)
    if (historyBytes <= allowedBytes) return true
    probe('replication: a node asks for a shorter history')
    incoming.retryAll()
    return true
  }

  /** A learner that lacks space does not limit the history. Its move chooses another node. */
  #votingLogs(): readonly LogReplica[] {
    return [...this.#deps.nodeReplicas.logs()].filter((log) => isVoter(log) || hasMissedSplit(log))
  }
}

const isVoter = ({ raft, id }: LogReplica): boolean =>
  raft.configuration.members.some(({ replica, voter }) => voter && replica === id)

/**
 * Whether the replica belongs to a log that was split off while this node was behind. It is a voter
 * of that log, but is empty until it gets a snapshot.
 */
function hasMissedSplit({ states, damage, locations, id }: LogReplica): boolean {
  const { initialMembers = [] } = locations.placement
  const isEmpty = states.applied.index === 0 && damage === undefined
  return isEmpty && initialMembers.some(({ replica }) => replica === id)
}

function noGrowth(): Shortage {
  return { sizes: new WeakMap(), grownBytes: 0, usableBytesMax: 0, isFrozen: false }
}
