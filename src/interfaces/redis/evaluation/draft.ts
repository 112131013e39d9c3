import type { Random } from '../../../base/platform/random.ts'
import { type GroupId, hex } from '../../../base/protocol/ids.ts'
import { DATA_CODEC, type DataOperation } from '../../../base/protocol/keys/operation.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import type { KeyRevision } from '../../../base/protocol/redis/operations.ts'
import {
  NO_PAGES,
  type PageChange,
  type PageSet,
  pageDifference
} from '../../../base/protocol/redis/pages.ts'
import { toBytes } from '../../../client/redis/byte-string.ts'
import { completed, type SequenceNumber, type WatchedKey } from '../../../client/redis/call.ts'
import type { KeyLayout } from '../../../client/redis/key-layout.ts'
import { type ByteString, errorReply } from '../../../client/redis/reply.ts'
import type { DatabaseRows, Head } from '../engine/rows.ts'
import { Interruption } from './context.ts'
import { counterKey, parseCounter } from './message-counters.ts'

/** `undefined` stands for a page that does not exist. */
export type PageMap = Map<number, Uint8Array | undefined>

/** `page`, and up to `count` pages with similar numbers that are not among the `loaded`. */
export function pagesAround(page: number, count: number, loaded: PageMap | undefined): number[] {
  const pages = [page]
  for (let distance = 1; distance <= count / 2; distance++) {
    for (const near of [page + distance, page - distance])
      if (near >= 0 && !loaded?.has(near)) pages.push(near)
  }
  return pages
}

/** The committed state of a key. Its pages cannot change while it has this revision. */
export interface CommittedKey extends KeyRevision {
  readonly storedKey: ByteString
  readonly head: Head | undefined
  readonly pageSet: PageSet
  /** The pages that have been loaded. */
  pages: PageMap | undefined
}

/** The committed rows on which a draft's changes are based. Loading may throw an Interruption. */
export interface RowSource {
  /**
   * The group time at which the rows are read. `applied` is the replica's applied index, or 0 for
   * remote rows.
   */
  readonly time: number
  readonly applied: number
  load(storedKey: ByteString, group: GroupId): CommittedKey
  loadPage(owner: CommittedKey, page: number): Uint8Array | undefined
  /**
   * For a key that was loaded as absent, returns a log index since which it has not been created.
   */
  absentSince(key: CommittedKey): number
}

/** The new state of a key. */
interface KeyEdit {
  head: Head | undefined
  pageSet: PageSet
  /**
   * The committed key from which the pages not in `pages` are read. After a rename, this is the
   * source key.
   */
  pageOwner: CommittedKey | undefined
  pages: PageMap | undefined
}

interface DraftKey {
  readonly committed: CommittedKey
  edit: KeyEdit | undefined
}

export interface Changes {
  readonly reads: readonly KeyRevision[]
  readonly writes: readonly DataOperation[]
  /** The keys of `writes`, with their committed revisions. */
  readonly written: readonly (KeyRevision & { readonly head?: Head | undefined })[]
  /** An upper bound of the size in the log, and in the response to a watch. */
  readonly bytes: number
  /** The part of `bytes` that `reads` take. */
  readonly readBytes: number
}

export const NO_CHANGES: Changes = {
  reads: [],
  writes: [],
  written: [],
  bytes: 0,
  readBytes: 0
}

/** Uncommitted changes to keys and pages, with a record of all keys that were read. */
export class Draft {
  readonly #source: RowSource
  readonly #layout: KeyLayout
  readonly #random: Random
  /** By database and Redis key. */
  readonly #keys: Map<ByteString, DraftKey>[] = []
  readonly #used: DraftKey[] = []
  readonly #databases: DatabaseRows[] = []
  /** For each key changed since the savepoint, the edit that the key had at the savepoint. */
  readonly #saved = new Map<DraftKey, KeyEdit | undefined>()
  #messageCounter: DraftKey | undefined

  constructor(source: RowSource, layout: KeyLayout, random: Random) {
    this.#source = source
    this.#layout = layout
    this.#random = random
  }

  database(index: number): DatabaseRows {
    this.#databases[index] ??= this.#openDatabase(index)
    return this.#databases[index]
  }

  isLoaded(database: number, key: ByteString): boolean {
    return this.#keys[database]?.has(key) ?? false
  }

  committedRevision(database: number, key: ByteString): number {
    return this.#find(database, key).committed.revision
  }

  /** Whether a change of the key has been committed since it was watched. */
  isOutdated({ database, key, revision, applied }: WatchedKey): boolean {
    const { committed } = this.#find(database, key)
    if (committed.revision !== revision) return true
    return revision === 0 && this.#source.absentSince(committed) > applied
  }

  /** Increments the message counter of a partition. Requires: always the same partition. */
  nextSequenceNumber(group: GroupId): SequenceNumber {
    this.#messageCounter ??= this.#load(counterKey(this.#layout, group), group)
    const edit = this.#editOf(this.#messageCounter)
    const number = parseCounter(edit.head?.bytes) + 1
    edit.head = { bytes: toBytes(`${number}`), expiresAtMs: undefined, isEncoded: false }
    return { group, number }
  }

