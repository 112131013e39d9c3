import { probe } from '../platform/code-probe.ts'
import { type DiskFault, diskDamage } from '../platform/disk.ts'
import {
  type KeyRange,
  readLatestPage,
  type StateStore,
  type StateWrite
} from '../platform/state-store.ts'
import { compareBytes } from '../protocol/bytes.ts'
import type { GroupId } from '../protocol/ids.ts'
import { groupName } from '../protocol/ids.ts'
import type { DiskLevel } from '../protocol/limits.ts'
import { REPLACE_NODE } from './errors.ts'
import { readAll } from './range-read.ts'
import {
  decodePointer,
  type Generation,
  groupOfStateKey,
  pointerKey,
  prefixRange,
  rangeAfter,
  readStaleMarkerKey,
  STALE_MARKERS,
  STATE_BEGIN,
  STATE_END,
  staleMarkerKey,
  statePrefix
} from './store-keys.ts'
import type { WriteQueue } from './write-queue.ts'

/** Delete batches are small, so that they do not delay a flush for long. */
const BATCH_KEYS = 512
/** Compaction waits this long after the last delete, since deletes come in bursts. */
const QUIET_MS = 1_000

interface Range {
  first: Uint8Array
  last: Uint8Array
}

/**
 * Deletes stale generations (replaced, dropped or unfinished copies of a group's state) in the
 * background. The key that marks a generation as stale is deleted last, so work resumes after a
 * crash.
 */
export class StaleDataCleaner {
  readonly #store: StateStore
  readonly #queue: WriteQueue
  readonly #onFault: (fault: DiskFault) => void
  readonly #waiting: (readonly [GroupId, Generation])[] = []
  #busy = false
  #stopped = false
  #paused = false
  #resume: (() => void) | undefined

  constructor(store: StateStore, queue: WriteQueue, onFault: (fault: DiskFault) => void) {
    this.#store = store
    this.#queue = queue
    this.#onFault = onFault
  }

  /**
   * Resumes deleting the generations that an earlier run marked as stale. Call before any new
   * marker is written.
   */
  start(): void {
    readAll(this.#store, STALE_MARKERS, (fault, entries) => {
      if (entries.length > 0) probe('storage: stale data is found at startup')
      for (const [key] of entries) this.#waiting.push(readStaleMarkerKey(key))
      if (fault === undefined) this.#next()
      else this.#onFault(fault)
    })
  }

  /**
   * Queues an old copy of a group's state for deletion. All writes to the copy, and the record that
   * marks it as stale, must already be durable.
   */
  add(group: GroupId, generation: Generation): void {
    this.#waiting.push([group, generation])
    this.#next()
  }

  /** Pauses or resumes the deletion. A batch in progress still completes. */
  pause(paused: boolean): void {
    this.#paused = paused
    if (paused) return
    const resume = this.#resume
    this.#resume = undefined
    resume?.()
  }

  stop(): void {
    this.#stopped = true
  }

  #next(): void {
    if (this.#busy || this.#stopped) return
    const next = this.#waiting.shift()
    if (next === undefined) return
    this.#busy = true
    const [group, generation] = next
    if (this.#isInUse(group, generation)) {
      const problem = `the current state of ${groupName(group)} is marked for deletion`
      this.#onFault(diskDamage(`${problem}: the store is damaged. ${REPLACE_NODE}`))
      return
    }
    this.#delete(prefixRange(statePrefix(group, generation)), () => {
      this.#write([{ key: staleMarkerKey(group, generation), value: undefined }], () => {
        this.#busy = false
        this.#next()
      })
    })
  }

  /**
   * Whether `generation` holds the group's current state. If so, it must not be deleted, even if it
   * is wrongly marked as stale.
   */
  #isInUse(group: GroupId, generation: Generation): boolean {
    const stored = this.#store.get(pointerKey(group))
    return (stored === undefined ? 0 : decodePointer(stored).generation) === generation
  }

  #delete(range: KeyRange, done: () => void): void {
    if (this.#stopped) return
    readLatestPage(this.#store, range, BATCH_KEYS, (fault, entries) => {
      const last = entries.at(-1)
      if (fault !== undefined) this.#onFault(fault)
      else if (this.#stopped) return
      else if (last === undefined) done()
      else {
        const batch = entries.map(([key]) => ({ key, value: undefined }))
        this.#write(batch, () => this.#delete(rangeAfter(range, last[0]), done))
      }
    })
  }

  #write(batch: readonly StateWrite[], done: () => void): void {
    if (this.#paused) {
      this.#resume = () => this.#write(batch, done)
      return
    }
    this.#queue.write(batch, (fault) => {
      if (fault === undefined) done()
      else this.#onFault(fault)
    })
  }
}

/**
 * LevelDB frees deleted records only when it rewrites their files, which may never happen. While
 * disk space is low, this class compacts the ranges with deletes, one group at a time.
 */
export class CompactionScheduler {
  readonly #store: StateStore
  readonly #onFault: (fault: DiskFault) => void
  /** Each group's range of keys deleted since its last compaction. */
  readonly #deleted = new Map<GroupId, Range>()
  /**
   * The key range that covers all groups. It is compacted once, because the node does not know
   * which keys were deleted before it started.
   */
  #initialRange: Range | undefined = { first: STATE_BEGIN, last: STATE_END }
  #busy = false
  /** The time of the first tick after the last delete. */
  #quietSince: number | undefined

  constructor(store: StateStore, onFault: (fault: DiskFault) => void) {
    this.#store = store
    this.#onFault = onFault
  }

  recordDeletes(batch: readonly StateWrite[]): void {
    for (const { key, value } of batch) {
      const group = value === undefined ? groupOfStateKey(key) : undefined
      if (group === undefined) continue
      this.#quietSince = undefined
      const range = this.#deleted.get(group)
      // Copy the keys, because a long-lived view would keep its whole slab alive.
      if (range === undefined) this.#deleted.set(group, { first: key.slice(), last: key.slice() })
      else if (compareBytes(key, range.first) < 0) range.first = key.slice()
      else if (compareBytes(key, range.last) > 0) range.last = key.slice()
    }
  }

  /** Compacts only while disk space is `low`. A `full` disk has no space to rewrite files. */
  tick(now: number, level: DiskLevel): void {
    this.#quietSince ??= now
    const isQuiet = now - this.#quietSince >= QUIET_MS
    if (level !== 'low' || this.#busy || !isQuiet) return
    const range = this.#take()
    if (range === undefined) return
    this.#busy = true
    this.#store.compact(range.first, range.last, (fault) => {
      this.#busy = false
      if (fault !== undefined) this.#onFault(fault)
    })
  }

  #take(): Range | undefined {
    const { value: known } = this.#deleted.entries().next()
    if (known !== undefined) {
      const [group, range] = known
      this.#deleted.delete(group)
      return range
    }
    const initialRange = this.#initialRange
    this.#initialRange = undefined
    return initialRange
  }
}
