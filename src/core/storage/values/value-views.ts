import { probe } from '../../../base/platform/code-probe.ts'
import type { Disk, DiskFault } from '../../../base/platform/disk.ts'
import {
  CONSECUTIVE_PAGES_MAX,
  isLastPage,
  type KeyRange,
  PAGE_BYTES,
  type PageEntry,
  type StateView,
  ViewExpired
} from '../../../base/platform/state-store.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import { hasValidHash } from '../../state/rows/record-hash.ts'
import { isBlockKey, PAGE_PREFIX } from '../../state/rows/row-keys.ts'
import { fetchAll } from '../disk/fetch-all.ts'
import {
  decodeReference,
  type FileNumber,
  hasHashOf,
  headOf,
  isReference,
  joinedValue,
  matchesChecksum,
  type Reference
} from '../layout/reference.ts'
import { isUserKey, PREFIX_BYTES, rangeAfter, subKeyOf } from '../layout/store-keys.ts'
import { attempt, readValue, transientSpace, valueFileName } from './value-files.ts'
import { type Run, readRuns, runsOf } from './value-runs.ts'

type OnPage = Parameters<StateView['page']>[2]

/** The rows of a page, and where their values are. */
interface Needed extends Pick<KeyRange, 'isHeadEnough'> {
  readonly limit: number
  readonly rows: readonly PageEntry[]
  readonly references: readonly (Reference | undefined)[]
  readonly runs: readonly Run[]
}

/** Rows that were read for one page, but whose values did not fit into it. */
interface Leftover {
  /** The range of the page that would begin with these rows. */
  readonly range: KeyRange
  readonly rows: readonly PageEntry[]
}

interface ViewDeps {
  readonly disk: Disk
  readonly isCold: () => boolean
  /** The newest file when the view was opened. It has no reference to a later one. */
  readonly lastFile: FileNumber
  readonly onEnd: () => void
}

/** A view of the rows, with each reference replaced by its value. */
export class ValueView implements StateView {
  readonly lastFile: FileNumber
  readonly #rows: StateView
  readonly #deps: ViewDeps
  #leftover: Leftover | undefined
  #pageCount = 0
  #pendingCount = 0
  #expiry: ViewExpired | undefined
  #isReleased = false

  constructor(rows: StateView, deps: ViewDeps) {
    this.lastFile = deps.lastFile
    this.#rows = rows
    this.#deps = deps
  }

  page(range: KeyRange, limit: number, done: OnPage): void {
    this.#pageCount++
    this.#fill([], withoutReferences(range), limit, this.#pending(done))
  }

