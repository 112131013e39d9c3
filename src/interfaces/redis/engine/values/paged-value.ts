import { Malformed } from '../../../../base/protocol/bytes.ts'
import { VALUE_BYTES_MAX } from '../../../../base/protocol/limits.ts'
import { hasExpiryHeader } from '../../../../base/protocol/redis/databases.ts'
import { toByteString } from '../../../../client/redis/byte-string.ts'
import {
  type Field,
  itemCount,
  leafBytesMin,
  leafOf,
  type Page,
  PageReader,
  PageWriter
} from './page.ts'

/** A value's type is stored as its index in this list, so never reorder it. */
export const VALUE_TYPES = ['string', 'list', 'set', 'zset', 'hash', 'stream'] as const

export type ValueType = (typeof VALUE_TYPES)[number]

/** The page number that stands for the key's main row. Real pages are numbered from 1. */
export const HEAD = 0

const PAGE_ACCESS_UNITS = 32
const ROW_READ_UNITS = 4096
/**
 * A value that has lost this many pages, and keeps little, is written anew.
 * Its old pages are then deleted in the background, and not by the same log entry.
 */
const FREED_PAGES_MIN = 512
const REWRITTEN_BYTES_MAX = 2 * 1024 * 1024
const REWRITTEN_PAGES_MAX = 2_048
const REWRITTEN_ITEMS_MAX = 32_768
/** No type has more trees. A further root in the head names the first list of unused pages. */
const TREES_MAX = 5
const UNUSED_PAGES_PER_LIST = 128

/** How many more pages the values of one write may delete. They list the others as unused. */
export interface DeleteAllowance {
  pages: number
}

/** The only item of a page that lists unused pages. `next` is 0 in the last such page. */
type UnusedList = readonly [next: number, ...pages: number[]]

/** The stored pages of one key. */
export interface PageRows {
  readPage(page: number): Uint8Array | undefined
  writePage(page: number, bytes: Uint8Array): void
  deletePage(page: number): void
  /** Drops all pages in constant time. */
  dropPages(): void
  /** Reports that the value has changes to flush. */
  markDirty(): void
  /** See `Keyspace.charge`. */
  charge(units: number): void
}

/** The consecutive rows that hold a page which is too large for one row. */
type Overflow = readonly [first: number, count: number]

/**
 * A value stored in a main row (the head) and further rows (pages). The head holds the type, a few
 * attributes and the roots of the value's trees, so a small value is a single row. Pages are
 * decoded when they are first used, and changed ones are encoded by `flush`.
 */
export class PagedValue {
  readonly type: ValueType
  /** `ExpiryHeader.shiftMs`, which is stored before the head. */
  timeShiftMs = 0
  readonly #rows: PageRows
  #nextPage = 1
  #attributes: Field[] = []
  readonly #roots: Page[] = []
  // These three are created on demand, because most values fit into their head.
  #pages: Map<number, Page> | undefined
  #dirty: Set<number> | undefined
  #overflows: Map<number, Overflow> | undefined
  /** Pages from this number on have never been flushed. */
  #firstUnstoredPage = 1
  /** The stored pages that have been freed since the last flush. */
  #freedCount = 0
  /** The first page that lists unused pages, or 0. Each flush deletes those of one list. */
  #unusedList = 0

  constructor(type: ValueType, rows: PageRows) {
    this.type = type
    this.#rows = rows
  }

  static typeOf(head: Uint8Array): ValueType {
    const type = hasExpiryHeader(head) ? 'hash' : VALUE_TYPES[head[0] ?? -1]
    if (type === undefined) throw new Malformed(`the value has the unknown type ${head[0]}`)
    return type
  }

  static decode(head: Uint8Array, rows: PageRows): PagedValue {
    const value = new PagedValue(PagedValue.typeOf(head), rows)
    const reader = new PageReader(toByteString(head))
    reader.varint()
    value.#nextPage = reader.varint()
    value.#firstUnstoredPage = value.#nextPage
    const body = value.#readBody(HEAD, reader)
    value.#attributes = body.tuple()
    while (!body.isAtEnd) value.#roots.push(body.page())
    const [unused] = value.#roots.splice(TREES_MAX)
    if (unused !== undefined) value.#unusedList = unusedListIn(unused)[0]
    return value
  }

