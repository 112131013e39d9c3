import { assert } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { Disk, DiskFault, Done } from '../../base/platform/disk.ts'
import {
  type KeysQuery,
  PAGE_BYTES,
  type PageEntry,
  type StateStore,
  type StateWrite
} from '../../base/platform/state-store.ts'
import { sumOf } from '../../base/platform/sum.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { DiskLevel } from '../../base/protocol/limits.ts'
import { PROTOCOL_VERSION } from '../../base/protocol/links/handshake.ts'
import type { Quarantine } from '../state/rows/quarantine.ts'
import type { Table, UsedRow } from '../state/rows/rows.ts'
import { FlushedRows } from './cache/flushed-rows.ts'
import { GroupCache, type GroupCacheDeps } from './cache/group-cache.ts'
import { GroupView, type StateEntry, withSubKey } from './cache/group-view.ts'
import { DirectoryBudget } from './cache/key-directory.ts'
import { KeyFilterBudget } from './cache/key-filter.ts'
import { type KeyList, listKeys } from './cache/key-list.ts'
import {
  type RangeCallback,
  type RangeOptions,
  type RangePage,
  readAll,
  readCachedRange,
  readRange
} from './cache/range-read.ts'
import { RecordCache, type Slot } from './cache/record-cache.ts'
import { openRowMemory, ROW_MEMORY_LIMITS, type RowMemoryLimits } from './cache/row-memory.ts'
import { StaleDataCleaner } from './cache/store-cleanup.ts'
import { WriteQueue } from './cache/write-queue.ts'
import { purgeSteps } from './compaction/purge.ts'
import { CompactionScheduler } from './compaction/scheduler.ts'
import { LargeRowSizes } from './compaction/stale-data.ts'
import { fetchAll } from './disk/fetch-all.ts'
import { StoreNewer } from './errors.ts'
import { type FirstKeys, type FirstKeysQuery, NodeKeys } from './index/first-keys.ts'
import { KeyIndex } from './index/key-index.ts'
import type { Pointer } from './layout/store-keys.ts'
import {
  GROUP_POINTER,
  groupOfPointerKey,
  POINTERS,
  prefixRange,
  staleMarkerKey,
  stateKey,
  statePrefix,
  VERSION_KEY,
  WRITTEN_VERSION_MIN
} from './layout/store-keys.ts'
import type { StateSpace } from './values/background-room.ts'
import type { RowWrite, UnflushedRow } from './values/offloaded-row.ts'
import { SeparatedStore, VALUE_LIMITS, type ValueLimits } from './values/separated-store.ts'
import type { PrefetchBudget } from './values/value-reader.ts'

/*
 * The states of all groups of a node are in one LevelDB, and this cache is in front of it. Applying
 * an entry writes only to the cache, synchronously, and LevelDB is written later. That loses
 * nothing, because the Raft log keeps every entry until its changes are flushed. It saves a second
 * sync per write, and a key that changes often is stored once per flush.
 *
 * A changed row is:
 * - dirty: only in the cache, where reads find it first.
 * - frozen: in the batch of the flush in progress. A further write makes a new dirty version.
 * - flushed: in the store, and perhaps in the cache of records, which may drop it at any time.
 *
 * The invariant is that the store has each group's state exactly as it was at some applied index. A
 * flush is one atomic batch with the changes of all groups and their applied indexes, so they share
 * one sync, and a crash cannot separate a state from its index. The changes of an abandoned group,
 * such as a damaged one, are never flushed.
 *
 * A snapshot is too large for one batch. So the keys of a state begin with its group and a
 * generation, and a pointer record names the generation in use. A snapshot is written as another
 * generation, and one batch then switches the pointer. A generation that is unfinished or replaced
 * has a marker, by which it is deleted in the background, also after a crash.
 */

