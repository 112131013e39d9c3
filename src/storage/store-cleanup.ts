import { probe } from '../platform/code-probe.ts'
import { type DiskFault, diskDamage } from '../platform/disk.ts'
import type { KeyRange, StateStore, StateView, StateWrite } from '../platform/state-store.ts'
import { compareBytes } from '../protocol/bytes.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { DiskLevel } from '../protocol/limits.ts'
import { REPLACE_NODE } from './errors.ts'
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

/** Keys deleted by one synced batch: small, so that a flush never waits long behind it. */
const BATCH_KEYS = 512

/**
 * Deletes generations that are marked as garbage, in the background: one after the other, in
 * bounded synced batches, the mark last, so that a crash in between only leaves work for the next
 * life.
 */
export class StaleDataCleaner {
  readonly #store: StateStore
  readonly #queue: WriteQueue
  readonly #onFault: (fault: DiskFault) => void
  readonly #waiting: (readonly [GroupId, Generation])[] = []
  #busy = false
  #stopped = false
  #paused = false
  /** What goes on when the pause ends. */
  #resume: (() => void) | undefined

  constructor(store: StateStore, queue: WriteQueue, onFault: (fault: DiskFault) => void) {
    this.#store = store
    this.#queue = queue
    this.#onFault = onFault
  }

  /** Finds what earlier lives left. Requires: nothing was marked in this life yet. */
  start(): void {
    const view = this.#store.view()
    const find = (range: KeyRange): void => {
      view.page(range, BATCH_KEYS, (fault, entries) => {
        const last = entries.at(-1)
        if (last !== undefined) probe('storage: a life left garbage to the next one')
        for (const [key] of entries) this.#waiting.push(readStaleMarkerKey(key))
        if (fault === undefined && last !== undefined && !this.#stopped) {
          find(rangeAfter(range, last[0]))
          return
        }
        view.release()
        if (fault === undefined) this.#next()
        else this.#onFault(fault)
      })
    }
    find(STALE_MARKERS)
  }

  /** Requires: its mark is durable, and no write to it is under way or waiting. */
  add(group: GroupId, generation: Generation): void {
    this.#waiting.push([group, generation])
    this.#next()
  }

  /** Nothing is written while it is paused, but for a batch under way. */
  pause(paused: boolean): void {
    this.#paused = paused
    if (paused) return
    const resume = this.#resume
    this.#resume = undefined
    resume?.()
  }

  /** Begins nothing more. What is under way ends after at most one batch. */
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
      const problem = `the state of group ${group} is marked as garbage, and is in use`
      this.#onFault(diskDamage(`${problem}: the store is damaged. ${REPLACE_NODE}`))
      return
    }
    this.#delete(this.#store.view(), prefixRange(statePrefix(group, generation)), (view) => {
      view.release()
      this.#write([{ key: staleMarkerKey(group, generation), value: undefined }], () => {
        this.#busy = false
        this.#next()
      })
    })
  }

  /** A mark or a pointer that rotted must not cost the state that is in use. */
  #isInUse(group: GroupId, generation: Generation): boolean {
    const stored = this.#store.get(pointerKey(group))
    return (stored === undefined ? 0 : decodePointer(stored).generation) === generation
  }

  #delete(view: StateView, range: KeyRange, done: (view: StateView) => void): void {
    if (this.#stopped) {
      view.release()
      return
    }
    view.page(range, BATCH_KEYS, (fault, entries) => {
      const last = entries.at(-1)
      if (fault !== undefined || this.#stopped) {
        view.release()
        if (fault !== undefined) this.#onFault(fault)
        return
      }
      if (last === undefined) {
        done(view)
        return
      }
      const batch = entries.map(([key]) => ({ key, value: undefined }))
      this.#write(batch, () => this.#delete(view, rangeAfter(range, last[0]), done))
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

/** After the last delete for so long: many deletes come in a row. */
const QUIET_MS = 1_000

interface Range {
  first: Uint8Array
  last: Uint8Array
}

/**
 * LevelDB gives the room of deleted records back when it next rewrites the files they are in, which
 * can be never. While the disk is low, this has it do so: once the deletes have stopped, for the
 * keys from the first to the last deleted, one group after the other. Whenever they were deleted: a
 * disk that gets low later, or once more, needs their room as much.
 */
export class CompactionScheduler {
  readonly #store: StateStore
  readonly #onFault: (fault: DiskFault) => void
  /** Where something was deleted since the store was asked for its room. */
  readonly #deleted = new Map<GroupId, Range>()
  /** Nobody knows any more what earlier lives deleted. */
  #initialRange: Range | undefined = { first: STATE_BEGIN, last: STATE_END }
  #busy = false
  /** When the last delete was seen; undefined: since the last tick. */
  #quietSince: number | undefined

  constructor(store: StateStore, onFault: (fault: DiskFault) => void) {
    this.#store = store
    this.#onFault = onFault
  }

  /** `batch` was written. */
  recordDeletes(batch: readonly StateWrite[]): void {
    for (const { key, value } of batch) {
      const group = value === undefined ? groupOfStateKey(key) : undefined
      if (group === undefined) continue
      this.#quietSince = undefined
      const range = this.#deleted.get(group)
      // A copy: a key that is kept for long would keep the whole block that it was cut from.
      if (range === undefined) this.#deleted.set(group, { first: key.slice(), last: key.slice() })
      else if (compareBytes(key, range.first) < 0) range.first = key.slice()
      else if (compareBytes(key, range.last) > 0) range.last = key.slice()
    }
  }

  /** `now` is monotonic. A disk with room needs none of this, a full one has none to work in. */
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
