import { type Disk, DiskFault, isOutOfSpace } from '../../platform/disk.ts'
import type { Random } from '../../platform/random.ts'
import type { StateStore } from '../../platform/state-store.ts'
import type { NodeId } from '../../protocol/ids.ts'
import type { DiskLevel } from '../../protocol/limits.ts'
import type { Room } from '../../replication/disk-space.ts'
import { Reserve } from '../../storage/disk-reserve.ts'
import type { NodeLimits } from '../limits.ts'
import type { MachineOptions } from '../ports.ts'

export interface DiskRoomOptions {
  readonly self: NodeId
  readonly disk: Disk
  readonly store: StateStore
  readonly random: Random
  readonly limits: NodeLimits
  readonly fatal: (fault: Error) => void
}

/** A level ends only when there is so much more than where it began: what is freed is used. */
const LOW_ENDS = 1.25
const FULL_ENDS = 2
/**
 * Ticks between attempts to fill the reserve where the disk has less than it reports: nothing else
 * shows that a quota was raised.
 */
const RETRY_TICKS = 600

/**
 * Knows how much room there is, here and at the other nodes, and keeps the reserve. `low` begins at
 * diskLowBytes beside the reserve, `full` at diskFullBytes.
 */
export class DiskRoom implements Room {
  /** Of this node's log, with the reserve behind every write. */
  readonly disk: Disk
  readonly reserve: Reserve
  /** What may still be written before the reserve is touched; negative: it is. */
  usableBytes = Number.POSITIVE_INFINITY
  level: DiskLevel = 'ok'
  /** What is in the log and not in the store yet, and so in memory. Say so a few times a second. */
  unflushedBytes = 0
  readonly #options: DiskRoomOptions
  /** Only those that are not `ok`. */
  readonly #others = new Map<NodeId, DiskLevel>()
  /** Since the last attempt. */
  #ticks = 0
  /** What was told last. */
  #told: DiskLevel = 'ok'

  /** Throws DiskFault. */
  constructor(options: DiskRoomOptions) {
    this.#options = options
    const { disk, limits, random } = options
    const noise = random.fork('reserve')
    this.reserve = new Reserve(disk, {
      bytesMax: limits.diskReserveBytes,
      noise: (length) => noise.bytes(length)
    })
    this.disk = this.reserve.guarded()
    this.#measure()
    this.reserve.onRelease = () => this.#measure()
  }

  /** New writes are refused: the store takes less than comes in. */
  get isBehind(): boolean {
    return this.unflushedBytes > this.#options.limits.unflushedBytesMax
  }

  get isOverrun(): boolean {
    return this.unflushedBytes > 2 * this.#options.limits.unflushedBytesMax
  }

  get isShort(): boolean {
    return this.level !== 'ok' || this.#others.size > 0
  }

  /** As much as half of the reserve stays: for votes, and for what ends transactions. */
  get spareBytes(): number {
    return Math.max(0, this.usableBytes + this.reserve.bytesMax / 2)
  }

  /** The process ends of `fault`, and the next one must be able to start. */
  end(fault: Error): void {
    if (!isOutOfSpace(fault)) return
    try {
      this.reserve.surrender()
    } catch (error) {
      // There is no space for a word about it, and `fault` is reported.
      if (!(error instanceof DiskFault)) throw error
    }
  }

  levelOf(node: NodeId): DiskLevel {
    return node === this.#options.self ? this.level : (this.#others.get(node) ?? 'ok')
  }

  /** What `node` says of itself. */
  hear(node: NodeId, level: DiskLevel): void {
    if (level === 'ok') this.#others.delete(node)
    else this.#others.set(node, level)
  }

  fits(bytes: number): boolean {
    const needed = 2 * bytes + this.#options.limits.flushRoomBytes
    if (this.#storeBytes() >= needed) return true
    this.reserve.makeRoom(needed)
    return this.#storeBytes() >= needed
  }

  /** Looks how it is, and fills the reserve; call it a few times a second. */
  tick(): void {
    try {
      this.#measure()
      const { diskLowBytes } = this.#options.limits
      const isRoomy = this.usableBytes >= diskLowBytes * LOW_ENDS
      const { held, bytesMax, missingBytes, isWarned } = this.reserve
      const isRetry = missingBytes > 0 && !isWarned && ++this.#ticks >= RETRY_TICKS
      if ((isRoomy || isRetry) && held < bytesMax) this.reserve.fill()
      // What succeeds goes on at the next tick.
      if (isRetry && this.reserve.held === held) this.#ticks = 0
    } catch (error) {
      if (!(error instanceof DiskFault)) throw error
      this.#options.fatal(error)
    }
  }

  /** Whether the level is another than at the last call: the other nodes should know. */
  takeNews(): boolean {
    const isNews = this.level !== this.#told
    this.#told = this.level
    return isNews
  }

  /** Free for the store, which is on the same disk as a rule. */
  #storeBytes(): number {
    return Math.max(0, this.#options.store.space().freeBytes - this.reserve.missingBytes)
  }

  #measure(): void {
    const free = Math.min(this.disk.space().freeBytes, this.#storeBytes())
    this.usableBytes = free - (this.reserve.bytesMax - this.reserve.held)
    this.level = this.#next()
  }

  #next(): DiskLevel {
    const { diskLowBytes, diskFullBytes } = this.#options.limits
    const wasLow = this.level !== 'ok'
    const wasFull = this.level === 'full'
    if (this.usableBytes < diskFullBytes * (wasFull ? FULL_ENDS : 1)) return 'full'
    return this.usableBytes < diskLowBytes * (wasLow ? LOW_ENDS : 1) ? 'low' : 'ok'
  }
}

/** `ports` with the disk that has the reserve behind it. Throws DiskFault. */
export function openRoom(
  ports: MachineOptions,
  fatal: (fault: Error) => void
): { readonly room: DiskRoom; readonly options: MachineOptions } {
  const room = new DiskRoom({ ...ports, self: ports.transport.self, fatal })
  return { room, options: { ...ports, disk: room.disk } }
}
