import type { Shortfall } from '../../../base/protocol/health/space.ts'
import type { LogPort } from '../partition/replica-port.ts'

/*
 * Keeps a node's own writes from making its disk `full`, where it could no longer delete.
 *
 * Every write takes space at first, even one that renews or deletes a key: for its entry, for its
 * new rows and for the copies in the history. The space of the old rows returns only when the
 * collector has copied their live neighbours, for which it needs room too. So each write is charged
 * its size before it enters a log, and is refused if the free space, less all that is not on the
 * disk yet, would fall below a floor. The floors are multiples of the threshold of `full`.
 */
const FLOORS = {
  /** Leaves the collector room for a value file, which has up to half the threshold. */
  stores: 1.75,
  /** Writes that remove more than they store. Below this, they pass a few at a time. */
  removes: 1.5,
  /** A follower that its log does not need. A snapshot leaves more than this. */
  follows: 1.25
} as const
/** Below its floor, a removal waits while this share of the remaining space is pending. */
const PENDING_SHARE_MAX = 1 / 16
/** The collector may leave this share of the threshold of `full` as garbage. */
const UNCOLLECTED_SHARE = 1 / 8
/**
 * Another program may have taken the free space since the last tick. So the disk is measured again
 * whenever the charges reach this share of the threshold of `full`.
 */
const UNMEASURED_SHARE_MAX = 1 / 8
/** The threshold of `full` on a disk of 256 MiB. A leader does not know that of its followers. */
const SMALL_FULL_BYTES = 8 * 1024 * 1024

/**
 * A byte is charged twice. It is written to the log and to the store, and a flush starts only if
 * the disk has room for twice its size.
 */
const COPIES = 2
/** What a command adds beside its own bytes: a session's result, index records and framing. */
const OVERHEAD_BYTES = 128

/** The charge for a command or an append that writes `bytes`. */
export const costOf = (bytes: number): number => COPIES * (bytes + OVERHEAD_BYTES)

/**
 * By how much a leader's floors rise, so that a compaction does not make the disk `full`. That
 * concerns disks of up to 1 GiB, because LevelDB's tables do not shrink in proportion.
 */
export const marginFor = (compactionBytes: number, fullBytes: number): number =>
  Math.max(0, fullBytes + compactionBytes - FLOORS.stores * fullBytes)

export type Purpose = keyof typeof FLOORS

export interface BudgetedDisk {
  readonly usableBytes: number
  readonly unflushedBytes: number
  readonly garbageBytes: number
  readonly fullBytes: number
  /** See `marginFor`. */
  readonly marginBytes: number
  /** Updates `usableBytes`. */
  measure(): void
}

/** The charges of one log that `unflushedBytes` may not include yet. */
interface Charges {
  sinceTickBytes: number
  earlierBytes: number
  /** The earlier charges end when the log has reached this entry. */
  index: number
}

/**
 * A follower may never apply its entries, so its charges end once the entries are on its disk, or
 * have been replaced.
 */
const hasReached = ({ isLeader, states, raft }: LogPort, index: number): boolean =>
  isLeader
    ? states.applied.index >= index
    : raft.persisted >= Math.min(index, raft.status.lastIndex)

export class WriteBudget {
  /** Set while writes wait or would wait for the next flush, which ends the pending charges. */
  wantsFlush = false
  /** See `Flusher.copyingBytes`. `unflushedBytes` omits them. */
  copyingBytes = 0
  readonly #disk: BudgetedDisk
  readonly #charges = new Map<LogPort, Charges>()
  /** The logs that have stored no entry since they dropped an append, and where they stand. */
  readonly #stalled = new Map<LogPort, { readonly lastIndex: number; readonly term: number }>()
  #chargedBytes = 0
  #unmeasuredBytes = 0
  /** The charges that have ended since the last flush began. */
  #appliedBytes = 0
  #flushCount = 0

  constructor(disk: BudgetedDisk) {
    this.#disk = disk
  }

