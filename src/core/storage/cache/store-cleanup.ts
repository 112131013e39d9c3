import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import {
  type KeyRange,
  readLatestPage,
  type StateStore,
  type StateWrite
} from '../../../base/platform/state-store.ts'
import { type GroupId, groupName } from '../../../base/protocol/ids.ts'
import { StoreDamaged } from '../errors.ts'
import {
  currentGeneration,
  type Generation,
  prefixRange,
  rangeAfter,
  readStaleMarkerKey,
  STALE_MARKERS,
  staleMarkerKey,
  statePrefix
} from '../layout/store-keys.ts'
import { readAll } from './range-read.ts'
import type { WriteQueue } from './write-queue.ts'

/** Delete batches are small, so that they do not delay a flush for long. */
const BATCH_KEYS = 512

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
  /** Repeats the batch for which the disk had no room. */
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

  get hasWork(): boolean {
    return this.#busy
  }

  get isDeleting(): boolean {
    return this.#busy && this.#resume === undefined
  }

  /** Call a few times a second while the disk is not `full`. */
  resume(): void {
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
    // The current state must not be deleted, even if it is wrongly marked as stale.
    if (currentGeneration(this.#store, group) === generation) {
      const problem = `the current state of ${groupName(group)} is marked for deletion`
      this.#onFault(new StoreDamaged(`${problem}: the store is damaged`))
      return
    }
    this.#delete(prefixRange(statePrefix(group, generation)), () => {
      this.#write([{ key: staleMarkerKey(group, generation), value: undefined }], () => {
        this.#busy = false
        this.#next()
      })
    })
  }

  #delete(range: KeyRange, done: () => void): void {
    if (this.#stopped) return
    readLatestPage(this.#store, range, BATCH_KEYS, (fault, entries) => {
      const last = entries.at(-1)
      if (fault !== undefined) this.#onFault(fault)
      else if (this.#stopped) return
      else if (last === undefined) done()
      else {
        const batch = entries.map(([key, { length }]) => ({
          key,
          value: undefined,
          replacedBytes: length
        }))
        this.#write(batch, () => this.#delete(rangeAfter(range, last[0]), done))
      }
    })
  }

  #write(batch: readonly StateWrite[], done: () => void): void {
    if (this.#stopped) return
    this.#queue.writeInBackground(
      (write) => write(batch),
      (fault, isWritten) => {
        if (fault !== undefined) this.#onFault(fault)
        else if (isWritten) done()
        else this.#resume = () => this.#write(batch, done)
      }
    )
  }
}
