import type { LogFootprint } from '../../../base/protocol/health/space.ts'
import { MEASURE_MS } from '../../../base/protocol/timing.ts'
import { LOW_EXIT_FACTOR } from '../writes/disk-space.ts'

// Decides how much history a node that is short of disk space can hold.

/**
 * History is dropped for a disk only once its shortage has lasted this long. The limit is then
 * reviewed at the same interval.
 */
export const SHORTAGE_MS = 2 * MEASURE_MS
/** What a log keeps on a small disk: enough for the readers that follow its latest changes. */
export const KEPT_BYTES_MIN = 1024 * 1024
/** Dropping history leaves this multiple of the free space at which a disk is `low`. */
const TARGET_FACTOR = 1.5
/** The share of the room that history may take where it is scarce, as all sizes are estimates. */
const SCARCE_SHARE = 0.75

export interface DiskFacts {
  /**
   * The usable bytes plus those of the stored state, including its garbage. This sum does not
   * change while dropped history is yet to be compacted, so nothing is dropped twice.
   */
  readonly capacityBytes: number
  readonly lowBytes: number
  readonly catchUpBytesMin: number
  /** The logs in which the node votes, as they will be when it has caught up. */
  readonly footprints: readonly LogFootprint[]
  readonly needsSnapshot: boolean
}

/**
 * The disk space that all histories may take together. Returns undefined if dropping them would not
 * help, because the disk would still be `low`, or a snapshot would still not fit.
 */
export function historyRoom(facts: DiskFacts): number | undefined {
  const { capacityBytes, lowBytes, catchUpBytesMin, footprints, needsSnapshot } = facts
  const freeBytes = footprints.reduce((left, { dataBytes }) => left - dataBytes, capacityBytes)
  const whileOk = freeBytes - LOW_EXIT_FACTOR * lowBytes
  if (whileOk > 0) return Math.max(freeBytes - TARGET_FACTOR * lowBytes, SCARCE_SHARE * whileOk)
  const whileLow = freeBytes - catchUpBytesMin
  return needsSnapshot && whileLow > 0 ? SCARCE_SHARE * whileLow : undefined
}

/**
 * The highest limit for each log with which all histories fit into `roomBytes`. Only the largest
 * ones lose anything, and the result is the same if some of them have already been shortened.
 */
export function limitPerLog(footprints: readonly LogFootprint[], roomBytes: number): number {
  const ratioOf = ({ historyBytes, historyDiskBytes }: LogFootprint): number =>
    historyBytes === 0 ? 1 : historyDiskBytes / historyBytes
  const ascending = footprints.toSorted((a, b) => a.historyBytes - b.historyBytes)
  let leftBytes = roomBytes
  let ratios = ascending.reduce((sum, footprint) => sum + ratioOf(footprint), 0)
  for (const footprint of ascending.slice(0, -1)) {
    if (footprint.historyBytes * ratios > leftBytes) break
    leftBytes -= footprint.historyDiskBytes
    ratios -= ratioOf(footprint)
  }
  return Math.max(0, Math.floor(leftBytes / ratios))
}
