import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  type PageEntry,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import type { RecordPart, UsedRow } from '../../state/rows/rows.ts'
import type { ChangeOrder } from '../cache/change-order.ts'
import type { GroupCache } from '../cache/group-cache.ts'
import { decodeEntry, entryRange } from '../layout/index-keys.ts'
import type { DeletedHeads } from './deleted-heads.ts'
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

interface FirstKeysDeps {
  readonly rows: StateStore
  readonly index: KeyIndex
  readonly deletedHeads: DeletedHeads
  /** Rises whenever unflushed changes are forgotten, or a group gets other rows. */
  readonly storeChanges: () => number
  /** As in WriteBackCache. */
  readonly prefetch: (rows: readonly UsedRow[], done: () => void) => boolean
  readonly onFault: (fault: DiskFault) => void
}

/** The unflushed changes of a group at one time, or at several. */
interface Changes {
  readonly group: number
  readonly unflushed: ChangeOrder
}

const ATTEMPTS_MAX = 3
/** The last key of a page may have an entry in another generation, so it is left for the next. */
const SPARE_ENTRIES = 2
/** A page of mostly deleted keys is read again with this many times the entries. */
const PAGE_GROWTH = 16
const GROWN_ENTRIES_MAX = 1_024
/** Beyond this many pages of deleted keys, the caller goes on with another read. */
const PAGES_MAX = 16

/** One read of the key index, which the unflushed changes of the groups complete. */
export class FirstKeysRead {
  readonly #deps: FirstKeysDeps
  readonly #groups: ReadonlyMap<number, GroupCache>
  readonly #query: FirstKeysQuery
  readonly #done: (keys: FirstKeys | undefined) => void
  #attempts = 0
  #pageCount = 0
  #hasPrefetched = false

  /** `done` gets the keys as they are at that call, or undefined if the index cannot tell them. */
  constructor(
    deps: FirstKeysDeps,
    groups: ReadonlyMap<number, GroupCache>,
    query: FirstKeysQuery,
    done: (keys: FirstKeys | undefined) => void
  ) {
    this.#deps = deps
    this.#groups = groups
    this.#query = query
    this.#done = done
  }

  start(): void {
    if (++this.#attempts > ATTEMPTS_MAX) this.#done(undefined)
    else this.#readPage(this.#query.limit + SPARE_ENTRIES)
  }

  #readPage(limit: number): void {
    const { rows, index, deletedHeads, storeChanges, onFault } = this.#deps
    const build = index.completeBuild
    if (build === undefined) return this.#done(undefined)
    const before: Changes[] = []
    for (const { group, unflushed } of this.#groups.values()) before.push({ group, unflushed })
    const storeChangesBefore = storeChanges()
    const range = deletedHeads.rest(this.#groups, this.#query.range)
    this.#pageCount++
    readLatestPage(rows, entryRange(range), limit, (fault, entries) => {
      if (fault !== undefined) return onFault(fault)
      const stored = this.#decode(entries, range, isLastPage(entries, limit))
      if (stored === undefined || index.completeBuild !== build) return this.#done(undefined)
      const changes = this.#changesSince(before)
      if (changes === undefined) return this.start()
      const kept = storeChanges() === storeChangesBefore ? this.#withoutDeleted(stored) : stored
      const nextLimit = this.#nextLimit(stored, kept, limit)
      if (nextLimit === undefined) this.#finish(this.#withUnflushed(kept, changes))
      else this.#readPage(nextLimit)
    })
  }

  /** Also remembers where the deleted keys at the start of the range end. */
  #withoutDeleted(stored: FirstKeys): FirstKeys {
    const { range } = this.#query
    const rows = stored.rows.filter(
      ({ group, key }) => !this.#groups.get(group)?.unflushed.deletes(key)
    )
    const last = stored.rows.at(-1)
    if (last !== undefined && rows[0] !== stored.rows[0]) {
      const afterLast = range.reverse ? last.key : keyAfter(last.key)
      const end = rows[0] === undefined ? (stored.bound ?? afterLast) : this.#boundAt(rows[0].key)
      this.#deps.deletedHeads.add(this.#groups, range, end)
    }
    return { rows, bound: stored.bound }
  }

  /** The size of a further page, if deleted keys have left too few in this one. */
  #nextLimit(stored: FirstKeys, kept: FirstKeys, limit: number): number | undefined {
    const isShort =
      kept.rows.length < this.#query.limit && 2 * kept.rows.length < stored.rows.length
    if (!isShort || stored.bound === undefined || this.#pageCount >= PAGES_MAX) return undefined
    const grown = Math.max(limit, Math.min(GROWN_ENTRIES_MAX, PAGE_GROWTH * limit))
    const startsLater = kept.rows[0] !== stored.rows[0]
    return grown > limit || startsLater ? grown : undefined
  }

  /** The `bound` of keys that end just before `key`. */
  #boundAt(key: Uint8Array): Uint8Array {
    return this.#query.range.reverse ? keyAfter(key) : key
  }

