import { indexOfFirst } from '../../../../base/platform/binary-search.ts'
import { DiskFault } from '../../../../base/platform/disk.ts'
import {
  type KeyRange,
  type KeysQuery,
  type KeyTexts,
  PAGE_BYTES,
  type StateWrite
} from '../../../../base/platform/state-store.ts'
import { compareBytes } from '../../../../base/protocol/bytes.ts'
import { keyAfter } from '../../../../base/protocol/reads/scan.ts'
import { hashKey, type Keyed, KeyTable } from '../../structures/key-table.ts'
import { keyText } from '../../structures/key-text.ts'
import type { Entry } from './pages.ts'
import { RecentDeletes } from './recent-deletes.ts'
import {
  allEnded,
  type Bounds,
  between,
  type LevelReader,
  RunFinder,
  STORE_END,
  STORE_START
} from './run-finder.ts'
import { firstSection, isInRange, type Section } from './sections.ts'

export interface RunLimits {
  /** A shorter run costs less than the second iterator that is needed to avoid it. */
  readonly tombstonesMin: number
  /** One of this many deletes is sampled. */
  readonly deletesPerSample: number
  /** Each time that iterators have taken this long in total, the latest page is searched. */
  readonly readMsPerSearch: number
  /** Beyond this many runs, the least recently read ones are forgotten. */
  readonly runsMax: number
}

/** The counts of deletes are primes, which are unlikely to match a pattern in the writes. */
export const RUN_LIMITS: RunLimits = {
  tombstonesMin: 1_021,
  deletesPerSample: 127,
  readMsPerSearch: 25,
  runsMax: 2_048
}

interface RunOptions extends RunLimits {
  readonly memtableBytes: number
  readonly now: () => number
}

/** A run with the rows that bound it, whose keys are `gte` and `last`. */
interface Run extends KeyRange {
  readonly last: Uint8Array
  readAt: number
}

type IsDeleted = (key: Uint8Array) => boolean

/**
 * Keeps iterators out of long runs of tombstones. A LevelDB iterator stops only at a live row, even
 * far outside its range, and steps over every tombstone on the way. So a page is read in sections:
 * an iterator ends at the row before a run, and the next one begins at the row after it.
 *
 * No row may lie between the bounds of a run, and both bounds must be live rows, or a run could
 * grow into the next. `write` maintains both conditions. Compactions could not replace this: a
 * queue creates tombstones all the time, and each compaction rewrites megabytes of other rows.
 */
export class TombstoneRuns {
  readonly #level: LevelReader
  readonly #options: RunOptions
  readonly #deletes: RecentDeletes
  readonly #finder: RunFinder
  /** In ascending order. Two runs share at most a bound. */
  #runs: readonly Run[] = []
  #readMs = 0
  #deleteCount = 0
  /** Deleted keys of the latest batch around which to search, unless the next batch comes first. */
  #candidates: Uint8Array[] = []
  #search: Promise<void> | undefined

  constructor(level: LevelReader, options: RunOptions) {
    this.#level = level
    this.#options = options
    this.#deletes = new RecentDeletes(options.deletesPerSample, options.memtableBytes)
    this.#finder = new RunFinder(level, this.#deletes, options.tombstonesMin)
  }

