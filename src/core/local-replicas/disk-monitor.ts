import { type Disk, DiskFault, isOutOfSpace } from '../../base/platform/disk.ts'
import type { HealthReport } from '../../base/protocol/health/report.ts'
import type { Shortfall } from '../../base/protocol/health/space.ts'
import type { LogId, NodeId } from '../../base/protocol/ids.ts'
import type { DiskLevel } from '../../base/protocol/limits.ts'
import { type DiskSpace, LOW_EXIT_FACTOR, type Room } from '../replication/writes/disk-space.ts'
import { marginFor, WriteBudget } from '../replication/writes/write-budget.ts'
import type { NodeDeps } from '../runtime/ports.ts'
import { DiskReserve } from '../storage/disk/disk-reserve.ts'

interface DiskMonitorOptions extends Pick<NodeDeps, 'disk' | 'store' | 'random' | 'limits'> {
  readonly self: NodeId
  readonly fatal: (fault: Error) => void
  /** Returns undefined for this node, and for a peer that is unreachable. */
  readonly reportOf: (peer: NodeId) => Pick<HealthReport, 'shortfall' | 'space'> | undefined
}

/** A disk stops being `full` at this multiple of that threshold, which prevents flapping. */
const FULL_EXIT_FACTOR = 1.25
/** A snapshot stays this far above the threshold of `full`, which leaves room for compactions. */
const CATCH_UP_FACTOR = 1.5
/** Ticks between the trials of space that was reported as free, but refused. */
const RETRY_TICKS = 100
/**
 * A disk also stops being `full` after this many ticks above that threshold. Otherwise a brief dip
 * would leave it `full` for good, because it refuses the deletes that could free more space.
 */
const RECOVERY_TICKS = 50

/**
 * Tracks free disk space on this node and its peers, and keeps some space preallocated as a
 * reserve. Writes stop well before the disk is full, because a failed log write is fatal and
 * LevelDB needs space to compact.
 */
export class DiskMonitor implements DiskSpace {
  /** The log's disk, wrapped so that writes can draw on the reserve. */
  readonly disk: Disk
  readonly reserve: DiskReserve
  /** Free bytes excluding the reserve; negative while the reserve is in use. */
  usableBytes = Number.POSITIVE_INFINITY
  stateUsableBytes = Number.POSITIVE_INFINITY
  level: DiskLevel = 'ok'
  /** The bytes of applied changes that are not yet in the store. Updated at each tick. */
  unflushedBytes = 0
  /** The space that the store can get back. Updated at each tick. */
  garbageBytes = 0
  marginBytes = 0
  readonly budget = new WriteBudget(this)
  readonly #options: DiskMonitorOptions
  /** The disk levels of the peers that are short of space. */
  readonly #peerLevels = new Map<NodeId, DiskLevel>()
  #ticksWithMissing = 0
  #ticksAboveFull = 0
  #reportedLevel: DiskLevel = 'ok'
  #reportedShortfall: Shortfall | undefined

  /** Throws DiskFault. */
  constructor(options: DiskMonitorOptions) {
    this.#options = options
    const { disk, limits, random } = options
    const noise = random.fork('reserve')
    this.reserve = new DiskReserve(disk, {
      bytesMax: limits.diskReserveBytes,
      randomBytes: (length) => noise.bytes(length)
    })
    this.disk = this.reserve.wrapDisk()
    this.measure()
    this.reserve.onRelease = () => this.measure()
  }

  get isBehind(): boolean {
    return this.unflushedBytes > this.#options.limits.unflushedBytesMax
  }

  get isBacklogged(): boolean {
    return this.unflushedBytes > 2 * this.#options.limits.unflushedBytesMax
  }

  get lowBytes(): number {
    return this.#options.limits.diskLowBytes
  }

  get fullBytes(): number {
    return this.#options.limits.diskFullBytes
  }

  get catchUpBytesMin(): number {
    return this.#options.limits.diskFullBytes * CATCH_UP_FACTOR
  }

  get isLow(): boolean {
    return this.level !== 'ok' || this.#peerLevels.size > 0
  }

  /**
   * The space that replicated entries may use, including half of the reserve. The other half is
   * kept for Raft votes and transaction decisions.
   */
  get spareBytes(): number {
    return Math.max(0, this.usableBytes + this.reserve.bytesMax / 2)
  }

