import { crc32 } from '../../../base/platform/crc32.ts'
import { type Disk, DiskFault, type Done } from '../../../base/platform/disk.ts'
import type { StateStore, StateWrite } from '../../../base/platform/state-store.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { BACKOFF_MS_MAX } from '../../../base/protocol/timing.ts'
import { META_KEY } from '../../state/rows/row-keys.ts'
import { fetchAll } from '../disk/fetch-all.ts'
import { locationIn } from '../layout/reference.ts'
import {
  generationOfStateKey,
  groupOfStateKey,
  isUserKey,
  PREFIX_BYTES,
  SAVED_LOCATIONS_KEY
} from '../layout/store-keys.ts'
import type { BackgroundRoom } from './background-room.ts'
import { type GroupLocations, LocationCache, type LocationCacheOptions } from './location-cache.ts'
import {
  LOCATION_FILE,
  LocationEntries,
  metaKeyOf,
  readLocationFile,
  type SavedTable,
  VALID_PART,
  type ValidPart
} from './location-file.ts'
import { attempt } from './value-files.ts'

/** A cache below this share of its limit fills again too soon to be worth saving. */
const SAVED_SHARE_MIN = 1 / 64
/** A start replays the changes, so the file begins again at this share of the cache. */
const CHANGED_SHARE_MAX = 1 / 4
/** Appends block the event loop, so a step ends with the table that takes it to this size. */
const STEP_BYTES = 8 * 1024 * 1024
const NOTHING: ValidPart = { length: 0, checksum: 0 }

interface SavedLocationsDeps {
  readonly disk: Disk
  readonly rows: StateStore
  readonly room: BackgroundRoom
  /** Runs `work` while nothing writes. */
  readonly exclusively: (work: (end: Done) => void, done: Done) => void
  /** Writes an empty batch from within `exclusively`, which passes through `addRecord`. */
  readonly write: (done: Done) => void
  readonly isClosed: () => boolean
  readonly onFault: (fault: DiskFault) => void
}

/**
 * Keeps a copy of the location cache in a file (location-file.ts), for the start after a stop or a
 * crash. Without it, the first access to each key is a lookup in LevelDB.
 *
 * An outdated location would return an outdated value. So each batch first appends its changes to
 * the file, and then stores the file's length and checksum. Appends are not synced: if a power
 * cut loses its end, it no longer matches and is ignored.
 */
export class SavedLocations {
  readonly cache: LocationCache
  readonly #deps: SavedLocationsDeps
  readonly #tables: Map<GroupId, SavedTable>
  #valid: ValidPart
  /** What the store's record says, or undefined if that does not describe the file. */
  #recorded: ValidPart | undefined
  #pending: LocationEntries | undefined
  #isSaving = false
  #now = 0
  #refusedAt = Number.NEGATIVE_INFINITY

