import type { DiskFault } from '../platform/disk.ts'
import { type KeyRange, PAGE_BYTES, type StateStore } from '../platform/state-store.ts'
import { compareBytes } from '../protocol/bytes.ts'
import type { Change, GroupCache } from './group-cache.ts'
import { rangeAfter, stateKey, subKeyOf } from './store-keys.ts'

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
  /** Copies the needed part of a stored value, so that the rest can be freed. */
  readonly project?: (value: Uint8Array) => Uint8Array
}

/** A read with `project` fetches at most this many pages from the store. */
const PAGES_MAX = 16

/**
 * Reads the first page of `range` as it is at this call, including unflushed changes. Takes at most
 * `limit` entries from the store, in reads of about PAGE_BYTES each.
 */
export function readRange(
  store: StateStore,
  group: GroupCache,
  { range, limit, project }: RangeOptions,
  done: RangeCallback
): void {
  const { gte, lt, reverse = false } = range
  const order = reverse ? descending : ascending
  const changes = [...group.changesIn(gte, lt)].sort(([a], [b]) => order(a, b))
  const view = store.view()
  const entries: (readonly [Uint8Array, Uint8Array])[] = []
  const fail = (fault: DiskFault | undefined): void => {
    view.release()
    done(fault, EMPTY_PAGE)
  }
  const end = (last: Uint8Array | undefined): void => {
    view.release()
    done(undefined, merge(entries, changes, { last, order, reverse }))
  }
  const read = (rest: KeyRange, pagesLeft: number): void => {
    const pageLimit = limit - entries.length
    view.page(rest, pageLimit, (fault, found) => {
      if (fault !== undefined) {
        fail(fault)
        return
      }
      if (!found.every(([key, value]) => group.isIntact(subKeyOf(key), value))) {
        fail(group.damageFault())
        return
      }
      for (const [key, value] of found) entries.push([subKeyOf(key), project?.(value) ?? value])
      const last = isLastPage(found, pageLimit) ? undefined : found.at(-1)?.[0]
      if (last === undefined) end(undefined)
      else if (entries.length < limit && pagesLeft > 1) read(rangeAfter(rest, last), pagesLeft - 1)
      else end(subKeyOf(last))
    })
  }
  const { prefix } = group
  const stored = { gte: stateKey(prefix, gte).slice(), lt: stateKey(prefix, lt).slice(), reverse }
  read(stored, project === undefined ? 1 : PAGES_MAX)
}

const ascending = (a: Uint8Array, b: Uint8Array): number => compareBytes(a, b)
const descending = (a: Uint8Array, b: Uint8Array): number => compareBytes(b, a)

function isLastPage(entries: RangePage['entries'], limit: number): boolean {
  if (entries.length >= limit) return false
  let bytes = 0
  for (const [key, value] of entries) bytes += key.length + value.length
  return bytes < PAGE_BYTES
}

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
  if (last === undefined) return { entries: all, next: undefined }
  if (reverse) return { entries: all, next: last }
  const next = new Uint8Array(last.length + 1)
  next.set(last)
  return { entries: all, next }
}
