import type { DiskFault } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  type PageEntry,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { DATA_PREFIX } from '../../state/rows/row-keys.ts'
import type { RecordPart, UsedRow } from '../../state/rows/rows.ts'
import {
  type DirectoryBudget,
  type EndFill,
  KeyDirectory,
  type ListedKey,
  SPARE_KEYS
} from '../cache/key-directory.ts'
import type { Slot } from '../cache/record-cache.ts'
import { decodeEntry, entryRange } from '../layout/index-keys.ts'
import type { Generation } from '../layout/store-keys.ts'
import { keyOfText, keyText } from '../structures/key-text.ts'
import { attempt } from '../values/value-files.ts'
import type { KeyIndex } from './key-index.ts'

/** The keys that several groups have at the beginning of a range, as they are at one moment. */
export interface FirstKeys {
  /** All keys before `bound`, in the direction of the range. Some of them may be absent. */
  readonly rows: readonly UsedRow[]
  /** As `next` in RangePage. */
  readonly bound: Uint8Array | undefined
}

export interface FirstKeysQuery {
  /** Of the row keys of user keys. */
  readonly range: KeyRange
  /** How many entries to read, including those of the node's other groups. */
  readonly limit: number
  /** What the caller will read of each record. */
  readonly part: RecordPart
}

interface NodeKeysDeps {
  readonly rows: StateStore
  readonly index: KeyIndex
  readonly budget: DirectoryBudget
  /** Those of all groups. */
  readonly unflushedSlots: () => readonly Slot[]
  /** Throws DiskFault. */
  readonly generationOf: (group: GroupId) => Generation
  /** As in WriteBackCache. */
  readonly prefetch: (rows: readonly UsedRow[], done: () => void) => boolean
  readonly onFault: (fault: DiskFault) => void
}

interface Read {
  readonly groups: readonly GroupId[]
  readonly query: FirstKeysQuery
  readonly done: (keys: FirstKeys | undefined) => void
  pageCount: number
  hasPrefetched: boolean
}

/** If deleted keys leave too few in a page, the next has this many times the entries. */
const PAGE_GROWTH = 8
const GROWN_ENTRIES_MAX = 1_024
/** Beyond this many pages of deleted keys, the caller goes on with another read. */
const PAGES_MAX = 16
/** After this many flushes without a read, writes no longer keep the directory up to date. */
const IDLE_FLUSHES_MAX = 256

const isUserSlot = ({ key }: Slot): boolean => key[0] === DATA_PREFIX[0]

/** The user keys of all groups in one order: a directory, which is filled from the key index. */
export class NodeKeys {
  readonly #deps: NodeKeysDeps
  readonly #directory: KeyDirectory
  /** The build of the index that has filled the directory. Undefined while that is not in use. */
  #build: number | undefined
  #idleFlushes = 0

  constructor(deps: NodeKeysDeps) {
    this.#deps = deps
    this.#directory = new KeyDirectory(deps.budget)
  }

  /** Call after each change that may have created or deleted a row. */
  onChange(slot: Slot): void {
    if (this.#build === undefined || !isUserSlot(slot)) return
    this.#directory.unflushed.add(slot)
    this.#directory.onChange(slot)
  }

  onFlushed(): void {
    if (this.#build === undefined) return
    if (++this.#idleFlushes > IDLE_FLUSHES_MAX) this.clear()
    else this.#directory.onFlushed(this.#deps.unflushedSlots().filter(isUserSlot))
  }

  /** Call when the state of a group is replaced, dropped or reverted. */
  clear(): void {
    this.#build = undefined
    this.#directory.clear()
  }

  read(groups: Read['groups'], query: FirstKeysQuery, done: Read['done']): void {
    this.#advance({ groups, query, done, pageCount: 0, hasPrefetched: false })
  }

  /** Every answer comes from the directory, so it is current whatever the read has waited for. */
  #advance(read: Read): void {
    const { range, limit, part } = read.query
    if (!this.#open()) return read.done(undefined)
    const { keys, rest, isWhole } = this.#directory.knownStart(range, limit)
    if (!isWhole && keys.length < limit) {
      if (read.pageCount < PAGES_MAX) return this.#readPage(read, rest, limit - keys.length)
      if (rest === range) return read.done(undefined)
    }
    const rows: UsedRow[] = []
    for (const { group, text } of keys)
      if (read.groups.includes(group)) rows.push({ group, key: keyOfText(text), part })
    if (!read.hasPrefetched && this.#deps.rows.isCold()) {
      read.hasPrefetched = true
      if (this.#deps.prefetch(rows, () => this.#advance(read))) return
    }
    read.done({ rows, bound: isWhole ? undefined : range.reverse ? rest.lt : rest.gte })
  }

  /** Puts the directory into use. Returns false while the index is incomplete. */
  #open(): boolean {
    const { index, unflushedSlots } = this.#deps
    const build = index.completeBuild
    this.#idleFlushes = 0
    if (build !== this.#build) {
      this.clear()
      this.#build = build
      if (build !== undefined) for (const slot of unflushedSlots()) this.onChange(slot)
    }
    return build !== undefined
  }

  #readPage(read: Read, range: KeyRange, missing: number): void {
    const { rows, budget, onFault } = this.#deps
    const least = missing + Math.max(SPARE_KEYS, budget.readAheadKeys)
    const grown = least * PAGE_GROWTH ** read.pageCount++
    const limit = Math.max(least, Math.min(grown, GROWN_ENTRIES_MAX))
    const endFill = this.#directory.beginFill(range)
    readLatestPage(rows, entryRange(range), limit, (fault, entries) => {
      if (fault !== undefined) return onFault(fault)
      const page = { entries, isLast: isLastPage(entries, limit) }
      if (attempt(() => this.#fill(page, range, endFill), onFault)) this.#advance(read)
    })
  }

  #fill(
    { entries, isLast }: { readonly entries: readonly PageEntry[]; readonly isLast: boolean },
    { reverse }: KeyRange,
    endFill: EndFill
  ): void {
    const { index, generationOf } = this.#deps
    const keys: ListedKey[] = []
    let last: Uint8Array | undefined
    for (const [key, value] of entries) {
      const entry = decodeEntry(key, value)
      if (entry === undefined) return index.invalidate()
      const { group, generation, rowKey } = entry
      if (generation === generationOf(group)) keys.push({ text: keyText(rowKey), group })
      last = rowKey
    }
    // The last key may have another entry in another generation, so it is left for the next page.
    endFill(keys, isLast ? undefined : last && reverse ? keyAfter(last) : last)
  }
}
