import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { partitionOfGroup } from '../../../base/protocol/ids.ts'
import type { KeyCount } from '../../../base/protocol/inspection/api.ts'
import { decodeRecord, type KeyRecord } from '../../../base/protocol/keys/record.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { hasShortHeader, withoutValue } from '../../../core/state/keys/keys.ts'
import { dataSpan, keyText, userKeyOf } from '../../../core/state/rows/row-keys.ts'
import type { RangePage } from '../../../core/storage/cache/range-read.ts'
import { displayTuple } from '../../../layers/tables/tuple-display.ts'
import { byKey, FirstItems } from '../ordering.ts'
import {
  type CountTask,
  compareKeys,
  type EntryRow,
  type FolderRow,
  type KeyText,
  keyBytes,
  type ListFilter,
  type Reports
} from '../queries.ts'
import type { CachedListing, FoundKey, Progress } from './listing-cache.ts'
import { runTasks, type StoreReader } from './store-reader.ts'

const FIRST_ROWS = 16
const ROWS_MAX = 256
const CONTROL = /[^ -\xff]/
/** The smallest sample to extrapolate from. The store reports sizes with a granularity of 4 KiB. */
const SAMPLE_BYTES_MIN = 16 * 1024

interface Cursor {
  readonly replica: Replica
  readonly progress: Progress
  readonly rows: number
}

const rowsBelow = (prefix: KeyText) => dataSpan(spanOfPrefix(keyBytes(prefix)))

type IsLive = (rowKey: Uint8Array, record: KeyRecord) => boolean

function livenessIn({ clock, state }: Replica): IsLive {
  const now = clock.peek()
  const { flushed } = state.databases
  return (rowKey, { revision, expiresAt = Number.POSITIVE_INFINITY }) =>
    now < expiresAt && !flushed.has(userKeyOf(rowKey), revision)
}

/**
 * Lists one page of keys and folders from several replicas. A folder of any size costs one seek per
 * partition. Once the page is full, further reads stop at the page's last key.
 */
export class Listing {
  readonly #reader: StoreReader
  readonly #filter: ListFilter
  readonly #rows: FirstItems<EntryRow | FolderRow>
  readonly #cache: CachedListing
  readonly #cursors: Cursor[] = []
  readonly #unfinished = new Set<Replica>()
  readonly #folderEnds = new Map<KeyText, Uint8Array>()
  /** The range of row keys to read, as text. */
  readonly #gte: string
  #lt: string

  constructor(reader: StoreReader, cache: CachedListing, filter: ListFilter) {
    const { start, end, limit } = filter
    const [gte, lt] = dataSpan({
      start: keyBytes(start),
      end: end === '' ? undefined : keyBytes(end)
    })
    this.#reader = reader
    this.#cache = cache
    this.#filter = filter
    this.#rows = new FirstItems<EntryRow | FolderRow>(limit, byKey)
    this.#gte = keyText(gte)
    this.#lt = keyText(lt)
  }