  /** How much more the disk can take before it is low. */
  get roomBytes(): number {
    return Math.max(0, this.usableBytes - this.#options.limits.diskLowBytes)
  }

  /** After an out-of-space fault, gives up the reserve so that the node can restart. */
  onFatal(fault: Error): void {
    if (!isOutOfSpace(fault)) return
    try {
      this.reserve.releaseForRestart()
    } catch (error) {
      // Ignore a second disk fault; the caller reports the first.
      if (!(error instanceof DiskFault)) throw error
    }
  }

  levelOf(node: NodeId): DiskLevel {
    return node === this.#options.self ? this.level : (this.#peerLevels.get(node) ?? 'ok')
  }

  get shortfall(): Shortfall | undefined {
    return this.budget.shortfall
  }

  roomOf(node: NodeId, log: LogId): Room {
    const report = node === this.#options.self ? this : this.#options.reportOf(node)
    if (report === undefined) return 'unknown'
    if (this.hasDiscarded(node, log)) return 'lasting'
    return report.shortfall ?? (this.levelOf(node) === 'full' ? 'lasting' : 'enough')
  }

  hasDiscarded(peer: NodeId, log: LogId): boolean {
    return this.#options.reportOf(peer)?.space?.discarded.includes(log) === true
  }

  /** The part of the reserve whose release would give space to the state. */
  get stateReserveBytes(): number {
    const { disk, store } = this.#options
    return disk.space().totalBytes === store.space().totalBytes ? this.reserve.reservedBytes : 0
  }

  onPeerLevel(node: NodeId, level: DiskLevel): void {
    if (level === 'ok') this.#peerLevels.delete(node)
    else this.#peerLevels.set(node, level)
  }

  /** Also frees the room for a compaction, which LevelDB may begin after any write. */
  fits(bytes: number): boolean {
    const needed = 2 * bytes + this.#options.limits.flushOverheadBytes
    const space = this.#options.store.space()
    const wanted = needed + (space.compactionBytes ?? 0)
    if (this.#storeFreeBytes(space) >= wanted) return true
    this.reserve.ensureFree(wanted)
    return this.#storeFreeBytes() >= needed
  }

  /** Call it a few times a second. */
  tick(): void {
    try {
      this.#ticksAboveFull++
      this.measure()
      const { reserve } = this
      if (reserve.missingBytes > 0 && ++this.#ticksWithMissing % RETRY_TICKS === 0)
        reserve.retryMissing()
      else if (this.usableBytes >= this.lowBytes * LOW_EXIT_FACTOR) reserve.fill()
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
      this.#options.fatal(error)
    }
  }

  /** Whether the peers need to hear of a new level or shortfall. */
  takeLevelChange(): boolean {
    const { level, shortfall } = this
    const hasChanged = level !== this.#reportedLevel || shortfall !== this.#reportedShortfall
    this.#reportedLevel = level
    this.#reportedShortfall = shortfall
    return hasChanged
  }

  /**
   * The free space on the store's disk. If the log's disk has less space than it reports, as under
   * a quota, the same shortfall is subtracted here.
   */
  #storeFreeBytes({ freeBytes } = this.#options.store.space()): number {
    return Math.max(0, freeBytes - this.reserve.missingBytes)
  }

  measure(): number {
    const owedBytes = this.reserve.bytesMax - this.reserve.reservedBytes
    const space = this.#options.store.space()
    this.marginBytes = marginFor(space.compactionBytes ?? 0, this.fullBytes)
    this.stateUsableBytes = this.#storeFreeBytes(space) - owedBytes
    this.usableBytes = Math.min(this.disk.space().freeBytes - owedBytes, this.stateUsableBytes)
    if (this.usableBytes < this.fullBytes) this.#ticksAboveFull = 0
    this.level = this.#nextLevel()
    return this.usableBytes
  }

  #nextLevel(): DiskLevel {
    const { diskLowBytes, diskFullBytes } = this.#options.limits
    const wasLow = this.level !== 'ok'
    const wasFull = this.level === 'full' && this.#ticksAboveFull < RECOVERY_TICKS
    if (this.usableBytes < diskFullBytes * (wasFull ? FULL_EXIT_FACTOR : 1)) return 'full'
    return this.usableBytes < diskLowBytes * (wasLow ? LOW_EXIT_FACTOR : 1) ? 'low' : 'ok'
  }
}