  /** Reads a page as `StateView.page` defines it. `read` replaces the usual iterators. */
  async page(range: KeyRange, limit: number, read?: LevelReader['page']): Promise<Entry[]> {
    const entries: Entry[] = []
    let bytes = 0
    let rest: KeyRange | undefined = range
    while (rest !== undefined && compareBytes(rest.gte, rest.lt) < 0) {
      const section: Section<Run> = firstSection(this.#runs, rest)
      const found = section.gap
        ? this.#readBounds(section.gap, section.range)
        : await this.#iterate(section.range, limit - entries.length, read)
      for (const entry of found) {
        entries.push(entry)
        bytes += entry[0].length + entry[1].length
        if (entries.length === limit || bytes >= PAGE_BYTES) return entries
      }
      rest = section.rest
    }
    return entries
  }

  /** Lists keys as `StateStore.listKeys` defines them. `list` opens an iterator. */
  async listKeys(
    query: KeysQuery,
    list: (part: KeysQuery) => Promise<KeyTexts>
  ): Promise<KeyTexts> {
    if (compareBytes(query.gte, query.lt) >= 0) return { texts: [], next: undefined }
    const { range, gap, rest } = firstSection(this.#runs, query)
    const { texts, next } = gap
      ? { texts: this.#readBounds(gap, range).map(([key]) => keyText(key)), next: undefined }
      : await list({ ...query, lt: range.lt })
    if (next !== undefined || rest === undefined) return { texts, next }
    const countMax = query.countMax - texts.length
    const bytesMax = texts.reduce((left, { length }) => left - length, query.bytesMax)
    if (countMax <= 0 || bytesMax < 0) return { texts, next: rest.gte }
    const later = await this.listKeys({ ...query, gte: rest.gte, countMax, bytesMax }, list)
    return { texts: texts.concat(later.texts), next: later.next }
  }

  /** Calls `commit` to write `batch`. No page may be read until the result settles. */
  async write(batch: readonly StateWrite[], commit: () => Promise<void>): Promise<void> {
    await this.endSearch()
    const deleted = batch.filter(({ value }) => value === undefined).map(({ key }) => key)
    for (const key of deleted) this.#deletes.add(key)
    await this.#commit(batch, deleted, commit)
    // A run is cheapest to find while it is still short.
    this.#candidates = deleted
      .filter(() => ++this.#deleteCount % this.#options.tombstonesMin === 0)
      .map((key) => Uint8Array.from(key))
    this.#searchNextCandidate()
  }

  /** Waits for the search that a page or batch may have left running, and drops those to come. */
  async endSearch(): Promise<void> {
    this.#candidates = []
    await this.#search
  }

  async #commit(
    batch: readonly StateWrite[],
    deleted: readonly Uint8Array[],
    commit: () => Promise<void>
  ): Promise<void> {
    const runs = this.#runs
    if (runs.length === 0) return await commit()
    // A batch that fails may have been written nevertheless.
    this.#runs = []
    const isDeleted = membershipOf(deleted)
    const extended = await noneIfUnreadable(this.#extendDown(runs, isDeleted))
    await commit()
    this.#keep(await noneIfUnreadable(this.#update(extended, batch, isDeleted)))
  }

  #readBounds(run: Run, range: KeyRange): Entry[] {
    run.readAt = this.#options.now()
    const keys = range.reverse ? [run.last, run.gte] : [run.gte, run.last]
    return keys.flatMap((key): Entry[] => {
      const value = isInRange(key, range) ? this.#level.get(key) : undefined
      return value === undefined ? [] : [[key.slice(), value]]
    })
  }

  /** LevelDB does not count an iterator's steps, so pages are sampled by the time they take. */
  async #iterate(range: KeyRange, limit: number, read?: LevelReader['page']): Promise<Entry[]> {
    const { now, readMsPerSearch } = this.#options
    const [runs, startedAt] = [this.#runs, now()]
    const page = await (read ? read(range, limit) : this.#level.page(range, limit))
    // If runs were added meanwhile, a search might step over them again.
    if (this.#search !== undefined || runs !== this.#runs) return page
    this.#readMs += now() - startedAt
    if (this.#readMs < readMsPerSearch) return page
    this.#readMs = 0
    this.#startSearch(range, limit, page)
    return page
  }

  #searchNextCandidate(): void {
    for (let key = this.#candidates.pop(); key !== undefined; key = this.#candidates.pop()) {
      const next = firstAbove(this.#runs, key)
      if (next !== undefined && isInRange(key, next)) continue
      this.#startSearch({ gte: key, lt: key }, 1, [])
      return
    }
  }

  #startSearch(range: KeyRange, limit: number, page: readonly Entry[]): void {
    this.#search = noneIfUnreadable(this.#finder.aroundPage(range, limit, page)).then((found) => {
      const [runs, now] = [this.#runs, this.#options.now()]
      const added = found.map((bounds) => runOf(bounds, now)).filter((run) => isNew(run, runs))
      if (added.length > 0)
        this.#keep([...runs, ...added].sort((a, b) => compareBytes(a.gte, b.gte)))
      this.#search = undefined
      this.#searchNextCandidate()
    })
  }

  /**
   * Replaces the lower bounds that a batch is about to delete, and joins runs that will meet. After
   * the batch, a reverse iterator would cross the run, because it begins with a forward seek.
   */
  async #extendDown(runs: readonly Run[], isDeleted: IsDeleted): Promise<Run[]> {
    const lows = await allEnded(
      runs.map(({ gte }, i) => {
        if (!isDeleted(gte)) return gte
        const below = between(runs[i - 1]?.last ?? STORE_START, gte)
        return this.#finder.firstKey({ ...below, reverse: true }, isDeleted)
      })
    )
    const extended: Run[] = []
    for (const [i, run] of runs.entries()) {
      const low = lows[i] ?? runs[i - 1]?.last ?? STORE_START
      const joined = lows[i] === undefined && isDeleted(low) ? extended.pop() : undefined
      extended.push(low === run.gte && !joined ? run : { ...run, gte: joined?.gte ?? low })
    }
    return extended
  }

  /** Replaces the upper bounds that `batch` has deleted, and splits the runs at its new rows. */
  async #update(
    runs: readonly Run[],
    batch: readonly StateWrite[],
    isDeleted: IsDeleted
  ): Promise<Run[]> {
    const inserted = keysInside(runs, batch)
    const update = async (run: Run): Promise<Run[]> => {
      const above = { gte: run.last, lt: STORE_END }
      const last = isDeleted(run.last) ? await this.#finder.firstKey(above) : run.last
      const inside = [...(inserted.get(run)?.values() ?? [])].sort(compareBytes)
      const parts = await this.#finder.betweenKeys([run.gte, ...inside, last ?? STORE_END])
      return parts.map((bounds) => runOf(bounds, run.readAt))
    }
    const isChanged = (run: Run): boolean => inserted.has(run) || isDeleted(run.last)
    return (await allEnded(runs.map((run) => (isChanged(run) ? update(run) : [run])))).flat()
  }

  #keep(runs: readonly Run[]): void {
    const excess = runs.length - this.#options.runsMax
    const byAge = excess > 0 ? runs.toSorted((a, b) => a.readAt - b.readAt) : []
    const evicted = new Set(byAge.slice(0, excess))
    this.#runs = runs.filter((run) => !evicted.has(run))
  }
}

/** Copies the keys, which belong to a batch or a page. */
function runOf([low, high]: Bounds, readAt: number): Run {
  return { gte: Uint8Array.from(low), last: Uint8Array.from(high), lt: keyAfter(high), readAt }
}

const firstAbove = (runs: readonly Run[], key: Uint8Array): Run | undefined =>
  runs[indexOfFirst(runs, ({ last }) => compareBytes(last, key) > 0)]

function isNew({ gte, last }: Run, runs: readonly Run[]): boolean {
  const next = firstAbove(runs, gte)
  return next === undefined || compareBytes(last, next.gte) <= 0
}

/** A Set of the keys as strings would cost more than LevelDB takes to delete them. */
function membershipOf(keys: readonly Uint8Array[]): IsDeleted {
  const [table, [seed = 0]] = [new KeyTable<Keyed>(), crypto.getRandomValues(new Int32Array(1))]
  for (const key of keys) {
    const hash = hashKey(key, seed)
    if (table.get(key, hash) === undefined) table.add({ key, hash })
  }
  return (key) => table.get(key, hashKey(key, seed)) !== undefined
}

/** The keys of the rows that `batch` leaves between the bounds of each run, by their text. */
function keysInside(
  runs: readonly Run[],
  batch: readonly StateWrite[]
): Map<Run, Map<string, Uint8Array>> {
  const keys = new Map<Run, Map<string, Uint8Array>>()
  for (const { key, value } of batch) {
    if (value === undefined && keys.size === 0) continue
    const run = firstAbove(runs, key)
    if (run === undefined || compareBytes(key, run.gte) <= 0) continue
    if (value === undefined) keys.get(run)?.delete(keyText(key))
    else keys.set(run, (keys.get(run) ?? new Map()).set(keyText(key), key))
  }
  return keys
}

/**
 * The rows next to a run may belong to a damaged partition, which must not fail the reads and
 * writes of others. Without the runs, a read that needs those rows meets the fault and reports it.
 */
async function noneIfUnreadable<T>(finding: Promise<T[]>): Promise<T[]> {
  try {
    return await finding
  } catch (error) {
    if (!(error instanceof DiskFault)) throw error
    return []
  }
}