  /** Like `page`, but leaves the references in the rows. Never calls `done` after `release`. */
  rows(range: KeyRange, limit: number, done: OnPage): void {
    this.#pageCount++
    const end = this.#pending(done)
    this.#rows.page(range, limit, (fault, rows) => {
      if (!this.#isReleased) end(fault, rows)
    })
  }

  /** Makes a page of the first of `rows`, which may be in any order. May call `done` at once. */
  withValues(rows: readonly PageEntry[], limit: number, done: OnPage): void {
    const end = this.#pending(done)
    const entries: PageEntry[] = []
    this.#addValues(neededValues(rows, {}, limit), entries, (fault) =>
      end(fault, fault ? [] : entries)
    )
  }

  #pending(done: OnPage): OnPage {
    this.#pendingCount++
    return (fault, entries) => {
      this.#pendingCount--
      done(fault, entries)
    }
  }

  release(): void {
    this.#isReleased = true
    this.#rows.release()
    this.#deps.onEnd()
  }

  /** Gives up the view's files, unless it is reading its first consecutive pages. */
  expire(): void {
    if (this.#pendingCount > 0 && this.#pageCount <= CONSECUTIVE_PAGES_MAX) return
    probe('storage: a view expires so that a value file can be deleted')
    this.#expiry = new ViewExpired('the disk has no space for the old values of a long read')
    this.#deps.onEnd()
  }

  /** Adds the first entries of `range` to `entries`, until they make a page. */
  #fill(entries: PageEntry[], range: KeyRange, limit: number, done: OnPage): void {
    const known = this.#takeLeftover(range, limit)
    // Even if the rows are known, one is read: that moves the view on, and makes the call wait.
    const count = known === undefined ? limit - entries.length : 1
    const onValues = (rows: readonly PageEntry[], before: number, isLast: boolean): void => {
      const last = entries.at(-1)
      if (last === undefined || (isLast && isLastPage(entries, limit))) {
        return done(undefined, entries)
      }
      const rest = { ...range, ...rangeAfter(range, last[0]) }
      // Only values that are smaller than their references can leave a full page of rows short.
      if (isLastPage(entries, limit)) return this.#fill(entries, rest, limit, done)
      const unused = rows.slice(entries.length - before)
      if (unused.length > 0) this.#leftover = { range: rest, rows: unused }
      done(undefined, entries)
    }
    this.#rows.page(range, count, (failed, found) => {
      if (failed !== undefined) return done(failed, [])
      const [needed, before] = [neededValues(known ?? found, range, limit), entries.length]
      this.#addValues(needed, entries, (fault) =>
        fault ? done(fault, []) : onValues(needed.rows, before, isLastPage(found, count))
      )
    })
  }

  /** Never calls `done` once the view is released. */
  #addValues(needed: Needed, entries: PageEntry[], done: (fault?: DiskFault) => void): void {
    const { disk, isCold } = this.#deps
    fetchAll(
      isCold() ? needed.runs : [],
      ({ file, offset, length }, end) => disk.prefetch(valueFileName(file), offset, length, end),
      () => {
        if (this.#isReleased) return
        if (this.#expiry !== undefined) done(this.#expiry)
        else if (attempt(() => this.#resolve(needed, entries), done)) done()
      }
    )
  }

  #resolve(needed: Needed, entries: PageEntry[]): void {
    const values = readRuns(this.#deps.disk, needed.runs)
    let bytes = 0
    for (const [key, value] of entries) bytes += key.length + value.length
    for (const [i, row] of needed.rows.entries()) {
      if (bytes >= PAGE_BYTES || entries.length === needed.limit) return
      const at = needed.references[i]
      const stored = at && values.get(at)
      const verified = at && stored && verifiedEntry(row, at, stored)
      const entry = verified ?? (isReference(row[1]) ? this.#entryOf(row, needed) : row)
      entries.push(entry)
      bytes += entry[0].length + entry[1].length
    }
  }

  #entryOf([key, row]: PageEntry, { isHeadEnough }: Needed): PageEntry {
    if (isHeadEnough !== undefined && decodeReference(key, row) !== undefined) {
      const head = headOf(row)
      if (isHeadEnough(head)) return [key, head, 'head']
    }
    return [key, readValue(this.#deps.disk, key, row, transientSpace)]
  }

  /**
   * The leftover rows, if they fill the page of `range`. Without them, a reader of large values
   * would read hundreds of references for each dozen that it uses.
   */
  #takeLeftover(range: KeyRange, limit: number): readonly PageEntry[] | undefined {
    const leftover = this.#leftover
    this.#leftover = undefined
    if (leftover === undefined || range.skip || range.isHeadEnough) return undefined
    const { gte, lt, reverse = false, skip } = leftover.range
    const isNext = equalBytes(gte, range.gte) && equalBytes(lt, range.lt)
    if (!isNext || skip || reverse !== (range.reverse ?? false)) return undefined
    let bytes = 0
    for (const [key, row] of leftover.rows) {
      bytes += key.length + (decodeReference(key, row) ?? row).length
      if (bytes >= PAGE_BYTES) return leftover.rows
    }
    return leftover.rows.length >= limit ? leftover.rows : undefined
  }
}

/** For each of the rows that fill a page, its reference if the page needs that value. */
function neededValues(
  rows: readonly PageEntry[],
  { isHeadEnough }: Pick<KeyRange, 'isHeadEnough'>,
  limit: number
): Needed {
  const references: (Reference | undefined)[] = []
  let bytes = 0
  for (const [key, row] of rows) {
    if (bytes >= PAGE_BYTES || references.length === limit) break
    const reference = isUserData(key) ? decodeReference(key, row) : undefined
    const isNeeded = reference !== undefined && !isHeadEnough?.(headOf(row))
    references.push(isNeeded ? reference : undefined)
    bytes += key.length + (isNeeded ? reference : row).length
  }
  const runs = runsOf(references.filter((at) => at !== undefined))
  return { isHeadEnough, limit, rows, references, runs }
}

/**
 * Returns undefined unless `stored` is intact. A record is verified by its own hash, which the
 * reference repeats in its head, so that the reader need not verify it again.
 */
function verifiedEntry(entry: PageEntry, at: Reference, stored: Uint8Array): PageEntry | undefined {
  const [key, row] = entry
  const value = at.shift === undefined ? stored : joinedValue(stored, at, headOf(row))
  if (isUserKey(key) && hasHashOf(row, value) && hasValidHash(subKeyOf(key), value))
    return [key, value, 'record']
  return matchesChecksum(at, value) ? [key, value] : undefined
}

/**
 * Only these values are prefetched. Meanwhile writes no longer wait for the view, so that its next
 * page may fail with ViewExpired.
 */
const isUserData = (key: Uint8Array): boolean =>
  isUserKey(key) || isBlockKey(key, PREFIX_BYTES) || key[PREFIX_BYTES] === PAGE_PREFIX[0]

/** Keeps references from `skip`, which expects values. */
function withoutReferences(range: KeyRange): KeyRange {
  const { skip } = range
  if (skip === undefined) return range
  return { ...range, skip: (key, row) => (isReference(row) ? undefined : skip(key, row)) }
}
