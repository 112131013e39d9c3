import { ByteReader, equalBytes, Malformed, NO_BYTES } from '../../../base/protocol/bytes.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import type { PageDifference } from '../../../base/protocol/history/block.ts'
import { hex } from '../../../base/protocol/ids.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import type { SweepPages } from '../../../base/protocol/redis/operations.ts'
import {
  type PageChange,
  type PageSet,
  pageSetBytes,
  splicedParts
} from '../../../base/protocol/redis/pages.ts'
import type { MultisetHash } from '../rows/multiset-hash.ts'
import { hasValidHash, recordHash, sealedRow } from '../rows/record-hash.ts'
import { PAGE_PREFIX, readU64, UNREFERENCED_PREFIX } from '../rows/row-keys.ts'
import type { Table } from '../rows/rows.ts'
import { differenceOf } from './page-difference.ts'

// Each row of a page set begins with its hash (2 × u32). The owner's key, a page or MARKER follows.

const SET_KEY_BYTES = 17
const PAGE_KEY_BYTES = SET_KEY_BYTES + 8
/** The content of the row that marks a page set as unreferenced. */
const MARKER = [Uint8Array.of(1)]

export const ALL_PAGES_SPAN = { gte: PAGE_PREFIX, lt: Uint8Array.of(0x71) } as const
/** The rows that mark page sets as unreferenced. */
export const UNREFERENCED_SPAN = { gte: UNREFERENCED_PREFIX, lt: Uint8Array.of(0x76) } as const

export interface PageRecorder {
  readonly isRecording: boolean
  recordPage(difference: PageDifference): void
}

/**
 * The pages of Redis collections. Scans and watches do not see them, and they change only together
 * with the key that owns them. When that key is deleted or overwritten, its page set is only marked
 * as unreferenced, and the leader deletes the pages later. Invariant: a page set with pages has a
 * row that either names its owner or marks it unreferenced.
 */
export class Pages {
  /** False only if no page set is marked as unreferenced. The sweeper sets this to false. */
  mayHaveUnreferenced = true
  readonly #table: Table
  readonly #hash: MultisetHash
  readonly #history: PageRecorder | undefined

  constructor(table: Table, hash: MultisetHash, history?: PageRecorder) {
    this.#history = history
    this.#table = table
    this.#hash = hash
  }

  /** Returns a view that must not be modified. */
  read(pageSet: PageSet, page: number): Uint8Array | undefined {
    return this.#read(pageKey(pageSet, page))
  }

  change(pageSet: PageSet, changes: readonly PageChange[]): void {
    for (const { page, bytes, kept } of changes) {
      const rowKey = pageKey(pageSet, page)
      if (bytes === undefined) this.#write(rowKey, undefined)
      else if (kept === undefined) this.#write(rowKey, [bytes])
      else {
        // A page that was dropped as damaged stays absent, because its kept ranges are unknown.
        const stored = this.#read(rowKey)
        if (stored !== undefined) this.#write(rowKey, splicedParts(stored, bytes, kept), kept)
      }
    }
  }

  /**
   * Makes `key` the owner of page set `next`. Marks `previous` as unreferenced only if `key` still
   * owns it, so that a rename can update its two keys in either order.
   */
  reassign(key: Uint8Array, previous: PageSet | undefined, next: PageSet | undefined): void {
    if (previous && equalBytes(this.#read(setKey(PAGE_PREFIX, previous)) ?? NO_BYTES, key)) {
      this.#write(setKey(PAGE_PREFIX, previous), undefined)
      this.#write(setKey(UNREFERENCED_PREFIX, previous), MARKER)
      this.mayHaveUnreferenced = true
    }
    if (!next) return
    this.#write(setKey(PAGE_PREFIX, next), [key])
    this.#write(setKey(UNREFERENCED_PREFIX, next), undefined)
  }

  sweep({ pageSet, pages, isLast }: SweepPages): void {
    const marker = setKey(UNREFERENCED_PREFIX, pageSet)
    if (this.#table.get(marker) === undefined) return
    for (const page of pages) this.#write(pageKey(pageSet, page), undefined)
    if (isLast) this.#write(marker, undefined)
  }

  #read(rowKey: Uint8Array): Uint8Array | undefined {
    return this.#table.get(rowKey)?.subarray(HASH_BYTES)
  }

  /** Stores a hash followed by `parts`, or deletes the row if `parts` is undefined. */
  #write(
    rowKey: Uint8Array,
    parts: readonly Uint8Array[] | undefined,
    kept?: PageChange['kept']
  ): void {
    const history = rowKey[0] === PAGE_PREFIX[0] && this.#history?.isRecording && this.#history
    const stored = this.#table.get(rowKey, history ? 'whole' : 'head')
    const row = parts && sealedRow(rowKey, parts)
    if (stored === undefined && row === undefined) return
    if (stored !== undefined) this.#hash.remove(recordHash(stored))
    if (row !== undefined) this.#hash.add(recordHash(row))
    this.#table.set(rowKey, row)
    if (history) history.recordPage(differenceOf(rowKey, stored, row, kept))
  }
}

function setKey(prefix: Uint8Array, pageSet: PageSet, length = SET_KEY_BYTES): Uint8Array {
  const rowKey = stateSlab.allocate(length)
  rowKey.set(prefix)
  rowKey.set(pageSetBytes(pageSet), 1)
  return rowKey
}

export function pageKey(pageSet: PageSet, page: number): Uint8Array {
  const rowKey = setKey(PAGE_PREFIX, pageSet, PAGE_KEY_BYTES)
  let rest = page
  for (let at = PAGE_KEY_BYTES - 1; at >= SET_KEY_BYTES; at--) {
    rowKey[at] = rest % 256
    rest = Math.floor(rest / 256)
  }
  return rowKey
}

/** The range of row keys for the pages of `pageSet`, from page `first` on. */
export function pageSpan(pageSet: PageSet, first = 0): { gte: Uint8Array; lt: Uint8Array } {
  return { gte: pageKey(pageSet, first), lt: pageKey(pageSet, 2 ** 53) }
}

/** Whether the row names the key that owns a page set. */
export const isOwnerRow = (rowKey: Uint8Array): boolean =>
  rowKey[0] === PAGE_PREFIX[0] && rowKey.length === SET_KEY_BYTES

export const isPageRow = (rowKey: Uint8Array): boolean =>
  rowKey[0] === PAGE_PREFIX[0] && rowKey.length === PAGE_KEY_BYTES

export const ownerRowOf = (pageRow: Uint8Array): Uint8Array => pageRow.subarray(0, SET_KEY_BYTES)

export const pageSetOfRow = (rowKey: Uint8Array): PageSet => hex(rowKey.subarray(1, SET_KEY_BYTES))

export const pageOfRow = (rowKey: Uint8Array): number =>
  readU64(new ByteReader(rowKey.subarray(SET_KEY_BYTES)))

/** Checks a row under PAGE_PREFIX or UNREFERENCED_PREFIX. Throws Malformed. */
export function checkPageRow(rowKey: Uint8Array, row: Uint8Array): void {
  const isValid = isPageRow(rowKey)
    ? Number.isSafeInteger(pageOfRow(rowKey))
    : rowKey.length === SET_KEY_BYTES
  if (!isValid) throw new Malformed('invalid row key of a page')
  if (!hasValidHash(rowKey, row)) throw new Malformed('a page does not match its hash')
}
