import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { DiskFault } from '../../../base/platform/disk.ts'
import {
  CONSECUTIVE_PAGES_MAX,
  isLastPage,
  type KeyRange,
  PAGE_BYTES,
  type PageEntry,
  type StateStore,
  ViewExpired
} from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../base/protocol/encoding/slab.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import { PREFIX_BYTES, rangeAfter, rangeUpTo, stateKey, subKeyOf } from '../layout/store-keys.ts'
import { keyOfText, keyText } from '../structures/key-text.ts'
import { OffloadedRow } from '../values/offloaded-row.ts'
import type { GroupCache } from './group-cache.ts'
import { type ListedKey, SPARE_KEYS } from './key-directory.ts'
import { isCacheable } from './record-cache.ts'

/** One page of a key range, read at a single moment and sorted in the range's direction. */
export interface RangePage {
  readonly entries: readonly (readonly [key: Uint8Array, value: Uint8Array])[]
  /**
   * The bound of the next page: its inclusive start, or its exclusive end in a reverse read.
   * Undefined if this is the last page.
   */
  readonly next: Uint8Array | undefined
}

export type RangeCallback = (fault: DiskFault | undefined, page: RangePage) => void

const EMPTY_PAGE: RangePage = { entries: [], next: undefined }

export interface RangeOptions {
  /** The keys do not include the group prefix. */
  readonly range: KeyRange
  readonly limit: number
  /** Remembers the keys of the page for `readCachedRange`, unless it has large values. */
  readonly cachesKeys?: boolean
  /** The caller will not read the next page, so DELETES_PER_PAGE does not apply. */
  readonly isOnlyPage?: boolean
  /** Ends the read early, soon after the sizes of the entries add up to more than `max`. */
  readonly size?: {
    readonly max: number
    readonly of: (key: Uint8Array, value: Uint8Array) => number
  }
  /** Copies the needed part of a stored value, so that the rest can be freed. */
  readonly project?: (value: Uint8Array) => Uint8Array
}

interface StoredRead extends RangeOptions {
  /** If the values are small, this many rows beyond `limit` are read for the directory. */
  readonly spareRows: number
}

/** A key without its group prefix, and its new value, which is undefined for a delete. */
type Change = readonly [key: Uint8Array, value: Uint8Array | undefined]

interface FirstChanges {
  /** In the direction of the range. */
  readonly changes: readonly Change[]
  /** The key of the last of them, if the range has further changes. */
  readonly last: Uint8Array | undefined
}

/**
 * The maximum bytes taken from the store by a read with `project`. Other reads stop at PAGE_BYTES.
 */
const PROJECTED_BYTES_MAX = 16 * PAGE_BYTES
/**
 * The number of rows in the first read from the store. Their size is used to estimate how many more
 * rows fit into the page.
 */
const FIRST_ROWS = 128
/** The most rows that a range read fetches and verifies in one turn of the event loop. */
const ROWS_PER_STEP_MAX = 1_024
/** A page passes over this many unflushed deletes, or over as many as its limit. */
const DELETES_PER_PAGE = 1_024

/**
 * Reads the first page of `range` as it is at this call, including unflushed changes. The page may
 * have more than `limit` entries, or fewer although it is not the last.
 */
export function readRange(
  store: StateStore,
  group: GroupCache,
  options: RangeOptions,
  done: RangeCallback
): void {
  const { range, limit, cachesKeys } = options
  const { directory } = group
  const { keys, rest } = directory.knownStart(range, cachesKeys && !group.isCold ? limit - 1 : 0)
  const entries = orFault(() => readKeys(group, keys))
  // The known keys have all been deleted, as at the head of a queue.
  const isDrained = cachesKeys && rest !== range && directory.knownStart(range, 1).keys.length === 0
  const spareRows = isDrained ? SPARE_KEYS : 0
  readStored(store, group, { ...options, range: rest, spareRows }, (fault, page) => {
    if (entries instanceof DiskFault) done(entries, EMPTY_PAGE)
    else if (fault !== undefined || entries.length === 0) done(fault, page)
    else done(undefined, { entries: entries.concat(page.entries), next: page.next })
  })
}

function orFault<T>(read: () => T): T | DiskFault {
  try {
    return read()
  } catch (error) {
    if (!(error instanceof DiskFault)) throw error
    return error
  }
}