  /**
   * The page may lack the keys of the flushes that have ended meanwhile, so this includes their
   * changes. Returns undefined if the state of a group has been replaced.
   */
  #changesSince(before: readonly Changes[]): Changes[] | undefined {
    const changes = [...before]
    for (const { group, unflushed } of changes) {
      if (unflushed.successor !== undefined) {
        probe('storage: a flush ends during a read of the key index')
        changes.push({ group, unflushed: unflushed.successor })
      } else if (unflushed !== this.#groups.get(group)?.unflushed) return undefined
    }
    return changes
  }

  /** A prefetch can outlast many flushes, whose changes it must not keep in memory. */
  #finish(keys: FirstKeys): void {
    const { rows, storeChanges, prefetch } = this.#deps
    const changes = storeChanges()
    const onPrefetched = (): void => {
      this.#hasPrefetched = true
      if (storeChanges() !== changes) this.start()
      else this.#done(this.#withUnflushed(keys, this.#groups.values()))
    }
    if (this.#hasPrefetched || !rows.isCold() || !prefetch(keys.rows, onPrefetched))
      this.#done(keys)
  }

  /** Returns undefined if an entry is damaged, or the page has got no further than its start. */
  #decode(entries: readonly PageEntry[], range: KeyRange, isLast: boolean): FirstKeys | undefined {
    const { part } = this.#query
    const rows: UsedRow[] = []
    let lastKey: Uint8Array | undefined
    for (const [key, value] of entries) {
      const entry = decodeEntry(key, value)
      if (entry === undefined) {
        this.#deps.index.invalidate()
        return undefined
      }
      const { group, generation, rowKey } = entry
      if (this.#groups.get(group)?.generation === generation)
        rows.push({ group, key: rowKey, part })
      lastKey = rowKey
    }
    if (isLast || lastKey === undefined) return { rows, bound: undefined }
    if (rows.length > 0 && equalBytes((rows.at(-1) as UsedRow).key, lastKey)) rows.pop()
    const bound = this.#boundAt(lastKey)
    return equalBytes(bound, range.reverse ? range.lt : range.gte) ? undefined : { rows, bound }
  }

  #withUnflushed({ rows, bound }: FirstKeys, changes: Iterable<Changes>): FirstKeys {
    const { range, limit, part } = this.#query
    const { gte, lt, reverse = false } = range
    const covered = reverse ? { gte: bound ?? gte, lt, reverse } : { gte, lt: bound ?? lt }
    const written: UsedRow[] = []
    for (const { group, unflushed } of changes)
      for (const key of unflushed.writtenKeys(covered, limit + 1))
        written.push({ group, key, part })
    if (written.length === 0 && rows.length <= limit + SPARE_ENTRIES) return { rows, bound }
    const sign = reverse ? -1 : 1
    const all = rows.concat(written).sort((a, b) => sign * compareBytes(a.key, b.key))
    const isRepeated = ({ key }: UsedRow, i: number): boolean =>
      i > 0 && equalBytes(key, (all[i - 1] as UsedRow).key)
    const distinct = all.filter((row, i) => !isRepeated(row, i))
    // Beyond this key, a group may have further unflushed ones.
    const next = distinct[limit]?.key
    if (next === undefined) return { rows: distinct, bound }
    return { rows: distinct.slice(0, limit), bound: this.#boundAt(next) }
  }
}
