import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import type { KeyRange, PageEntry } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { isReference } from '../layout/reference.ts'
import { prefixRange, rangeAfter, stateKey, subKeyOf } from '../layout/store-keys.ts'
import { FileOrder } from '../values/file-order.ts'
import type { SeparatedStore } from '../values/separated-store.ts'
import type { ValueView } from '../values/value-views.ts'

export type StateEntry = readonly [key: Uint8Array, value: Uint8Array]
type OnPage = (fault: DiskFault | undefined, entries: readonly PageEntry[]) => void

/** In the rows of several groups, this entry ends those of one group. No row has an empty key. */
export const NEXT_GROUP: StateEntry = [new Uint8Array(0), new Uint8Array(0)]

/** A read from here finds no row. Unlike one of an empty range, it yields to the event loop. */
const AFTER_ALL_ROWS = Uint8Array.of(0xff)

export const withSubKey = ([key, value]: PageEntry): StateEntry => [subKeyOf(key), value]

const keepingVerified = (entry: PageEntry): PageEntry =>
  entry[2] === undefined ? withSubKey(entry) : [subKeyOf(entry[0]), entry[1], entry[2]]

/**
 * The durable state of groups at one moment. Later flushes are not visible.
 *
 * The rows are read in key order, so that the store can forget the old values of the keys that have
 * been passed. With `sortedBytesMax` above 0, up to that many bytes of references are held back,
 * and their values are read in the order of the files. A page may then take many reads.
 */
export class GroupView {
  readonly #view: ValueView
  readonly #sortedBytesMax: number
  /** The groups that have not been returned completely. */
  readonly #groups: KeyRange[]
  #unread: KeyRange
  #hasReadGroup = false
  #heldBack = new FileOrder()
  #sorted: Iterator<PageEntry, undefined> | undefined
  /** The rows of the next page. */
  #ready: PageEntry[] = []

  /** `prefixes` are those of the groups' generations, in ascending order. */
  constructor(store: SeparatedStore, prefixes: readonly Uint8Array[], sortedBytesMax = 0) {
    this.#groups = prefixes.map(prefixRange)
    const [first, last] = [this.#groups[0], this.#groups.at(-1)] as [KeyRange, KeyRange]
    this.#unread = { gte: first.gte, lt: last.lt }
    this.#view = store.view(this.#unread)
    this.#sortedBytesMax = sortedBytesMax
  }

  /**
   * Reads up to `limit` further entries (about 1 MiB), and calls `done` later. An empty page is the
   * end. May fail with ViewExpired.
   */
  next(limit: number, done: OnPage): void {
    this.#takeSorted(limit)
    const needsRows = this.#ready.length === 0 && !this.#hasReadGroup
    // Even if the rows are known, one is read: that makes the call wait.
    this.#view.rows(this.#unread, needsRows ? limit : 1, (fault, rows) => {
      if (fault !== undefined) return done(fault, [])
      if (needsRows) this.#add(rows)
      this.#takeSorted(limit)
      if (this.#ready.length === 0 && !this.#hasReadGroup) this.next(limit, done)
      else this.#readValues(limit, done)
    })
  }

  /** Must be called. Idempotent. */
  release(): void {
    this.#view.release()
  }

  #add(rows: readonly PageEntry[]): void {
    const { gte: prefix, lt } = this.#groups[0] as KeyRange
    const own = this.#groups.length === 1 ? rows : rows.filter(([key]) => compareBytes(key, lt) < 0)
    const last = own.length < rows.length ? undefined : own.at(-1)
    this.#hasReadGroup = last === undefined
    this.#unread = last
      ? rangeAfter(this.#unread, last[0])
      : { gte: this.#groups[1]?.gte ?? stateKey(prefix, AFTER_ALL_ROWS), lt: this.#unread.lt }
    const before = this.#heldBack.bytes
    for (const row of own) {
      if (this.#sortedBytesMax > 0 && isReference(row[1])) this.#heldBack.add(row)
      else this.#ready.push(row)
    }
    const { bytes } = this.#heldBack
    // Leaves room for twice this page, because a full buffer would double.
    const hasRoom = bytes + 2 * (bytes - before) < this.#sortedBytesMax
    if (bytes === 0 || (hasRoom && !this.#hasReadGroup)) return
    probe('storage: values are read in the order of their files')
    this.#sorted = this.#heldBack.sorted()
    this.#heldBack = new FileOrder()
  }

  #takeSorted(limit: number): void {
    while (this.#sorted !== undefined && this.#ready.length < limit) {
      const { value } = this.#sorted.next()
      if (value === undefined) this.#sorted = undefined
      else this.#ready.push(value)
    }
  }

  #readValues(limit: number, done: OnPage): void {
    this.#view.withValues(this.#ready, limit, (fault, found) => {
      if (fault !== undefined) return done(fault, [])
      this.#ready = this.#ready.slice(found.length)
      const entries = found.map(keepingVerified)
      // With room left in the page, `#takeSorted` has taken all rows.
      const endsGroup = this.#hasReadGroup && this.#ready.length === 0 && found.length < limit
      if (endsGroup && this.#groups.length > 1) {
        this.#groups.shift()
        this.#hasReadGroup = false
        entries.push(NEXT_GROUP)
      }
      done(undefined, entries)
    })
  }
}