  attribute(index: number): Field | undefined {
    return this.#attributes[index]
  }

  /** Requires: all attributes with a lower index are set. */
  setAttribute(index: number, field: Field): void {
    this.#attributes[index] = field
    this.markDirty(HEAD)
  }

  get treeCount(): number {
    return this.#roots.length
  }

  charge(units: number): void {
    this.#rows.charge(units)
  }

  root(tree: number): Page {
    this.charge(PAGE_ACCESS_UNITS)
    while (this.#roots.length <= tree) this.#roots.push(leafOf([]))
    return this.#roots[tree] as Page
  }

  setRoot(tree: number, root: Page): void {
    this.root(tree)
    this.#roots[tree] = root
    this.markDirty(HEAD)
  }

  page(number: number): Page {
    this.charge(PAGE_ACCESS_UNITS)
    this.#pages ??= new Map()
    let page = this.#pages.get(number)
    if (page === undefined) {
      page = this.#readPage(number)
      this.#pages.set(number, page)
    }
    return page
  }

  /** Returns the number of the new page. */
  add(page: Page): number {
    const number = this.#nextPage++
    this.#pages ??= new Map()
    this.#pages.set(number, page)
    this.markDirty(number)
    return number
  }

  /** Requires: a page that may have overflow rows has been read, so that they are known. */
  free(number: number): void {
    this.#pages?.delete(number)
    if (number >= this.#firstUnstoredPage) this.#dirty?.delete(number)
    else {
      this.markDirty(number)
      this.#freedCount++
    }
  }

  markDirty(number: number): void {
    if (number !== HEAD) this.#dirty = (this.#dirty ?? new Set<number>()).add(number)
    this.#rows.markDirty()
  }

  /**
   * Returns a copy whose pages will be stored in `rows`. `onGrowth` gets lower bounds of its size,
   * and may throw.
   */
  copyTo(rows: PageRows, onGrowth: (bytes: number) => void): PagedValue {
    let bytes = 0
    const copy = new PagedValue(this.type, rows)
    const copyPage = (page: Page): Page => {
      this.charge(ROW_READ_UNITS + (page.kind === 'leaf' ? page.bytes : 0))
      if (page.kind === 'leaf') {
        bytes += leafBytesMin(page)
        onGrowth(bytes)
        return { ...page, items: [...page.items] }
      }
      const children = page.children.map((child) => ({
        ...child,
        page: copy.add(copyPage(this.page(child.page)))
      }))
      return { kind: 'branch', children }
    }
    copy.timeShiftMs = this.timeShiftMs
    copy.#attributes = [...this.#attributes]
    copy.#roots.push(...this.#roots.map(copyPage))
    return copy
  }

  /**
   * Writes the changed pages to their rows, and returns the encoded head. `spareBytes` more must
   * fit into its row.
   */
  flush(allowance: DeleteAllowance, spareBytes = 0): Uint8Array {
    const rewrittenMax = Math.min(this.#freedCount, REWRITTEN_PAGES_MAX)
    if (this.#freedCount >= FREED_PAGES_MIN && this.#loadAll(rewrittenMax)) {
      this.#rows.dropPages()
      this.#dirty = new Set(this.#pages?.keys())
      this.#overflows = undefined
      this.#unusedList = 0
    }
    this.#freedCount = 0
    const freed: number[] = []
    for (const number of this.#dirty ?? []) {
      this.#deleteOverflow(number)
      const page = this.#pages?.get(number)
      if (page === undefined) freed.push(number)
      else this.#writePage(number, page)
    }
    this.#dirty = undefined
    this.#deletePages(freed, allowance)
    this.#deleteOverflow(HEAD)
    const head = this.#encode(
      HEAD,
      (body) => {
        body.tuple(this.#attributes)
        for (const root of this.#roots) body.page(root)
        if (this.#unusedList === 0) return body
        for (let tree = this.#roots.length; tree < TREES_MAX; tree++) body.page(leafOf([]))
        return body.page(leafOf([[this.#unusedList]]))
      },
      spareBytes
    )
    this.#firstUnstoredPage = this.#nextPage
    return head
  }

  #writePage(number: number, page: Page): void {
    const row = this.#encode(number, (body) => body.page(page))
    this.#rows.writePage(number, row)
  }

  /** Every replica reads a page to delete it, so a large range would stop all of them for long. */
  #deletePages(freed: number[], allowance: DeleteAllowance): void {
    if (this.#unusedList !== 0 && freed.length + UNUSED_PAGES_PER_LIST < allowance.pages) {
      const [next, ...unused] = unusedListIn(this.#readPage(this.#unusedList))
      freed.push(this.#unusedList, ...unused)
      this.#unusedList = next
    }
    while (freed.length > allowance.pages) {
      const list: UnusedList = [this.#unusedList, ...freed.splice(-UNUSED_PAGES_PER_LIST)]
      this.#unusedList = this.#nextPage++
      this.#writePage(this.#unusedList, leafOf([list]))
    }
    allowance.pages -= freed.length
    for (const number of freed) this.#rows.deletePage(number)
  }

  /** Returns false if the value has more than `pagesMax` pages, or too many items or bytes. */
  #loadAll(pagesMax: number): boolean {
    const pages = [...this.#roots]
    if (pages.reduce((sum, root) => sum + itemCount(root), 0) > REWRITTEN_ITEMS_MAX) return false
    let bytes = 0
    for (const page of pages) {
      if (page.kind === 'leaf') continue
      for (const child of page.children) {
        const below = this.page(child.page)
        if (below.kind === 'leaf') bytes += below.bytes
        if (pages.push(below) > pagesMax || bytes > REWRITTEN_BYTES_MAX) return false
      }
    }
    return true
  }

  #encode(
    number: number,
    writeBody: (writer: PageWriter) => PageWriter,
    spareBytes = 0
  ): Uint8Array {
    const row = writeBody(this.#startRow(number).varint(0)).finish()
    if (row.length + spareBytes <= VALUE_BYTES_MAX) return row
    const body = writeBody(new PageWriter()).finish()
    const first = this.#nextPage
    for (let at = 0; at < body.length; at += VALUE_BYTES_MAX) {
      this.#rows.writePage(this.#nextPage++, body.subarray(at, at + VALUE_BYTES_MAX))
    }
    const count = this.#nextPage - first
    this.#overflows = (this.#overflows ?? new Map()).set(number, [first, count])
    return this.#startRow(number).varint(count).varint(first).finish()
  }

  #startRow(number: number): PageWriter {
    const writer = new PageWriter()
    if (number !== HEAD) return writer
    return writer.varint(VALUE_TYPES.indexOf(this.type)).varint(this.#nextPage)
  }

  #readPage(number: number): Page {
    return this.#readBody(number, new PageReader(this.#readRow(number))).page()
  }

  #readBody(number: number, row: PageReader): PageReader {
    const count = row.varint()
    if (count === 0) return row
    const first = row.varint()
    let body = ''
    for (let i = 0; i < count; i++) body += this.#readRow(first + i)
    this.#overflows = (this.#overflows ?? new Map()).set(number, [first, count])
    return new PageReader(body)
  }

  #readRow(number: number): string {
    const row = this.#rows.readPage(number)
    if (row === undefined) throw new Malformed(`page ${number} of the value is missing`)
    this.charge(ROW_READ_UNITS + row.length)
    return toByteString(row)
  }

  #deleteOverflow(number: number): void {
    if (this.#overflows === undefined) return
    const [first, count] = this.#overflows.get(number) ?? [0, 0]
    for (let i = 0; i < count; i++) this.#rows.deletePage(first + i)
    this.#overflows.delete(number)
  }
}

function unusedListIn(page: Page): UnusedList {
  const list = page.kind === 'leaf' ? page.items[0] : undefined
  if (!list?.length || !list.every(Number.isSafeInteger))
    throw new Malformed('a list of unused pages is invalid')
  return list as UnusedList
}
