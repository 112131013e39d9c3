import type { DiskFault, DiskSpace } from './disk.ts'

/** An undefined `value` deletes the key. */
export interface StateWrite {
  readonly key: Uint8Array
  readonly value: Uint8Array | undefined
}

/** All keys k with gte <= k < lt, in byte order. */
export interface KeyRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
  readonly reverse?: boolean
}

/** The approximate maximum size of a page returned by `StateView.page`. */
export const PAGE_BYTES: number = 1024 * 1024

/** The durable ordered key-value store: LevelDB, or its simulation. It has a single owner. */
export interface StateStore {
  /** The value as of the last completed `write`. The caller owns the bytes. Throws DiskFault. */
  get(key: Uint8Array): Uint8Array | undefined
  /** Takes a snapshot that can be read in pages while writes continue. */
  view(): StateView
  /**
   * Applies `batch` atomically and in order, and calls `done` once it is durable. Only one write
   * may be in progress at a time.
   */
  write(batch: readonly StateWrite[], done: (fault: DiskFault | undefined) => void): void
  /** Reclaims the disk space of deleted keys in the range. This can take seconds. */
  compact(first: Uint8Array, last: Uint8Array, done: (fault: DiskFault | undefined) => void): void
  /** Throws DiskFault. */
  space(): DiskSpace
  /**
   * Closes the store; no method may be called afterwards. Pending callbacks are dropped, because a
   * scan would otherwise request its next page from the closed store.
   */
  close(done: () => void): void
}

export interface StateView {
  /**
   * Reads the first entries of `range`, until there are `limit` entries or PAGE_BYTES bytes. A page
   * that reaches neither limit is the last one.
   */
  page(
    range: KeyRange,
    limit: number,
    done: (
      fault: DiskFault | undefined,
      entries: readonly (readonly [Uint8Array, Uint8Array])[]
    ) => void
  ): void
  /** Every view must be released. Releasing twice is harmless. */
  release(): void
}
