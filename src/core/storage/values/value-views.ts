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
import { isBlockKey, PAGE_PREFIX } from '../../state/row-keys.ts'
import { fetchAll } from '../disk/fetch-all.ts'
import {
  decodeReference,
  type FileNumber,
  headOf,
  isReference,
  type Location
} from '../layout/reference.ts'
import { isUserKey, PREFIX_BYTES, rangeAfter } from '../layout/store-keys.ts'
import { attempt, readValue, transientSpace, valueFileName } from './value-files.ts'

type OnPage = Parameters<StateView['page']>[2]

/** One prefetch of several values. A gap of less than a memory page adds no read of the device. */
const RUN = { gapBytesMax: 4_095, bytesMax: 256 * 1024 }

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
    this.#pendingCount++
    this.#fill([], withoutReferences(range), limit, (fault, entries) => {
      this.#pendingCount--
      done(fault, entries)
    })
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
    const onRows: OnPage = (failed, found) => {
      if (this.#isReleased) return
      const fault = failed ?? this.#expiry
      if (fault !== undefined) return done(fault, [])
      const rows = known ?? found
      const before = entries.length
      const fail = (damage: DiskFault): void => done(damage, [])
      if (!attempt(() => this.#resolve(rows, entries, range, limit), fail)) return
      const last = entries.at(-1)
      if (last === undefined || (isLastPage(found, count) && isLastPage(entries, limit))) {
        return done(undefined, entries)
      }
      const rest = { ...range, ...rangeAfter(range, last[0]) }
      // Only values that are smaller than their references can leave a full page of rows short.
      if (isLastPage(entries, limit)) return this.#fill(entries, rest, limit, done)
      const unused = rows.slice(entries.length - before)
      if (unused.length > 0) this.#leftover = { range: rest, rows: unused }
      done(undefined, entries)
    }
    this.#rows.page(range, count, (fault, found) => {
      const { disk, isCold } = this.#deps
      fetchAll(
        fault === undefined && isCold() ? joined(neededValues(known ?? found, range)) : [],
        ({ file, offset, length }, end) => disk.prefetch(valueFileName(file), offset, length, end),
        () => onRows(fault, found)
      )
    })
  }

  #resolve(rows: readonly PageEntry[], entries: PageEntry[], range: KeyRange, limit: number): void {
    let bytes = 0
    for (const [key, value] of entries) bytes += key.length + value.length
    for (const row of rows) {
      if (bytes >= PAGE_BYTES || entries.length === limit) return
      const entry = isReference(row[1]) ? this.#entryOf(row, range) : row
      entries.push(entry)
      bytes += entry[0].length + entry[1].length
    }
  }

  #entryOf([key, row]: PageEntry, { isHeadEnough }: KeyRange): PageEntry {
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

/**
 * The values of user data that a page of `rows` will read. While they are fetched, writes no longer
 * wait for the view, so that its next page may fail with ViewExpired.
 */
function neededValues(rows: readonly PageEntry[], { isHeadEnough }: KeyRange): Location[] {
  const locations: Location[] = []
  let bytes = 0
  for (const [key, row] of rows) {
    if (bytes >= PAGE_BYTES) break
    const reference = isUserData(key) ? decodeReference(key, row) : undefined
    const isNeeded = reference !== undefined && !isHeadEnough?.(headOf(row))
    if (isNeeded) locations.push(reference)
    bytes += key.length + (isNeeded ? reference : row).length
  }
  return locations
}

/**
 * Joins locations that lie close together, as values do that were written in the order of their
 * keys. Handing each to a thread would cost as much as all other work on a page.
 */
function joined(locations: readonly Location[]): Location[] {
  const runs: Location[] = []
  for (const next of locations.toSorted((a, b) => a.file - b.file || a.offset - b.offset)) {
    const run = runs.at(-1)
    const length = next.offset + next.length - (run?.offset ?? 0)
    const isClose = run?.file === next.file && length - next.length - run.length <= RUN.gapBytesMax
    if (isClose && length <= RUN.bytesMax) runs[runs.length - 1] = { ...run, length }
    else runs.push(next)
  }
  return runs
}

const isUserData = (key: Uint8Array): boolean =>
  isUserKey(key) || isBlockKey(key, PREFIX_BYTES) || key[PREFIX_BYTES] === PAGE_PREFIX[0]

/** Keeps references from `skip`, which expects values. */
function withoutReferences(range: KeyRange): KeyRange {
  const { skip } = range
  if (skip === undefined) return range
  return { ...range, skip: (key, row) => (isReference(row) ? undefined : skip(key, row)) }
}