function readStored(
  store: StateStore,
  group: GroupCache,
  options: StoredRead,
  done: RangeCallback
): void {
  const { range } = options
  const { reverse = false } = range
  const order = reverse ? descending : ascending
  const unflushed = orFault(() => firstChanges(group, options))
  if (unflushed instanceof DiskFault) return done(unflushed, EMPTY_PAGE)
  const { changes, last: lastChanged } = unflushed
  const budget = new ReadBudget(options, changes)
  const endFill = beginFill(group, options, changes)
  const stored = storedRange(group, rangeUpTo(range, lastChanged), changes)
  const view = store.view({ ...stored, isBrief: true })
  const entries: (readonly [Uint8Array, Uint8Array])[] = []
  const fail = (fault: DiskFault | undefined): void => {
    view.release()
    done(fault, EMPTY_PAGE)
  }
  const end = (last: Uint8Array | undefined): void => {
    view.release()
    const page = merge(entries, changes, { last, order, reverse })
    endFill?.(page, budget.hasLargeValues)
    done(undefined, page)
  }
  const read = (rest: KeyRange, pageCount: number): void => {
    const pageLimit = budget.nextRows
    view.page(rest, pageLimit, (fault, found) => {
      // That follows a page which has waited for its values. A short result is still right.
      const lastRead = entries.at(-1)?.[0]
      if (fault instanceof ViewExpired && lastRead !== undefined) return end(lastRead)
      const problem = checkPage(group, fault, found)
      if (problem !== undefined) return fail(problem)
      for (const entry of found) entries.push(takeEntry(entry, budget, options))
      const last = isLastPage(found, pageLimit) ? undefined : found.at(-1)?.[0]
      if (last === undefined) end(lastChanged)
      else if (budget.nextRows === 0 || pageCount === CONSECUTIVE_PAGES_MAX) end(subKeyOf(last))
      else read(rangeAfter(rest, last), pageCount + 1)
    })
  }
  read(stored, 1)
}

function takeEntry(
  [key, value, verified]: PageEntry,
  budget: ReadBudget,
  { project }: RangeOptions
): RangePage['entries'][number] {
  // Copy the key, because the store's separate buffer for each key is expensive to keep.
  const subKey = transientSlab.copy(subKeyOf(key))
  budget.count(subKey, value)
  budget.hasLargeValues ||= verified === 'head'
  return [subKey, project?.(value) ?? value]
}

/** A copy of the unflushed changes that the page may need. Throws DiskFault. */
function firstChanges(
  group: GroupCache,
  { range, limit, spareRows, isOnlyPage }: StoredRead
): FirstChanges {
  const deletesMax = isOnlyPage ? Infinity : Math.max(limit, DELETES_PER_PAGE)
  const changes: Change[] = []
  let puts = 0
  let loadedBytes = 0
  for (const slot of group.directory.unflushed.within(range)) {
    if (slot.value === undefined && !slot.mayBeStored) continue
    const isFull = puts === limit + spareRows || changes.length - puts === deletesMax
    if (isFull || loadedBytes >= PAGE_BYTES) return { changes, last: changes.at(-1)?.[0] }
    changes.push([slot.key, group.readSlot(slot)])
    if (slot.value instanceof OffloadedRow) loadedBytes += slot.value.length
    if (slot.value !== undefined) puts++
  }
  return { changes, last: undefined }
}

/**
 * Returns the function that passes a page to the directory. Even if its keys are not to be cached,
 * the next read can begin after the deleted rows that precede them.
 */
function beginFill(
  { group, directory }: GroupCache,
  { range, cachesKeys }: RangeOptions,
  changes: readonly Change[]
): ((page: RangePage, hasLargeValues: boolean) => void) | undefined {
  const hasDeletes = changes.some(([, value]) => value === undefined)
  if (range.skip || !(cachesKeys || hasDeletes)) return undefined
  const end = directory.beginFill(range)
  const toListed = ([key]: Change): ListedKey => ({ text: keyText(key), group })
  return ({ entries, next }, hasLargeValues) => {
    const first = entries[0]?.[0]
    if (first === undefined || (cachesKeys && !hasLargeValues)) end(entries.map(toListed), next)
    else if (hasDeletes) end([], range.reverse ? keyAfter(first) : first)
  }
}

/** Finds the change of `key` among `changes`, which are in the direction of the range. */
function changeOf(
  key: Uint8Array,
  changes: readonly Change[],
  { reverse }: KeyRange
): Change | undefined {
  if (changes.length === 0) return undefined
  const order = reverse ? descending : ascending
  const change = changes[indexOfFirst(changes, ([other]) => order(other, key) >= 0)]
  return change !== undefined && order(change[0], key) === 0 ? change : undefined
}

/** Returns the fault of a page, if it has one, and reports any damage. */
function checkPage(
  group: GroupCache,
  fault: DiskFault | undefined,
  entries: readonly PageEntry[]
): DiskFault | undefined {
  if (fault !== undefined) return fault instanceof StateDamaged ? group.reportDamage(fault) : fault
  const bad = entries.find(
    ([key, value, verified]) => !verified && !group.isIntact(subKeyOf(key), value)
  )
  return bad && group.reportBadRow(subKeyOf(bad[0]))
}

/** Reads all stored rows of `range`. They must be few, or must not change meanwhile. */
export function readAll(
  store: StateStore,
  range: KeyRange,
  done: (fault: DiskFault | undefined, entries: RangePage['entries']) => void
): void {
  const view = store.view(range)
  const all: RangePage['entries'][number][] = []
  const read = (rest: KeyRange): void => {
    view.page(rest, ROWS_PER_STEP_MAX, (fault, entries) => {
      for (const [key, value] of entries) all.push([key, value])
      const last = entries.at(-1)
      if (fault === undefined && last !== undefined) {
        read(rangeAfter(rest, last[0]))
        return
      }
      view.release()
      done(fault, all)
    })
  }
  read(range)
}