  *run(replicas: readonly Replica[]): Coroutine<Reports['list']> {
    const keys = replicas.reduce((sum, { state }) => sum + state.keyCount, 0)
    for (const replica of replicas.filter(({ state }) => state.keyCount > 0)) {
      const unread = { position: replica.position, found: [], next: this.#gte }
      const progress = this.#cache.get(replica) ?? unread
      this.#add(replica, progress.found)
      this.#cursors.push({ replica, progress, rows: FIRST_ROWS })
    }
    this.#narrow()
    yield* runTasks(this.#cursors, (cursor) => this.#advance(cursor))
    return { rows: this.#rows.items, keys, unfinished: this.#unfinished.size }
  }

  *#advance({ replica, progress, rows }: Cursor): Coroutine {
    const lt = this.#lt
    if (progress.next >= lt) return
    if (this.#reader.elapsedMs >= (this.#filter.partialAfterMs ?? Number.POSITIVE_INFINITY)) {
      this.#unfinished.add(replica)
      return
    }
    const isLive = livenessIn(replica)
    const skip = (rowKey: Uint8Array, stored: Uint8Array): Uint8Array | undefined => {
      const folder = this.#folderOf(keyText(userKeyOf(rowKey)))
      return folder !== undefined && isLive(rowKey, decodeRecord(stored))
        ? this.#endOf(folder)
        : undefined
    }
    const range = { gte: keyBytes(progress.next), lt: keyBytes(lt), skip }
    const page = yield* this.#reader.read(replica, { range, limit: rows })
    const found = this.#keysOf(page, isLive)
    const folder = found.at(-1)?.folder
    const reached = page.next === undefined ? lt : keyText(page.next)
    const afterFolder = folder === undefined ? reached : keyText(this.#endOf(folder))
    const next = compareKeys(afterFolder, reached) > 0 ? afterFolder : reached
    const advanced = { position: progress.position, found: [...progress.found, ...found], next }
    this.#cache.set(replica, advanced)
    this.#add(replica, found)
    this.#narrow()
    this.#cursors.push({ replica, progress: advanced, rows: Math.min(2 * rows, ROWS_MAX) })
  }

  /** Leaves out expired and flushed keys, and all but the first key of each folder. */
  #keysOf({ entries }: RangePage, isLive: IsLive): readonly FoundKey[] {
    const found: FoundKey[] = []
    for (const [rowKey, stored] of entries) {
      const key = keyText(userKeyOf(rowKey))
      const folder = this.#folderOf(key)
      if (folder !== undefined && folder === found.at(-1)?.folder) continue
      const record = decodeRecord(stored)
      const { value, revision, expiresAt } = record
      if (isLive(rowKey, record))
        found.push({ key, folder, size: value.length, revision, expiresAt })
    }
    return found
  }

  #add({ group, clock }: Replica, found: readonly FoundKey[]): void {
    for (const { key, folder, size, revision, expiresAt } of found) {
      if (folder === undefined) {
        const expiry =
          expiresAt === undefined
            ? {}
            : { expiresIn: Math.max(0, Math.ceil(expiresAt - clock.peek())) }
        this.#rows.add({ key, size, revision, ...expiry, partition: partitionOfGroup(group) })
      } else {
        const known = this.#rows.add({ key: folder, groups: [group] }) as FolderRow | undefined
        known?.groups.push(group)
      }
    }
  }

  /**
   * Once the page is full, makes later reads stop before its last row. That row only marks the
   * start of the next page, so its list of groups may be incomplete.
   */
  #narrow(): void {
    const { bound } = this.#rows
    if (bound !== undefined) this.#lt = keyText(rowsBelow(bound.key)[0])
  }

  #endOf(folder: KeyText): Uint8Array {
    return this.#folderEnds.getOrInsertComputed(folder, () => rowsBelow(folder)[1])
  }

  #folderOf(key: KeyText): KeyText | undefined {
    const { prefix, delimiters } = this.#filter
    let end = Number.POSITIVE_INFINITY
    for (const delimiter of delimiters) {
      const at = key.indexOf(delimiter, prefix.length)
      if (at >= 0) end = Math.min(end, at + delimiter.length)
    }
    if (end > key.length) return undefined
    const folder = key.slice(0, end)
    // The bytes of a number can look like a delimiter: 26 contains a colon.
    const mayDivideTuple = CONTROL.test(folder) && !CONTROL.test(folder.slice(-1))
    return mayDivideTuple && displayTuple(keyBytes(key)) ? undefined : folder
  }
}

/**
 * Counts the keys under `prefix`. If there are more than `rowsMax`, estimates the total from the
 * disk space that the counted keys take.
 */
export function* countKeys(
  reader: StoreReader,
  replica: Replica,
  { prefix, rowsMax }: CountTask
): Coroutine<KeyCount & Pick<CountTask, 'prefix'>> {
  const [gte, lt] = rowsBelow(prefix)
  const range = { gte, lt, isHeadEnough: hasShortHeader }
  const options = { range, limit: rowsMax, isOnlyPage: true, project: withoutValue }
  const { entries, next } = yield* reader.read(replica, options)
  const isLive = livenessIn(replica)
  const keys = entries.filter(([rowKey, stored]) => isLive(rowKey, decodeRecord(stored))).length
  if (next === undefined) return { prefix, keys, accuracy: 'exact' }
  const countedBytes = yield* reader.estimateBytes(replica, { gte, lt: next })
  if (countedBytes < SAMPLE_BYTES_MIN) return { prefix, keys, accuracy: 'at-least' }
  const bytes = yield* reader.estimateBytes(replica, { gte, lt })
  // Do not cap the estimate at the partition's key count, which the caller must not learn.
  return { prefix, keys: (keys * bytes) / countedBytes, accuracy: 'estimate' }
}
