import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, runCoroutine, suspend } from '../../../base/platform/coroutine.ts'
import { awaitDiskOr, type DiskFault } from '../../../base/platform/disk.ts'
import {
  type KeyRange,
  type PageEntry,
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
import type { OnBackgroundWrite } from '../values/background-room.ts'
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
    if (!this.#busy) runCoroutine(this.#deleteWaiting(), () => this.#stopped)
  }

  *#deleteWaiting(): Coroutine {
    this.#busy = true
    for (const [group, generation] of this.#waiting) {
      // The current state must not be deleted, even if it is wrongly marked as stale.
      if (currentGeneration(this.#store, group) === generation) {
        const problem = `the current state of ${groupName(group)} is marked for deletion`
        return this.#onFault(new StoreDamaged(`${problem}: the store is damaged`))
      }
      yield* this.#delete(prefixRange(statePrefix(group, generation)))
      yield* this.#write([{ key: staleMarkerKey(group, generation), value: undefined }])
    }
    this.#waiting.length = 0
    this.#busy = false
  }

  *#delete(range: KeyRange): Coroutine {
    for (let rest = range; ;) {
      const entries = yield* awaitDiskOr<readonly PageEntry[]>(this.#onFault, (done) =>
        readLatestPage(this.#store, rest, BATCH_KEYS, done)
      )
      const last = entries.at(-1)
      if (last === undefined) return
      yield* this.#write(
        entries.map(([key, { length }]) => ({ key, value: undefined, replacedBytes: length }))
      )
      rest = rangeAfter(rest, last[0])
    }
  }

  *#write(batch: readonly StateWrite[]): Coroutine {
    const tryWrite = (done: OnBackgroundWrite): void =>
      this.#queue.writeInBackground((write) => write(batch), done)
    while (!(yield* awaitDiskOr<boolean>(this.#onFault, tryWrite))) {
      yield* suspend((resume) => {
        this.#resume = resume
      })
    }
  }
}