export interface WriteBackCacheOptions {
  /** Holds the files of large values, and the spill files. */
  readonly valueDisk: Disk
  /** Limits the background work. Default: all free space is usable. */
  readonly space?: StateSpace
  /** Default VALUE_LIMITS. */
  readonly valueLimits?: ValueLimits
  /** Default ROW_MEMORY_LIMITS. */
  readonly rowMemoryLimits?: RowMemoryLimits
  /**
   * Called when a background read or write fails; the node must then stop. Also called with
   * StateDamaged for a record that is not intact, before its read fails with the same fault.
   */
  readonly onFault: (fault: DiskFault) => void
  /** The memory for caching records that are already in the store. Default 16 MiB. */
  readonly cacheBytes?: number
  /** The memory for the keys of scanned ranges; see KeyDirectory. Default 4 MiB. */
  readonly directoryBytes?: number
  /** Seeds the hash of keys in memory. It must be unpredictable if users choose the keys. */
  readonly hashSeed?: number
  /** The number of lookups of absent keys after which a group gets a KeyFilter. Default: never. */
  readonly keyFilterMisses?: number
  /** Verifies each record read from the store. Default: no check. */
  readonly isIntact?: GroupCacheDeps['isIntact']
  /** The newest readable format version. Default PROTOCOL_VERSION. */
  readonly version?: number
}

/** Writes a snapshot next to the state that it will replace. */
export interface SnapshotWriter {
  /** Calls may overlap. The entries are durable when `done` is called. */
  put(entries: readonly PageEntry[], done: Done): void
  /**
   * Atomically replaces the states of the groups with the written entries, and empties the groups
   * in `dropped`. Their tables must not be changed until `done` is called.
   */
  finish(dropped: readonly GroupId[], done: Done): void
  /** Discards the snapshot. The entries written so far are deleted in the background. */
  abort(): void
}

/** One generation of a group's state. */
interface Copy extends Pointer {
  readonly target: GroupCache
}

const DIRECTORY_BYTES = 4 * 1024 * 1024
const KEY_FILTER_BYTES = 12 * 1024 * 1024
const PREFETCH_BYTES_MAX = 32 * 1024 * 1024
const CACHE_BYTES = 16 * 1024 * 1024

/** Holds the unflushed changes of all groups. */
export class WriteBackCache {
  readonly compactions: CompactionScheduler
  readonly keyIndex: KeyIndex
  readonly #rows: StateStore
  readonly #store: SeparatedStore
  readonly #queue: WriteQueue
  readonly #cleaner: StaleDataCleaner
  readonly #nodeKeys: NodeKeys
  readonly #onFault: (fault: DiskFault) => void
  readonly #groupDeps: Omit<GroupCacheDeps, 'onDirty'>
  readonly #groups = new Map<GroupId, GroupCache>()
  readonly #dirty = new Set<GroupId>()
  #flushing = false
  #isClosing = false
  #purge: Iterator<void> | undefined
  #version: number
  #versionWritten: number