/** Adds the group's prefix to the keys of `range`. */
function storedRange(group: GroupCache, range: KeyRange, changes: readonly Change[]): KeyRange {
  const { gte, lt, reverse = false, skip, isHeadEnough } = range
  const { prefix } = group
  const stored = {
    gte: stateKey(prefix, gte).slice(),
    lt: stateKey(prefix, lt).slice(),
    reverse,
    isHeadEnough
  }
  if (skip === undefined) return stored
  return {
    ...stored,
    skip: (key, value) => {
      const subKey = subKeyOf(key)
      // Do not skip ahead from a stored row that is outdated or damaged. That row is not returned,
      // so the caller may still need the rows after it.
      if (changeOf(subKey, changes, range) || !group.isIntact(subKey, value)) return undefined
      const next = skip(subKey, value)
      return next && stateKey(prefix, next)
    }
  }
}

/** Reads a page without an iterator, or returns undefined if its keys are not cached. */
export function readCachedRange(
  group: GroupCache,
  { range, limit }: RangeOptions
): RangePage | undefined {
  const { keys, isWhole } = group.directory.knownStart(range, limit)
  if (!isWhole && keys.length < limit) return undefined
  if (group.isCold && keys.some(({ text }) => group.needsStore(keyOfText(text)))) return undefined
  const entries = readKeys(group, keys)
  const last = entries[limit - 1]?.[0]
  return { entries, next: last === undefined || range.reverse ? last : keyAfter(last) }
}

/** Throws DiskFault. */
function readKeys(group: GroupCache, keys: readonly ListedKey[]): RangePage['entries'] {
  return keys.map(({ text }) => {
    const key = keyOfText(text)
    const value = group.get(key)
    if (value === undefined) throw group.reportBadRow(key)
    return [key, value]
  })
}

/** Tracks how much one range read has taken from the store. */
class ReadBudget {
  readonly #options: StoredRead
  /** The stored rows of these keys are outdated, and do not count towards the page size. */
  readonly #changes: readonly Change[]
  #rows = 0
  /** The stored rows whose deletion is not flushed yet. They are not among `#rows`. */
  #deletedRows = 0
  #bytes = 0
  #size = 0
  hasLargeValues: boolean

  constructor(options: StoredRead, changes: readonly Change[]) {
    this.#options = options
    this.hasLargeValues = changes.some(([, value]) => value !== undefined && !isCacheable(value))
    this.#changes = changes
  }

  count(subKey: Uint8Array, value: Uint8Array): void {
    const change = changeOf(subKey, this.#changes, this.#options.range)
    if (change !== undefined && change[1] === undefined) this.#deletedRows++
    else this.#rows++
    this.hasLargeValues ||= !isCacheable(value)
    this.#bytes += PREFIX_BYTES + subKey.length + value.length
    if (change === undefined) this.#size += this.#options.size?.of(subKey, value) ?? 0
  }

  /** How many rows to read next; 0 if the page is full. */
  get nextRows(): number {
    const { limit: needed, spareRows, size, project } = this.#options
    const limit = needed + (this.#rows >= needed && !this.hasLargeValues ? spareRows : 0)
    if (this.#bytes >= (project === undefined ? PAGE_BYTES : PROJECTED_BYTES_MAX)) return 0
    if (this.#rows >= limit) return 0
    // The steps double in size while they find only deleted rows.
    const rows = Math.min(limit - this.#rows + this.#deletedRows, ROWS_PER_STEP_MAX)
    if (size === undefined) return rows
    if (this.#size === 0) return Math.min(rows, Math.max(FIRST_ROWS, this.#rows))
    const fitting = Math.floor(((size.max - this.#size) * this.#rows) / this.#size)
    return Math.max(0, Math.min(rows, fitting + 1))
  }
}

const ascending = (a: Uint8Array, b: Uint8Array): number => compareBytes(a, b)
const descending = (a: Uint8Array, b: Uint8Array): number => compareBytes(b, a)

/** Merges unflushed changes into the stored entries, up to the key `last` if it is given. */
function merge(
  entries: RangePage['entries'],
  changes: readonly Change[],
  options: {
    readonly last: Uint8Array | undefined
    readonly order: (a: Uint8Array, b: Uint8Array) => number
    readonly reverse: boolean
  }
): RangePage {
  const { last, order, reverse } = options
  const all: (readonly [Uint8Array, Uint8Array])[] = []
  let at = 0
  for (const [key, value] of changes) {
    if (last !== undefined && order(key, last) > 0) break
    for (; at < entries.length; at++) {
      const entry = entries[at] as (typeof entries)[number]
      const comparison = order(entry[0], key)
      if (comparison > 0) break
      if (comparison < 0) all.push(entry)
    }
    if (value !== undefined) all.push([key, value])
  }
  for (; at < entries.length; at++) all.push(entries[at] as (typeof entries)[number])
  return { entries: all, next: last === undefined || reverse ? last : keyAfter(last) }
}
