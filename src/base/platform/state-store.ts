import { DiskFault, type DiskSpace, type Done } from './disk.ts'

/** An undefined `value` deletes the key. */
export interface StateWrite {
  readonly key: Uint8Array
  readonly value: Uint8Array | undefined
  /** The size of the stored value that this write replaces, if any. Only a hint. */
  readonly replacedBytes?: number | undefined
}

/** All keys k with gte <= k < lt, in byte order. */
export interface KeyRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
  readonly reverse?: boolean
  /**
   * Given a row, returns a later key to skip to, or undefined to skip nothing. Applies only to
   * forward reads. A store may ignore this hint.
   */
  readonly skip?: ((key: Uint8Array, value: Uint8Array) => Uint8Array | undefined) | undefined
  /**
   * The keys and values are short, and probably have only ASCII bytes. This hint changes no result,
   * but the rows may be views of a shared block, so copy one to keep it.
   */
  readonly isAscii?: boolean | undefined
  /** For a view: it may expire after its first page, rather than have old values kept for it. */
  readonly isBrief?: boolean | undefined
  /**
   * Given the head of a large value, tells whether the reader can do without the rest. A store may
   * ignore this hint.
   */
  readonly isHeadEnough?: ((head: Uint8Array) => boolean) | undefined
}

/** A list of the first keys in a range ends soon after it has reached either limit. */
export interface KeysQuery extends Pick<KeyRange, 'gte' | 'lt'> {
  readonly countMax: number
  readonly bytesMax: number
}

/** Ascending keys with one character per byte. A string costs a fraction of a byte array. */
export interface KeyTexts {
  readonly texts: readonly string[]
  /** Where the rest of the range begins, if there is one. */
  readonly next: Uint8Array | undefined
}

/** The head of a value is this many of its first bytes, followed by bytes without a meaning. */
export const VALUE_HEAD_BYTES = 40

/**
 * `verified` tells what the store has checked: the `head` of the value, which is then all that it
 * returns, or the hash of a whole `record`.
 */
export type PageEntry = readonly [key: Uint8Array, value: Uint8Array, verified?: 'head' | 'record']

/** The approximate maximum size of a page returned by `StateView.page`. */
export const PAGE_BYTES: number = 1024 * 1024

/**
 * Writes wait while a view reads its first pages, if the first is requested at once and each
 * further one by the callback of the one before. Up to this many such pages never fail with
 * ViewExpired.
 */
export const CONSECUTIVE_PAGES_MAX = 32

/** The durable ordered key-value store: LevelDB, or its simulation. It has a single owner. */
export interface StateStore {
  /** Undefined if the store does not remember whether it was verified. */
  readonly verification?: StoreVerification | undefined
  /** The value as of the last completed `write`. The caller owns the bytes. Throws DiskFault. */
  get(key: Uint8Array): Uint8Array | undefined
  /** Whether reads have lately waited for the device. A `get` should then follow a `prefetch`. */
  isCold(): boolean
  /**
   * Brings what `get` needs into memory without blocking, and calls `done` later. The value is only
   * a hint: it may be outdated or damaged, and is undefined after a fault, which `get` meets again.
   */
  prefetch(key: Uint8Array, done: (value: Uint8Array | undefined) => void): void
  /**
   * The store as it is now, to be read in pages while writes continue. It shows all or nothing of a
   * write in progress. A view with a `range` is read once, from one end to the other: each page
   * must lie within the range of the one before. Writes to other keys then cost the view nothing.
   */
  view(range?: KeyRange): StateView
  /** Lists the keys that a `view` would show. Absent if a page of a view costs no more. */
  readonly listKeys?:
    | ((query: KeysQuery, done: (result: KeyTexts | DiskFault) => void) => void)
    | undefined
  /**
   * Applies `batch` atomically and in order, and calls `done` once it is durable. Its bytes must
   * not change until then. Only one write may be in progress at a time.
   */
  write(batch: readonly StateWrite[], done: Done): void
  /**
   * Moves all earlier writes from the write-ahead log to tables, and reclaims the disk space of
   * deleted keys in the range. This can take seconds.
   */
  compact(first: Uint8Array, last: Uint8Array, done: Done): void
  /**
   * Deletes the files that compactions have replaced but left on the disk, if they were there at
   * the previous call too. Absent if the store never leaves any.
   */
  readonly deleteObsoleteFiles?: ((done: Done) => void) | undefined
  /** Estimates the disk space of the range. The estimate may leave out recent writes. */
  estimateBytes(range: KeyRange, done: (fault: DiskFault | undefined, bytes: number) => void): void
  /** Throws DiskFault. */
  space(): StoreSpace
  /**
   * Closes the store; no method may be called afterwards. Pending callbacks are dropped, because a
   * scan would otherwise request its next page from the closed store.
   */
  close(done: () => void): void
}

/** Verifies all rows in the background. `isVerified` is false if the check cannot run now. */
export type RowCheck = (done: (isVerified: boolean) => void) => void

export type TableCheck = (done: Done) => void

/** Remembers across restarts that all rows have been verified. */
export interface StoreVerification {
  /**
   * Whether an earlier process has verified the rows. Either way, no read relies on a damaged block
   * without reporting it.
   */
  readonly isInherited: boolean
  /**
   * Records that the rows are intact. If an earlier process verified them (`isInherited`), also
   * starts checking all files in the background. `onFault` is called with StateDamaged for each
   * group that has a damaged block, and at most once with another fault. If a compaction copies a
   * file that could not be checked, the store calls `verifyRows` to check the rows instead.
   */
  confirm(onFault: (fault: DiskFault) => void, verifyRows?: RowCheck): void
  /**
   * Checks all files at once, and returns any damage that reaches beyond single groups. `confirm`
   * reports the rest.
   */
  verifyFiles(): DiskFault | undefined
  /** One check for each file in use. Each reports like `verifyFiles`. Throws DiskFault. */
  tableChecks(): readonly TableCheck[]
  /** Makes the next process verify all rows before it uses them, even after a later `confirm`. */
  revoke(): void
  /** Like `revoke`, but only until the returned function is called. Needs no disk space. */
  suspend(): () => void
}

/**
 * A write changed keys of a view, and there was no room to keep their old values. The store is
 * intact, and the reader may start again with a new view.
 */
export class ViewExpired extends DiskFault {}

export interface StateView {
  /**
   * Reads the first entries of `range`, until there are `limit` entries or PAGE_BYTES bytes. A page
   * that reaches neither limit is the last one. May fail with ViewExpired; see
   * CONSECUTIVE_PAGES_MAX.
   */
  page(
    range: KeyRange,
    limit: number,
    done: (fault: DiskFault | undefined, entries: readonly PageEntry[]) => void
  ): void
  /** Every view must be released. Releasing twice is harmless. */
  release(): void
}

/** Whether `entries`, which `StateView.page` returned for `limit`, are the last of their range. */
export function isLastPage(entries: readonly PageEntry[], limit: number): boolean {
  if (entries.length >= limit) return false
  let bytes = 0
  for (const [key, value] of entries) bytes += key.length + value.length
  return bytes < PAGE_BYTES
}

/** Reads one page as it is now, for a reader whose pages need not show the same moment. */
export function readLatestPage(
  store: StateStore,
  range: KeyRange,
  limit: number,
  done: Parameters<StateView['page']>[2]
): void {
  const view = store.view(range)
  view.page(range, limit, (fault, entries) => {
    view.release()
    done(fault, entries)
  })
}

export interface StoreSpace extends DiskSpace {
  /** The free space that the store needs for a compaction. May be absent if far more is free. */
  readonly compactionBytes?: number
}
