import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault, Done } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { fetchAll } from '../disk/fetch-all.ts'
import { decodeReference } from '../layout/reference.ts'
import {
  groupOfStateKey,
  isUserKey,
  PREFIX_BYTES,
  prefixRange,
  rangeAfter
} from '../layout/store-keys.ts'
import type { LocationCache } from './location-cache.ts'

const PAGE_ROWS = 4_096
/**
 * A page takes ten turns of a busy event loop, so several are read at once. Each needs about 10 MiB
 * of memory, and flushes wait for them.
 */
const PAGES_MAX = 4
/** With the compactions that LevelDB starts for it, a lookup costs as much as this many rows. */
const LOOKUP_COST = 50
const NEVER_AGAIN = Number.NEGATIVE_INFINITY

interface LocationLoaderDeps {
  readonly rows: StateStore
  readonly locations: LocationCache
  /** A group is loaded after at least this many lookups that a location would have saved. */
  readonly missesMin: number
  /** Runs `work` while nothing writes. */
  readonly exclusively: (work: (end: () => void) => void, done: Done) => void
  readonly onLoaded: (key: Uint8Array, row: Uint8Array) => void
  readonly onFault: (fault: DiskFault) => void
}

/**
 * Fills the location cache from the references, if a power cut or a snapshot has left it empty.
 * Reading them in order takes about 10 µs each.
 */
export class LocationLoader {
  readonly #deps: LocationLoaderDeps
  readonly #misses = new Map<GroupId, number>()
  /** The rows that are still to be read, of each group that is due. */
  readonly #unread = new Map<GroupId, KeyRange>()
  #isReading = false

  constructor(deps: LocationLoaderDeps) {
    this.#deps = deps
  }

  /** Call when a lookup has found a reference in the group's current generation. */
  onMiss(key: Uint8Array): void {
    const group = groupOfStateKey(key)
    if (group === undefined || !isUserKey(key)) return
    const { missesMin, locations } = this.#deps
    const misses = (this.#misses.get(group) ?? 0) + 1
    // A load also reads the references whose locations are known.
    const isDue = misses >= missesMin + Math.floor(locations.capacityOf(group) / LOOKUP_COST)
    this.#misses.set(group, isDue ? NEVER_AGAIN : misses)
    if (isDue)
      this.#unread.set(group, prefixRange(Uint8Array.from(key.subarray(0, PREFIX_BYTES + 1))))
  }

  forget(group: GroupId): void {
    this.#misses.delete(group)
    this.#unread.delete(group)
  }

  /** Reads until no group is due. */
  proceed(): void {
    if (this.#unread.size === 0 || this.#isReading) return
    this.#isReading = true
    const pages = [...this.#unread].slice(0, PAGES_MAX)
    this.#deps.exclusively(
      (end) => fetchAll(pages, (page, done) => this.#readPage(...page, done), end),
      (writeFault) => {
        this.#isReading = false
        if (writeFault === undefined) this.proceed()
      }
    )
  }

  /** A write between the read and the update would leave an outdated location. */
  #readPage(group: GroupId, range: KeyRange, done: () => void): void {
    const { rows, locations, onLoaded, onFault } = this.#deps
    readLatestPage(rows, range, PAGE_ROWS, (fault, entries) => {
      if (this.#unread.get(group) !== range) return done()
      probe('storage: locations are loaded from the references')
      const { evictions } = locations
      for (const [key, row] of entries) {
        const reference = decodeReference(key, row)
        if (reference === undefined) continue
        locations.onRead(key, reference)
        onLoaded(key, row)
      }
      // A table that cannot grow is left to the keys that are actually read.
      const isFull = locations.fill > 1 && locations.evictions > evictions
      const last = isFull || isLastPage(entries, PAGE_ROWS) ? undefined : entries.at(-1)
      // The group goes to the end, so that all get a part of a cache that is too small.
      this.#unread.delete(group)
      if (last !== undefined) this.#unread.set(group, rangeAfter(range, last[0]))
      if (fault !== undefined) onFault(fault)
      done()
    })
  }
}