  /**
   * Why the node cannot take even a small write that stores something, if it cannot. A follower
   * that drops appends keeps its free space. If it reported that as room, its leader would go on
   * accepting writes, and fill the other followers.
   */
  get shortfall(): Shortfall | undefined {
    return this.shortfallOf(0, 'stores') ?? (this.#stalled.size > 0 ? 'passing' : undefined)
  }

  /** Why a write that costs `bytes` cannot start now, if it cannot. */
  shortfallOf(bytes: number, purpose: Purpose): Shortfall | undefined {
    const { usableBytes, unflushedBytes, garbageBytes, fullBytes } = this.#disk
    const marginBytes = purpose === 'follows' ? 0 : this.#disk.marginBytes
    // Locks, sessions and intents become rows only in a flush, so only their charges show them.
    const rowBytes = Math.max(COPIES * unflushedBytes, this.#appliedBytes)
    const pendingBytes = rowBytes + this.copyingBytes + this.#chargedBytes
    const spareBytes = usableBytes - FLOORS[purpose] * fullBytes - marginBytes - bytes
    if (spareBytes >= pendingBytes) return undefined
    if (purpose === 'removes') return this.#holdsUpRemovals(pendingBytes) ? 'passing' : undefined
    const returningBytes = Math.max(0, garbageBytes - UNCOLLECTED_SHARE * fullBytes)
    return spareBytes + returningBytes >= 0 ? 'passing' : 'lasting'
  }

  /**
   * Whether appending `bytes` would leave too little even for votes and deletes. A smaller append
   * may make the disk `full` for a moment, because the deletes that end that come after it.
   */
  isTooLarge(bytes: number): boolean {
    const { usableBytes, fullBytes } = this.#disk
    return bytes > usableBytes - fullBytes / 2
  }

  /**
   * Whether a leader must wait before it sends a write to followers that are `low`. Their reports
   * lag behind its recent writes, and promise only the space between the floors.
   */
  outrunsFollowers(bytes: number): boolean {
    const fullBytes = Math.min(this.#disk.fullBytes, SMALL_FULL_BYTES)
    const promisedBytes = (FLOORS.stores - FLOORS.follows) * fullBytes
    return this.#chargedBytes + bytes > Math.max(promisedBytes, 2 * bytes)
  }

  charge(log: LogPort, bytes: number): void {
    const charges = this.#charges.get(log)
    if (charges !== undefined) charges.sinceTickBytes += bytes
    else this.#charges.set(log, { sinceTickBytes: bytes, earlierBytes: 0, index: 0 })
    this.#chargedBytes += bytes
    this.#unmeasuredBytes += bytes
    if (this.#unmeasuredBytes < UNMEASURED_SHARE_MAX * this.#disk.fullBytes) return
    this.#unmeasuredBytes = 0
    this.#disk.measure()
  }

  /** `index` is that of the append's last entry. A repeated append has none that the log lacks. */
  onDroppedAppend(log: LogPort, index: number): void {
    const { lastIndex, term } = log.raft.status
    if (index > lastIndex) this.#stalled.set(log, { lastIndex, term })
  }

  /** Call when `unflushedBytes` has been updated. */
  tick(flushCount: number, isOpen: (log: LogPort) => boolean): void {
    if (flushCount !== this.#flushCount) [this.#appliedBytes, this.wantsFlush] = [0, false]
    this.#flushCount = flushCount
    for (const [log, at] of this.#stalled) {
      const { lastIndex, term } = log.raft.status
      if (!isOpen(log) || lastIndex !== at.lastIndex || term !== at.term) this.#stalled.delete(log)
    }
    this.#chargedBytes = 0
    for (const [log, charges] of this.#charges) {
      if (!isOpen(log) || hasReached(log, charges.index)) {
        this.#appliedBytes += charges.earlierBytes
        charges.earlierBytes = charges.sinceTickBytes
        charges.sinceTickBytes = 0
        charges.index = log.raft.status.lastIndex
      }
      const bytes = charges.earlierBytes + charges.sinceTickBytes
      if (bytes === 0) this.#charges.delete(log)
      this.#chargedBytes += bytes
    }
    // A follower that flushed only after a refusal would drop every large append once.
    this.wantsFlush ||= this.#appliedBytes > 0 && this.#holdsUpRemovals(this.#appliedBytes)
  }

  #holdsUpRemovals(pendingBytes: number): boolean {
    return pendingBytes > PENDING_SHARE_MAX * (this.#disk.usableBytes - this.#disk.fullBytes)
  }
}