  /** Throws DiskFault. */
  constructor(deps: SavedLocationsDeps, options: LocationCacheOptions) {
    const { disk, rows } = deps
    this.#deps = deps
    const record = rows.get(SAVED_LOCATIONS_KEY)
    const restored = record && readLocationFile(disk, rows, record, options)
    this.cache = restored?.cache ?? new LocationCache(options)
    this.#tables = restored?.tables ?? new Map()
    this.#valid = restored?.valid ?? NOTHING
    this.#recorded = record === undefined ? NOTHING : restored?.valid
    if (restored === undefined) this.discard()
    // The rest belongs to a batch that a crash has lost.
    else if (disk.size(LOCATION_FILE) > this.#valid.length)
      this.#unlessRefused(() => disk.truncate(LOCATION_FILE, this.#valid.length))
  }

  #onRow(key: Uint8Array, row: Uint8Array | undefined): void {
    const group = groupOfStateKey(key)
    if (group === undefined) return
    if (this.#tables.get(group)?.table.generation !== generationOfStateKey(key)) return
    if (isUserKey(key)) this.#entries.change(group, this.cache.hashOf(key), row && locationIn(row))
    else if (key.length === PREFIX_BYTES + 1 && key[PREFIX_BYTES] === META_KEY[0])
      this.#entries.meta(group, row)
  }

  /** Call with every batch right before it is written. Throws DiskFault. */
  addRecord(batch: StateWrite[]): void {
    if (this.#valid !== NOTHING) {
      this.#dropUnused()
      for (const { key, value } of batch) this.#onRow(key, value)
      if (this.#pending !== undefined) this.#append()
    }
    if (this.#recorded === this.#valid) return
    this.#recorded = this.#valid
    const value = this.#valid === NOTHING ? undefined : VALID_PART.encode(this.#valid)
    batch.push({ key: SAVED_LOCATIONS_KEY, value })
  }

  /** Saves what no batch has saved, and deletes the file if the disk needs its space. */
  tick(now: number): void {
    const { exclusively, onFault } = this.#deps
    this.#now = now
    attempt(() => {
      if (this.#isSaving || !this.#isDue()) return
      this.#isSaving = true
      exclusively(
        (end) => attempt(() => this.#step(end), end),
        (fault) => {
          if (fault === undefined) this.#isSaving = false
          else onFault(fault)
        }
      )
    }, onFault)
  }

  /** Deletes the file, which later ticks write again. Throws DiskFault. */
  discard(): void {
    const { disk } = this.#deps
    this.#valid = NOTHING
    this.#pending = undefined
    this.#tables.clear()
    if (disk.size(LOCATION_FILE) >= 0) disk.remove(LOCATION_FILE)
  }

  get #isPaused(): boolean {
    return this.#now - this.#refusedAt < BACKOFF_MS_MAX
  }

  get #entries(): LocationEntries {
    this.#pending ??= new LocationEntries()
    return this.#pending
  }

  #isDue(): boolean {
    if (!this.#isWanted()) return this.#valid !== NOTHING
    this.#dropUnused()
    const hasUnsaved = this.#pending !== undefined || this.#tables.size < this.cache.tables.size
    return hasUnsaved || this.#mustBeginAgain()
  }

  #isWanted(): boolean {
    const { bytes, fill } = this.cache
    if (this.#isPaused || bytes === 0 || fill <= SAVED_SHARE_MIN) return false
    return this.#deps.room.isAmple((1 + CHANGED_SHARE_MAX) * bytes - this.#valid.length)
  }

  /** The locations that lookups have found are no changes, and show only as growth. */
  #mustBeginAgain(): boolean {
    const tables = [...this.#tables.values()]
    const changedBytes = this.#valid.length - sumOf(tables, ({ bytes }) => bytes)
    const grownBytes = sumOf(tables, ({ table, bytes }) => table.words.byteLength - bytes)
    return Math.max(changedBytes, grownBytes) > CHANGED_SHARE_MAX * this.cache.bytes
  }

  #dropUnused(): void {
    for (const [group, { table }] of this.#tables) {
      if (this.cache.tables.get(group) === table) continue
      this.#tables.delete(group)
      this.#entries.drop(group)
    }
  }

  #step(done: Done): void {
    const { rows, write, isClosed } = this.#deps
    const isWanted = this.#isWanted()
    const isDiscarded = !isWanted || this.#mustBeginAgain()
    const tables = isWanted ? this.#nextTables(isDiscarded) : []
    const metas = new Map<GroupId, Uint8Array | undefined>()
    const saveAll = (): void => {
      // Not before the fetch, because a stop in between would leave no file.
      if (isDiscarded) this.discard()
      for (const [group, table] of tables) this.#save(group, table, metas.get(group))
    }
    fetchAll(
      tables,
      ([group, table], fetched) =>
        rows.prefetch(metaKeyOf(group, table), (row) => {
          metas.set(group, row)
          fetched()
        }),
      () => !isClosed() && attempt(saveAll, done) && write(done)
    )
  }

  #nextTables(isNewFile: boolean): [GroupId, GroupLocations][] {
    const next: [GroupId, GroupLocations][] = []
    let bytes = 0
    for (const [group, table] of this.cache.tables) {
      if ((!isNewFile && this.#tables.has(group)) || bytes >= STEP_BYTES) continue
      next.push([group, table])
      bytes += table.words.byteLength
    }
    return next
  }

  #save(group: GroupId, table: GroupLocations, meta: Uint8Array | undefined): void {
    if (this.#isPaused) return
    if (this.#valid === NOTHING) this.#entries.header(this.cache.hashSeed)
    this.#entries.meta(group, meta)
    this.#entries.table(group, table)
    this.#tables.set(group, { table, bytes: table.words.byteLength })
    this.#append(new Uint8Array(table.words.buffer))
  }

  /** Appends the pending entries and then `rest`, or else discards the file. */
  #append(...rest: Uint8Array[]): void {
    const { disk } = this.#deps
    const parts = [this.#entries.bytes, ...rest]
    this.#pending = undefined
    this.#unlessRefused(() => {
      const isUntouched = Math.max(0, disk.size(LOCATION_FILE)) === this.#valid.length
      if (isUntouched) this.#valid = appendAll(disk, this.#valid, parts)
      else this.discard()
    })
  }

  /** The node does without the file if a quota, a permission or a limit refuses `change`. */
  #unlessRefused(change: () => void): void {
    try {
      change()
    } catch (error) {
      if (!(error instanceof DiskFault) || error.condition === undefined) throw error
      this.#refusedAt = this.#now
      this.discard()
    }
  }
}

function appendAll(disk: Disk, valid: ValidPart, parts: readonly Uint8Array[]): ValidPart {
  let { length, checksum } = valid
  const file = disk.open(LOCATION_FILE)
  try {
    for (const part of parts) {
      file.append(part)
      length += part.length
      checksum = crc32(part, checksum)
    }
  } finally {
    file.close()
  }
  return { length, checksum }
}
