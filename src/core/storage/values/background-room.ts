import type { DiskFault } from '../../../base/platform/disk.ts'
import { type DiskLevel, NEARLY_FULL_FACTOR } from '../../../base/protocol/limits.ts'
import { REFERENCE_BYTES } from '../layout/reference.ts'
import type { RowWrite } from './offloaded-row.ts'

/** Below this multiple of the threshold of `full`, writes are about to wait for the collector. */
const SCARCE_FACTOR = 2
/** Garbage below this share of the threshold of `full` is not worth the last free space. */
const SLIGHT_SHARE = 1 / 16

/** Without a fault, `isWritten` is false if the batch did not fit. */
export type OnBackgroundWrite = (fault: DiskFault | undefined, isWritten: boolean) => void

/** The node's view of the disk that holds its state. */
export interface StateSpace {
  /** Measures the bytes that the state can still use. Throws DiskFault. */
  readonly usableBytes: () => number
  /** Below this many usable bytes, the disk is `low`. */
  readonly lowBytes: number
  readonly fullBytes: number
  /** The extra space that writes leave free on a small disk, for a compaction. */
  readonly marginBytes?: () => number
  /** The size that the snapshots which are arriving have on the disks of their leaders. */
  readonly expectedBytes?: () => number
  /** Space that is set aside for a full disk. Both functions throw DiskFault. */
  readonly reserve?: {
    readonly bytes: () => number
    /** Returns whether a write of `bytes` fits then. */
    readonly releaseFor: (bytes: number) => boolean
  }
}

/** The disk space that the collector may take, and how much of it the values of one file may. */
export interface CollectionRoom {
  readonly bytes: number
  readonly movableBytes: number
}

/**
 * The disk space that background work may take. Such work must never make the disk `full`: the node
 * would then refuse even deletes, and a failed write would end it. Only a collection that ends a
 * shortage may use the last free space, because nothing else could. All methods throw DiskFault.
 */
export class BackgroundRoom {
  /** The level at the latest tick. It can stay `full` for a while above that threshold. */
  level: DiskLevel = 'ok'
  /**
   * The space that the flush in progress needs, also if any write begins a compaction meanwhile.
   */
  flushBytes = 0
  readonly #space: StateSpace

  constructor(space: StateSpace) {
    this.#space = space
  }

  get bytes(): number {
    const { usableBytes, fullBytes } = this.#space
    return this.level === 'full' ? 0 : Math.max(0, usableBytes() - fullBytes)
  }

  get isNearlyFull(): boolean {
    const { usableBytes, fullBytes } = this.#space
    return this.level === 'full' || usableBytes() < NEARLY_FULL_FACTOR * fullBytes
  }

  get expectedBytes(): number {
    return this.#space.expectedBytes?.() ?? 0
  }

  /** The most garbage that a `low` disk may keep, so that writes need not wait for its space. */
  get garbageBytesMax(): number {
    const { usableBytes, fullBytes, marginBytes } = this.#space
    const spareBytes = usableBytes() - SCARCE_FACTOR * fullBytes - (marginBytes?.() ?? 0)
    return Math.max(SLIGHT_SHARE * fullBytes, spareBytes / 2)
  }

  /** A file returns its space only after all its values have been copied. */
  forCollecting(garbageBytes: number): CollectionRoom {
    const { usableBytes, fullBytes, reserve } = this.#space
    const usable = usableBytes()
    const endsShortage =
      usable < SCARCE_FACTOR * fullBytes &&
      garbageBytes > SLIGHT_SHARE * fullBytes &&
      usable + garbageBytes >= fullBytes
    const bytes = endsShortage ? Math.max(0, usable + (reserve?.bytes() ?? 0)) : this.bytes
    // Further writes take a part of the space meanwhile, unless they wait for it.
    return { bytes, movableBytes: (endsShortage ? 3 / 4 : 1 / 2) * bytes }
  }

  /** Deletes return more space than they take, so they wait only while the disk is `full`. */
  fits(batch: readonly RowWrite[], roomBytes = this.bytes): boolean {
    let neededBytes = 0
    // A value in a file has two rows with its key, and LevelDB writes each row twice.
    for (const { key, value } of batch)
      if (value !== undefined) neededBytes += value.length + 4 * key.length + 2 * REFERENCE_BYTES
    if (neededBytes >= roomBytes) return false
    if (neededBytes > 0 && this.isNeededByFlush(neededBytes)) return false
    return neededBytes < this.bytes || (this.#space.reserve?.releaseFor(neededBytes) ?? true)
  }

  /** Whether the flush in progress could fail if other work took `bytes` now. */
  isNeededByFlush(bytes: number): boolean {
    const { usableBytes, reserve } = this.#space
    if (this.flushBytes === 0) return false
    return bytes + this.flushBytes > usableBytes() + (reserve?.bytes() ?? 0)
  }

  /**
   * Whether the disk would stay far from `low` with `bytes` more. Work that takes space for good
   * needs that, or it could make the node refuse writes.
   */
  isAmple(bytes = 0): boolean {
    const { usableBytes, lowBytes } = this.#space
    return this.level === 'ok' && usableBytes() - bytes >= 2 * lowBytes
  }
}
