import type { DiskFault } from '../../../base/platform/disk.ts'
import type { DiskLevel } from '../../../base/protocol/limits.ts'
import { REFERENCE_BYTES } from '../layout/reference.ts'
import type { RowWrite } from './offloaded-row.ts'

/** Without a fault, `isWritten` is false if the batch did not fit. */
export type OnBackgroundWrite = (fault: DiskFault | undefined, isWritten: boolean) => void

/** The node's view of the disk that holds its state. */
export interface StateSpace {
  /** Measures the bytes that the state can still use. Throws DiskFault. */
  readonly usableBytes: () => number
  /** Below this many usable bytes, the disk is `low`. */
  readonly lowBytes: number
  readonly fullBytes: number
}

/**
 * The disk space that background work may take. Such work must never make the disk `full`: the node
 * would then refuse even deletes, and a failed write would end it. All methods throw DiskFault.
 */
export class BackgroundRoom {
  /** The level at the latest tick. It stays `full` until well above that threshold. */
  level: DiskLevel = 'ok'
  readonly #space: StateSpace

  constructor(space: StateSpace) {
    this.#space = space
  }

  get bytes(): number {
    const { usableBytes, fullBytes } = this.#space
    return this.level === 'full' ? 0 : Math.max(0, usableBytes() - fullBytes)
  }

  /** Deletes return more space than they take, so they wait only while the disk is `full`. */
  fits(batch: readonly RowWrite[]): boolean {
    let neededBytes = 0
    // A value in a file has two rows with its key, and LevelDB writes each row twice.
    for (const { key, value } of batch)
      if (value !== undefined) neededBytes += value.length + 4 * key.length + 2 * REFERENCE_BYTES
    return neededBytes < this.bytes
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
