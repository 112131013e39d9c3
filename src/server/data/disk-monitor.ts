import { type Disk, DiskFault, isOutOfSpace } from '../../platform/disk.ts'
import type { Random } from '../../platform/random.ts'
import type { StateStore } from '../../platform/state-store.ts'
import type { NodeId } from '../../protocol/ids.ts'
import type { DiskLevel } from '../../protocol/limits.ts'
import type { DiskSpace } from '../../replication/disk-space.ts'
import { DiskReserve } from '../../storage/disk-reserve.ts'
import type { NodeLimits } from '../limits.ts'
import type { NodeDeps } from '../ports.ts'

export interface DiskMonitorOptions {
  readonly self: NodeId
  readonly disk: Disk
  readonly store: StateStore
  readonly random: Random
  readonly limits: NodeLimits
  readonly fatal: (fault: Error) => void
}

/** A level ends only when there is so much more than where it began: what is freed is used. */
const LOW_EXIT_FACTOR = 1.25
const FULL_EXIT_FACTOR = 2
/**
 * Ticks between attempts to fill the reserve where the disk has less than it reports: nothing else
 * shows that a quota was raised.
 */
const RETRY_TICKS = 600

/**
 * Knows how much room there is, here and at the other nodes, and keeps the reserve. `low` begins at
 * diskLowBytes beside the reserve, `full` at diskFullBytes.
 */
export class DiskMonitor implements DiskSpace {
  /** Of this node's log, with the reserve behind every write. */
  readonly disk: Disk
  readonly reserve: DiskReserve
  /** What may still be written before the reserve is touched; negative: it is. */
  usableBytes = Number.POSITIVE_INFINITY
  level: DiskLevel = 'ok'
  /** What is in the log and not in the store yet, and so in memory. Say so a few times a second. */
  unflushedBytes = 0
  readonly #options: DiskMonitorOptions
  /** Only those that are not `ok`. */
  readonly #peerLevels = new Map<NodeId, DiskLevel>()
  /** Since the last attempt. */
  #ticksSinceRetry = 0
  /** What was told last. */
  #reportedLevel: DiskLevel = 'ok'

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
    this.#measure()
    this.reserve.onRelease = () => this.#measure()
  }

  /** New writes are refused: the store takes less than comes in. */
  get isBehind(): boolean {
    return this.unflushedBytes > this.#options.limits.unflushedBytesMax
  }

  get isBacklogged(): boolean {
    return this.unflushedBytes > 2 * this.#options.limits.unflushedBytesMax
  }

  get isLow(): boolean {
    return this.level !== 'ok' || this.#peerLevels.size > 0
  }

  /** As much as half of the reserve stays: for votes, and for what ends transactions. */
  get spareBytes(): number {
    return Math.max(0, this.usableBytes + this.reserve.bytesMax / 2)
  }

  /** The process ends of `fault`, and the next one must be able to start. */
  onFatal(fault: Error): void {
    if (!isOutOfSpace(fault)) return
    try {
      this.reserve.releaseForRestart()
    } catch (error) {
      // There is no space for a word about it, and `fault` is reported.
      if (!(error instanceof DiskFault)) throw error
    }
  }

  levelOf(node: NodeId): DiskLevel {
    return node === this.#options.self ? this.level : (this.#peerLevels.get(node) ?? 'ok')
  }

  /** What `node` says of itself. */
  onPeerLevel(node: NodeId, level: DiskLevel): void {
    if (level === 'ok') this.#peerLevels.delete(node)
    else this.#peerLevels.set(node, level)
  }

  fits(bytes: number): boolean {
    const needed = 2 * bytes + this.#options.limits.flushOverheadBytes
    if (this.#storeFreeBytes() >= needed) return true
    this.reserve.ensureFree(needed)
    return this.#storeFreeBytes() >= needed
  }

  /** Looks how it is, and fills the reserve; call it a few times a second. */
  tick(): void {
    try {
      this.#measure()
      const { diskLowBytes } = this.#options.limits
      const hasSpace = this.usableBytes >= diskLowBytes * LOW_EXIT_FACTOR
      const { reservedBytes, bytesMax, missingBytes, ranOutOfSpace } = this.reserve
      const isRetry = missingBytes > 0 && !ranOutOfSpace && ++this.#ticksSinceRetry >= RETRY_TICKS
      if ((hasSpace || isRetry) && reservedBytes < bytesMax) this.reserve.fill()
      // What succeeds goes on at the next tick.
      if (isRetry && this.reserve.reservedBytes === reservedBytes) this.#ticksSinceRetry = 0
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
      this.#options.fatal(error)
    }
  }

  /** Whether the level is another than at the last call: the other nodes should know. */
  takeLevelChange(): boolean {
    const hasChanged = this.level !== this.#reportedLevel
    this.#reportedLevel = this.level
    return hasChanged
  }

  /** Free for the store, which is on the same disk as a rule. */
  #storeFreeBytes(): number {
    return Math.max(0, this.#options.store.space().freeBytes - this.reserve.missingBytes)
  }

  #measure(): void {
    const free = Math.min(this.disk.space().freeBytes, this.#storeFreeBytes())
    this.usableBytes = free - (this.reserve.bytesMax - this.reserve.reservedBytes)
    this.level = this.#nextLevel()
  }

  #nextLevel(): DiskLevel {
    const { diskLowBytes, diskFullBytes } = this.#options.limits
    const wasLow = this.level !== 'ok'
    const wasFull = this.level === 'full'
    if (this.usableBytes < diskFullBytes * (wasFull ? FULL_EXIT_FACTOR : 1)) return 'full'
    return this.usableBytes < diskLowBytes * (wasLow ? LOW_EXIT_FACTOR : 1) ? 'low' : 'ok'
  }
}

/** `ports` with the disk that has the reserve behind it. Throws DiskFault. */
export function openDiskMonitor(
  ports: NodeDeps,
  fatal: (fault: Error) => void
): { readonly diskMonitor: DiskMonitor; readonly options: NodeDeps } {
  const diskMonitor = new DiskMonitor({ ...ports, self: ports.transport.self, fatal })
  return { diskMonitor, options: { ...ports, disk: diskMonitor.disk } }
}
