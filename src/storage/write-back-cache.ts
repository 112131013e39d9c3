import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import type { DiskFault } from '../platform/disk.ts'
import type { StateStore, StateView, StateWrite } from '../platform/state-store.ts'
import { PROTOCOL_VERSION } from '../protocol/handshake.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { DiskLevel } from '../protocol/limits.ts'
import type { Table } from '../state/rows.ts'
import { StoreNewer } from './errors.ts'
import { GroupCache, type GroupCacheDeps } from './group-cache.ts'
import { type RangeCallback, type RangeOptions, readRange } from './range-read.ts'
import { RecordCache } from './record-cache.ts'
import { CompactionScheduler, StaleDataCleaner } from './store-cleanup.ts'
import {
  decodePointer,
  groupOfPointerKey,
  POINTERS,
  prefixRange,
  rangeAfter,
  staleMarkerKey,
  stateKey,
  statePrefix,
  subKeyOf,
  VERSION_KEY
} from './store-keys.ts'
import { WriteQueue } from './write-queue.ts'

/** A sub-key and its value. */
export type StateEntry = readonly [key: Uint8Array, value: Uint8Array]
type Done = (fault: DiskFault | undefined) => void

export interface WriteBackCacheOptions {
  /** A background write or read failed: the process must end. */
  readonly onFault: (fault: DiskFault) => void
  /** Records of the store kept in memory as well. Default 16 MiB. */
  readonly cacheBytes?: number
  /**
   * Whether a record read from the store can be one that was written under this sub-key: a lookup
   * that finds another one throws a DiskFault of damage. Default: all can.
   */
  readonly isIntact?: GroupCacheDeps['isIntact']
  /** The newest formats that can be read. Default: all of this program. */
  readonly version?: number
}

/** A group's window on the overlay. It stays the table when a snapshot replaces the state. */
export interface GroupTable extends Table {
  /** Has the next flush ask for the group, though nothing was set (its applied index moved). */
  touch(): void
}

/** What was durable of a group at one moment; later flushes do not show. */
export interface GroupView {
  /**
   * The first entries behind sub-key `after` (undefined: of all), in byte order: at most `limit`,
   * about 1 MiB. None: the end.
   */
  page(
    after: Uint8Array | undefined,
    limit: number,
    done: (fault: DiskFault | undefined, entries: readonly StateEntry[]) => void
  ): void
  /** Frees what it pins. Idempotent; required. */
  release(): void
}

/** Takes a snapshot in, beside the state that it will replace. */
export interface SnapshotWriter {
  /** Any number at once; each is durable at its `done`. */
  put(entries: readonly StateEntry[], done: Done): void
  /**
   * Replaces the group's state by what was put and `extra`, in one synced batch. From the call on
   * nothing may be set in the group's table; from `done` on the table is the new state.
   */
  finish(extra: readonly StateEntry[], done: Done): void
  /** Gives up: what was put is deleted in the background. */
  abort(): void
}

const SCAN_ENTRIES = 1024
const CACHE_BYTES = 16 * 1024 * 1024

/**
 * The changes of all groups that are not in the store yet, over the store. Reads see them; a flush
 * writes those of all groups, with their applied indexes, as one synced batch (rule: state and
 * applied index are never in two batches).
 */
export class WriteBackCache {
  readonly #store: StateStore
  readonly #queue: WriteQueue
  readonly #cleaner: StaleDataCleaner
  readonly #compactions: CompactionScheduler
  readonly #recordCache: RecordCache
  readonly #onFault: (fault: DiskFault) => void
  readonly #isIntact: GroupCacheDeps['isIntact']
  readonly #groups = new Map<GroupId, GroupCache>()
  readonly #dirty = new Set<GroupId>()
  #flushing = false
  /** See `setVersion`. */
  #version: number
  #versionWritten: number