  /** Starts deleting stale data. Throws StoreNewer if the store's format is too new. */
  constructor(rows: StateStore, options: WriteBackCacheOptions) {
    this.#onFault = options.onFault
    const { onFault, hashSeed = 0, keyFilterMisses: missesMin = Infinity } = options
    const store = new SeparatedStore(rows, {
      disk: options.valueDisk,
      limits: options.valueLimits ?? VALUE_LIMITS,
      space: options.space,
      hashSeed,
      onFault,
      awaitsRepair: () => this.#awaitsRepair(),
      onRowsWritten: (batch) => this.compactions.stale.onWritten(batch)
    })
    this.#rows = rows
    this.#store = store
    const { version: supported = PROTOCOL_VERSION } = options
    const version = store.get(VERSION_KEY)?.[0] ?? 0
    if (version > supported) {
      throw new StoreNewer(
        `the state has format version ${version}, written by a newer version of KeyMesh; ` +
          `this one knows ${supported}. Start the version that wrote it, or a newer one.`
      )
    }
    const rowMemory = openRowMemory(store, options.valueDisk, {
      ...(options.valueLimits ?? VALUE_LIMITS),
      ...(options.rowMemoryLimits ?? ROW_MEMORY_LIMITS)
    })
    this.#versionWritten = version
    this.#version = version
    this.compactions = new CompactionScheduler(
      {
        estimateBytes: (range, done) => rows.estimateBytes(range, done),
        compact: (first, last, done) => store.compact(first, last, done),
        deleteObsoleteFiles: rows.deleteObsoleteFiles
      },
      onFault,
      (range) => store.separatedBytes(range)
    )
    this.#queue = new WriteQueue({
      write: (batch, done) => store.write(this.keyIndex.withEntries(batch), done),
      writeInBackground: (batch, done) =>
        store.writeInBackground(this.keyIndex.withEntries(batch), done)
    })
    this.keyIndex = new KeyIndex({ rows, room: store.room, queue: this.#queue, onFault })
    const directoryBudget = new DirectoryBudget(options.directoryBytes ?? DIRECTORY_BYTES)
    this.#nodeKeys = new NodeKeys({
      rows,
      index: this.keyIndex,
      budget: directoryBudget,
      unflushedSlots: () => this.#unflushedSlots(),
      generationOf: (group) => this.#group(group).generation,
      prefetch: (used, done) => this.prefetch(used, done, PAGE_BYTES),
      onFault
    })
    // The key filters and the cleaner need only keys, so they read `rows` and no value file.
    const filters = { store: rows, hashSeed, missesMin, bytesMax: KEY_FILTER_BYTES, onFault }
    this.#groupDeps = {
      store,
      cache: new RecordCache(options.cacheBytes ?? CACHE_BYTES, hashSeed),
      rowMemory,
      directoryBudget,
      nodeKeys: this.#nodeKeys,
      keyFilterBudget: new KeyFilterBudget(filters),
      largeRowSizes: new LargeRowSizes(),
      isIntact: options.isIntact ?? (() => true),
      onDamage: onFault
    }
    this.#cleaner = new StaleDataCleaner(rows, this.#queue, onFault)
    this.setVersion(WRITTEN_VERSION_MIN)
    this.#cleaner.start()
  }

  /** Records the cluster version, so that older builds refuse to open the store. */
  setVersion(version: number): void {
    if (version <= this.#version) return
    this.#version = version
    this.#write([], (fault) => {
      if (fault !== undefined) this.#onFault(fault)
    })
  }

  /** The approximate size of the changes since the last flush, in memory or offloaded. */
  get dirtyBytes(): number {
    return this.#sumOfDirty((group) => group.dirtyBytes)
  }

  /** The part of `dirtyBytes` that copies unread records. */
  get unreadBytes(): number {
    return this.#sumOfDirty((group) => group.unreadBytes)
  }

  /** The part of `dirtyBytes` that is in blocks of the history. */
  get dirtyBlockBytes(): number {
    return this.#sumOfDirty((group) => group.dirtyBlockBytes)
  }

  /**
   * The size to pass to `DiskSpace.fits` for the next flush. That allows for LevelDB writing each
   * byte twice, but an offloaded row is written once, to a value file.
   */
  get flushSpaceBytes(): number {
    return this.#sumOfDirty((group) => group.flushSpaceBytes)
  }

  /** The part of `dirtyBytes` that a flush may write to the disk. */
  get dirtyDiskBytes(): number {
    return this.#sumOfDirty((group) => group.dirtyDiskBytes)
  }

  #sumOfDirty(bytesOf: (group: GroupCache) => number): number {
    return sumOf(this.#dirty, (group) => bytesOf(this.#group(group)))
  }

  /** The latest value of each row that is not in the store yet. */
  *unflushedRows(): Iterable<UnflushedRow> {
    for (const { value } of this.#unflushedSlots()) if (value !== undefined) yield value
  }

  #unflushedSlots(): Slot[] {
    return [...this.#groups.values()].flatMap((group) => [...group.unflushedSlots])
  }

  /** The size of the state on disk, or Infinity until it has been estimated. */
  get storedBytes(): number {
    return this.compactions.storedBytes + this.#store.fileBytes
  }

  get values(): Pick<
    SeparatedStore,
    'fileBytes' | 'garbageBytes' | 'locationBytes' | 'isHeldUp' | 'storedBytesOf' | 'prefetchFile'
  > {
    return this.#store
  }

  get dirtyGroups(): readonly GroupId[] {
    return [...this.#dirty].filter((group) => this.#group(group).dirty)
  }

  /** Whether the rows of a replaced, dropped or unfinished state are being deleted. */
  get isDeleting(): boolean {
    return this.#cleaner.isDeleting
  }

  get isReceivingSnapshot(): boolean {
    return [...this.#groups.values()].some((group) => group.receiving)
  }

  /** The table stays valid when a snapshot replaces the group's state. */
  table(group: GroupId): Table {
    return this.#group(group)
  }

  /** Whether reads have lately waited for the disk, so that readers should call `prefetch`. */
  get isCold(): boolean {
    return this.#rows.isCold()
  }

  hasInMemory(rows: readonly UsedRow[]): boolean {
    return !rows.some(({ group, key, part }) => this.#group(group).needsStore(key, part))
  }

  /**
   * Brings `rows` into memory on other threads, and calls `done` later. Returns false, and never
   * calls `done`, if none of them needs the store.
   */
  prefetch(rows: readonly UsedRow[], done: () => void, bytesMax = PREFETCH_BYTES_MAX): boolean {
    const needed = rows.filter(({ group, key, part }) => this.#group(group).needsStore(key, part))
    if (needed.length === 0) return false
    const budget = { bytes: bytesMax }
    const byOwner = [...Map.groupBy(needed, ({ owner }) => owner).values()]
    fetchAll(byOwner, (some, end) => this.#prefetchIfStored(some, budget, end), done, 1)
    return true
  }

  /** Skips `rows` if their common owner is absent, because none of them is stored then. */
  #prefetchIfStored(rows: readonly UsedRow[], budget: PrefetchBudget, done: () => void): void {
    const { group, owner } = rows[0] as UsedRow
    const fetch = (): void =>
      fetchAll(rows, (row, end) => this.#group(row.group).prefetch(row, budget, end), done)
    if (owner === undefined) return fetch()
    const key = stateKey(this.#group(group).prefix, owner)
    this.#rows.prefetch(key, (stored) => (stored === undefined ? done() : fetch()))
  }

  flushedRows(group: GroupId): FlushedRows {
    const stores = { rows: this.#rows, values: this.#store, queue: this.#queue }
    return new FlushedRows(this.#group(group), stores)
  }

  /** Forgets all that `groups` have in memory. They must have no flush in progress. */
  revert(groups: readonly GroupId[]): void {
    for (const target of groups.map((group) => this.#group(group)))
      target.finishSwitch(target.generation, target.isStored)
  }

  /** Call after `revert`, before the group is read. */
  quarantine(group: GroupId, quarantine: Quarantine): void {
    this.#group(group).quarantine = quarantine
  }

  isStored(group: GroupId): boolean {
    return this.#group(group).isStored
  }

  storedGroups(done: (fault: DiskFault | undefined, groups: readonly GroupId[]) => void): void {
    readAll(this.#store, POINTERS, (fault, entries) => {
      const live = entries.filter(([, value]) => GROUP_POINTER.decode(value).live)
      done(
        fault,
        live.map(([key]) => groupOfPointerKey(key))
      )
    })
  }

  /** The durable entries of `group` whose sub-key begins with `prefix`, in byte order. */
  scan(
    group: GroupId,
    prefix: Uint8Array,
    done: (fault: DiskFault | undefined, entries: readonly StateEntry[]) => void
  ): void {
    const range = prefixRange(stateKey(this.#group(group).prefix, prefix))
    readAll(this.#store, range, (fault, entries) => done(fault, entries.map(withSubKey)))
  }

  /**
   * Writes all changes and `nodeRecords` as one synced batch. Flushes must not overlap. If there is
   * nothing to write, `done` is called synchronously.
   */
  flush(done: Done, nodeRecords: readonly StateWrite[] = []): void {
    assert(!this.#flushing, 'a flush is already in progress')
    const frozen = this.dirtyGroups.map((group) => this.#group(group))
    const { flushSpaceBytes } = this
    this.#dirty.clear()
    const batch: RowWrite[] = [...nodeRecords]
    for (const group of frozen) group.freeze(batch)
    const onFlushed = (): void => {
      for (const group of frozen) group.onFlushed()
      if (frozen.length > 0) this.#nodeKeys.onFlushed()
    }
    if (batch.length === 0) {
      onFlushed()
      done(undefined)
      return
    }
    this.#flushing = true
    this.#store.room.flushBytes = 2 * flushSpaceBytes + (this.#store.space().compactionBytes ?? 0)
    this.#write(batch, (fault) => {
      this.#flushing = false
      this.#store.room.flushBytes = 0
      if (fault === undefined) onFlushed()
      done(fault)
    })
  }

  /**
   * A view in key order. During a flush, it shows the state either before or after it, never a
   * mixture.
   */
  snapshot(group: GroupId): GroupView {
    return new GroupView(this.#store, [this.#group(group).prefix])
  }

  /** A view for a transfer, in the order that is cheapest to read. `groups` must ascend. */
  snapshotToSend(...groups: readonly GroupId[]): GroupView {
    const prefixes = groups.map((group) => this.#group(group).prefix)
    return new GroupView(this.#store, prefixes, this.#store.sortedBytesMax)
  }

  /** Reads a range as of this call, including unflushed changes. */
  readRange(group: GroupId, options: RangeOptions, done: RangeCallback): void {
    readRange(this.#store, this.#group(group), options, done)
  }

  /** Like `readRange`, without the values. */
  listKeys(group: GroupId, query: KeysQuery, done: (result: KeyList | DiskFault) => void): void {
    listKeys(this.#rows, this.#group(group), query, done)
  }

  /**
   * A synchronous `readRange`. Returns undefined unless earlier reads with `cachesKeys` have cached
   * the page's keys. Throws DiskFault.
   */
  readCachedRange(group: GroupId, options: RangeOptions): RangePage | undefined {
    return readCachedRange(this.#group(group), options)
  }

  /**
   * Finds the first user keys of `groups`. `done` gets them as they are at that call, which is
   * synchronous if they are in memory. It gets undefined if the key index cannot tell them.
   */
  readFirstKeys(
    groups: readonly GroupId[],
    query: FirstKeysQuery,
    done: (keys: FirstKeys | undefined) => void
  ): void {
    this.#nodeKeys.read(groups, query, done)
  }

  /** Estimates the disk space of a range of the group's rows. */
  estimateBytes(
    group: GroupId,
    { gte, lt }: RangeOptions['range'],
    done: (bytes: number) => void
  ): void {
    const { prefix } = this.#group(group)
    const stored = { gte: stateKey(prefix, gte), lt: stateKey(prefix, lt) }
    this.#store.estimateBytes(stored, (fault, bytes) =>
      fault ? this.#onFault(fault) : done(bytes)
    )
  }

  /** A group can receive only one snapshot at a time. */
  receive(...groups: readonly GroupId[]): SnapshotWriter {
    const copies = groups.map((group): Copy => {
      const target = this.#group(group)
      assert(!target.receiving, `group ${group} is already receiving a snapshot`)
      target.receiving = true
      return { target, generation: target.nextGeneration(), live: true }
    })
    let at = 0
    let ended = false
    return {
      put: (entries, done) => {
        assert(!ended, 'the snapshot writer is closed')
        const batch: RowWrite[] = [staleMarker(copies[at] as Copy)]
        let prefix = prefixOf(copies[at] as Copy)
        for (const [key, value] of entries) {
          if (key.length > 0) batch.push({ key: stateKey(prefix, key), value, isReceived: true })
          else {
            batch.push(staleMarker(copies[++at] as Copy))
            prefix = prefixOf(copies[at] as Copy)
          }
        }
        this.#write(batch, done)
      },
      finish: (dropped, done) => {
        assert(!ended, 'the snapshot writer is closed')
        ended = true
        this.#switch([...copies, ...dropped.map((group) => this.#emptyCopy(group))], (fault) => {
          for (const { target } of copies) target.receiving = false
          done(fault)
        })
      },
      abort: () => {
        if (!ended) this.#discard(copies)
        ended = true
      }
    }
  }

  #discard(copies: readonly Copy[]): void {
    probe('storage: a partial snapshot is discarded')
    for (const { target } of copies) target.receiving = false
    // Start the cleanup after this write. Writes run in order, so all of the snapshot's puts have
    // finished by then.
    this.#write(copies.map(staleMarker), (fault) => {
      if (fault !== undefined) this.#onFault(fault)
      else for (const { target, generation } of copies) this.#cleaner.add(target.group, generation)
    })
  }

  /** Flushes no more changes of `group` until its state is replaced or dropped. */
  abandon(group: GroupId, { isRepairable = false } = {}): void {
    this.#group(group).abandon(isRepairable)
    this.#dirty.delete(group)
  }

  /** Call when only a snapshot can still replace the abandoned state of `group`. */
  giveUpRepair(group: GroupId): void {
    this.#group(group).giveUpRepair()
  }

  /** Durably empties `groups`, but keeps their incoming snapshots. Deletes in the background. */
  drop(groups: readonly GroupId[], done: Done): void {
    this.#switch(
      groups.map((group) => this.#emptyCopy(group)),
      done
    )
  }

  #emptyCopy(group: GroupId): Copy {
    const target = this.#group(group)
    return { target, generation: target.nextGeneration(), live: false }
  }

  /** Drives the background work; call a few times a second with the monotonic time. */
  tick(now: number, level: DiskLevel): void {
    this.compactions.tick(now, level)
    this.#store.tick(now, level)
    if (this.#isClosing) return
    this.keyIndex.tick()
    if (level === 'full') return
    this.#cleaner.resume()
    if (this.#purge?.next().done) this.#purge = undefined
  }

  /** Starts to rewrite the files that have deleted or replaced rows, however few. */
  purge(): void {
    this.#purge = purgeSteps({
      rows: this.#rows,
      values: this.#store,
      compactions: this.compactions,
      hasStaleRows: () => this.#cleaner.hasWork,
      rewriteVersion: (done) =>
        this.writeNodeRecord({ key: VERSION_KEY, value: Uint8Array.of(this.#version) }, done),
      onFault: this.#onFault
    })
  }

  get isPurging(): boolean {
    return this.#purge !== undefined
  }

  /** Writes a record without waiting for a flush. */
  writeNodeRecord(record: StateWrite, done?: () => void): void {
    if (!this.#isClosing)
      this.#write([record], (fault) => (fault ? this.#onFault(fault) : done?.()))
  }

  /** Ends all writing after a fault. The owner of the store may then close it. */
  abort(): void {
    this.#store.stop()
  }

  close(done: () => void): void {
    this.#isClosing = true
    this.keyIndex.stop()
    this.#cleaner.stop()
    this.#queue.drain(() => this.#store.close(done))
  }

  /** On a low disk, a state that only a snapshot can replace must not keep the space for that. */
  #awaitsRepair(): boolean {
    const hasRoom = this.#store.room.level === 'ok'
    const groups = [...this.#groups.values()]
    return groups.some((one) => one.isStored && (hasRoom ? one.isAbandoned : one.isRepairable))
  }

  #group(group: GroupId): GroupCache {
    return this.#groups.get(group) ?? this.#openGroup(group)
  }

  #openGroup(group: GroupId): GroupCache {
    const onDirty = (): void => void this.#dirty.add(group)
    const opened = new GroupCache(group, { ...this.#groupDeps, onDirty })
    this.#groups.set(group, opened)
    return opened
  }

  /** Atomically makes `copies` the current ones, and marks the old copies as stale. */
  #switch(copies: readonly Copy[], done: Done): void {
    const old = copies.map(({ target }) => ({ target, generation: target.generation, live: false }))
    const writes = old.map(staleMarker)
    for (const copy of copies) {
      const { target } = copy
      target.beginSwitch()
      this.#dirty.delete(target.group)
      writes.push(target.pointerWrite(copy), { key: staleMarker(copy).key, value: undefined })
    }
    this.#write(writes, (fault) => {
      if (fault === undefined) {
        for (const { target, generation, live } of copies) target.finishSwitch(generation, live)
        for (const { target, generation } of old) this.#cleaner.add(target.group, generation)
      }
      done(fault)
    })
  }

  #write(batch: RowWrite[], done: Done): void {
    if (this.#versionWritten < this.#version) {
      this.#versionWritten = this.#version
      batch.push({ key: VERSION_KEY, value: Uint8Array.of(this.#version) })
    }
    this.#queue.write(batch, done)
  }
}

const prefixOf = ({ target, generation }: Copy): Uint8Array => statePrefix(target.group, generation)

function staleMarker({ target, generation }: Copy): StateWrite {
  return { key: staleMarkerKey(target.group, generation), value: Uint8Array.of() }
}
