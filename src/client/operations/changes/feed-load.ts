import type { Cancel } from '../../../base/platform/clock.ts'
import { spawn } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { fetchRange } from '../moments/history-range.ts'
import { nameOfKey } from '../transactions/transaction-steps.ts'
import {
  type LoadHandlers,
  type LoadSpec,
  RangeLoader,
  ROUND_BYTES,
  type UnreadKeys
} from '../watches/range-loader.ts'
import type { WatchContext } from '../watches/watch-context.ts'
import { BATCH_BYTES_MAX, BATCH_CHANGES_MAX, sizeOf } from './change-buffer.ts'
import type { ChangeMerger } from './change-merger.ts'

type FeedLoadSpec = LoadSpec & { readonly map: ClusterMap }

/** Keys that have been scanned, but not delivered. */
interface Chunk {
  /** The keys below these belong to earlier chunks. */
  readonly start: UnreadKeys
  readonly entries: Map<string, WatchedChange>
  readonly groups: Set<GroupId>
  bytes: number
  /** No change that the scan has seen is above this stamp. Infinity while it is being read. */
  end?: Stamp | undefined
}

/**
 * Delivers the current keys between the changes of a feed, without a snapshot. It scans a chunk of
 * keys, applies the feed to it until the feed has passed the scan, and only then delivers it. So
 * the consumer has one moment of a growing set of keys, and memory does not grow with the range.
 *
 * Changes of keys that have not been scanned are dropped, because a later scan includes them. None
 * may therefore be taken while a page is in flight.
 */
export class FeedLoad {
  readonly #context: WatchContext
  readonly #spec: FeedLoadSpec
  readonly #merger: ChangeMerger
  readonly #handlers: LoadHandlers
  readonly #loader: RangeLoader
  #chunk: Chunk
  #stopRead: Cancel = () => {}

  constructor(
    context: WatchContext,
    spec: FeedLoadSpec,
    merger: ChangeMerger,
    handlers: LoadHandlers
  ) {
    this.#context = context
    this.#spec = spec
    this.#merger = merger
    this.#handlers = handlers
    this.#loader = new RangeLoader(context, spec, handlers)
    this.#chunk = this.#nextChunk()
  }

  get bufferedBytes(): number {
    return this.#chunk.bytes
  }

  get isComplete(): boolean {
    return this.#chunk.start.size === 0
  }

  /** Returns the next batch, which is empty if the load is complete or has to wait. */
  take(): WatchedChange[] {
    while (!this.isComplete) {
      const { end } = this.#chunk
      if (end === undefined) {
        this.#readChunk()
        break
      }
      const hasPassed = this.#merger.stamp >= end
      const taken = hasPassed ? this.#takeEntries() : this.#merger.take()
      const batch = hasPassed ? taken : taken.filter((change) => !this.#absorb(change))
      if (batch.length > 0) return batch
      if (hasPassed) this.#chunk = this.#nextChunk()
      else if (taken.length === 0) break
    }
    return []
  }

  close(): void {
    this.#stopRead()
    this.#loader.close()
  }

  #nextChunk(): Chunk {
    return { start: new Map(this.#loader.unread), entries: new Map(), groups: new Set(), bytes: 0 }
  }

  #readChunk(): void {
    const chunk = this.#chunk
    const { isScanning, isPaused, unread } = this.#loader
    if (isScanning || isPaused) return
    if (unread.size === 0 || chunk.bytes >= ROUND_BYTES) this.#readEnd(chunk)
    else {
      this.#loader.scan((group, entries) => {
        chunk.groups.add(group)
        for (const entry of entries) {
          chunk.entries.set(nameOfKey(entry.key), entry)
          chunk.bytes += sizeOf(entry)
        }
      })
    }
  }

  #readEnd(chunk: Chunk): void {
    chunk.end = Infinity
    const query = { ...this.#spec, groups: [...chunk.groups] }
    this.#stopRead = spawn(fetchRange(this.#context, query), (outcome) => {
      chunk.end = outcome.ok ? outcome.range.now : undefined
      if (!outcome.ok) return this.#loader.fail(outcome.failure)
      this.#merger.closeUpTo(outcome.range.now)
      this.#handlers.onProgress()
    })
  }

  /**
   * Returns false if the key belongs to an earlier chunk, so that the consumer needs the change.
   */
  #absorb(change: WatchedChange): boolean {
    const { start, entries } = this.#chunk
    if (!this.#loader.isUnread(change.key, start)) return false
    if (this.#loader.isUnread(change.key)) return true
    const { previous: _previous, previousLost: _lost, stamp: _stamp, ...entry } = change
    if (entry.value === undefined) entries.delete(nameOfKey(entry.key))
    else entries.set(nameOfKey(entry.key), entry)
    return true
  }

  #takeEntries(): WatchedChange[] {
    const { entries } = this.#chunk
    const batch: WatchedChange[] = []
    let bytes = 0
    for (const [name, entry] of entries) {
      bytes += sizeOf(entry)
      if (batch.length === BATCH_CHANGES_MAX || (batch.length > 0 && bytes > BATCH_BYTES_MAX)) break
      batch.push(entry)
      entries.delete(name)
    }
    return batch
  }
}