  setSavepoint(): void {
    this.#saved.clear()
  }

  rollBack(): void {
    for (const [key, edit] of this.#saved) key.edit = edit
    this.#saved.clear()
  }

  changes(): Changes {
    const reads: KeyRevision[] = []
    const writes: DataOperation[] = []
    const written: KeyRevision[] = []
    let bytes = 0
    let readBytes = 0
    for (const { committed, edit } of this.#used) {
      bytes += committed.key.length + 10
      if (edit === undefined) {
        reads.push(committed)
        readBytes += committed.key.length + 10
      } else {
        const write = writeOf(committed.key, edit)
        bytes += DATA_CODEC.size(write)
        writes.push(write)
        written.push(committed)
      }
    }
    return { reads, writes, written, bytes, readBytes }
  }

  #openDatabase(database: number): DatabaseRows {
    return {
      head: (key) => {
        const { committed, edit } = this.#find(database, key)
        if (edit === undefined) return committed.head
        const expiresAtMs = edit.head?.expiresAtMs ?? Number.POSITIVE_INFINITY
        return expiresAtMs > this.#source.time ? edit.head : undefined
      },
      setHead: (key, head) => {
        const edit = this.#edit(database, key)
        edit.head = head
        if (!head?.isEncoded) dropPages(edit)
      },
      page: (key, page) => this.#page(this.#find(database, key), page),
      setPage: (key, page, bytes) => {
        const edit = this.#edit(database, key)
        edit.pageSet ||= hex(this.#random.bytes(16))
        edit.pages ??= new Map()
        edit.pages.set(page, bytes)
      },
      dropPages: (key) => dropPages(this.#edit(database, key)),
      move: (key, toDatabase, toKey) => {
        const layout = this.#layout
        if (layout.groupOf(database, key) !== layout.groupOf(toDatabase, toKey)) return false
        const source = this.#edit(database, key)
        // Copying the head reads its bytes, which may interrupt the call if they are lost or
        // omitted.
        const moved = { ...source, head: source.head && { ...source.head } }
        source.head = undefined
        dropPages(source)
        Object.assign(this.#edit(toDatabase, toKey), moved)
        return true
      }
    }
  }

  #find(database: number, key: ByteString): DraftKey {
    this.#keys[database] ??= new Map()
    const keys = this.#keys[database]
    let found = keys.get(key)
    if (found === undefined) {
      const storedKey = this.#layout.storedKey(database, key)
      if (storedKey.length > KEY_BYTES_MAX) throw keyTooLong(key, storedKey)
      found = this.#load(storedKey, this.#layout.groupOf(database, key))
      keys.set(key, found)
    }
    return found
  }

  #load(storedKey: ByteString, group: GroupId): DraftKey {
    const loaded = { committed: this.#source.load(storedKey, group), edit: undefined }
    this.#used.push(loaded)
    return loaded
  }

  #edit(database: number, key: ByteString): KeyEdit {
    return this.#editOf(this.#find(database, key))
  }

  #editOf(found: DraftKey): KeyEdit {
    const { committed, edit } = found
    if (edit !== undefined && this.#saved.has(found)) return edit
    this.#saved.set(found, edit)
    const { head, pageSet } = committed
    found.edit =
      edit === undefined
        ? { head, pageSet, pageOwner: committed, pages: undefined }
        : { ...edit, pages: new Map(edit.pages) }
    return found.edit
  }

  #page({ committed, edit }: DraftKey, page: number): Uint8Array | undefined {
    if (edit?.pages?.has(page)) return edit.pages.get(page)
    const owner = edit === undefined ? committed : edit.pageOwner
    if (owner === undefined || owner.pageSet === '') return undefined
    owner.pages ??= new Map()
    if (!owner.pages.has(page)) owner.pages.set(page, this.#source.loadPage(owner, page))
    return owner.pages.get(page)
  }
}

function dropPages(edit: KeyEdit): void {
  edit.pageSet = ''
  edit.pageOwner = undefined
  edit.pages = undefined
}

function writeOf(key: Uint8Array, edit: KeyEdit): DataOperation {
  if (edit.head === undefined) return { type: 'delete', key }
  const { bytes: value, expiresAtMs: expiresAt, isEncoded } = edit.head
  if (!isEncoded && expiresAt === undefined) return { type: 'put', key, value }
  const pageSet = isEncoded ? edit.pageSet : undefined
  return { type: 'put', key, value, paged: { expiresAt, pageSet, pages: pageChangesOf(edit) } }
}

function pageChangesOf({ pages, pageOwner }: KeyEdit): readonly PageChange[] {
  if (pages === undefined) return NO_PAGES
  return Array.from(pages, ([page, bytes]) => {
    const stored = pageOwner?.pages?.get(page)
    return stored && bytes ? pageDifference(page, stored, bytes) : { page, bytes }
  })
}

function keyTooLong(key: ByteString, storedKey: ByteString): Interruption {
  const max = KEY_BYTES_MAX - (storedKey.length - key.length)
  const text = `ERR the key has ${key.length} bytes; the maximum is ${max}`
  return new Interruption(completed(errorReply(text)))
}