  /** Throws StoreNewer. Begins at once to delete what earlier lives left unfinished. */
  constructor(store: StateStore, options: WriteBackCacheOptions) {
    this.#store = store
    this.#onFault = options.onFault
    this.#recordCache = new RecordCache(options.cacheBytes ?? CACHE_BYTES)
    this.#isIntact = options.isIntact ?? (() => true)
    const { version: supported = PROTOCOL_VERSION } = options
    const version = store.get(VERSION_KEY)?.[0] ?? 0
    if (version > supported) {
      throw new StoreNewer(
        `the state has format version ${version}, written by a newer version of KeyMesh; ` +
          `this one knows ${supported}. Start the version that wrote it, or a newer one.`
      )
    }
    this.#versionWritten = version
    this.#version = Math.max(1, version)
    this.#compactions = new CompactionScheduler(store, options.onFault)
    this.#queue = new WriteQueue(store, (batch) => this.#compactions.recordDeletes(batch))
    this.#cleaner = new StaleDataCleaner(store, this.#queue, options.onFault)
    this.#cleaner.start()
  }

  /**
   * The cluster runs `version` from now on: programs that do not know it refuse to open the store.
   */
  setVersion(version: number): void {
    if (version <= this.#version) return
    this.#version = version
    this.#write([], (fault) => {
      if (fault !== undefined) this.#onFault(fault)
    })
  }

  /** About what the changes since the last flush hold in memory. */
  get dirtyBytes(): number {
    let bytes = 0
    for (const group of this.#dirty) bytes += this.#group(group).dirtyBytes
    return bytes
  }

  /** Groups that the next flush will ask for. */
  get dirtyGroups(): readonly GroupId[] {
    return [...this.#dirty].filter((group) => this.#group(group).dirty)
  }

  table(group: GroupId): GroupTable {
    return this.#group(group)
  }

  /** Whose state the store holds. */
  storedGroups(done: (fault: DiskFault | undefined, groups: readonly GroupId[]) => void): void {
    readAll(this.#store.view(), POINTERS, (fault, entries) => {
      const live = entries.filter(([, value]) => decodePointer(value).live)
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
    readAll(this.#store.view(), range, (fault, entries) => done(fault, entries.map(withSubKey)))
  }

  /**
   * Writes the changes of all groups as one synced batch. Calls `prepare` for each group that has
   * any, before it returns: what that sets goes along, and so do `notes` of the node. One at a
   * time: Requires the `done` of the one before. Without any of these it is done before it returns.
   */
  flush(
    prepare: (group: GroupId) => void,
    done: Done,
    nodeRecords: readonly StateWrite[] = []
  ): void {
    assert(!this.#flushing, 'two flushes at once')
    const frozen: GroupCache[] = []
    for (const group of this.dirtyGroups) {
      prepare(group)
      frozen.push(this.#group(group))
    }
    this.#dirty.clear()
    const batch: StateWrite[] = [...nodeRecords]
    for (const group of frozen) group.freeze(batch)
    if (batch.length === 0) {
      for (const group of frozen) group.onFlushed()
      done(undefined)
      return
    }
    this.#flushing = true
    this.#write(batch, (fault) => {
      this.#flushing = false
      if (fault === undefined) for (const group of frozen) group.onFlushed()
      done(fault)
    })
  }

  /**
   * Pins what is durable of `group`. While a flush is under way that may be the state before it or
   * after it, never a mixture: the applied index in the view itself says which.
   */
  snapshot(group: GroupId): GroupView {
    const view = this.#store.view()
    const { prefix } = this.#group(group)
    const range = prefixRange(prefix)
    return {
      page: (after, limit, done) => {
        const rest = after === undefined ? range : rangeAfter(range, stateKey(prefix, after))
        view.page(rest, limit, (fault, entries) => done(fault, entries.map(withSubKey)))
      },
      release: () => view.release()
    }
  }

  /** Reads sub-keys of `group` as they are at this moment; see readCut. */
  readRange(group: GroupId, options: RangeOptions, done: RangeCallback): void {
    readRange(this.#store, this.#group(group), options, done)
  }

  /** Requires: no other receiver of `group` is unfinished. */
  receive(group: GroupId): SnapshotWriter {
    const target = this.#group(group)
    assert(!target.receiving, `two snapshots of group ${group} at once`)
    target.receiving = true
    const generation = target.nextGeneration()
    const prefix = statePrefix(group, generation)
    const marker = { key: staleMarkerKey(group, generation), value: Uint8Array.of() }
    const writes = (entries: readonly StateEntry[]): StateWrite[] =>
      entries.map(([key, value]) => ({ key: stateKey(prefix, key), value }))
    let ended = false
    return {
      put: (entries, done) => {
        assert(!ended, 'the receiver has ended')
        this.#write([marker, ...writes(entries)], done)
      },
      finish: (extra, done) => {
        assert(!ended, 'the receiver has ended')
        ended = true
        this.#switch(target, { generation, live: true }, writes(extra), (fault) => {
          target.receiving = false
          done(fault)
        })
      },
      abort: () => {
        if (ended) return
        ended = true
        target.receiving = false
        probe('storage: throws half a snapshot away')
        // Through the queue: no put of this receiver can still be waiting when it is done.
        this.#write([marker], (fault) => {
          if (fault === undefined) this.#cleaner.add(group, generation)
          else this.#onFault(fault)
        })
      }
    }
  }

  /** Forgets `group`: durable at `done`, deleted in the background. Its table is empty then. */
  drop(group: GroupId, done: Done): void {
    const from = this.#group(group)
    assert(!from.receiving, `group ${group} receives a snapshot`)
    this.#switch(from, { generation: from.nextGeneration(), live: false }, [], done)
  }

  /**
   * Deleting takes room before it gives any: on a full disk the background work waits, on a low one
   * what was deleted is given back. Call it a few times a second; `now` is monotonic.
   */
  tick(now: number, level: DiskLevel): void {
    this.#cleaner.pause(level === 'full')
    this.#compactions.tick(now, level)
  }

  /** Waits for what is being written, ends the background work and closes the store. */
  close(done: () => void): void {
    this.#cleaner.stop()
    this.#queue.drain(() => this.#store.close(done))
  }

  #group(group: GroupId): GroupCache {
    let found = this.#groups.get(group)
    if (found === undefined) {
      const onDirty = (): void => void this.#dirty.add(group)
      const isIntact = this.#isIntact
      const deps = { store: this.#store, cache: this.#recordCache, isIntact, onDirty }
      found = new GroupCache(group, deps)
      this.#groups.set(group, found)
    }
    return found
  }

  /** One batch: the pointer moves on, the generation before is garbage, the new one is none. */
  #switch(
    group: GroupCache,
    to: { generation: number; live: boolean },
    writes: StateWrite[],
    done: Done
  ): void {
    const before = group.generation
    group.beginSwitch()
    this.#dirty.delete(group.group)
    writes.push(
      group.pointerWrite(to),
      { key: staleMarkerKey(group.group, to.generation), value: undefined },
      { key: staleMarkerKey(group.group, before), value: Uint8Array.of() }
    )
    this.#write(writes, (fault) => {
      if (fault === undefined) {
        group.finishSwitch(to.generation, to.live)
        this.#cleaner.add(group.group, before)
      }
      done(fault)
    })
  }

  #write(batch: StateWrite[], done: Done): void {
    if (this.#versionWritten < this.#version) {
      this.#versionWritten = this.#version
      batch.push({ key: VERSION_KEY, value: Uint8Array.of(this.#version) })
    }
    this.#queue.write(batch, done)
  }
}

const withSubKey = ([key, value]: StateEntry): StateEntry => [subKeyOf(key), value]

/** All of `range`, page by page; releases the view. */
function readAll(
  view: StateView,
  range: { readonly gte: Uint8Array; readonly lt: Uint8Array },
  done: (fault: DiskFault | undefined, entries: readonly StateEntry[]) => void
): void {
  const all: StateEntry[] = []
  const read = (rest: typeof range): void => {
    view.page(rest, SCAN_ENTRIES, (fault, entries) => {
      for (const entry of entries) all.push(entry)
      const last = entries.at(-1)
      if (fault === undefined && last !== undefined) {
        read(rangeAfter(rest, last[0]))
        return
      }
      view.release()
      done(fault, all)
    })
  }
  read(range)
}
